"""Each large package begins with a map, in which every lower-case name in backticks is a module or one of its names."""

import ast
import re
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
LARGE_PACKAGE_MODULES = 20
NAMED_MODULES_MIN = 5
LISTS = "protocol/messages", "protocol/records", "broker/apis", "server/handlers", "cli/log"
"""The packages that are generated, or that have one module for each API or command."""
MAPS = "core", "toolkit", "toolkit/log", "toolkit/migration", "toolkit/migration/orchestrator", "testing", "cli"
"""The packages that have few modules of their own, but many below them."""
LARGE = sorted(
    {*MAPS}
    | {
        str(path.parent.relative_to(ROOT / "pykraft"))
        for path in ROOT.glob("pykraft/**/__init__.py")
        if len(list(path.parent.glob("*.py"))) >= LARGE_PACKAGE_MODULES
    }
)


def exists(package, name):
    path = (ROOT if name.startswith("pykraft.") else package).joinpath(*name.split("."))
    if path.with_suffix(".py").exists() or (path / "__init__.py").exists():
        return True
    module = path.parent.with_suffix(".py")
    return module.exists() and re.search(rf"^(def|class) {path.name}\b", module.read_text(), re.MULTILINE)


@pytest.mark.parametrize("name", [name for name in LARGE if name not in LISTS])
def test_a_large_package_has_a_map_whose_modules_exist(name):
    package = ROOT / "pykraft" / name
    docstring = ast.get_docstring(ast.parse((package / "__init__.py").read_text()))
    named = set(re.findall(r"`([a-z][\w.]*)`", docstring))
    assert len(named) >= NAMED_MODULES_MIN
    assert [module for module in named if not exists(package, module)] == []
