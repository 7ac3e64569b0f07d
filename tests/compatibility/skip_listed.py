"""A pytest plugin that skips the tests of an earlier release that are listed in that release's file in left_out/."""

from pathlib import Path

import pytest

from tests.support.left_out import reason_in

LEFT_OUT_LIST = Path("left_out.txt")
LEFT_OUT_PREFIX = "left out for "


def pytest_collection_modifyitems(items):
    listing = LEFT_OUT_LIST.read_text() if LEFT_OUT_LIST.exists() else ""
    for item in items:
        if reason := reason_in(listing, item.nodeid):
            item.add_marker(pytest.mark.skip(reason=LEFT_OUT_PREFIX + reason))
