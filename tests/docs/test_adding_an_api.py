"""Follows docs/internals/adding-an-api.md, and checks that the controller serves the example API."""

from pathlib import Path

import pytest

from .checkout import Checkout, blocks

pytestmark = pytest.mark.integration


def test_following_the_guide_adds_a_working_api(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    for block in blocks("internals/adding-an-api.md"):
        if block.file is not None:
            checkout.write(block.file, block.text)
        elif block.language == "json":
            checkout.add_to_release("3.9.1", "apis", block.text)
        else:
            assert checkout.run(block.text).count("pykraft/protocol/") == 4
    printed = checkout.run("python -m pytest -q -p no:cacheprovider tests/server/test_clear_topic_configs.py")
    assert "1 passed" in printed
