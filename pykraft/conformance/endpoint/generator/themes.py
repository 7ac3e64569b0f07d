"""The kinds of request sequences that a run generates, such as for topics, records or groups."""

from collections.abc import Callable, Mapping, Sequence
from typing import ClassVar, Final, NamedTuple

from pykraft.conformance.endpoint.generator import usual
from pykraft.conformance.endpoint.generator.consumer_groups import ConsumerGroups
from pykraft.conformance.endpoint.generator.episodes import PARTITIONS, Recorder
from pykraft.conformance.endpoint.generator.requests import CONFIGS, TOPICS
from pykraft.conformance.endpoint.generator.transactions import Transactions
from pykraft.conformance.endpoint.generator.workflows import groups, records, topics, transactions
from pykraft.conformance.endpoint.generator.workflows.application import Application
from pykraft.conformance.endpoint.messages import TOPIC_RESOURCE, named
from pykraft.conformance.endpoint.outcomes import response_of
from pykraft.protocol.api import ApiKey

K = ApiKey
_LATEST, _EARLIEST = -1, -2


class Topics(Recorder):
    """Generates Metadata requests, and requests that create, change and delete topics."""

    weights: ClassVar[Mapping[ApiKey, float]] = {
        K.CREATE_TOPICS: 7,
        K.DELETE_TOPICS: 3,
        K.CREATE_PARTITIONS: 3,
        K.METADATA: 6,
        K.DESCRIBE_CONFIGS: 2,
        K.INCREMENTAL_ALTER_CONFIGS: 4,
        K.ALTER_CONFIGS: 2,
        K.DESCRIBE_TOPIC_PARTITIONS: 2,
        K.DESCRIBE_CLUSTER: 1,
    }
    length = 25

    def send_generated(self, key: ApiKey) -> None:
        super().send_generated(key)
        names = [name for _, name in named(self.steps[-1].request, self.steps[-1].version) if " " not in name]
        if names and key in (K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS):
            self.read_state(K.METADATA, topics=[{"name": each} for each in names], allow_auto_topic_creation=False)
        elif key in (K.ALTER_CONFIGS, K.INCREMENTAL_ALTER_CONFIGS):
            wanted = {"resource_type": TOPIC_RESOURCE, "configuration_keys": [name for name, _ in CONFIGS]}
            self.read_state(K.DESCRIBE_CONFIGS, resources=[wanted | {"resource_name": each} for each in names])


class Records(Recorder):
    """Generates writes and reads of records, including an idempotent producer and occasional duplicate batches."""

    weights: ClassVar[Mapping[ApiKey, float]] = {
        K.PRODUCE: 45,
        K.FETCH: 30,
        K.LIST_OFFSETS: 16,
        K.DELETE_RECORDS: 5,
        K.OFFSET_FOR_LEADER_EPOCH: 3,
        K.DESCRIBE_PRODUCERS: 2,
    }
    length = 70
    topic_names: ClassVar[Sequence[str]] = tuple(TOPICS)

    def set_up(self) -> None:
        if K.INIT_PRODUCER_ID in self.versions:
            self.send_generated(K.INIT_PRODUCER_ID)
            self.builder.producers.append(response_of(self.steps[-1].response).producer_id)

    def generate(self) -> None:
        """Generate the requests, and then list the earliest and latest offsets in v0, as librdkafka up to 1.7 does."""
        super().generate()
        if self.has_list_offsets_0:
            for timestamp in _EARLIEST, _LATEST:
                partitions = [{"partition_index": 0, "timestamp": timestamp}]
                topics = [{"name": self.builder.prefix + name, "partitions": partitions} for name in self.topic_names]
                self.send_fields(K.LIST_OFFSETS, 0, replica_id=-1, topics=topics)

    def send_generated(self, key: ApiKey) -> None:
        super().send_generated(key)
        if key is K.PRODUCE and self.rng.random() < 0.1:
            self.send(self.steps[-1].request, self.steps[-1].version)


