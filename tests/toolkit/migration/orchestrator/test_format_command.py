"""A migration plan's generated commands must not remove or overwrite files that the migration did not create.

The commands run unmodified in a shell, on random directory trees. Stubs for ssh and sudo confine them to a temporary
directory.
"""

import fcntl
import os
import random
import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

import msgspec
import pytest

from pykraft.common.address import HostPort
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum
from pykraft.toolkit.migration.orchestrator.plans.format_command import deleted_paths, deletes
from pykraft.toolkit.migration.orchestrator.plans.new_plan import PlanRequest, write_plan
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError, read_plan
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.zookeeper.znodes import BrokerRegistration
from tests.support.profile import seeds

SEEDS = seeds(44, nightly=2_000)
CLUSTER_ID, CONTROLLER = "-9PC9aZTaKjyjLnbX3gmAA", 3000
PROGRAMS = {
    "ssh": 'shift; exec sh -c "$*"',
    "sudo": '[ "$1" != -u ] || shift 2; exec "$@"',
    "systemctl": "true",
    "install": 'shift 5; cat > "$HOST_ROOT$1"',
    "scp": 'cat "$1" > "$HOST_ROOT${2#*:}"',
    "kafka-storage.sh": """set -e
        directory=$(sed -n 's/^log.dirs=//p' "$HOST_ROOT/etc/kafka-controller/server.properties")
        mkdir -p "$directory"; [ ! -e "$directory/meta.properties" ]
        echo formatted > "$directory/bootstrap.checkpoint"; echo formatted > "$directory/meta.properties"
    """,
}
PLACES = [
    "own",
    "missing",
    "broker",
    "inside",
    "missing inside",
    "around",
    "link to broker",
    "through link",
    "own link",
]
CONTENTS = [
    "nothing",
    "earlier attempt",
    "two earlier attempts",
    "running",
    "other cluster",
    "other node",
    "stray file",
    "hidden file",
    "attempt and stray file",
    "link to broker's log",
    "no meta.properties",
]


