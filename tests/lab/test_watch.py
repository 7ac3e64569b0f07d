"""Tests how the lab monitors a controller through Kafka's log lines, pykraft's events and the metadata log."""

import json
import sys
from pathlib import Path

from pykraft.core.log.batch import encode_batch
from pykraft.lab.cluster import Node, PykraftNode
from pykraft.lab.process import EventProcess, Process
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.rehearsal.lab_migrate.watch import LogEnd, Status, Watch

NO_OP = encode_record(NoOpRecord(), 0)
CHANGE = encode_record(TopicRecord(name="orders"), 0)

KAFKA_LOG = """\
[2026-01-01 09:57:27,434] INFO [KRaftMigrationDriver id=3000] 3000 transitioning from INACTIVE to \
WAIT_FOR_CONTROLLER_QUORUM state (org.apache.kafka.metadata.migration.KRaftMigrationDriver)
[2026-01-01 09:57:30,150] INFO [QuorumController id=3000] Replayed initial RegisterBrokerRecord for broker 0: \
RegisterBrokerRecord(brokerId=0, isMigratingZkBroker=true, incarnationId=1SiPTyXzQcCjJ28pMo3fqg, brokerEpoch=11) (x)
[2026-01-01 09:57:56,243] INFO [KRaftMigrationDriver id=3000] Completed migration of metadata from ZooKeeper to KRaft. \
41 records were generated in 275 ms across 1 batches. (x)
"""

PYKRAFT_EVENTS = [
    {"event": "ready", "node_id": 3000, "cluster_id": "x", "listener": "127.0.0.1:1"},
    {"event": "migration_state", "previous": "INACTIVE", "state": "WAIT_FOR_CONTROLLER_QUORUM"},
    {"event": "broker_registered", "broker_id": 0, "is_migrating_zk_broker": True, "epoch": 5},
    {"event": "broker_registered", "broker_id": 9, "is_migrating_zk_broker": False, "epoch": 6},
    {"event": "migration_copied", "records": 41, "duration_ms": 275},
]


def poll(node: Node) -> tuple[Status, list[str]]:
    notes: list[str] = []
    watch = Watch([node], "127.0.0.1:1", lambda _: None, notes.append)
    watch.poll()
    watch.poll()
    assert [state for state, _ in watch.states] == ["WAIT_FOR_CONTROLLER_QUORUM"]
    return watch.status, notes


def assert_same(status: Status, notes: list[str]) -> None:
    assert status.state == "WAIT_FOR_CONTROLLER_QUORUM"
    assert status.registered == {0}
    assert (status.copied_records, status.copy_ms) == (41, 275)
    assert notes == [
        "migration driver: INACTIVE → WAIT_FOR_CONTROLLER_QUORUM",
        "broker 0 has registered with the controller",
        "41 records copied from ZooKeeper in 275 ms",
    ]


def test_migration_status_is_parsed_from_the_log_output_of_kafkas_controller(tmp_path: Path) -> None:
    process = Process("controller", ["true"], tmp_path)
    process.log.write_text(KAFKA_LOG)
    assert_same(*poll(Node(process, 1, tmp_path)))


def test_migration_status_is_derived_from_pykrafts_events(tmp_path: Path) -> None:
    code = f"for event in {PYKRAFT_EVENTS!r}:\n import json; print(json.dumps(event))"
    process = EventProcess("controller", [sys.executable, "-I", "-c", code], tmp_path).start()
    process.wait_exit()
    assert process.events == [json.loads(json.dumps(event)) for event in PYKRAFT_EVENTS]
    assert_same(*poll(PykraftNode(process, 1, tmp_path)))


def test_the_log_end_watcher_ignores_an_incomplete_batch_and_follows_new_segments(tmp_path: Path) -> None:
    directory = tmp_path / "__cluster_metadata-0"
    directory.mkdir()
    end = LogEnd(tmp_path)
    end.update()
    assert (end.offset, end.last_change) == (-1, -1)
    first = encode_batch([CHANGE] * 3, base_offset=0, leader_epoch=1, timestamp_ms=5)
    second = encode_batch([NO_OP] * 2, base_offset=3, leader_epoch=1, timestamp_ms=6)
    segment = directory / "00000000000000000000.log"
    segment.write_bytes(first + second[:-1])
    end.update()
    assert (end.offset, end.last_change) == (2, 2)
    segment.write_bytes(first + second)
    end.update()
    assert (end.offset, end.last_change) == (4, 4)
    (directory / "00000000000000000005.log").write_bytes(
        encode_batch([NO_OP], base_offset=5, leader_epoch=1, timestamp_ms=7)
    )
    end.update()
    assert (end.offset, end.last_change) == (5, 4)


def test_dual_write_lag_is_unknown_before_the_first_write_and_never_negative() -> None:
    assert Status(written_offset=-1, last_change_offset=9).lag is None
    assert Status(written_offset=7, last_change_offset=9).lag == 2
    assert Status(written_offset=9, last_change_offset=8).lag == 0
