"""Have a checkout write a small sample of every format that it stores, for tests/compatibility/test_stored.py.

example: python -m tools.public_api.stored . tests/data/released/COMMIT
"""

from __future__ import annotations

import gzip
import json
import os
import struct
import time
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any, Final
from unittest.mock import patch

import trio

from tools.public_api import checkout_arguments, commands, dual_write, further_restart, trimmed_log
from tools.public_api.endpoint import failing_run, names_stopped_clients, run_that_stops_a_client
from tools.public_api.members import find
from tools.public_api.samples import (
    CLUSTER_ID,
    DATA,
    SCHEDULE,
    TIMEOUT_S,
    TREE,
    broker_disk,
    in_memory_zookeeper,
    run,
    send_request,
    started,
)

FAULT_PLAN: Final = '[[on]]\napi = "CreateTopics"\nerror = "NOT_CONTROLLER"\n\n[[crash]]\nat = "fsync"\nnth = 1000\n'
PROPERTIES: Final = "# Zürich\nbroker.id=0\nzookeeper.connect=zk:2181\n"
RESTARTS: Final = """
[[step]]
at_s = 1
fault = "restart_application"

[[step]]
at_s = 2
fault = "restart_application"
signal = "SIGTERM"
"""
REBALANCES: Final = """
wait_for_application = true

[[step]]
at_s = 1
fault = "rebalance"
for_s = 2

[[step]]
at_s = 4
fault = "pause_application"
"""
ONE_PARTITION: Final = """
[[step]]
at_s = 1
fault = "on"
api = "Produce"
topic = "orders"
partition = 1
error = "NOT_ENOUGH_REPLICAS"
"""
BROKER_IDS: Final = (0, 1, 2)
BROKER_PROPERTIES: Final = """\
broker.id={id}
zookeeper.connect=zk:2181
listeners=PLAINTEXT://127.0.0.1:1
inter.broker.protocol.version=3.9
default.replication.factor=2
"""


def main() -> None:
    options = checkout_arguments("python -m tools.public_api.stored", __doc__, parts=False)
    has_later_formats = "pykraft journal" in commands.listing()  # If false, no conformance or orchestrator either.
    with chdir(options.directory), in_memory_zookeeper(TREE) as (server, zookeeper):
        if any(Path().iterdir()):
            raise SystemExit(f"{options.directory} is not empty")
        _data_directory(has_later_formats)
        _must("log", "edit", "--map-host", "broker=renamed", "data", "edited")
        _must("log", "export", "--parquet", "tables", "data")
        Path("zk-raw.json").write_text(_must("zk", "dump", "--zookeeper", zookeeper, "--raw"))
        Path("zk-typed.jsonl").write_text(_must("zk", "dump", "--zookeeper", zookeeper, "--path", "/brokers"))
        _lab()
        if has_later_formats:
            _conformance()
            _must("migration", "plan", "plan.toml", "--zookeeper", zookeeper, "--controllers", "3000@c1")
            with patch("socket.gethostname", return_value="host"):
                trio.run(_migration, server.connect())
            _must("log", "view", "--export", "page.html", "data")
            _compress(Path("page.html")).unlink()
        if "pykraft log recover" in commands.listing():
            _logs_of_a_quorum()
            _generated_files(server, zookeeper)
        if "pykraft chaos" in commands.listing():
            _schedules_and_text()
        if "pykraft conformance endpoint" in commands.listing():
            _endpoint_report()
            _saved_schedule("restarts", SCHEDULE + RESTARTS)
        if "pykraft log survey" in commands.listing():
            _survey_and_pseudonyms()
            _saved_schedule("rebalances", REBALANCES)
        if names_stopped_clients():
            with run_that_stops_a_client() as command:
                assert run(*command, "--report", "endpoint-stops.json").code == 1
            _compress(Path("endpoint-stops.json")).unlink()
            _saved_schedule("partition", ONE_PARTITION)
            _surveys_with_config()
            _voter_with_two_listeners()
            with patch("sys.executable", "/opt/pykraft/bin/python"):  # Without that file, the jar starts python3.
                _must("lab", "launcher", "launcher.jar")
        _samples_since_0_7()
        for lock in Path().rglob(".lock"):
            lock.unlink()


