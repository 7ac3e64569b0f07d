"""Moves the slider of a page."""

from playwright.sync_api import expect


def slide(page, step):
    """Choose a step once it has been read. Until then the slider is shorter, and would stop at its end."""
    slider = page.get_by_label("Moment").and_(page.locator(f"//input[@max > {step}]"))
    expect(slider).to_be_attached()
    slider.fill(str(step))
