"""Tests that `json_text` writes valid JSON, and escapes strings as Java's Jackson library does."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pykraft.toolkit.log.records.json_text import json_text


@pytest.mark.integration
@given(st.text())
def test_any_valid_unicode_string_round_trips_through_json(value: str) -> None:
    assert (
        json.loads(json_text({"x": value.encode(errors="replace").decode()}))["x"]
        == value.encode(errors="replace").decode()
    )


def test_control_characters_are_escaped_as_jackson_does() -> None:
    assert json_text('\x1f\x07\n"\\u001f ü\x7f') == '"\\u001F\\u0007\\n\\"\\\\u001f ü\x7f"'