def _samples_since_0_7() -> None:
    """Store the samples that 0.7.0 and later releases have added, as far as the checkout has their code."""
    if find("pykraft.conformance.case:if_possible") is not None:
        _report_with_a_note()
        _survey_with_a_renamed_segment()
    if find("pykraft.migration.refused_logs") is not None:
        _survey_of_a_damaged_disk()
        dual_write.store_unusual_configs()
        dual_write.store_refusals()
    if find("pykraft.migration.claim_record") is not None:
        _survey_of_a_short_segment()
        dual_write.store_claims()
    if find("pykraft.conformance.endpoint.fixed_cases") is not None:
        _endpoint_report_with_cut_traffic()
    if find("pykraft.conformance.controller.histories") is not None:
        _report_of_histories()
        dual_write.store_rejected_write()
    if find("pykraft.migration_tools.unchecked_brokers") is not None:
        further_restart.store_states()
    if find("pykraft.log_tools.partial_image") is not None:
        trimmed_log.store_trimmed_log()
        trimmed_log.store_dump_of_new_records()
        _report_with_an_outdated_list()


def _must(*words: object) -> str:
    result = run(*words)
    assert result.code == 0, f"pykraft {words} failed"
    return result.output


def _compress(path: Path) -> Path:
    path.with_name(f"{path.name}.gz").write_bytes(gzip.compress(path.read_bytes(), mtime=0))
    return path


def _data_directory(with_journal: bool) -> None:
    """Run a controller until it has a broker, the topic `orders` and a snapshot."""
    arguments = ["--override", "metadata.log.max.record.bytes.between.snapshots=100"]
    if with_journal:
        Path("faults.toml").write_text(FAULT_PLAN)
        arguments += ["--journal", "controller.journal", "--faults", "faults.toml"]
    with started(
        "controller", "--listen", "127.0.0.1:0", "--data", "data", "--cluster-id", CLUSTER_ID, *arguments
    ) as events:
        address = next(event for event in events if event["event"] == "ready")["listener"]
        next(event for event in events if event["event"] == "leader")
        create_topic(address)
        deadline_s = time.monotonic() + TIMEOUT_S
        while not any(not each.name.startswith("0" * 20) for each in Path("data").glob("*/*.checkpoint")):
            assert time.monotonic() < deadline_s, "the controller writes no snapshot"
            time.sleep(0.05)
    has_topic = all(b"orders" in each.read_bytes() for each in Path("data").glob("*/*.checkpoint"))
    assert has_topic, "the snapshot was taken before the topic was created: run this on an idle machine"


def create_topic(address: str) -> None:
    """Register broker 7 and create the topic `orders`, using only message classes that every release has."""
    from pykraft.protocol.messages import broker_registration_request as registration
    from pykraft.protocol.messages import create_topics_request as topics
    from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData

    features = [registration.Feature("metadata.version", 1, 21), registration.Feature("kraft.version", 0, 1)]
    broker = registration.BrokerRegistrationRequestData(
        7, CLUSTER_ID, b"i" * 16, [registration.Listener("PLAINTEXT", "broker", 9092)], features, log_dirs=[b"d" * 16]
    )
    epoch = send_request(address, broker, 4).broker_epoch
    send_request(address, BrokerHeartbeatRequestData(7, epoch, epoch), 1)
    topic = topics.CreatableTopic("orders", 2, 1, configs=[topics.CreatableTopicConfig("retention.ms", "1000")])
    create = topics.CreateTopicsRequestData([topic], 10_000)
    assert any(
        send_request(address, create, 7).topics[0].error_code == 0 for _ in range(2)
    )  # The fault plan rejects one.


