"""Lists the exit codes and JSON keys of pykraft's commands, and the ids of conformance cases and scenarios."""

from __future__ import annotations

import dataclasses
import inspect
import re
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, get_args, get_type_hints

from tools.public_api import Listing, commands
from tools.public_api.members import find
from tools.public_api.samples import (
    CLUSTER_ID,
    DATA,
    RECORDED_LOG,
    TIMEOUT_S,
    TREE,
    broker_disk,
    in_memory_zookeeper,
    keys,
    rehearsal_arguments,
    run,
)

JOURNAL: Final = DATA / "journal" / "kafka-3.9.1.journal"
SEGMENT: Final = RECORDED_LOG / "__cluster_metadata-0" / "00000000000000000000.log"
INCIDENT: Final = DATA / "incident"
Command = tuple[object, ...]


def listing() -> Listing:
    from pykraft.testing import controller

    with tempfile.TemporaryDirectory() as name, in_memory_zookeeper(TREE) as (_, zookeeper), controller() as c:
        found = printed(*_on_files(zookeeper, Path(name)), *_on_controller(c.address, zookeeper, Path(name)))
    return (
        found
        | _ids("case", "id", "conformance")
        | _ids("scenario", "name", "scenario")
        | _lab_report()
        | _seed()
        | _container()
    )


def printed(*lines: Command) -> Listing:
    """Run each command line, and list its exit code and JSON keys. Skip the commands that the checkout lacks."""
    known = commands.listing()
    found: Listing = {}
    for command, *arguments in lines:
        name, _, _ = str(command).partition(" (")
        if f"pykraft {name}" in known:
            result = run(*name.split(), *["--json"] * (f"pykraft {name} --json" in known), *arguments)
            assert result.code in (0, 1), f"pykraft {command} cannot run"
            found |= {f"{command} exit code": f"= {result.code}"} | keys(str(command), result.documents())
            found |= dict.fromkeys(_values(str(command), result.documents()), "")
    return found


def _values(command: str, documents: list[Any]) -> Iterator[str]:
    """Yield the JSON values that users rely on: `kind` and `state` of `log` commands, and preflight finding ids."""
    for document in documents:
        if command.startswith("log "):
            yield from (f"{command} .{key} {document[key]}" for key in ("kind", "state") if key in document)
        elif command == "migration preflight":
            ids = [each["id"] for each in document.get("findings", [document]) if "id" in each]
            yield from (f"{command} .id {re.sub(r':/.*/', ':', each)}" for each in ids)  # without the directory


def _on_files(zookeeper: str, directory: Path) -> Iterator[Command]:
    damaged = shutil.copy(SEGMENT, directory)
    Path(damaged).write_bytes(SEGMENT.read_bytes()[:200] + b"damage" + SEGMENT.read_bytes()[206:])
    properties = directory / "server.properties"
    properties.write_text("broker.id=0\nzookeeper.connect=zk:2181\n")
    yield "log bisect", RECORDED_LOG, "--", "sh", "-c", '! grep -q orders "$0"', "{}"
    yield "log diff", f"{RECORDED_LOG}@80", f"{RECORDED_LOG}@120"
    yield "log compare", INCIDENT / "follower", INCIDENT / "behind"
    yield "log diagnose", INCIDENT / "follower"
    yield "log history", INCIDENT / "follower"
    yield "log history (all records)", DATA / "replay" / "4.4.0"
    yield (
        "log recover",
        INCIDENT / "follower",
        "--to",
        directory / "recovered",
        "--node-id",
        100,
        "--cluster-id",
        CLUSTER_ID,
    )
    yield "log stats", INCIDENT / "follower"
    yield "log survey", RECORDED_LOG, "--to", directory / "node.survey"
    if "pykraft log survey" in commands.listing():
        yield "log recover (repairs)", _damaged_disk(directory), "--node-id", 1, "--to", directory / "repaired"
    yield "log dump", SEGMENT
    yield "log edit", "--anonymise", RECORDED_LOG, directory / "edited"
    yield "log explain", 75, RECORDED_LOG
    yield "log export", "--parquet", directory / "tables", RECORDED_LOG
    yield "log image", RECORDED_LOG
    yield "log verify", RECORDED_LOG
    yield "log verify (damaged)", damaged
    yield "journal show", JOURNAL
    yield "journal diff", JOURNAL, DATA / "released" / "9c3c5b1" / "controller.journal"
    yield "journal stats", JOURNAL
    yield "migration preflight", "--zookeeper", zookeeper, "--properties", properties
    yield "zk diff", "--zookeeper", zookeeper, "--data", RECORDED_LOG, "--settle", 0
    yield "zk dump", "--zookeeper", zookeeper
    yield "zk dump (raw)", "--zookeeper", zookeeper, "--raw"
    yield "migration rehearse", _plan(zookeeper, directory), *rehearsal_arguments(TREE, directory)
    yield ("conformance list",)
    yield ("scenario list",)
    yield "scenario run", "wait-for-broker"


