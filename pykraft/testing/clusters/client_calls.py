"""The methods with which a test writes and reads records, waits for consumers, and injects faults into brokers."""

from abc import ABC, abstractmethod
from collections import Counter
from functools import partial
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import encode_with_headers
from pykraft.chaos.faults import fault_named
from pykraft.common import real_time
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError, check_count
from pykraft.faults.mistakes import Explained
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.clusters import cluster_groups, cluster_records
from pykraft.testing.clusters.chaos.cluster_faults import ClusterFaults
from pykraft.testing.clusters.chaos.injector import InjectedFault
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.cluster_cleaning import apply_retention, compact
from pykraft.testing.clusters.cluster_records import LEADERS_TIMEOUT_S
from pykraft.testing.clusters.records import Data, Headers, Record, as_bytes, check_name, header_pairs
from pykraft.testing.errors import RejectedError

CLIENTS_TIMEOUT_S: Final = 30.0


class WithClients(NamedTuple):
    """The in-memory brokers of a handle, their faults, and the number of records without a key in each topic."""

    brokers: ClusterBrokers
    faults: ClusterFaults
    keyless_records: Counter[str]


class ClientCalls(Explained, ABC):
    """The test API for records, groups and faults that a `Cluster` and a simulated `KafkaMigration` share."""

    @abstractmethod
    def _with_clients(self) -> WithClients:
        """Return the brokers and their faults. Raises FaultError if the brokers are real."""

    @abstractmethod
    def _create_if_missing(self, topic: str) -> None:
        """Create a topic that the brokers do not know, unless auto.create.topics.enable is false."""

    @abstractmethod
    def _wait_for_metadata(self) -> None:
        """Wait until the brokers know the changes that the controller has acknowledged."""

    def produce(
        self,
        topic: str,
        value: Data,
        *,
        key: Data = None,
        headers: Headers | None = None,
        partition: int | None = None,
        timeout_s: float = LEADERS_TIMEOUT_S,
    ) -> Record:
        """Write a record as a producer with `acks=all` would, and return it with its partition and offset.

        Strings are encoded as UTF-8. A key selects the partition as in Java's client, and records without a key are
        distributed round-robin. An unknown topic is created, unless `auto.create.topics.enable` is false. The call
        needs no credentials, bypasses fault rules, and does not appear in `requests`.

        Raises RejectedError with the code that a producer would get, WaitTimeoutError, and FaultError.

        >>> c.produce("orders", "tea", key="ann", headers={"trace": "7"}).offset
        0
        """
        check_name("topic", topic)
        key = as_bytes("key", key)
        batch = encode_with_headers(key, as_bytes("value", value), header_pairs(headers), real_time.time_ms())
        brokers, _, keyless_records = self._with_clients()
        choose = partial(cluster_records.choose_partition, brokers, topic, key, partition, keyless_records[topic])
        if (chosen := choose()) is None:
            self._create_if_missing(topic)
            chosen = choose()
        if chosen is None:
            reason = brokers.call(cluster_records.no_such_topic, brokers, topic)
            raise RejectedError(reason, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        if key is None and partition is None:
            keyless_records[topic] += 1
        return cluster_records.write(brokers, topic, chosen, batch, timeout_s)

    def records(self, topic: str, *, timeout_s: float = LEADERS_TIMEOUT_S) -> list[Record]:
        """Return the records of a topic that a `read_committed` consumer gets, ordered by partition and offset.

        Raises FaultError for an unknown topic, and WaitTimeoutError if a partition has no leader for `timeout_s`.

        >>> [each.value for each in c.records("orders")]
        [b'tea']
        """
        check_name("topic", topic)
        return cluster_records.read(self._with_clients().brokers, topic, timeout_s)

    def wait_records(self, topic: str, *, count: int = 1, timeout_s: float = CLIENTS_TIMEOUT_S) -> list[Record]:
        """Wait until a topic has at least `count` committed records, and return them all. Raises WaitTimeoutError."""
        check_name("topic", topic)
        check_count(count)
        return cluster_records.wait_records(self._with_clients().brokers, topic, count, timeout_s)

    def wait_assigned(self, group: str, *, timeout_s: float = CLIENTS_TIMEOUT_S) -> dict[str, list[tuple[str, int]]]:
        """Wait until a consumer group is stable and has partitions. Raises WaitTimeoutError.

        Returns the pairs of topic and partition for each member id.
        """
        check_name("group", group)
        brokers = self._with_clients().brokers
        look = partial(cluster_groups.stable_assignment, brokers, group)
        return brokers.wait(f"the assignment of the group {group!r}", look, timeout_s)

    def wait_consumed(self, group: str, *, timeout_s: float = CLIENTS_TIMEOUT_S) -> None:
        """Wait until a consumer group has committed offsets past all records of its topics. Raises WaitTimeoutError.

        This covers the records that `records` returns, in the topics that the members subscribe to. For an empty group,
        it covers the topics of the last members and the topics with committed offsets. If none of these topics has ever
        had a record, the call waits for the first.
        """
        check_name("group", group)
        brokers = self._with_clients().brokers
        look = partial(cluster_groups.require_consumed, brokers, group)
        brokers.wait(f"the group {group!r} to consume its topics", look, timeout_s)

    def compact(self, topic: str, *, after_ms: int = 0) -> int:
        """Compact a topic on all running brokers, and return the number of records removed.

        The call does not wait for a segment roll or for the dirty ratio. It keeps the records from the first open
        transaction onwards, and those younger than `min.compaction.lag.ms`. With `after_ms` it compacts a second time
        as if that time had passed, which removes tombstones after `delete.retention.ms`. Raises FaultError for a topic
        that is unknown, is not compacted, or has a partition without a running leader.

        >>> c.compact("prices", after_ms=86_400_000)
        """
        return compact(self._with_clients().brokers, self._topic_to_clean(topic), after_ms)

    def apply_retention(self, topic: str, *, after_ms: int = 0) -> int:
        """Delete what is past `retention.ms` or `retention.bytes`, and return the number of deleted records.

        The call deletes batch by batch, as if `after_ms` had passed. It also expires the topic's producer ids. On
        `__consumer_offsets` it expires committed offsets, and on `__transaction_state` it expires transactional ids.
        Raises FaultError for a topic that is unknown, or has a partition without a running leader.

        >>> c.apply_retention("orders", after_ms=8 * 86_400_000)
        """
        return apply_retention(self._with_clients().brokers, self._topic_to_clean(topic), after_ms)

    def _topic_to_clean(self, name: str) -> list[TopicPartition]:
        brokers = self._with_clients().brokers
        self._wait_for_metadata()
        if (topic := brokers.call(brokers.topic, name)) is None:
            raise FaultError(f"the cluster has no topic {name!r}")
        return [TopicPartition(topic.id, index) for index in list(topic.partitions)]

    def inject(self, fault: str, /, **options: object) -> InjectedFault:
        """Begin a fault by its name, such as `freeze` or `move_leader`, and return when it has taken effect.

        A lasting fault ends after `for_s` seconds, when you call the result's `end()`, or at the end of a `with` block.
        `pykraft faults inject --help` lists the faults and their options. Raises FaultError if the name or an option is
        unknown, or the fault does not fit the cluster's state. Raises RejectedError if the controller rejects it.

        >>> with c.inject("freeze", broker="leader", topic="orders", partition=0):
        ...     producer.flush()
        """
        return self._with_clients().faults.injector().inject(fault_named(fault, options))

    @property
    def faults(self) -> list[InjectedFault]:
        """The faults that `inject` and schedules have injected so far, oldest first."""
        return self._with_clients().faults.injected

    def end_faults(self) -> None:
        """End all faults started by `inject` or a schedule, and wait until any brokers they stopped serve again."""
        self._with_clients().faults.end_all()
