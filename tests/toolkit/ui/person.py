"""Acts on a page as a person does: with the mouse, its wheel and the keyboard, and only on what is in sight.

Playwright's own actions set values directly, and scroll even what a wheel cannot.
"""

import re

from playwright.sync_api import expect

from tests.support.waiting import until

LAPTOP = {"width": 1280, "height": 800}
PHONE = {"width": 390, "height": 740}
_MIDDLE = """(element) => {
  if (!element.isConnected) return null;
  const box = element.getClientRects()[0], x = box.left + box.width / 2, y = box.top + Math.min(box.height / 2, 12);
  let list = element.parentElement;
  const canScroll = (each) => each.scrollHeight > each.clientHeight && getComputedStyle(each).overflowY !== "visible";
  const frameOf = (each) => each.getBoundingClientRect();
  const belowHeadings = (each) => frameOf(each).top + Math.min(110, frameOf(each).height / 3);
  const isInside = (each) => y > belowHeadings(each) && y < frameOf(each).bottom - 8;
  while (list && list !== document.documentElement && (!canScroll(list) || isInside(list))) list = list.parentElement;
  const frame = list === document.documentElement ? new DOMRect(0, 0, innerWidth, innerHeight / 2) : frameOf(list);
  const over = [frame.left + frame.width / 2, frame.top + frame.height / 2];
  return { x, y, over, is_hit: element.contains(document.elementFromPoint(x, y)) };
}"""
_FRAMES = "() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))"


def _wait_for_answer(page):
    """Wait until the page shows the result of the last key or click, and no longer that of an earlier one."""
    expect(page.locator("[aria-busy]")).to_have_count(0)


def reach(target):
    """Turn the wheel until the pointer can touch an element, and return where that is."""
    page, places = target.page, []
    _wait_for_answer(page)
    expect(target).to_be_visible()

    def is_reached():
        if (place := target.evaluate(_MIDDLE)) is None:  # A live page has just replaced the element.
            return False
        places.append((place["x"], place["y"]))
        if not place["is_hit"]:
            page.mouse.move(*place["over"])
            page.mouse.wheel(0, place["y"] - place["over"][1])
            page.evaluate(_FRAMES)
        return place["is_hit"] and places[-2:-1] == places[-1:]

    until(is_reached, f"the mouse to reach {target}", deadline_s=15, poll_s=0.01)
    return places[-1]


def click(target):
    reach(target)
    target.click()  # It aims again, in case a live page has moved the element.


def follow(page, name, **options):
    """Click the link with this name."""
    click(page.get_by_role("link", name=name, **options))


def write(field, text):
    """Click a field, and type over its text."""
    click(field)
    field.page.keyboard.press("ControlOrMeta+a")
    field.page.keyboard.type(text) if text else field.page.keyboard.press("Delete")
    _wait_for_answer(field.page)


def choose(select, text):
    """Open a drop-down list, and choose the entry that begins with `text` with the arrow keys.

    Typing the text would choose another entry on a loaded machine, since the browser forgets it after a second's pause.
    """
    entry = select.locator("option").filter(has_text=re.compile(f"^{re.escape(text)}")).first

    def has_stayed_in_place():
        position = entry.evaluate("option => option.index")
        click(select)
        for key in "Home", *["ArrowDown"] * position, "Enter":
            select.page.keyboard.press(key)
        _wait_for_answer(select.page)
        return entry.evaluate("option => option.index") == position  # A live page may have inserted an entry above.

    until(has_stayed_in_place, f"the entry {text} to stay in its place", deadline_s=60)


def _on_timeline(page, step):
    _wait_for_answer(page)
    slider = page.get_by_label("Moment").and_(page.locator(f"//input[@max > {step}]"))
    expect(slider).to_be_visible()
    box, size = slider.bounding_box(), int(slider.get_attribute("max"))
    return box["x"] + box["width"] * (step + 0.5) / size, box["y"] + box["height"] / 2


def slide(page, step):
    """Click on a step of the timeline, once enough steps have loaded."""
    page.mouse.click(*_on_timeline(page, step))
    _wait_for_answer(page)


def drag(page, first, last):
    """Drag along the timeline from one step to another, or beyond its right end if `last` is None."""
    x, y = _on_timeline(page, first)
    page.mouse.move(x, y)
    page.mouse.down()
    page.mouse.move(page.viewport_size["width"] - 1 if last is None else _on_timeline(page, last)[0], y, steps=8)
    page.mouse.up()
    _wait_for_answer(page)