def _lab() -> None:
    """Write a sample lab.json. Its only broker has this process's pid, which is gone by the time the file is read."""
    process = SimpleNamespace(running=True, pid=os.getpid(), release=lambda: None)
    node = SimpleNamespace(name="broker-0", address="127.0.0.1:9092", process=process)
    find("pykraft.lab.state:leave_running")(SimpleNamespace(nodes={0: node}, folder=Path(), version="3.9.1"))


def _conformance() -> None:
    """Store the results of a conformance run with one passing and one failing case."""
    from pykraft.testing import controller

    with controller() as c:
        c.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR", times=None)
        cases = (
            "conformance",
            "controller",
            "--bootstrap-controller",
            c.address,
            "--run",
            "C-REG-01",
            "--run",
            "C-PID-01",
        )
        assert run(*cases, "--report", "report.json", "--junit-xml", "junit.xml").code == 1
        _must(*cases, "--known-failures", "known.txt", "--rewrite-known")
    _compress(Path("report.json"))


async def _migration(port: Any) -> None:
    """Save samples of the files and znodes that pykraft writes while it restarts a broker in migration mode.

    No command leaves this intermediate state behind, so this calls internal code, whose names differ between releases.
    """
    files, agents, lock = (
        find(f"pykraft.client.{old}") or _migration_tool(f"orchestrator.{new}")
        for old, new in (("node_files", "node_files"), ("agents", "agents"), ("conductors", "lock"))
    )
    await trio.Path("server.properties").write_text(PROPERTIES, "latin-1")
    file = files.NodeFile(Path("server.properties"), files.Kind.BROKER)
    file.begin(PROPERTIES + "zookeeper.metadata.migration.enable=true\n")

    async def runs() -> bool:
        return True

    with trio.move_on_after(1):
        await agents.Agent(SimpleNamespace(node_id=0, settings=file.read, runs=runs), "zk:2181").serve(port)
    owner = (getattr(lock, "MigrationLock", None) or lock.Seat)()
    await (getattr(owner, "acquire", None) or owner.take)(port)
    begin = getattr(owner, "begin_change", None) or owner.begin
    await begin(port, 0, files.Mode.MIGRATION, {"controller.listener.names": "CONTROLLER"}, is_new=False)
    tree = await find("pykraft.zookeeper.dump:dump_tree")(port)
    znodes = {path: node.data.decode() for path, node in tree.items() if path.startswith("/pykraft") and node.data}
    await trio.Path("znodes.json").write_text(json.dumps(znodes, indent=1) + "\n")


def _migration_tool(name: str) -> Any:
    return find(f"pykraft.ops.{name}") or find(f"pykraft.migration_tools.{name}")


def _logs_of_a_quorum() -> None:
    """Store the data directories of a quorum with the topic `orders`, and the output of `log fetch` and `log
    recover`.
    """
    from pykraft.testing import quorum

    with quorum(data_directory="quorum", cluster_id=CLUSTER_ID, controller_quorum_fetch_timeout_ms=60_000) as q:
        create_topic(q.leader.address)
        _must("log", "fetch", "--bootstrap-controller", q.address, "--to", "fetched")
    _must("log", "recover", "data", "--to", "recovered")


def _survey_and_pseudonyms() -> None:
    """Save sample output of `log survey` and of `log edit --anonymise`, including the pseudonyms file."""
    with TemporaryDirectory() as name, patch("socket.gethostname", return_value="host"):
        _must("log", "survey", broker_disk(Path("data"), Path(name, "broker")), "--to", "broker.survey")
    _must("log", "edit", "--anonymise", "--pseudonyms", "pseudonyms.jsonl", "data", "anonymous")


def _surveys_with_config() -> None:
    """Save sample output of `log survey --config` for three properties files.

    The first has the broker's node.id and log.dirs, the second only its node.id, and the third neither.
    """
    with TemporaryDirectory() as name, patch("socket.gethostname", return_value="host"):
        disk, config = broker_disk(Path("data"), Path(name, "broker")), Path(name, "server.properties")
        for trust, text in {"own": f"node.id=7\nlog.dirs={disk}", "same-id": "node.id=7", "unconfirmed": ""}.items():
            config.write_text(f"{text}\nlog.retention.ms=5000\n")
            _must("log", "survey", disk, "--config", config, "--to", f"{trust}.survey")


