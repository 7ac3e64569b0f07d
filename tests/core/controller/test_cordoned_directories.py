"""Log directories that get no new replicas (KIP-1066), from metadata.version 4.3-IV0 on."""

from typing import Any

import pytest

from pykraft.core.controller.alter_configs import OpType, alter_configs, incremental_alter_configs
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import process_broker_heartbeat
from pykraft.core.controller.placement import check_manual_assignment, usable_brokers
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.image.snapshot import snapshot_records
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages import incremental_alter_configs_request as incremental
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.uuids import Uuid
from tests.core.controller.cluster import Cluster

ONE, TWO = bytes([1]) * 16, bytes([2]) * 16
CONFIG = "cordoned.log.dirs"
BROKER_1 = ConfigResource(ResourceType.BROKER, "1")


@pytest.fixture
def cluster() -> Cluster:
    cluster = Cluster(MetadataVersion.IBP_4_4_IV2)
    cluster.register(1, log_dirs=[ONE, TWO])
    cluster.heartbeat(1)
    return cluster


def report(cluster: Cluster, *cordoned: Uuid, **fields: Any) -> list[bytes]:
    """Send a heartbeat with the complete list of cordoned directories, and return the encoded records."""
    broker = cluster.image.brokers[1]
    others: dict[str, Any] = {"cordoned_log_dirs": list(cordoned), **fields}
    request = BrokerHeartbeatRequestData(
        broker_id=1,
        broker_epoch=broker.epoch,
        current_metadata_offset=cluster.image.offset,
        **others,
    )
    cluster.run(lambda ctx: process_broker_heartbeat(ctx, request))
    return [encode_record(record.message, record.version) for record in cluster.written]


def test_cordoned_directories_are_written_only_when_they_change(cluster: Cluster) -> None:
    [first] = report(cluster)
    # As a 4.4.0 controller writes it, but for the epoch.
    epoch = cluster.image.brokers[1].epoch
    assert first.hex() == f"01110300000001{epoch:016x}01030101"
    assert report(cluster) == []
    assert len(report(cluster, TWO)) == 1
    assert cluster.image.brokers[1].cordoned_directories == (TWO,)
    assert report(cluster, cordoned_log_dirs=None) == []
    assert len(report(cluster, TWO, ONE)) == 1
    assert report(cluster, ONE, TWO) == []


def test_cordoned_directories_survive_a_snapshot(cluster: Cluster) -> None:
    report(cluster, TWO)
    loaded = MetadataImage()
    for offset, (message, version) in enumerate(snapshot_records(cluster.image)):
        loaded.apply(decode_record(encode_record(message, version)).message, offset, 1)
    assert loaded.brokers[1].cordoned_directories == (TWO,)


def test_a_broker_gets_new_replicas_until_all_its_directories_are_cordoned(cluster: Cluster) -> None:
    cluster.start(2)
    report(cluster, TWO)
    assert {broker.id for broker in usable_brokers(cluster.ctx())} == {1, 2}
    check_manual_assignment(cluster.image, [1, 2], None)
    report(cluster, ONE, TWO)
    assert {broker.id for broker in usable_brokers(cluster.ctx())} == {2}
    with pytest.raises(ApiError, match="broker 1, but all its log directories are cordoned") as refused:
        check_manual_assignment(cluster.image, [2, 1], None)
    assert refused.value.code is ErrorCode.INVALID_REPLICA_ASSIGNMENT


def test_cordoned_directories_are_ignored_before_metadata_version_4_3() -> None:
    cluster = Cluster(MetadataVersion.IBP_4_2_IV1)
    cluster.start(1)
    assert report(cluster, ONE) == []


def configure(cluster: Cluster, value: str | None, *, forwarded: bool, operation: OpType = OpType.SET) -> ErrorCode:
    resource = incremental.AlterConfigsResource(*BROKER_1, [incremental.AlterableConfig(CONFIG, operation, value)])
    request = incremental.IncrementalAlterConfigsRequestData([resource])
    [result] = cluster.run(lambda ctx: incremental_alter_configs(ctx, request, forwarded=forwarded)).responses
    return ErrorCode(result.error_code)


def test_only_a_forwarded_request_may_add_directories_to_cordoned_log_dirs(cluster: Cluster) -> None:
    assert configure(cluster, "/a", forwarded=False) is ErrorCode.INVALID_CONFIG
    assert configure(cluster, "/a, /b", forwarded=True) is ErrorCode.NONE
    assert configure(cluster, "/b,/c", forwarded=False) is ErrorCode.INVALID_CONFIG
    assert configure(cluster, " /b ", forwarded=False) is ErrorCode.NONE
    assert configure(cluster, "", forwarded=False) is ErrorCode.NONE
    replaced = legacy.AlterConfigsResource(*BROKER_1, [legacy.AlterableConfig(CONFIG, "/a")])
    [result] = cluster.run(lambda ctx: alter_configs(ctx, legacy.AlterConfigsRequestData([replaced]))).responses
    assert result.error_code == ErrorCode.INVALID_CONFIG


def test_cordoned_log_dirs_supports_append_and_subtract(cluster: Cluster) -> None:
    for directory in ("/a", "/b"):
        assert configure(cluster, directory, forwarded=True, operation=OpType.APPEND) is ErrorCode.NONE
    assert configure(cluster, "/a", forwarded=False, operation=OpType.SUBTRACT) is ErrorCode.NONE
    assert cluster.image.configs[BROKER_1] == {CONFIG: "/b"}


@pytest.mark.parametrize(("release", "code"), [("4.2", ErrorCode.NONE), ("4.3", ErrorCode.INVALID_CONFIG)])
def test_release_4_3_rejects_cordoned_log_dirs_at_an_older_metadata_version(release: str, code: ErrorCode) -> None:
    cluster = Cluster(MetadataVersion.IBP_4_2_IV1)
    cluster.stand_for(release)
    cluster.start(1)
    assert configure(cluster, "", forwarded=True) is code
