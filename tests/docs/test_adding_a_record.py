"""Follows docs/internals/adding-a-record.md, and checks that the example record passes the generic record tests."""

from pathlib import Path

import pytest

from .checkout import Checkout, blocks

pytestmark = pytest.mark.integration


def test_following_the_guide_adds_a_working_metadata_record_type(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    printed = []
    for block in blocks("internals/adding-a-record.md"):
        if block.language == "diff":
            assert block.file is not None
            checkout.change(block.file, block.text)
        elif block.file is not None:
            checkout.write(block.file, block.text)
        elif block.language == "json":
            checkout.add_to_release("4.1.2", "records", block.text)
        else:
            printed.append(checkout.run(block.text))
    assert printed[0].count("pykraft/protocol/") == 3
    assert "passed" in printed[1]
    checkout.run("python -m ruff check pykraft tests/core/image")
    checkout.run("python -m ruff format --check pykraft tests/core/image")
