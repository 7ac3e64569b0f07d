"""Builds the Containerfile with buildah, which needs no container engine, and runs the image.

Nothing is pulled: Debian 13, a copy of the running Python and a directory of wheels stand in for the base image.
"""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from pykraft import open_log
from pykraft.lab.process import EventProcess
from tests.stored.clusters import CLUSTER_ID

pytestmark = [pytest.mark.integration, pytest.mark.nightly]

ROOT = Path(__file__).parents[2]
TIMEOUT_S = 120
IMAGE_USER = 10001
KAFKAS_VOLUME = "/var/lib/kafka/data"


def output_of(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


@pytest.fixture
def buildah(tmp_path, monkeypatch):
    """The buildah command line, with an image store in the test's temporary directory."""
    if missing := [program for program in ("buildah", "debootstrap", "ip") if shutil.which(program) is None]:
        pytest.skip(f"needs {', '.join(missing)}")
    if subprocess.run(["unshare", "--mount", "--net", "true"], capture_output=True).returncode:
        pytest.skip("needs root, with the right to create namespaces")
    monkeypatch.setenv("BUILDAH_ISOLATION", "chroot")
    yield ["buildah", f"--root={tmp_path}/store", f"--runroot={tmp_path}/run", "--storage-driver=vfs"]
    shutil.rmtree(tmp_path / "store", ignore_errors=True)


def make_base_image(buildah, name):
    container = output_of(*buildah, "from", "scratch")
    root = Path(output_of(*buildah, "mount", container))
    # Debian's own Python is too old, but it brings the libraries that the copy needs.
    output_of("unshare", "--mount", "debootstrap", "--variant=minbase", "--include=python3", "trixie", root)
    python = Path(sys.executable).resolve()
    shutil.copytree(python.parents[1], f"{root}{python.parents[1]}", symlinks=True)
    output_of("chroot", root, python, "-m", "venv", "/usr/local")
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = project["optional-dependencies"]
    wanted = ["hatchling", *project["dependencies"], *extras["tls"], *extras["metrics"]]
    pip = [sys.executable, "-m", "pip", "wheel", "--constraint", ROOT / "tools/installation/constraints.txt"]
    output_of(*pip, "--wheel-dir", root / "wheels", *wanted)
    (root / "etc/pip.conf").write_text("[global]\nno-index = true\nfind-links = /wheels\n")
    output_of(*buildah, "config", "--env", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/bin", container)
    output_of(*buildah, "commit", "--rm", container, name)


@pytest.mark.skipif(sys.base_prefix in ("/usr", "/usr/local"), reason="Python must have a directory of its own")
def test_the_image_is_healthy_and_keeps_its_data_in_a_volume(buildah, tmp_path):
    (base,) = set(re.findall(r"(?m)^FROM (\S+)", (ROOT / "Containerfile").read_text()))
    make_base_image(buildah, base)
    output_of(*buildah, "build", "--pull-never", "--format=docker", "--tag=pykraft", ROOT)
    config = json.loads(output_of(*buildah, "inspect", "--type=image", "pykraft"))["Docker"]["config"]
    container = output_of(*buildah, "from", "--pull-never", "pykraft")
    volume = tmp_path / "volume"
    volume.mkdir()
    volume.chmod(0o1777)
    run = [*buildah, "run", f"--volume={volume}:{KAFKAS_VOLUME}", f"--env=CLUSTER_ID={CLUSTER_ID}", container, "--"]
    own_network = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    with_pid = ["sh", "-c", f'echo $$ >{KAFKAS_VOLUME}/pid && exec "$@"', "sh"]

    epochs = []
    for _ in range(2):
        process = EventProcess("container", [*own_network, *run, *with_pid, *config["Entrypoint"]], tmp_path).start()
        try:
            epochs.append(process.wait_event(lambda event: event["event"] == "leader", "led", TIMEOUT_S)["epoch"])
            assert process.events[0]["cluster_id"] == CLUSTER_ID
            output_of("nsenter", f"--target={process.pid}", "--net", *run, *config["Healthcheck"]["Test"][1:])
            os.kill(int((volume / "pid").read_text()), signal.SIGTERM)
            assert process.wait_exit(TIMEOUT_S) == 0
        finally:
            if process.running:
                process.stop()  # The controller would outlive a killed buildah.
    assert epochs[0] < epochs[1] == open_log(volume).image().epoch
    assert (volume / "meta.properties").stat().st_uid == IMAGE_USER
