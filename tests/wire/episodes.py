"""Records episodes, which are seeded sequences of requests, with Apache Kafka's responses.

They include requests that are safe only on a disposable cluster. An episode has topics and groups of its own, and
removes what it can of them at its end.
"""

from typing import NamedTuple

from pykraft.broker.unsupported import served_versions
from pykraft.conformance.endpoint.generator import episodes
from pykraft.conformance.endpoint.generator.episodes import SentRequest, exchange
from pykraft.conformance.endpoint.generator.requests import TOPICS
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from tests.wire.requests import LEADERS, AnyRequests
from tests.wire.sides import MARKER

K = ApiKey
LENGTH = 200
LOGINS = {K.SASL_HANDSHAKE, K.SASL_AUTHENTICATE}
"""The SASL APIs. The listener has no SASL, so they change nothing; each is sent once at the end of a sequence."""
GENERATED = LOGINS | {
    K.PRODUCE, K.FETCH, K.LIST_OFFSETS, K.METADATA, K.OFFSET_COMMIT, K.OFFSET_FETCH, K.FIND_COORDINATOR, K.JOIN_GROUP,
    K.HEARTBEAT, K.LEAVE_GROUP, K.SYNC_GROUP, K.DESCRIBE_GROUPS, K.LIST_GROUPS, K.API_VERSIONS, K.CREATE_TOPICS,
    K.DELETE_TOPICS, K.DELETE_RECORDS, K.INIT_PRODUCER_ID, K.OFFSET_FOR_LEADER_EPOCH, K.DESCRIBE_ACLS, K.CREATE_ACLS,
    K.DELETE_ACLS, K.DESCRIBE_CONFIGS, K.ALTER_CONFIGS, K.ALTER_REPLICA_LOG_DIRS, K.DESCRIBE_LOG_DIRS,
    K.CREATE_PARTITIONS, K.CREATE_DELEGATION_TOKEN, K.RENEW_DELEGATION_TOKEN, K.EXPIRE_DELEGATION_TOKEN,
    K.DESCRIBE_DELEGATION_TOKEN, K.DELETE_GROUPS, K.ELECT_LEADERS, K.INCREMENTAL_ALTER_CONFIGS,
    K.ALTER_PARTITION_REASSIGNMENTS, K.LIST_PARTITION_REASSIGNMENTS, K.OFFSET_DELETE, K.DESCRIBE_CLIENT_QUOTAS,
    K.ALTER_CLIENT_QUOTAS, K.DESCRIBE_USER_SCRAM_CREDENTIALS, K.ALTER_USER_SCRAM_CREDENTIALS, K.DESCRIBE_QUORUM,
    K.UPDATE_FEATURES, K.DESCRIBE_CLUSTER, K.DESCRIBE_PRODUCERS, K.UNREGISTER_BROKER, K.LIST_CLIENT_METRICS_RESOURCES,
    K.DESCRIBE_TOPIC_PARTITIONS, K.ADD_RAFT_VOTER, K.REMOVE_RAFT_VOTER, K.UNREGISTER_CONTROLLER,
}  # fmt: skip
"""The APIs for which requests are generated. It is fixed, so that a seed keeps its requests when APIs are added."""
CHANGE_METADATA = {
    K.CREATE_TOPICS,
    K.DELETE_TOPICS,
    K.CREATE_PARTITIONS,
    K.CREATE_ACLS,
    K.DELETE_ACLS,
    K.ALTER_CONFIGS,
    K.INCREMENTAL_ALTER_CONFIGS,
    K.ALTER_CLIENT_QUOTAS,
    K.ALTER_USER_SCRAM_CREDENTIALS,
}
WEIGHTS = {
    K.PRODUCE: 50, K.FETCH: 30, K.LIST_OFFSETS: 14, K.JOIN_GROUP: 16, K.SYNC_GROUP: 9, K.OFFSET_COMMIT: 10,
    K.OFFSET_FETCH: 7, K.HEARTBEAT: 5, K.LEAVE_GROUP: 4, K.DESCRIBE_GROUPS: 4, K.METADATA: 5, K.DESCRIBE_CONFIGS: 3,
    K.OFFSET_DELETE: 3, K.DELETE_GROUPS: 2, K.LIST_GROUPS: 2, K.DELETE_RECORDS: 2, K.OFFSET_FOR_LEADER_EPOCH: 2,
    K.DESCRIBE_PRODUCERS: 2, K.DESCRIBE_TOPIC_PARTITIONS: 2, K.FIND_COORDINATOR: 2,
    K.INCREMENTAL_ALTER_CONFIGS: 2,
}  # fmt: skip
"""The relative frequency of each API among the generated requests. Every other API has the weight 1."""


class Episode(NamedTuple):
    prefix: str
    now_ms: int
    steps: list[SentRequest]
    clean_up: list[tuple[Message, int]]