def _survey_with_a_renamed_segment() -> None:
    """Store the `log survey` output for a broker that crashed after renaming orders-0's first segment for deletion."""
    from pykraft.log.batch import encode_batch

    with TemporaryDirectory() as name, patch("socket.gethostname", return_value="host"):
        disk = broker_disk(Path("data"), Path(name, "broker"))
        first = disk / "orders-0" / f"{0:020}.log"
        first.rename(f"{first}.deleted")
        first.with_name(f"{1:020}.log").write_bytes(encode_batch([b"y"], base_offset=1, leader_epoch=0, timestamp_ms=2))
        _must("log", "survey", disk, "--to", "renamed.survey")


def _survey_of_a_damaged_disk() -> None:
    """Store the `log survey` output for a damaged disk.

    orders-0 has a truncated segment and missing files, and orders-1 is in the middle of a compaction.
    """
    from pykraft.log.batch import encode_batch

    with TemporaryDirectory() as name, patch("socket.gethostname", return_value="host"):
        disk = broker_disk(Path("data"), Path(name, "broker"))
        (disk / ".kafka_cleanshutdown").touch()
        batch = encode_batch([b"y"], base_offset=5, leader_epoch=0, timestamp_ms=2)
        (disk / "orders-0" / f"{3:020}.index").touch()
        (disk / "orders-0" / f"{5:020}.log").write_bytes(batch[:-3])
        (disk / "orders-0" / "leader-epoch-checkpoint").unlink()
        (disk / "orders-1" / f"{5:020}.log").write_bytes(batch)
        (disk / "orders-1" / f"{5:020}.log.cleaned").touch()
        _must("log", "survey", disk, "--to", "damaged.survey")


def _survey_of_a_short_segment() -> None:
    """Store the `log survey` output for a cleanly stopped broker whose orders-0 index points beyond
    the segment's end.
    """
    with TemporaryDirectory() as name, patch("socket.gethostname", return_value="host"):
        disk = broker_disk(Path("data"), Path(name, "broker"))
        (disk / ".kafka_cleanshutdown").touch()
        (disk / "orders-0" / f"{0:020}.index").write_bytes(struct.pack(">ii", 7, 5000))
        _must("log", "survey", disk, "--to", "short.survey")


def _report_with_a_note() -> None:
    """Store the report of a conformance case that passes although the CreateTopics of its set-up is rejected."""
    from pykraft.testing import controller

    with controller() as c:
        c.on("CreateTopics", error="POLICY_VIOLATION", times=None)
        target = ("--bootstrap-controller", c.address)
        _must("conformance", "controller", *target, "--case", "C-ENV-01", "--report", "report-note.json")
    _compress(Path("report-note.json")).unlink()


def _report_of_histories() -> None:
    """Store a report and known failures of C-GEN, in which one failure recurs and another happens only once."""
    from pykraft.testing import controller

    with controller() as c:
        c.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR", times=None)
        c.on("AlterClientQuotas", change_request={"validate_only": True})
        command = "conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-GEN-191"
        command_for_both = *command, "--case", "C-GEN-372"
        assert run(*command_for_both, "--report", "report-histories.json").code == 1
        _must(*command, "--known-failures", "known-histories.txt", "--rewrite-known")
    _compress(Path("report-histories.json")).unlink()


def _report_with_an_outdated_list() -> None:
    """Store known failures with the cases that were added to a released suite, and a report of a listed case's pass."""
    from pykraft.conformance.known import ADDED
    from pykraft.testing import controller

    Path("known-added.txt").write_text("".join(f"{each}\n" for each in sorted(ADDED)))
    with controller() as c:
        command = "conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-PID-01"
        assert run(*command, "--known-failures", "known.txt", "--report", "report-listed.json").code == 1
    _compress(Path("report-listed.json")).unlink()


