"""Upgrades metadata.version from 3.4-IV0 to 4.4-IV2, level by level, and a real broker from 3.9.1 to 4.4.0.

Messages must keep flowing, and each metadata record must have the version that the metadata.version at its time
requires.
"""

from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest

import pykraft.testing
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.log.batch import iter_batches
from pykraft.lab import jars, tools
from pykraft.lab.admin import AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.lab.errors import LabError
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing import Controller
from tests.lab.helpers import require_whole
from tests.support import waiting
from tests.support.profile import chosen
from tests.toolkit.log.recorder import kafkas_text
from tests.toolkit.log.samples import dump_text
from tests.with_kafka.kafka.own_process import LEVELS, start_broker

V = MetadataVersion
DEADLINE_S: Final = 90.0
CONTROLLER_ID: Final = 3000
TOPIC: Final = "orders"
LATER: Final = "4.4.0"
CLUSTER_TOOL: Final = "org.apache.kafka.tools.ClusterTool"
FAULT: Final = "metadata loading fault"
LAST_LEVELS: Final = {
    "metadata.version": 27,
    "share.version": 2,
    "streams.version": 1,
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "transaction.version": 2,
}

until = partial(waiting.until, deadline_s=DEADLINE_S)


def climb(c: Controller, shell: AdminShell, levels: range) -> None:
    """Upgrade metadata.version to each of `levels` in turn, and create a topic at each level."""
    for level in levels:
        shell.call("update_features", features={FEATURE_NAME: level})
        assert c.read(lambda image: int(image.metadata_version)) == level
        shell.call("create_topics", topics=[{"name": f"level-{level}", "partitions": 1, "replication_factor": 1}])
        until(partial(reports_level, shell, level), "the broker's level")


def reports_level(shell: AdminShell, level: int) -> bool:
    """Return whether the broker reports `level` as the finalized metadata.version."""
    return bool(shell.call("describe_features")["finalized"].get(FEATURE_NAME) == level)


def written(data: Path) -> list[ApiMessageAndVersion]:
    log = data / "__cluster_metadata-0" / "00000000000000000000.log"
    return [
        decode_record(value)
        for batch in iter_batches(log.read_bytes())
        if not batch.header.is_control
        for value in batch.values
    ]


def record_versions(records: list[ApiMessageAndVersion]) -> dict[str, set[tuple[int, int]]]:
    """Return the (metadata.version level, record version) pairs in `records`, by record type.

    This covers RegisterBrokerRecord and PartitionRecord, whose versions depend on the level.
    """
    found: dict[str, set[tuple[int, int]]] = {"RegisterBrokerRecord": set(), "PartitionRecord": set()}
    level = 0
    for message, version in records:
        if isinstance(message, FeatureLevelRecord) and message.name == FEATURE_NAME:
            level = message.feature_level
        elif type(message).__name__ in found:
            found[type(message).__name__].add((level, version))
    return found