class Recorder(episodes.Recorder):
    """Sends one generated request sequence to Kafka, and records the responses.

    It uses the versions of its `apis` that both Kafka and pykraft serve. A subclass with other requests overrides
    `apis`, `builder_class` and `generate`, and extends `on_response`.
    """

    apis = GENERATED
    builder_class = AnyRequests
    topic_names = tuple(TOPICS)

    def __init__(self, kafka, served, seed):
        offered = {
            key: served_versions(key, own) for key, own in served.items() if key in self.apis | {K.CREATE_TOPICS}
        }
        super().__init__(kafka, offered, seed, f"e{seed}-")
        if self.has_list_offsets_0 and self.apis is GENERATED:
            self.versions[K.LIST_OFFSETS].insert(0, 0)
        self.kafka = kafka

    def run(self):
        """Create the topics, send the generated requests, clean up, and return the recording."""
        builder = self.builder
        assignments = self.kafka.assignments(LEADERS)
        self.create_topics({"num_partitions": -1, "replication_factor": -1, "assignments": assignments})
        self.generate()
        everything = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
        everything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        names = [builder.prefix + each for each in (*TOPICS, "spare", "other")]
        clean_up = [
            (message(K.DELETE_ACLS, filters=[everything]), 3),
            (message(K.DELETE_TOPICS, topic_names=[*names, "absent"], timeout_ms=60_000), 5),
        ]
        end(self.kafka, clean_up)
        return Episode(builder.prefix, builder.now_ms, self.steps, clean_up)

    def send(self, request, version, sending=exchange):
        if request.API_KEY in (K.ADD_RAFT_VOTER, K.REMOVE_RAFT_VOTER, K.DESCRIBE_QUORUM):
            self.kafka.settle()  # These do not wait for a quorum that is between two leaders.
        response = super().send(request, version, sending)
        if request.API_KEY == K.JOIN_GROUP and self.hides_new_groups:
            self.kafka.wait_stored()
        return response

    def look_up_topics(self):
        """Look up the topic ids with a recorded Metadata request, from which the replay learns them too."""
        listed = self.send(message(K.METADATA, topics=None), 12).topics
        self.builder.topic_ids |= {each.name: each.topic_id for each in listed}

    def on_response(self, request, response):
        if request.API_KEY in CHANGE_METADATA and not getattr(request, "validate_only", False):
            self.kafka.settle()
        elif request.API_KEY == K.FETCH and not response.error_code:
            self.builder.fetched(request, response.session_id)
        super().on_response(request, response)


class General(Recorder):
    """Generates requests for records, classic groups and administration."""

    weights = dict.fromkeys(sorted(GENERATED - LOGINS), 1) | WEIGHTS

    def generate(self):
        builder = self.builder
        self.run_actions(LENGTH)
        for session_id in list(builder.sessions):  # Else they would fill the cache.
            self.send(message(K.FETCH, session_id=session_id, session_epoch=-1), 12)
        for key in sorted(self.versions.keys() & LOGINS):
            self.send_generated(key)

    def sender(self, _key, known):
        member_id, instance_id = self.pick(known or [("", None)], ("unknown", None), ("", None), ("unknown", "i1"))
        return member_id, self.pick([instance_id], None, "i1", "i2")

    def joiner(self, known, _version):
        return self.pick([*known, *known, ("", None), ("", None), ("", "i1"), ("", "i2")], ("unknown", None))


def end(side, clean_up):
    """Remove what a request sequence has created, so that a difference in it does not affect the next sequence."""
    side.abandon_episode()
    quotas = [
        {
            "entity": [{"entity_type": each.entity_type, "entity_name": each.entity_name} for each in entry.entity],
            "ops": [{"key": each.key, "remove": True} for each in entry.values],
        }
        for entry in side.exchange(message(K.DESCRIBE_CLIENT_QUOTAS), 1).entries
        if entry.entity[0].entity_name != MARKER
    ]
    side.exchange(message(K.ALTER_CLIENT_QUOTAS, entries=quotas), 1)
    for mechanism in 1, 2:
        users = [{"name": each, "mechanism": mechanism} for each in ("alice", "bob")]
        side.exchange(message(K.ALTER_USER_SCRAM_CREDENTIALS, deletions=users), 0)
    deleted = [{"name": "log.cleaner.backoff.ms", "config_operation": 1}]
    brokers = [{"resource_type": 4, "resource_name": each, "configs": deleted} for each in ("", "1")]
    side.exchange(message(K.INCREMENTAL_ALTER_CONFIGS, resources=brokers), 1)
    for request, version in clean_up:
        side.exchange(request, version)
        side.settle()
    side.exchange(message(K.DELETE_GROUPS, groups_names=[""]), 2)