class Offsets(Recorder):
    """Generates requests that commit, fetch and delete the offsets of groups without members."""

    weights: ClassVar[Mapping[ApiKey, float]] = {
        K.OFFSET_COMMIT: 10,
        K.OFFSET_FETCH: 10,
        K.OFFSET_DELETE: 2,
        K.DELETE_GROUPS: 1,
        K.LIST_GROUPS: 1,
        K.FIND_COORDINATOR: 3,
    }
    length = 25


class ClassicGroups(Recorder):
    """Generates requests of classic groups with up to two members, which join, sync, commit and leave."""

    weights: ClassVar[Mapping[ApiKey, float]] = {
        K.JOIN_GROUP: 14,
        K.SYNC_GROUP: 12,
        K.HEARTBEAT: 8,
        K.LEAVE_GROUP: 3,
        K.OFFSET_COMMIT: 7,
        K.OFFSET_FETCH: 2,
        K.DESCRIBE_GROUPS: 2,
        K.OFFSET_DELETE: 3,
        K.DELETE_GROUPS: 2,
        K.LIST_GROUPS: 2,
    }

    def before_first_join(self, group_id: str) -> None:
        """Commit an offset to keep the group: on any topic deletion, Kafka 3 removes all empty
        groups without offsets.
        """
        if not self.hides_new_groups and K.OFFSET_COMMIT in self.versions:
            topics = [{"name": f"{self.builder.prefix}plain", "partitions": [{"partition_index": PARTITIONS - 1}]}]
            self.send_fields(K.OFFSET_COMMIT, group_id=group_id, topics=topics)

    def send_generated(self, key: ApiKey) -> None:
        before = len(self.steps)
        super().send_generated(key)
        if key in (K.JOIN_GROUP, K.SYNC_GROUP, K.LEAVE_GROUP) and len(self.steps) > before:
            self.read_state(K.DESCRIBE_GROUPS, groups=[self.steps[-1].request.group_id])


class Theme(NamedTuple):
    """A kind of request sequence: its generator, the report groups that it tests (main one first), and its APIs."""

    recorder: type[Recorder]
    groups: str
    needs: Sequence[ApiKey]
    workflow: Callable[[Application], None] | None = None


