"""Follows docs/internals/adding-a-case.md: the new conformance case passes, and detects a faulty controller."""

from pathlib import Path

import pytest

from .checkout import Checkout, blocks

pytestmark = pytest.mark.integration


def test_following_the_guide_adds_a_passing_conformance_case(tmp_path: Path) -> None:
    checkout = Checkout(tmp_path)
    code, command, _ = blocks("internals/adding-a-case.md")
    assert code.file is not None
    checkout.append(code.file, code.text)
    assert "2 passed" in checkout.run(command.text)
    checkout.run("python -m ruff check pykraft/conformance")
    checkout.run("python -m ruff format --check pykraft/conformance")
