"""The ZooKeeper metadata that is migrated, as typed values. It is the input of the initial copy and of a full sync.

Ephemeral and operational znodes are not included (registrations, features, reassignments, notifications).
Sources: core kafka.zk.ZkMigrationClient and kafka.zk.migration.* (Kafka 3.9).
"""

from collections.abc import Mapping, Sequence
from typing import Final, Protocol

import msgspec

from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acl_znodes import AclEntry, AclResource, DelegationToken
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import DataResult, ReadError, ReadResult
from pykraft.zookeeper.znodes import PartitionState, ProducerIdBlock, TopicAssignment, ZnodeError

PASSWORD_CONFIGS: Final = (
    "ssl.keystore.password",
    "ssl.key.password",
    "ssl.truststore.password",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.truststore.certificates",
    "sasl.jaas.config",
)
"""Configs whose values ZooKeeper holds encrypted, also with a listener prefix. Source: DynamicBrokerConfig."""
_OTHER_SECRET_REMEDY: Final = (
    "give the controllers the password.encoder.secret that encrypted it; if the znode belongs to a broker that no"
    " longer exists, delete the znode"
)


class PasswordEncoder(Protocol):
    """Encodes config secrets as ZooKeeper holds them, and decodes them."""

    def encode(self, password: str) -> str: ...

    def decode(self, encoded: str) -> str:
        """Decrypt a config value. Raises ValueError if it was not encoded with the same secret."""


class SecretFormError(ValueError):
    """A secret is encrypted in a form that this controller cannot use. `remedy` says what the operator can do."""

    def __init__(self, reason: str, remedy: str) -> None:
        super().__init__(reason)
        self.remedy = remedy


class UnsupportedSecretError(SecretFormError):
    """A secret is encrypted with a cipher or a key factory that Java has and pykraft lacks."""


class PlainPasswords:
    """For clusters without `password.encoder.secret`: secrets are not encoded."""

    def encode(self, password: str) -> str:
        return password

    def decode(self, encoded: str) -> str:
        return encoded


def is_password_config(name: str) -> bool:
    return name.endswith(PASSWORD_CONFIGS)


def decode_passwords(path: str, configs: dict[str, str], passwords: PasswordEncoder) -> dict[str, str]:
    """The configs with their secrets in clear text. Raises ZnodeError for one that cannot be decoded."""
    decoded = configs
    for name, value in configs.items():
        if is_password_config(name):
            if decoded is configs:
                decoded = dict(configs)
            try:
                decoded[name] = passwords.decode(value)
            except ValueError as error:
                remedy = error.remedy if isinstance(error, SecretFormError) else _OTHER_SECRET_REMEDY
                raise ZnodeError(path, f"has a secret {name} that cannot be decoded ({error})", remedy) from error
    return decoded


class ZkTopic(msgspec.Struct, gc=False):
    """A topic's znodes. `assignment` is None when the topic's znode does not exist or cannot be read (see `exists`).

    `partitions` has the state of each partition whose state znode exists, None where it cannot be read;
    `partition_epochs` the versions of those znodes; `configs` is None when the topic has no valid config znode.
    """

    exists: bool = False
    assignment: TopicAssignment | None = None
    partitions: dict[int, PartitionState | None] = {}
    partition_epochs: dict[int, int] = {}
    configs: dict[str, str] | None = None


type Topics = Mapping[str, ZkTopic]
type Configs = Mapping[str, dict[str, str]]


class ZkContents(msgspec.Struct):
    """All ZooKeeper metadata that is migrated. Configs and quotas (including SCRAM) are keyed by znode path.

    In a reconciliation, a znode that cannot be decoded counts as empty or missing, so that it gets rewritten.
    `unreadable` has the errors by path.
    """

    topics: dict[str, ZkTopic] = {}
    pending_deletions: list[str] = []
    broker_configs: dict[str, dict[str, str]] = {}
    client_entities: dict[str, dict[str, str]] = {}
    producer_ids: ProducerIdBlock | None = None
    acls: dict[AclResource, list[AclEntry]] = {}
    delegation_tokens: dict[str, DelegationToken] = {}
    unreadable: dict[str, ZnodeError] = {}


def data_of(path: str, result: ReadResult) -> DataResult | None:
    """Return the data of a znode read, or None if the znode is missing. Raises RequestFailedError for other errors."""
    if isinstance(result, DataResult):
        return result
    if isinstance(result, ReadError) and result.code is ZkCode.NO_NODE:
        return None
    raise RequestFailedError(
        result.code if isinstance(result, ReadError) else ZkCode.MARSHALLING_ERROR, "reading", path
    )


def topic_from(
    name: str, topic: ReadResult, config: ReadResult, passwords: PasswordEncoder, *, strict: bool
) -> ZkTopic:
    """Build a ZkTopic, without partition states, from the topic's znode and its config znode.

    Invalid content raises ZnodeError if `strict`, and is otherwise left out.
    """
    found = data_of(paths.topic(name), topic)
    found_config = data_of(paths.topic_config(name), config)
    result = ZkTopic(exists=found is not None)
    try:
        if found is not None:
            result.assignment = znodes.decode_topic_assignment(name, found.data)
    except ZnodeError:
        if strict:
            raise
    try:
        if found_config is not None:
            path = paths.topic_config(name)
            configs = znodes.decode_config(path, found_config.data)
            result.configs = decode_passwords(path, configs, passwords)
    except ZnodeError:
        if strict:
            raise
    return result


def add_partitions(
    name: str, topic: ZkTopic, numbers: Sequence[int], states: Sequence[ReadResult], *, strict: bool
) -> None:
    """Decode partition state znodes into `topic`. `states` has the read result for each partition in `numbers`."""
    partitions: dict[int, PartitionState | None] = {}
    epochs: dict[int, int] = {}
    decode = znodes.decode_partition_state
    for number, result in zip(numbers, states, strict=True):
        if type(result) is not DataResult:
            data_of(paths.topic_partition_state(name, number), result)
            continue
        try:
            partitions[number] = decode(name, number, result.data)
        except ZnodeError:
            if strict:
                raise
            partitions[number] = None
        epochs[number] = result.stat.version
    topic.partitions, topic.partition_epochs = partitions, epochs
