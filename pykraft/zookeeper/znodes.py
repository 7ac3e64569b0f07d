"""Typed contents of Kafka's znodes, with tolerant readers and exact writers. See `acl_znodes` for ACLs and tokens.

Readers ignore unknown fields and the order of keys. Those of `/controller`, broker registrations and the producer id
block also accept numbers written as strings. Invalid content raises ZnodeError. Writers give compact UTF-8 JSON with
the fields that Kafka 3.9 writes. Versions are those of the JSON, not of the znode; times are ms since 1970.

Sources: core kafka.zk.ZkData, server-common ProducerIdsBlock.
"""

import json
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final

import msgspec

from pykraft.common import documents
from pykraft.errors import PykraftError
from pykraft.zookeeper import paths

encode_json: Final = msgspec.json.Encoder().encode
"""Compact JSON of structs and mappings."""

PRODUCER_ID_BLOCK_SIZE: Final = 1000
"""Producer ids in one block. Source: server-common ProducerIdsBlock."""


class ZnodeError(PykraftError, ValueError):
    """A znode holds something that its reader cannot accept.

    Args: the znode's `path`, the `reason`, and the `remedy`, which says what the operator can do.
    """

    def __init__(self, path: str, reason: str, remedy: str) -> None:
        super().__init__(f"znode {path} {reason}: {remedy}")
        self.path = path
        self.reason = reason
        self.remedy = remedy


_SHOWN_BYTES: Final = 120
_EPOCH_DIGITS_MAX: Final = 20
INT32_MAX: Final = 2**31 - 1
INT64_MAX: Final = 2**63 - 1
_RESTORE: Final = "correct it or restore it from a ZooKeeper backup, then try again"


def decode_json[T](decoder: msgspec.json.Decoder[T], path: str, data: bytes | None, remedy: str = _RESTORE) -> T:
    """Decode the data of the znode at `path`. Raises ZnodeError with `remedy`."""
    if not data:
        raise ZnodeError(path, "is empty where JSON was expected", remedy)
    try:
        return documents.decode_json(data, decoder.decode)
    except documents.DocumentError as error:
        if not isinstance(error, documents.DocumentLimitError) and (value := first_json_value(data)) not in (
            None,
            data,
        ):
            return decode_json(decoder, path, value, remedy)
        shown = "" if path.startswith(paths.CONFIG) else f"; data {data[:_SHOWN_BYTES]!r}"  # Configs have secrets.
        reason = f"does not hold the JSON of its kind ({error}{shown})"
        raise ZnodeError(path, reason, remedy) from None


def first_json_value(data: bytes) -> bytes | None:
    """Return the JSON that Kafka reads from a znode, as UTF-8, or None if there is none.

    Jackson skips a byte order mark, detects UTF-16, and ignores whatever follows the first value.
    """
    with suppress(ValueError, RecursionError):
        text = data.decode(json.detect_encoding(data), errors="surrogateescape").lstrip(" \t\n\r")
        _, end = json.JSONDecoder(parse_int=str, parse_float=str).raw_decode(text)
        return text[:end].encode()
    return None


def decode_text(path: str, data: bytes | None) -> str:
    """UTF-8 text of the znode at `path`, empty for no data."""
    try:
        return (data or b"").decode()
    except UnicodeDecodeError as error:
        raise ZnodeError(path, f"is not UTF-8 ({error})", _RESTORE) from None


class Controller(msgspec.Struct, frozen=True, kw_only=True):
    """`/controller`: the active controller.

    `kraft_controller_epoch` is None where a release before 3.4 wrote it, -1 for a ZooKeeper-mode controller.
    """

    broker_id: int = msgspec.field(name="brokerid")
    timestamp_ms: int = msgspec.field(name="timestamp", default=-1)
    kraft_controller_epoch: int | None = msgspec.field(name="kraftControllerEpoch", default=None)

    @property
    def is_kraft(self) -> bool:
        """Whether a KRaft controller holds `/controller`."""
        return self.kraft_controller_epoch not in (None, -1)


