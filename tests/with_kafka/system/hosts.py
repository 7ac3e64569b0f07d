"""Runs one test inside the sandbox: a host with sshd for each of its nodes, and one for ducktape.

The arguments are ducktape's program and the test. The hosts get this process's environment.
"""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
from contextlib import suppress
from functools import partial

from tests.support.waiting import until
from tests.with_kafka.kafka.host_network import HostNetwork
from tests.with_kafka.system import isolation
from tests.with_kafka.system.isolation import RUN

TESTS = "/opt/kafka-dev/tests/kafkatest"
DRIVER = "driver"
CONTROLLER_LOGS = "mnt/.controllers"
"""The directory in which a host links to the output of each controller. It survives the tests' clean-up."""
TEST_TIMEOUT_S = 3600
SSH_PORT = 22
KEY = RUN / "key"


def main(ducktape, test):
    _write_ssh_files()
    driver = [*isolation.host(DRIVER), ducktape, f"{TESTS}/{test}", "--results-root", "/mnt"]
    workers = [f"worker{number:02}" for number in range(1, _node_count(driver) + 1)]
    sshd = [shutil.which("sshd"), "-D", "-e", "-f", str(RUN / "sshd_config")]
    commands = {name: [*isolation.host(name), *sshd] for name in workers}
    commands[DRIVER] = [
        *driver,
        "--cluster=ducktape.cluster.json.JsonCluster",
        f"--cluster-file={RUN / 'cluster.json'}",
        f"--test-runner-timeout={1000 * TEST_TIMEOUT_S}",
    ]
    network = HostNetwork(RUN, commands)
    for name in workers:
        (RUN / name / CONTROLLER_LOGS).mkdir()
        network.power_on(name)
    for name in workers:
        until(partial(_has_sshd, name), f"sshd listens on {name}", deadline_s=60)
    (RUN / "cluster.json").write_text(json.dumps({"nodes": [_node(name) for name in workers]}))
    network.power_on(DRIVER)
    until(lambda: not network.processes[DRIVER].running, "the end of the test", deadline_s=TEST_TIMEOUT_S)


def _node_count(driver):
    listed = subprocess.run([*driver, "--collect-only"], capture_output=True, text=True)
    counts = re.findall(r'cluster_spec=\[{"num_nodes": (\d+)', listed.stdout)
    if len(counts) != 1:
        sys.exit(f"{listed.stdout}{listed.stderr}\nThe name fits {len(counts)} variants: write FILE::CLASS.TEST@JSON")
    return int(counts[0])


def _write_ssh_files():
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", KEY], check=True)
    home = RUN / "home"
    (home / ".ssh").mkdir(parents=True)
    variables = {**os.environ, "CONTROLLER_LOGS": f"/{CONTROLLER_LOGS}"}
    (home / ".ssh/environment").write_text("".join(f"{name}={value}\n" for name, value in variables.items()))
    (home / ".bashrc").write_text("cd /tmp\n")
    (RUN / "passwd").write_text(f"root:*:0:0::{home}:/bin/bash\nsshd:*:100:65534::/run/sshd:/bin/false\n")
    settings = {
        "HostKey": KEY,
        "AuthorizedKeysFile": f"{KEY}.pub",
        "StrictModes": "no",
        "PermitUserEnvironment": "yes",
        "PidFile": "none",
        "MaxSessions": 100,
        "Subsystem": "sftp internal-sftp -d /tmp",
    }
    (RUN / "sshd_config").write_text("".join(f"{name} {value}\n" for name, value in settings.items()))


def _has_sshd(name):
    with suppress(OSError), socket.create_connection((name, SSH_PORT), timeout=1):
        return True
    return False


def _node(name):
    ssh = {"host": name, "hostname": name, "port": SSH_PORT, "user": "root", "identityfile": str(KEY)}
    return {"externally_routable_ip": socket.gethostbyname(name), "ssh_config": ssh}


if __name__ == "__main__":
    main(*sys.argv[1:])