_RECREATION: Final = (K.CREATE_TOPICS, K.DELETE_TOPICS)
_IDEMPOTENCE: Final = (K.PRODUCE, K.INIT_PRODUCER_ID)
_OFFSETS: Final = (K.FIND_COORDINATOR, K.OFFSET_COMMIT)
_CLASSIC: Final = (K.FIND_COORDINATOR, K.JOIN_GROUP, K.SYNC_GROUP)
_KIP_848: Final = (K.FIND_COORDINATOR, K.CONSUMER_GROUP_HEARTBEAT)
_TRANSACTIONS: Final = (K.FIND_COORDINATOR, K.INIT_PRODUCER_ID, K.END_TXN)
_WORKFLOWS: Final = (
    (topics.recreate_a_topic_with_records, "E-REC E-TOP", (*_RECREATION, K.PRODUCE)),
    (topics.recreate_a_topic_under_a_producer, "E-REC E-TOP E-TXN", (*_RECREATION, *_IDEMPOTENCE)),
    (topics.recreate_a_topic_under_a_group, "E-OFF E-TOP E-GRP", (*_RECREATION, *_OFFSETS)),
    (topics.add_partitions_under_a_group, "E-GRP E-TOP E-OFF E-REC", (K.CREATE_PARTITIONS, *_CLASSIC)),
    (topics.change_configs_under_a_producer, "E-TOP E-REC", (K.INCREMENTAL_ALTER_CONFIGS, K.PRODUCE)),
    (topics.change_configs_in_every_way, "E-TOP", (K.INCREMENTAL_ALTER_CONFIGS,)),
    (topics.assign_replicas_by_hand, "E-TOP", (K.CREATE_TOPICS,)),
    (topics.name_and_list_topics, "E-TOP", (K.CREATE_TOPICS,)),
    (records.retry_the_batches_in_flight, "E-REC E-TXN", _IDEMPOTENCE),
    (records.keep_sequences_through_rejections_and_deletions, "E-REC", _IDEMPOTENCE),
    (records.wrap_sequence_numbers_around, "E-REC E-TXN", _IDEMPOTENCE),
    (records.seek_by_time, "E-REC", (K.PRODUCE,)),
    (records.read_at_the_ends_of_a_shrinking_log, "E-REC", (K.PRODUCE,)),
    (groups.commit_through_rebalances, "E-GRP E-OFF", _CLASSIC),
    (groups.restart_static_members, "E-GRP E-OFF", _CLASSIC),
    (groups.reject_members_that_do_not_fit, "E-GRP E-OFF", _CLASSIC),
    (groups.delete_a_group_and_use_it_again, "E-GRP E-OFF", _CLASSIC),
    (groups.reset_the_offsets_of_two_groups, "E-OFF", _OFFSETS),
    (groups.move_a_group_between_the_protocols, "E-CON E-GRP E-OFF", (*_KIP_848, *_CLASSIC)),
    (groups.administer_a_consumer_group, "E-CON E-GRP E-OFF", _KIP_848),
    (transactions.interleave_transactions_in_a_partition, "E-TXN E-REC", _TRANSACTIONS),
    (transactions.replace_a_producer_in_its_transaction, "E-TXN E-REC E-OFF", _TRANSACTIONS),
    (transactions.retry_the_requests_of_a_transaction, "E-TXN E-REC", _TRANSACTIONS),
    (transactions.list_transactions_with_filters, "E-TXN E-REC", _TRANSACTIONS),
    (transactions.commit_offsets_in_and_beside_transactions, "E-TXN E-OFF", _TRANSACTIONS),
    (transactions.fence_a_zombie_of_a_classic_group, "E-TXN E-OFF E-GRP", (*_TRANSACTIONS, *_CLASSIC)),
    (transactions.fence_a_zombie_of_a_consumer_group, "E-TXN E-OFF E-CON", (*_TRANSACTIONS, *_KIP_848)),
    (transactions.delete_a_topic_in_a_transaction, "E-TXN E-REC E-TOP", (*_TRANSACTIONS, *_RECREATION)),
    (transactions.run_a_pipeline_through_random_events, "E-TXN E-REC E-OFF E-GRP E-TOP", (*_TRANSACTIONS, *_CLASSIC)),
)
THEMES: Final = (
    Theme(usual.Joining, "E-GRP E-OFF", [K.FIND_COORDINATOR, K.JOIN_GROUP]),
    Theme(usual.Listing, "E-TOP", [K.METADATA]),
    Theme(usual.Producing, "E-REC E-TXN", [K.PRODUCE]),
    Theme(usual.Compressing, "E-REC", [K.PRODUCE]),
    Theme(usual.Consuming, "E-REC", [K.PRODUCE]),
    Theme(usual.Committing, "E-OFF", [K.FIND_COORDINATOR, K.OFFSET_COMMIT]),
    Theme(ClassicGroups, "E-GRP E-OFF", [K.FIND_COORDINATOR, K.JOIN_GROUP]),
    Theme(Topics, "E-TOP", [K.METADATA]),
    Theme(Records, "E-REC E-TXN", [K.PRODUCE]),
    Theme(Offsets, "E-OFF E-GRP", [K.FIND_COORDINATOR, K.OFFSET_COMMIT]),
    Theme(ConsumerGroups, "E-CON E-OFF E-GRP", [K.FIND_COORDINATOR, K.CONSUMER_GROUP_HEARTBEAT]),
    Theme(Transactions, "E-TXN E-REC E-OFF", [K.FIND_COORDINATOR, K.INIT_PRODUCER_ID, K.END_TXN]),
    *(Theme(Application, found_in, needs, workflow) for workflow, found_in, needs in _WORKFLOWS),
)