def _voter_with_two_listeners() -> None:
    settings = (
        "listeners=CONTROLLER://127.0.0.1:0,SECOND://127.0.0.1:0",
        "controller.listener.names=CONTROLLER,SECOND",
        "listener.security.protocol.map=CONTROLLER:PLAINTEXT,SECOND:PLAINTEXT",
    )
    overrides = [f"--override={setting}" for setting in settings]
    with started("controller", "--standalone", "--data", "voter", "--cluster-id", CLUSTER_ID, *overrides) as events:
        create_topic(next(event for event in events if event["event"] == "ready")["listener"])


def _schedules_and_text() -> None:
    """Save sample output of `log dump`, and three fault schedules: handwritten, random, and derived from a log."""
    seeded = find("pykraft.chaos.seeded:seeded_schedule")(
        1, 300, brokers=[1, 2, 3], log_dirs=2, controllers=3, session_timeout_s=3, recreate_topics=True
    )
    Path("schedule-written.toml").write_text(SCHEDULE)
    Path("schedule-seeded.toml").write_text(seeded.to_toml())
    Path("schedule-recorded.toml").write_text(_must("log", "schedule", DATA / "incident" / "follower", "--from", 100))
    Path("dump.txt").write_text(_must("log", "dump", *Path("data").glob("*/*.log")))


def _endpoint_report() -> None:
    """Store the report and the known-failures file of a failing `pykraft conformance endpoint` run."""
    with failing_run() as command:
        assert run(*command, "--report", "endpoint-report.json").code == 1
        _must(*command, "--known-failures", "endpoint-known.txt", "--rewrite-known")


def _endpoint_report_with_cut_traffic() -> None:
    """Store an endpoint's report with `wire_is_cut`. A lower limit on the traffic keeps the sample small."""
    with failing_run() as command, patch("pykraft.conformance.endpoint.results.PASSED_BYTES_MAX", 10):
        assert run(*command, "--report", "endpoint-cut.json").code == 1
    _compress(Path("endpoint-cut.json")).unlink()


def _saved_schedule(name: str, text: str) -> None:
    """Parse the fault schedule in `text`, and write it to schedule-NAME.toml with this release's serializer."""
    path = Path(f"schedule-{name}.toml")
    path.write_text(text)
    path.write_text(find("pykraft.chaos.schedule:load_schedule")(path).to_toml())


def _generated_files(server: Any, zookeeper: str) -> None:
    """Save samples of the files that `migration plan` generates, and of the znodes that hold a baseline.

    A baseline records the cluster's behaviour before a migration, for later comparison.
    """
    brokers = [Path(f"broker-{each}.properties") for each in BROKER_IDS]
    for broker_id, path in zip(BROKER_IDS, brokers, strict=True):
        path.write_text(BROKER_PROPERTIES.format(id=broker_id))
    Path("generated").mkdir()
    voters = ("--voters", "3000@127.0.0.1:2")
    _must("migration", "plan", "generated/plan.toml", "--zookeeper", zookeeper, *voters, "--properties", *brokers)
    for path in brokers:
        path.unlink()
    baseline, observation = _migration_tool("behaviour.baseline"), _migration_tool("behaviour.observation")
    observed = observation.Observation(
        listener="PLAINTEXT",
        facts={aspect: {"orders": {"key": "value"}} for aspect in observation.Aspect},
        end_offsets={"orders": observation.EndOffsets(CLUSTER_ID, [5, -1])},
        gaps={"acl": "not authorized"},
        wrong_ids={"payments": "broker 1"},
    )
    fallen = [_migration_tool("behaviour.comparison").Difference("end-offset", "orders", "0", "9", "5")]
    sample = baseline.Baseline(observation=observed, recorded_s=1.5, is_late=True, fallen=fallen)

    async def store() -> str:
        dump, port = find("pykraft.zookeeper.dump"), server.connect()
        await baseline.write_baseline(port, sample)
        tree = await dump.dump_tree(port)
        return json.dumps({path: node.data.hex() for path, node in tree.items() if path.startswith(baseline.ROOT)})

    Path("baseline.json").write_text(trio.run(store) + "\n")


if __name__ == "__main__":
    main()