def _damaged_disk(directory: Path) -> Path:
    """Write a damaged broker data directory.

    orders-0 has two future replicas and no current one. orders-1 has a truncated batch and a gap in its offsets.
    """
    from pykraft.log.batch import encode_batch

    disk = broker_disk(DATA / "released" / "a22be249" / "data", directory / "broker")
    future = (disk / "orders-0").rename(disk / f"orders-0.{'a' * 32}-future")
    shutil.copytree(future, disk / f"orders-0.{'b' * 32}-future")
    torn = encode_batch([b"y"], base_offset=1, leader_epoch=0, timestamp_ms=2)[:-3]
    (disk / "orders-1" / f"{1:020}.log").write_bytes(torn)
    (disk / "orders-1" / f"{5:020}.log").write_bytes(
        encode_batch([b"z"], base_offset=5, leader_epoch=0, timestamp_ms=3)
    )
    return disk


def _plan(zookeeper: str, directory: Path) -> Path:
    if "pykraft migration plan" in commands.listing():
        run("migration", "plan", directory / "plan.toml", "--zookeeper", zookeeper, "--controllers", "3000@c1")
    return directory / "plan.toml"


def _on_controller(address: str, zookeeper: str, directory: Path) -> Iterator[Command]:
    bootstrap = ("--bootstrap-controller", address)
    report = directory / "report.json"
    yield "migration status", *bootstrap, "--zookeeper", zookeeper
    yield "migration wait", *bootstrap, "--stage", "quorum", "--timeout", TIMEOUT_S
    yield "migration finalize", *bootstrap
    yield "outgrow", *bootstrap, "--leaving", 1
    yield "conformance controller", *bootstrap, "--run", "C-REG-01", "--verbose", "--report", report
    yield "conformance replay", report, "--case", "C-REG-01", "--to", address
    yield "journal replay", "--to", address, "--api", "BrokerRegistration", JOURNAL


def _ids(kind: str, key: str, command: str) -> Listing:
    if f"pykraft {command}" not in commands.listing():
        return {}
    return {f"{kind} {each[key]}": "" for each in run(command, "list", "--json").documents()}


def _lab_report() -> Listing:
    """List the JSON keys of `lab migrate` from a dummy report, since running the command needs Kafka."""
    report = find("pykraft.lab.report:Report")
    types = get_type_hints(report)
    stage, check, accounts = (_blank(get_args(types[name])[0]) for name in ("stages", "checks", "messages"))
    filled = dataclasses.replace(_blank(report), stages=[stage], checks=[check], messages=accounts, driver=[("", 0.0)])
    return keys("lab migrate", [filled.to_json()])


def _blank(cls: Any) -> Any:
    parameters = inspect.signature(cls).parameters.values()
    return cls(**{each.name: ("pykraft",) for each in parameters if each.default is each.empty})


def _seed() -> Listing:
    """List the JSON keys of `pykraft simulate` from its result class, since the command prints only failing seeds."""
    outcome = find("pykraft.simulator.seeds:Outcome")
    return {} if outcome is None else keys("simulate", [outcome(1)._asdict()])


def _container() -> Listing:
    """List the environment variables that appear in the source of `pykraft.server.container`."""
    package = find("pykraft.server.container")
    texts = [path.read_text() for path in Path(package.__file__).parent.glob("*.py")] if package else []
    return {f"variable {name}": "" for text in texts for name in re.findall(r'"((?:PYKRAFT|KAFKA|CLUSTER)_\w+)"', text)}