class Host:
    """A random directory tree that simulates a machine with a broker's data.

    `directory` is the controller's planned data directory, and `is_safe` says whether it may be formatted.
    """

    def __init__(self, root, seed, stack):
        self.root, self._stack, rng = root, stack, random.Random(seed)
        self.broker = root / "srv" / rng.choice(["kafka", "disk1/kafka"])
        self._node(self.broker, CLUSTER_ID, f"{rng.choice(['broker', 'node'])}.id=1")
        self._write(self.broker / "orders-0/00000000000000000000.log", self.broker / "recovery-point-offset-checkpoint")
        self._write(root / "etc/kafka/server.properties", root / "etc/kafka-controller/log4j.properties")
        self.place = PLACES[seed // 2 % len(PLACES)] if seed % 2 else rng.choice(["own", "own link"])
        self.contents = CONTENTS[seed // 2 % len(CONTENTS)] if self.place in ("own", "own link") else "nothing"
        self.directory, self.attempt = self._directory(), set()
        if self.place in ("own", "own link"):
            if rng.random() < 0.5:
                self._write(self.directory / "lost+found/#12")
            self._fill(self.directory.resolve())
        is_own = self.place in ("own", "own link", "missing")
        self.is_safe = is_own and self.contents in ("nothing", "earlier attempt", "two earlier attempts")

    def _directory(self):
        own, link = self.root / "var/controller", self.root / "var/link"
        own.mkdir(parents=True)
        link.symlink_to(own if self.place == "own link" else self.broker)
        (self.broker / "empty").mkdir()
        return {
            "own": own,
            "missing": own / "a/b",
            "broker": self.broker,
            "inside": self.broker / "empty",
            "missing inside": self.broker / "a/b",
            "around": self.broker.parent,
            "link to broker": link,
            "through link": link / "orders-0",
            "own link": link,
        }[self.place]

    def _fill(self, directory):
        kind = self.contents
        if kind in ("stray file", "hidden file", "attempt and stray file"):
            self._write(directory / (".profile" if kind == "hidden file" else "my notes"))
        if kind in ("nothing", "stray file", "hidden file"):
            return
        cluster_id = CLUSTER_ID[:-1] if kind == "other cluster" else CLUSTER_ID
        self.attempt = self._node(directory, cluster_id, f"node.id={30001 if kind == 'other node' else CONTROLLER}")
        if kind == "two earlier attempts":
            self._node(directory / "earlier-attempts/first", cluster_id, f"node.id={CONTROLLER}")
        elif kind == "running":
            fcntl.lockf(self._stack.enter_context((directory / ".lock").open("r+")), fcntl.LOCK_EX)
        elif kind == "no meta.properties":
            (directory / "meta.properties").unlink()
        elif kind == "link to broker's log":
            (directory / "bootstrap.checkpoint").unlink()
            (directory / "bootstrap.checkpoint").symlink_to(self.broker / "orders-0/00000000000000000000.log")

    def _node(self, directory, cluster_id, id_line):
        files = [directory / name for name in (".lock", "bootstrap.checkpoint", "__cluster_metadata-0/0.log")]
        self._write(*files)
        (directory / "meta.properties").write_text(f"#{directory}\ncluster.id={cluster_id}\n{id_line}\n")
        return {*files, directory / "meta.properties"}

    def _write(self, *paths):
        for path in paths:
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(str(path))

    def files(self):
        """Return each file's inode and content by path. `.lock` is not read, as that would release this
        process's lock.
        """
        found = [Path(directory, name) for directory, _, names in os.walk(self.root) for name in names]
        return {path: (path.lstat().st_ino, b"" if path.name == ".lock" else path.read_bytes()) for path in found}


def write(desk, host, controller_host, *, is_dynamic=False):
    desk.mkdir()
    file = Properties(f"broker.id=1\nlog.dirs=/unused,{host.broker}\nzookeeper.connect=zk:2181\n")
    request = PlanRequest(
        zookeeper="zk:2181",
        hosts={CONTROLLER: controller_host},
        quorum=Quorum(
            {CONTROLLER: HostPort(controller_host.rpartition("@")[2], 9093)}, is_dynamic, str(host.directory)
        ),
        broker_files={"broker.properties": file},
    )
    registration = BrokerRegistration(version=5, endpoints=["PLAINTEXT://kafka1.example.com:9092"])
    write_plan(desk / "PLAN.toml", request, SurveyedCluster(brokers={1: registration}, cluster_id=CLUSTER_ID))
    return read_plan(desk / "PLAN.toml")


@pytest.fixture
def run_plan(tmp_path):
    programs = tmp_path / "bin"
    programs.mkdir()
    for name, text in PROGRAMS.items():
        (programs / name).write_text(f"#!/bin/sh\n{text}\n")
        (programs / name).chmod(0o755)

    def run(plan, desk, host):
        """Run the plan's commands. Return whether `format` succeeded, and the files wrongly changed or removed."""
        before, controllers, brokers = host.files(), plan.controllers, plan.brokers
        environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HOST_ROOT": str(host.root)}
        commands = [
            controllers.command(each, CONTROLLER) for each in (controllers.restart, controllers.check, controllers.stop)
        ]
        commands += [brokers.command(each, 1) for each in (brokers.restart, brokers.check)]
        first = controllers.command(controllers.format, CONTROLLER)
        formatted, others = (
            subprocess.run(
                ["/bin/sh", "-c", each], cwd=desk, env=environment, capture_output=True, text=True, check=False
            )
            for each in (first, " && ".join(commands))
        )
        assert others.returncode == 0, others.stderr
        assert formatted.returncode == 0 or formatted.stderr
        after = host.files()
        is_moved = set(after.values()).__contains__ if host.is_safe else lambda _: False
        harmed = [
            path
            for path, file in before.items()
            if after.get(path) != file
            and path.name != "server.properties"
            and not (path in host.attempt and is_moved(file))
        ]
        return formatted.returncode == 0, harmed

    return run


@pytest.mark.integration
@pytest.mark.skipif(not Path("/proc/locks").exists(), reason="the hosts of controllers run Linux")
def test_generated_format_restart_and_stop_commands_do_not_delete_or_overwrite_existing_data(tmp_path, run_plan):
    seen = Counter()
    for seed in SEEDS:
        with ExitStack() as stack:
            host, desk = Host(tmp_path / f"host{seed}", seed, stack), tmp_path / f"desk{seed}"
            plan = write(desk, host, "second-name", is_dynamic=seed % 3 == 0)
            assert run_plan(plan, desk, host) == (host.is_safe, []), (seed, host.place, host.contents)
            seen.update([host.place, host.contents])
    assert seen.keys() == {*PLACES, *CONTENTS}


def test_the_harness_detects_a_format_command_that_deletes_broker_data(tmp_path, run_plan):
    host, desk = Host(tmp_path / "host", 2 * PLACES.index("broker") + 1, None), tmp_path / "desk"
    plan = write(desk, host, "second-name")
    command = f"ssh {{host}} 'sudo find {host.directory} -mindepth 1 -delete'"
    plan = msgspec.structs.replace(plan, controllers=msgspec.structs.replace(plan.controllers, format=command))
    assert host.broker / "orders-0/00000000000000000000.log" in run_plan(plan, desk, host)[1]


@pytest.mark.parametrize("place", ["broker", "inside", "missing inside", "around"])
@pytest.mark.parametrize("name", ["kafka1.example.com", "admin@KAFKA1"])
def test_no_plan_is_written_if_the_controllers_directory_overlaps_a_brokers_log_dir(tmp_path, place, name):
    host = Host(tmp_path / "host", 2 * PLACES.index(place) + 1, None)
    with pytest.raises(PlanError, match="broker 1 on the same host"):
        write(tmp_path / "desk", host, name)
    assert not list((tmp_path / "desk").iterdir())


@pytest.mark.parametrize(
    ("command", "paths"),
    [
        ("ssh h 'sudo find /var/lib/c -mindepth 1 -delete && kafka-storage.sh format --config /etc/c'", ["/var/lib/c"]),
        ("ssh h 'systemctl stop kafka; rm -rf /data/a/* \"/data/b\"; ls /other'", ["/data/a/", "/data/b"]),
        ("docker volume rm controller", []),
        ("docker run --rm kafka kafka-storage.sh format --config /etc/c", None),
        ("find /data -name x && confirm /data", None),
    ],
)
def test_the_paths_that_a_shell_command_deletes_are_detected(command, paths):
    assert (deletes(command), deleted_paths(command)) == (paths is not None, paths or [])