_controller = msgspec.json.Decoder(Controller, strict=False)


def decode_controller(data: bytes | None) -> Controller:
    return decode_json(
        _controller, paths.CONTROLLER, data, "delete it, so that the ZooKeeper brokers elect a controller"
    )


def encode_controller(value: Controller) -> bytes:
    epoch = value.kraft_controller_epoch
    content: dict[str, object] = {
        "version": 1 if epoch is None else 2,
        "brokerid": value.broker_id,
        "timestamp": str(value.timestamp_ms),
    }
    if epoch is not None:
        content["kraftControllerEpoch"] = epoch
    return encode_json(content)


def decode_controller_epoch(data: bytes | None) -> int:
    """Decode `/controller_epoch`, which is decimal text and not JSON. Raises ZnodeError."""
    text = decode_text(paths.CONTROLLER_EPOCH, data)
    if not (text.isascii() and text.isdecimal() and len(text) <= _EPOCH_DIGITS_MAX):
        raise ZnodeError(paths.CONTROLLER_EPOCH, f"holds {text[:_SHOWN_BYTES]!r}, not a number", _RESTORE)
    epoch = int(text)
    if epoch >= INT32_MAX:
        raise ZnodeError(paths.CONTROLLER_EPOCH, f"holds {epoch}, which no epoch can follow", _RESTORE)
    return epoch


def encode_controller_epoch(epoch: int) -> bytes:
    return b"%d" % epoch


class Migration(msgspec.Struct, frozen=True, kw_only=True):
    """The content of `/migration`: the KRaft leader, and the metadata offset and epoch that ZooKeeper reflects.

    All fields except `version` are initially -1.
    """

    kraft_controller_id: int
    kraft_controller_epoch: int
    kraft_metadata_offset: int
    kraft_metadata_epoch: int
    version: int


_migration = msgspec.json.Decoder(Migration)
_MIGRATION_REMEDY: Final = (
    "delete it if no migration was under way (it is created again), or restore it from a ZooKeeper backup"
)


def decode_migration(data: bytes | None) -> Migration:
    """Decode `/migration`. Raises ZnodeError for invalid JSON, a version other than 0, or a znode without data."""
    value = decode_json(_migration, paths.MIGRATION, data, _MIGRATION_REMEDY)
    if value.version != 0:
        raise ZnodeError(paths.MIGRATION, f"has version {value.version}, only 0 is known", _MIGRATION_REMEDY)
    return value


def encode_migration(
    *,
    kraft_controller_id: int,
    kraft_controller_epoch: int,
    kraft_metadata_offset: int,
    kraft_metadata_epoch: int,
) -> bytes:
    return encode_json(
        {
            "version": 0,
            "kraft_controller_id": kraft_controller_id,
            "kraft_controller_epoch": kraft_controller_epoch,
            "kraft_metadata_offset": kraft_metadata_offset,
            "kraft_metadata_epoch": kraft_metadata_epoch,
        }
    )


class SupportedVersions(msgspec.Struct, frozen=True):
    """Range of a feature that a broker supports, both ends included."""

    min_version: int
    max_version: int


class BrokerRegistration(msgspec.Struct, frozen=True, kw_only=True):
    """`/brokers/ids/N`, JSON versions 1 to 5.

    `host` and `port` are those of the first PLAINTEXT endpoint, else None and -1. Version 1 has no
    `endpoints`, versions before 3 no `rack`, before 4 no `listener_security_protocol_map`, before 5 no
    `features`.
    """

    version: int
    host: str | None = None
    port: int = -1
    jmx_port: int = -1
    timestamp_ms: int = msgspec.field(name="timestamp", default=-1)
    endpoints: list[str] = []
    rack: str | None = None
    listener_security_protocol_map: dict[str, str] = {}
    features: dict[str, SupportedVersions] = {}


