"""The two limits.md pages list every limit at which pykraft raises an error, with the value of its constant."""

import ast
import re
from importlib import import_module
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PAGE = (ROOT / "docs/reference/limits.md").read_text() + (ROOT / "docs/internals/limits.md").read_text()
ROWS = re.findall(r"^\|[^|]+\| ([\d,]+) ?(KiB|MiB|GiB|)[^|]*\|.*<!-- ([\w.]+) -->", PAGE, re.MULTILINE)
UNITS = {"": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}
NOT_ON_INPUT = ("conformance/", "simulator/", "lab/", "protocol/")
"""Packages whose constants are not input limits: they bound internal checks or describe Kafka's wire types."""
RANGES = re.compile(r"(PORT|NODE_ID|EPOCH|INT32|INT64|SHOWN|ATTEMPTS|RESTARTS|LEVEL|_INT|NEXT|SHORT)_MAX|^_|ui\.")
"""Matches the constants that limits.md need not list, such as integer bounds, display lengths and retry counts."""


@pytest.mark.integration
def test_the_documented_limits_equal_their_constants():
    assert len(ROWS) == len(re.findall(r"^\|.*<!-- ", PAGE, re.MULTILINE)) > 50
    stated = {name: int(number.replace(",", "")) * UNITS[unit] for number, unit, name in ROWS}
    parts = {name: name.rpartition(".") for name in stated}
    assert stated == {
        name: getattr(import_module(f"pykraft.{module}"), key) for name, (module, _, key) in parts.items()
    }


@pytest.mark.integration
def test_every_limit_that_raises_an_error_is_listed():
    enforced = set()
    for path in (ROOT / "pykraft").rglob("*.py"):
        relative = path.relative_to(ROOT / "pykraft")
        if str(relative).startswith(NOT_ON_INPUT):
            continue
        text = path.read_text()
        if not (own := set(re.findall(r"^([A-Z]\w*_MAX)\b", text, re.MULTILINE))):
            continue
        for node in ast.walk(ast.parse(text)):
            is_guard = isinstance(node, ast.If) and any(isinstance(each, ast.Raise) for each in node.body)
            if is_guard or isinstance(node, ast.Raise):
                names = {each.id for each in ast.walk(node.test if is_guard else node) if isinstance(each, ast.Name)}
                enforced |= {
                    ".".join([*relative.with_suffix("").parts, name]).replace(".__init__", "") for name in names & own
                }
    assert "server.http.BODY_BYTES_MAX" in enforced
    assert {name for name in enforced if not RANGES.search(name)} - {name for _, _, name in ROWS} == set()
