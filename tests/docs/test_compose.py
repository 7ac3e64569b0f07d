"""Lints docs/examples/compose.yaml, and checks that its settings allow a migration. No container is started."""

import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from pykraft.cli.container.volumes import OWN
from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.findings import Severity
from pykraft.toolkit.migration.preflight.properties import check_properties
from tests.docs.compose_file import BROKERS, FILE, SERVICES, mounted_files, start_order, volumes

TIMEOUT_S: Final = 60
OVERRIDE: Final = "--override="


def mounted_settings(name: str) -> Properties:
    """Return the settings in the file that a service's command names."""
    return Properties(mounted_files(name)[SERVICES[name]["command"][1]])


@pytest.mark.integration
def test_the_compose_file_matches_the_compose_schema() -> None:
    linter = Path(sys.executable).with_name("check-jsonschema")
    command = [str(linter), "--builtin-schema", "vendor.compose-spec", str(FILE)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done.stdout


def test_the_migration_preflight_finds_no_blocker_in_the_compose_files_settings() -> None:
    variables = SERVICES["pykraft"]["environment"]
    controller = configure(parse(["controller", "--env"]), variables)[0].properties
    files = {"pykraft": controller}
    for name in BROKERS:
        words = SERVICES[name]["command"]
        own = [word.removeprefix(OVERRIDE).split("=", 1) for word in words if word.startswith(OVERRIDE)]
        files[name] = {**mounted_settings(name), **dict(own)}
    found = check_properties(files)
    assert [each for each in found if each.severity is Severity.BLOCKER] == []
    assert {name: file["broker.id"] for name, file in files.items() if name in BROKERS} == {
        "broker-0": "0",
        "broker-1": "1",
        "broker-2": "2",
    }


def test_every_service_keeps_its_data_in_an_anonymous_volume_so_that_none_outlives_the_others() -> None:
    directories = {name: mounted_settings(name)["log.dirs"] for name in BROKERS}
    directories |= {"zookeeper": mounted_settings("zookeeper")["dataDir"], "pykraft": f"/{OWN}"}
    assert {name: volumes(name) for name in SERVICES} == {name: {path: ""} for name, path in directories.items()}


def test_the_brokers_stop_before_the_controller_and_the_controller_before_zookeeper() -> None:
    assert start_order() == [["zookeeper"], ["pykraft"], [*BROKERS]]


def test_no_service_uses_configs_which_podman_compose_ignores() -> None:
    assert [name for name, service in SERVICES.items() if "configs" in service] == []