_broker_registration = msgspec.json.Decoder(BrokerRegistration, strict=False)


def decode_broker_registration(broker_id: int, data: bytes | None) -> BrokerRegistration:
    path = paths.broker_id(broker_id)
    value = decode_json(_broker_registration, path, data, f"restart broker {broker_id}, which writes it again")
    if value.version < 1:
        raise ZnodeError(path, f"has version {value.version}, known are 1 and later", "check who wrote it")
    return value


def encode_broker_registration(value: BrokerRegistration) -> bytes:
    content: dict[str, object] = {"version": value.version, "host": value.host, "port": value.port}
    content |= {"jmx_port": value.jmx_port, "timestamp": str(value.timestamp_ms)}
    if value.version >= 2:
        content["endpoints"] = value.endpoints
    if value.version >= 3 and value.rack is not None:
        content["rack"] = value.rack
    if value.version >= 4:
        content["listener_security_protocol_map"] = value.listener_security_protocol_map
    if value.version >= 5:
        content["features"] = value.features
    return encode_json(content)


class TopicAssignment(msgspec.Struct, frozen=True, kw_only=True):
    """`/brokers/topics/T`, JSON versions 1 to 3.

    `partitions` maps each partition to its replicas, during a reassignment both old and new ones; `adding_replicas`
    and `removing_replicas` hold only the partitions that are being reassigned.
    `topic_id` is Kafka's 22-character text, None before version 3 or when none was assigned.
    """

    version: Any = 3
    """The JSON format version. Any value is accepted, because Kafka's reader ignores it."""
    topic_id: str | None = None
    partitions: dict[int, list[int]] = {}
    adding_replicas: dict[int, list[int]] = {}
    removing_replicas: dict[int, list[int]] = {}


_topic_assignment = msgspec.json.Decoder(TopicAssignment)


def decode_topic_assignment(topic: str, data: bytes | None) -> TopicAssignment:
    return decode_json(_topic_assignment, paths.topic(topic), data)


def encode_topic_assignment(value: TopicAssignment) -> bytes:
    """Encode a topic's znode. As in Kafka, `adding_replicas` and `removing_replicas` omit empty lists."""
    content: dict[str, object] = {"version": value.version}
    if value.version >= 3 and value.topic_id is not None:
        content["topic_id"] = value.topic_id
    content["partitions"] = value.partitions
    if value.version >= 2:
        content["adding_replicas"] = {p: r for p, r in value.adding_replicas.items() if r}
        content["removing_replicas"] = {p: r for p, r in value.removing_replicas.items() if r}
    return encode_json(content)


class PartitionState(msgspec.Struct, frozen=True, gc=False):
    """`/brokers/topics/T/partitions/N/state`. The partition epoch is the znode's version and not in the JSON.

    `leader` -1 is no leader; `leader_recovery_state` 0 is RECOVERED, 1 RECOVERING.
    """

    leader: int
    leader_epoch: int
    controller_epoch: int
    isr: list[int]
    leader_recovery_state: int = 0


_partition_state = msgspec.json.Decoder(PartitionState)


def decode_partition_state(topic: str, partition: int, data: bytes | None) -> PartitionState:
    if data:
        try:
            return documents.decode_json(data, _partition_state.decode)
        except documents.DocumentError:
            pass  # The slower decoder below reports the error, with the path.
    return decode_json(_partition_state, paths.topic_partition_state(topic, partition), data)


def encode_partition_state(value: PartitionState) -> bytes:
    isr = ",".join(map(str, value.isr))
    recovery = f',"leader_recovery_state":{value.leader_recovery_state}' if value.leader_recovery_state else ""
    return (
        f'{{"version":1,"leader":{value.leader},"leader_epoch":{value.leader_epoch},'
        f'"controller_epoch":{value.controller_epoch},"isr":[{isr}]{recovery}}}'
    ).encode()


