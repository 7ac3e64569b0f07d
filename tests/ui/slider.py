"""A Playwright helper that moves the web UI's history slider."""

from playwright.sync_api import expect


def slide(page, step):
    """Move the slider to `step`, after waiting until enough steps have loaded for it to reach that far."""
    slider = page.get_by_label("Moment").and_(page.locator(f"//input[@max > {step}]"))
    expect(slider).to_be_attached()
    slider.fill(str(step))
