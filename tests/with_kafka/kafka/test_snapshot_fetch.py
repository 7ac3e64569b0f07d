"""A real broker continues with a snapshot when its position in the metadata log was removed by the retention."""

from contextlib import closing
from pathlib import Path

import pytest

import pykraft.testing
from pykraft.lab.admin import AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.protocol.message import Message
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.server import snapshots
from pykraft.toolkit.log.files.reader import StoredLog
from tests.lab.helpers import WORKLOAD_RATE, require_whole
from tests.support.profile import chosen
from tests.support.waiting import until
from tests.with_kafka.kafka.admin_sides import Connection
from tests.with_kafka.kafka.own_process import CONTROLLER_ID, DEADLINE_S, LEVELS, TOPIC, partitions, start_broker

PARTITIONS = 2
TOPIC_RESOURCE = 2


def first_segment(directory: Path) -> int:
    """Return the base offset of the oldest metadata log segment in a data directory."""
    return min(int(path.stem) for path in directory.glob("__cluster_metadata-0/*.log"))


def first_snapshot(directory: Path) -> int:
    """Return the end offset of the oldest metadata snapshot in a data directory, or 0 if there is none."""
    return min((int(path.name[:20]) for path in directory.glob("__cluster_metadata-0/*.checkpoint")), default=0)


@pytest.mark.parametrize("version", chosen("3.9.1", nightly=("3.4.1",)))
def test_a_broker_whose_fetch_offset_was_deleted_catches_up_from_a_snapshot(
    version: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kafka_class_path: str
) -> None:
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 200)
    directory, data = tmp_path / "lab", tmp_path / "controller"
    with (
        Lab(directory) as lab,
        pykraft.testing.controller(
            release=LEVELS[version].text,
            node_id=CONTROLLER_ID,
            data_directory=data,
            broker_session_timeout_ms=3_000,
            metadata_log_max_record_bytes_between_snapshots=2_000,
            metadata_max_idle_interval_ms=50,
            metadata_max_retention_bytes=1,
        ) as c,
    ):
        broker = start_broker(lab, c, version, {})
        with AdminShell(directory, broker.address, config={"metadata.max.age.ms": "1000"}) as shell:
            shell.call("create_topics", topics=[{"name": TOPIC, "partitions": PARTITIONS, "replication_factor": 1}])
            workload = Workload(directory, broker.address, TOPIC, PARTITIONS, rate=WORKLOAD_RATE)
            lab.own(workload.process)
            workload.start()
            broker.stop()
            *_, (_, _, last) = StoredLog.at(broker.folder / "data").batches()
            next_offset = last.header.next_offset
            assert next_offset > 0
            with closing(Connection(int(c.address.rpartition(":")[2]))) as connection:
                change = configs.AlterableConfig(name="retention.ms", config_operation=0, value="123456")
                resource = configs.AlterConfigsResource(
                    resource_type=TOPIC_RESOURCE, resource_name=TOPIC, configs=[change]
                )
                connection.ask(configs.IncrementalAlterConfigsRequestData(resources=[resource]), 1, Message)
            until(lambda: first_snapshot(data) > next_offset, "the broker's place in the log is gone")

            broker.start()
            c.wait_event("broker_unfenced", broker_id=1, timeout_s=DEADLINE_S)
            until(
                lambda: first_segment(broker.folder / "data") > next_offset, "the broker's log begins with a snapshot"
            )
            until(lambda: {each.leader for each in partitions(c).values()} == {1}, "the broker leads again")
            topic = {"type": "topic", "name": TOPIC}
            until(
                lambda: shell.call("describe_configs", resources=[topic])[0]["configs"] == {"retention.ms": "123456"},
                "what was changed while it was away",
            )
            shell.call("create_topics", topics=[{"name": "after", "partitions": 1, "replication_factor": 1}])
            workload.wait_flowing()
            require_whole(workload.finish())
