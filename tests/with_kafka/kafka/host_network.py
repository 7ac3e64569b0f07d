"""Simulates named hosts as network namespaces on one bridge. Use it only in a process started with `ISOLATED`."""

import os
import shutil
import subprocess
import sys
from itertools import count
from pathlib import Path

import pytest

from pykraft.lab.process import Process

ISOLATED = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc")
"""The command prefix that runs a program in its own network, mount and PID namespaces, which end with it."""
SUBNET = "10.77.0"


def run(line, *arguments):
    subprocess.run([*line.split(), *arguments], check=True)


def run_isolated(module, *arguments):
    """Run a module under ISOLATED, or skip the test if this machine does not allow that."""
    if missing := [program for program in ("unshare", "nsenter", "ip") if shutil.which(program) is None]:
        pytest.skip(f"needs {', '.join(missing)}, from util-linux and iproute2")
    probe = subprocess.run([*ISOLATED, "ip", "link", "add", "type", "veth"], capture_output=True, text=True)
    if probe.returncode:
        pytest.skip(f"needs the right to create network namespaces: {probe.stderr.strip()}")
    subprocess.run([*ISOLATED, sys.executable, "-m", module, *arguments], cwd=Path(__file__).parents[3], check=True)


class HostNetwork:
    """Runs one command on each host. A host gets another address each time it is powered on.

    The name NAME-alias resolves to the host NAME too.
    """

    def __init__(self, directory, commands):
        assert os.getpid() == 1, "this would change the machine's own network"
        self._directory = directory
        self._commands = commands
        self._free_numbers = count(10)
        self._numbers = {}
        self.processes = {}
        self._write_names()
        (directory / "resolv.conf").write_text("nameserver 127.0.0.1\n")
        for name in ("hosts", "resolv.conf"):
            run("mount --bind", directory / name, f"/etc/{name}")
        os.makedirs("/run/netns", exist_ok=True)
        run("mount -t tmpfs none /run/netns")
        run("ip link set lo up")
        run("ip link add switch up type bridge")
        run(f"ip address add {SUBNET}.1/24 dev switch")

    def power_on(self, host):
        number = self._numbers[host] = next(self._free_numbers)
        run(f"ip netns add host{number}")
        run(f"ip link add cable{number} up master switch type veth peer name eth0 netns host{number}")
        for change in (f"address add {SUBNET}.{number}/24 dev eth0", "link set eth0 up", "link set lo up"):
            run(f"ip -netns host{number} {change}")
        # Delayed acknowledgements would add 40 ms to each step of a command over ssh.
        run(f"ip -netns host{number} route replace {SUBNET}.0/24 dev eth0 quickack 1")
        self._write_names()
        command = ["nsenter", f"--net=/run/netns/host{number}", *self._commands[host]]
        self.processes[host] = Process(host, command, self._directory / host).start()

    def power_off(self, host):
        """Simulate a power loss: the host closes no connection, and its name no longer resolves."""
        run(f"ip link set cable{self._numbers.pop(host)} nomaster")
        self._write_names()
        self.processes.pop(host).kill()

    def _write_names(self):
        lines = [f"{SUBNET}.{number} {host} {host}-alias\n" for host, number in self._numbers.items()]
        (self._directory / "hosts").write_text("".join([f"127.0.0.1 localhost {os.uname().nodename}\n", *lines]))