@pytest.mark.nightly
def test_a_running_cluster_is_upgraded_through_every_metadata_version(tmp_path: Path, kafka_class_path: str) -> None:
    jars.ensure(LATER)
    options: dict[str, Any] = {
        "node_id": CONTROLLER_ID,
        "data_directory": tmp_path / "controller",
        "inter_broker_protocol_version": "3.4-IV0",
    }
    with Lab(tmp_path / "lab") as lab:
        with pykraft.testing.controller(release="3.9", **options) as c:
            voters = f"{CONTROLLER_ID}@{c.address}"
            broker = lab.kraft_broker(1, c.cluster_id, voters, version="3.9.1")
            c.wait_event("broker_unfenced", broker_id=1, timeout_s=DEADLINE_S)
            with AdminShell(tmp_path, broker.address) as shell:
                shell.call("create_topics", topics=[{"name": TOPIC, "partitions": 2, "replication_factor": 1}])
                workload = Workload(tmp_path, broker.address, TOPIC, 2, rate=50)
                lab.own(workload.process)
                workload.start()
                climb(c, shell, range(V.IBP_3_5_IV0, V.IBP_3_9_IV0 + 1))
                until(lambda: bool(c.read(lambda image: image.brokers[1].directories)), "the broker's log directory")
            _, _, port = c.address.rpartition(":")
        options["inter_broker_protocol_version"] = "3.9-IV0"
        with pykraft.testing.controller(release=LATER, **options, port=int(port)) as c:
            broker = lab.kraft_broker(1, c.cluster_id, voters, version=LATER)
            c.wait_event("broker_unfenced", broker_id=1, timeout_s=DEADLINE_S)
            with AdminShell(tmp_path, broker.address, name="later") as shell:
                climb(c, shell, range(V.IBP_4_0_IV0, V.IBP_4_1_IV0 + 1))
                arguments = [part for name, level in LAST_LEVELS.items() for part in ("--feature", f"{name}={level}")]
                tools.run(tools.FEATURES, "--bootstrap-server", broker.address, "upgrade", *arguments, version=LATER)
                assert c.read(lambda image: dict(image.features)) == LAST_LEVELS
                climb(c, shell, range(V.IBP_4_1_IV1 + 1, V.IBP_4_4_IV1 + 1))
                until(lambda: c.read(lambda image: image.brokers[1].cordoned_directories == ()), "its directories")
                upgrade = (tools.FEATURES, "--bootstrap-server", broker.address, "upgrade")
                upgraded = tools.run(*upgrade, "--release-version", "4.4-IV2", version=LATER)
                assert "metadata.version was upgraded to 33" in upgraded
                unregister = (CLUSTER_TOOL, "unregister-controller", "--bootstrap-server", broker.address, "--id")
                until(partial(reports_level, shell, V.IBP_4_4_IV2), "the broker's level")
                with pytest.raises(LabError, match="Controller ID 7 is not currently registered"):
                    tools.run(*unregister, "7", version=LATER)
                workload.wait_flowing()
                require_whole(workload.finish())
    assert FAULT not in broker.process.log.read_text()
    for name, pairs in record_versions(written(tmp_path / "controller")).items():
        for level, version in pairs:
            version_of = V(level).partition_record_version
            expected = V(level).register_broker_record_version if name == "RegisterBrokerRecord" else version_of
            assert version == expected, (name, level)
        assert {version for _, version in pairs} >= ({0, 1, 2} if name == "PartitionRecord" else {2, 3})


@pytest.mark.parametrize("version", chosen("4.4.0", nightly=("4.2.2", "4.3.2")))
@pytest.mark.nightly
def test_a_running_cluster_is_upgraded_from_4_1_to_its_releases_latest_metadata_version(
    version: str, tmp_path: Path, kafka_class_path: str
) -> None:
    """Kafka's own tool does the upgrade. The broker then restarts, and Kafka's dump of the log equals pykraft's."""
    last = LEVELS[version]
    data = tmp_path / "controller"
    with (
        Lab(tmp_path / "lab") as lab,
        pykraft.testing.controller(
            release=last.release, node_id=CONTROLLER_ID, data_directory=data, inter_broker_protocol_version="4.1-IV1"
        ) as c,
    ):
        broker = start_broker(lab, c, version, {})
        with AdminShell(tmp_path, broker.address) as shell:
            shell.call("create_topics", topics=[{"name": TOPIC, "partitions": 2, "replication_factor": 1}])
            workload = Workload(tmp_path, broker.address, TOPIC, 2, rate=50)
            lab.own(workload.process)
            workload.start()
            assert c.read(lambda image: image.metadata_version) is V.IBP_4_1_IV1
            upgrade = (tools.FEATURES, "--bootstrap-server", broker.address, "upgrade", "--release-version", last.text)
            assert f"metadata.version was upgraded to {int(last)}" in tools.run(*upgrade, version=version)
            until(partial(reports_level, shell, last), "the broker's level")
            shell.call("create_topics", topics=[{"name": "after", "partitions": 1, "replication_factor": 1}])
            workload.wait_flowing()
            broker.stop()
            broker.start()
            until(lambda: c.read(lambda image: image.topics_by_name["after"].partitions[0].leader) == 1, "its leader")
            workload.wait_flowing()
            require_whole(workload.finish())
    assert FAULT not in broker.process.log.read_text()
    name = f"{METADATA_DIRECTORY}/{0:020d}.log"
    assert dump_text(data / name, jars.release(version), shown=name) == kafkas_text(version, data, [name])
