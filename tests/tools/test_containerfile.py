"""Lints the Containerfile, and runs its entry point and health check without a container."""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from pykraft.cli.container import environment, volumes
from pykraft.cli.controller.settings import configure
from pykraft.cli.main import main, parse
from pykraft.client.control import ControlRequestError, send
from pykraft.common.address import HostPort
from tests.support.command import started
from tests.support.proxies import behind_closed_proxy

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
RECIPE = ROOT / "Containerfile"
TIMEOUT_S = 60


def test_hadolint_accepts_the_containerfile() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    done = subprocess.run([hadolint, RECIPE], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "")


def test_the_image_has_every_default_data_directory() -> None:
    words = RECIPE.read_text("utf-8").split()
    assert {f"/{each}" for each in (volumes.OWN, *volumes.VOLUMES)} <= set(words)
    assert f"{environment.ROOT}=/" in words


def test_the_health_check_uses_the_default_metrics_port(tmp_path: Path) -> None:
    _, settings = configure(parse(["controller", "--env"]), {environment.ROOT: str(tmp_path)})
    assert f"127.0.0.1:{settings.metrics.port}/readyz" in RECIPE.read_text("utf-8")


CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
CONTROLLER = {"NODE_ID": "3", "PROCESS_ROLES": "controller", "CONTROLLER_LISTENER_NAMES": "CONTROLLER"}
CONTROLLER |= {"LISTENERS": "CONTROLLER://:0", "ADVERTISED_LISTENERS": "", "CONTROLLER_QUORUM_VOTERS": "3@localhost:0"}
APACHE = {f"KAFKA_{name}": value for name, value in CONTROLLER.items()} | {"CLUSTER_ID": CLUSTER_ID}
BITNAMI = {f"KAFKA_CFG_{name}": value for name, value in CONTROLLER.items()} | {
    "KAFKA_KRAFT_CLUSTER_ID": CLUSTER_ID,
    "KAFKA_CFG_LISTENERS": "CONTROLLER://127.0.0.1:0",
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:SASL_PLAINTEXT",
    "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
    "KAFKA_CONTROLLER_PASSWORD": "secret",
}


@contextmanager
def container(root: Path, variables: dict[str, str], *command: str) -> Iterator[dict[str, Any]]:
    """Run the Containerfile's ENTRYPOINT and health check without a container, and yield the `ready` event.

    The directory `root` stands in for the container's file system root. The health check gets a proxy, as it does
    from Docker's or Podman's configuration.
    """
    lines = re.findall(r"^(?:ENTRYPOINT|HEALTHCHECK.* CMD) (.*)$", RECIPE.read_text("utf-8"), re.MULTILINE)
    health, entry = map(json.loads, lines)
    assert entry[0] == "pykraft"
    words = [sys.executable, "-m", *entry, "--metrics", "127.0.0.1:0", *command]
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("KAFKA_")}
    with started(program=words, env=inherited | variables | {environment.ROOT: str(root)}) as controller:
        ready = controller.ready
        check = health[-1].replace("9404", ready["metrics"].rpartition(":")[2])
        subprocess.run([sys.executable, "-c", check], env=behind_closed_proxy(), timeout=TIMEOUT_S, check=True)
        yield ready


@pytest.mark.integration
def test_the_controller_starts_and_is_healthy(tmp_path: Path) -> None:
    with container(tmp_path, {}, "--listen", "127.0.0.1:0") as ready:
        assert ready["node_id"] == 1
    assert (tmp_path / "data/meta.properties").exists()


@pytest.mark.integration
def test_the_environment_variables_of_the_apache_image_configure_the_controller(tmp_path: Path) -> None:
    with container(tmp_path, APACHE | {"KAFKA_LOG_DIRS": str(tmp_path / "logs")}) as ready:
        assert (ready["node_id"], ready["cluster_id"]) == (3, CLUSTER_ID)
    assert (tmp_path / "logs/meta.properties").exists()


@pytest.mark.integration
def test_the_environment_variables_of_the_bitnami_image_configure_the_controller(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "client.properties"
    with container(tmp_path, BITNAMI) as ready:
        assert (ready["node_id"], ready["cluster_id"]) == (3, CLUSTER_ID)
        for password, expected in (("secret", "controller 3 is the leader"), ("wrong", "authentication failed")):
            file.write_text(
                "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=org.apache.kafka.common."
                f'security.plain.PlainLoginModule required username="controller_user" password="{password}";'
            )
            main(["migration", "status", "--bootstrap-controller", ready["listener"], "--command-config", str(file)])
            assert expected in "".join(capsys.readouterr())


def test_environment_variables_enable_the_http_control_interface_and_set_its_token(tmp_path):
    variables = {"PYKRAFT_CONTROL": "127.0.0.1:0", "PYKRAFT_CONTROL_TOKEN": "chosen"}
    with container(tmp_path, APACHE | variables) as ready:
        address = HostPort.parse(ready["control"])
        assert send(address, "GET", "/", token="chosen")["cluster_id"] == CLUSTER_ID
        with pytest.raises(ControlRequestError, match="give the token"):
            send(address, "GET", "/")
