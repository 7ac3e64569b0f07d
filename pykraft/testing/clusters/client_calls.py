"""The methods with which a test writes and reads records, waits for consumers, and injects faults into brokers."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import os
from abc import ABC, abstractmethod
from collections import Counter
from collections.abc import Collection, Sequence
from contextlib import AbstractContextManager
from functools import partial
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import encode_with_headers
from pykraft.chaos.faults import fault_named
from pykraft.chaos.schedule import Schedule
from pykraft.common import real_time
from pykraft.core.image.model import TopicPartition
from pykraft.faults.errors import FaultError, check_count
from pykraft.faults.mistakes import Explained
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.blocks import explained_block
from pykraft.testing.clusters import cluster_groups, cluster_records
from pykraft.testing.clusters.chaos.cluster_faults import ClusterFaults
from pykraft.testing.clusters.chaos.injector import InjectedFault
from pykraft.testing.clusters.chaos.input_template import input_template
from pykraft.testing.clusters.chaos.options import ChaosOptions, OutputFunction
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.cluster_cleaning import apply_retention, compact
from pykraft.testing.clusters.cluster_records import LEADERS_TIMEOUT_S
from pykraft.testing.clusters.records import Data, Headers, Record, as_bytes, check_name, header_pairs
from pykraft.testing.errors import RejectedError
lazy from pykraft.testing.clusters.chaos.run import ChaosRun, around_block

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

    @explained_block
    def chaos(
        self,
        *,
        seed: int | None = None,
        schedule: str | os.PathLike[str] | Schedule | None = None,
        duration_s: float | None = None,
        allow: Collection[str] = (),
        recreate_topics: bool = False,
        catch_up_s: float = 60.0,
        start_timeout_s: float = 60.0,
        strict: bool = True,
        input: str | None = None,  # noqa: A002 - as --input
        input_value: str | bytes | None = None,
        output_topic: str | Sequence[str] | None = None,
        output_command: str | None = None,
        output: OutputFunction | None = None,
        exactly_once: bool = False,
        input_key: str | bytes | None = None,
        input_headers: Headers | None = None,
        input_file: str | os.PathLike[str] | None = None,
        input_rate: float | None = None,
    ) -> AbstractContextManager[ChaosRun]:
        """Inject a schedule of faults while the `with` block runs, then check how the clients have coped.

        The schedule begins with the first Produce or Fetch. When it ends, the cluster is restored to health. Stay in
        the block while `run.is_running` is true: leaving sooner cuts the run short, with a warning.

        In a simulated migration that is still in ZooKeeper mode, a generated schedule also goes through the stages.

        Args:
            seed: The seed from which the schedule is generated; by default a random one.
            schedule: A schedule file or the name of a built-in schedule, instead of a generated schedule.
            duration_s: The length of a generated schedule, 30 by default. It also cuts or extends a given `schedule`.
            allow: The kinds of finding that do not fail the test.
            recreate_topics: Whether a generated schedule also deletes a topic and creates it again.
            catch_up_s: Once the cluster is healthy, a client that makes no progress for this long counts as stalled.
            start_timeout_s: How long the schedule waits for the first Produce or Fetch.
            strict: Whether records that were sent and never stored fail the test. False allows `abandoned`.
            input: A topic to which the run writes records, from the first Fetch until the cluster is healthy again.
                Each has a unique token in place of `{id}` or `{uuid}`. If the application then still lags, it gets
                extra records to show whether it still works. The extra records need not arrive in the output.
            input_value: The value of the input records; by default the token alone.
            output_topic: The topic in which every token has to arrive, or a list of topics, of which any one will do.
            output_command: A shell command that has to print every token. It is run several times.
            output: A function whose text or items have to contain every token. It is called several times, also from
                another thread.
            exactly_once: Whether a token may arrive only once.
            input_key: The key of the input records.
            input_headers: The headers of the input records.
            input_file: A file with the value of the input records, instead of `input_value`.
            input_rate: The number of input records per second; 10 by default.

        Raises ChaosError, an AssertionError, at the end of the block for a finding whose kind is not in `allow`, or
        if the run has no verdict; and FaultError for invalid options.

        >>> with c.chaos(seed=1) as run:
        ...     while not run.wait(0.01):
        ...         producer.produce("orders", next(orders))
        """
        options = ChaosOptions(
            seed=seed,
            schedule=schedule,
            duration_s=duration_s,
            allow=allow,
            recreate_topics=recreate_topics,
            catch_up_s=catch_up_s,
            start_timeout_s=start_timeout_s,
            strict=strict,
            input=input,
            template=input_template(input_key, input_value, input_file, input_headers, input_rate),
            output_topic=output_topic,
            output_command=output_command,
            output=output,
            exactly_once=exactly_once,
        )
        return around_block(self._with_clients().faults.chaos_driver(options))


def faults_of(handle: ClientCalls) -> ClusterFaults:
    """Return the faults and chaos runs behind the handle of a cluster or a migration, for pykraft's own code."""
    return handle._with_clients().faults  # noqa: SLF001 - hidden from users, not from this module


def brokers_of(handle: ClientCalls) -> ClusterBrokers:
    """Return the simulated brokers of a cluster or a migration, for pykraft's own code. Raises FaultError."""
    return handle._with_clients().brokers  # noqa: SLF001 - hidden from users, not from this module