class _EntityConfig(msgspec.Struct):
    config: dict[str, str] | None = None


_entity_config = msgspec.json.Decoder(_EntityConfig)


def decode_config(path: str, data: bytes | None) -> dict[str, str]:
    """Decode a config znode under /config. The result is empty if it has no data or `"config": null`.

    Raises ZnodeError for invalid JSON, which Kafka would treat as an empty config and then overwrite.
    """
    return (decode_json(_entity_config, path, data).config if data else None) or {}


def encode_config(config: Mapping[str, str]) -> bytes:
    return encode_json({"version": 1, "config": config})


class _ConfigChange(msgspec.Struct):
    version: int
    entity_path: str | None = None
    entity_type: str | None = None
    entity_name: str | None = None


_config_change = msgspec.json.Decoder(_ConfigChange)


def decode_config_change(path: str, data: bytes | None) -> str:
    """Decode a config change notification to its escaped entity path, such as `users/u/clients/c`.

    Raises ZnodeError for one that brokers ignore, such as version 1 for another entity than a topic or client.
    """
    remedy = "delete it; it only tells brokers to read a config again"
    value = decode_json(_config_change, path, data, remedy)
    if value.version == 2 and value.entity_path is not None:
        return value.entity_path
    if value.version == 1 and value.entity_type in ("topics", "clients") and value.entity_name is not None:
        return f"{value.entity_type}/{value.entity_name}"
    raise ZnodeError(path, "has neither version 2 with entity_path, nor version 1 with a topic or client", remedy)


def encode_config_change(entity_path: str) -> bytes:
    return encode_json({"version": 2, "entity_path": entity_path})


class ProducerIdBlock(msgspec.Struct, frozen=True, kw_only=True):
    """`/latest_producer_id_block`: the last allocated block, `block_end` included."""

    broker: int
    block_start: int
    block_end: int


_producer_id_block = msgspec.json.Decoder(ProducerIdBlock, strict=False)


_PRODUCER_IDS_REMEDY: Final = (
    "restore it from a ZooKeeper backup, or set block_start and block_end (as strings) above every producer id in use;"
    " delete it only if no producer was ever idempotent or transactional"
)


def decode_producer_id_block(data: bytes | None) -> ProducerIdBlock | None:
    """Decode the latest producer id block. Return None for a znode with null data: no block was allocated yet.

    Empty data is an error: starting again from 0 would allocate ids that producers still use.
    """
    if data is None:
        return None
    path = paths.PRODUCER_ID_BLOCK
    value = decode_json(_producer_id_block, path, data, _PRODUCER_IDS_REMEDY)
    if not 0 <= value.block_start <= value.block_end < INT64_MAX:
        raise ZnodeError(path, f"holds no block: {value.block_start} to {value.block_end}", _PRODUCER_IDS_REMEDY)
    return value


def encode_producer_id_block(value: ProducerIdBlock) -> bytes:
    block = {"block_start": str(value.block_start), "block_end": str(value.block_end)}
    return encode_json({"version": 1, "broker": value.broker, **block})


class ClusterId(msgspec.Struct, frozen=True):
    """The content of `/cluster/id`. Its `version`, which Kafka writes as a string, is ignored."""

    id: str


_cluster_id = msgspec.json.Decoder(ClusterId)


def decode_cluster_id(data: bytes | None) -> str:
    return decode_json(_cluster_id, paths.CLUSTER_ID, data).id


class Feature(msgspec.Struct, frozen=True, kw_only=True):
    """`/feature`: finalized levels of each feature, `status` 0 disabled or 1 enabled."""

    version: int
    status: int
    features: dict[str, dict[str, int]]


_feature = msgspec.json.Decoder(Feature)


def decode_feature(data: bytes | None) -> Feature:
    return decode_json(_feature, paths.FEATURE, data)
