"""Lints docs/examples/compose.yaml, and checks that its settings allow a migration. No container is started."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest
from ruamel.yaml import YAML

from pykraft.cli.controller_settings import configure
from pykraft.cli.main import parse
from pykraft.config.properties import Properties
from pykraft.migration_tools.findings import Severity
from pykraft.migration_tools.preflight_properties import check_properties

FILE: Final = Path(__file__).parents[2] / "docs/examples/compose.yaml"
TIMEOUT_S: Final = 60
OVERRIDE: Final = "--override="
BROKERS: Final = ("broker-0", "broker-1", "broker-2")


@pytest.mark.integration
def test_the_compose_file_matches_the_compose_schema() -> None:
    linter = Path(sys.executable).with_name("check-jsonschema")
    command = [str(linter), "--builtin-schema", "vendor.compose-spec", str(FILE)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout


def test_the_migration_preflight_finds_no_blocker_in_the_compose_files_settings() -> None:
    content = YAML(typ="safe").load(FILE)
    variables = content["services"]["pykraft"]["environment"]
    controller = configure(parse(["controller", "--env"]), variables)[0].properties
    shared = Properties(content["configs"]["broker"]["content"])
    files = {"pykraft": controller}
    for name in BROKERS:
        words = content["services"][name]["command"]
        own = [word.removeprefix(OVERRIDE).split("=", 1) for word in words if word.startswith(OVERRIDE)]
        files[name] = {**shared, **dict(own)}
    found = check_properties(files)
    assert [each for each in found if each.severity is Severity.BLOCKER] == []
    assert {name: file["broker.id"] for name, file in files.items() if name in BROKERS} == {
        "broker-0": "0",
        "broker-1": "1",
        "broker-2": "2",
    }
