"""Generates sequences of requests while it sends them to Apache Kafka, and records its responses.

An episode has topics and groups of its own, and removes what it can of them at its end.
"""

import time
from random import Random
from typing import Any, NamedTuple

from pykraft.log.batch import read_header
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message
from tests.wire.requests import LEADERS, TOPICS, Requests
from tests.wire.sides import MARKER, message

K = ApiKey
LENGTH = 200
AGE_MS = 5 * 3_600_000
"""How old the records' timestamps are, which tells them from log append times."""
LOGINS = {K.SASL_HANDSHAKE, K.SASL_AUTHENTICATE}
"""The listener has no SASL, so these change nothing: an episode ends with one of each."""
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
"""The APIs of the general episodes. It is fixed, so that a seed keeps its requests when pykraft serves another API."""
CHANGE_METADATA = {
    K.CREATE_TOPICS, K.DELETE_TOPICS, K.CREATE_PARTITIONS, K.CREATE_ACLS, K.DELETE_ACLS, K.ALTER_CONFIGS,
    K.INCREMENTAL_ALTER_CONFIGS, K.ALTER_CLIENT_QUOTAS, K.ALTER_USER_SCRAM_CREDENTIALS,
}  # fmt: skip
OF_MEMBERS = {K.JOIN_GROUP, K.SYNC_GROUP, K.HEARTBEAT, K.LEAVE_GROUP, K.OFFSET_COMMIT}
WEIGHTS = {
    K.PRODUCE: 50, K.FETCH: 30, K.LIST_OFFSETS: 14, K.JOIN_GROUP: 16, K.SYNC_GROUP: 9, K.OFFSET_COMMIT: 10,
    K.OFFSET_FETCH: 7, K.HEARTBEAT: 5, K.LEAVE_GROUP: 4, K.DESCRIBE_GROUPS: 4, K.METADATA: 5, K.DESCRIBE_CONFIGS: 3,
    K.OFFSET_DELETE: 3, K.DELETE_GROUPS: 2, K.LIST_GROUPS: 2, K.DELETE_RECORDS: 2, K.OFFSET_FOR_LEADER_EPOCH: 2,
    K.DESCRIBE_PRODUCERS: 2, K.DESCRIBE_TOPIC_PARTITIONS: 2, K.FIND_COORDINATOR: 2,
    K.INCREMENTAL_ALTER_CONFIGS: 2,
}  # fmt: skip
"""Every other API has 1."""


class Step(NamedTuple):
    """A request and Kafka's response. `how` is the method of the side that sends it, such as `exchange`."""

    how: str
    request: Message
    version: int
    response: Any
    note: str = ""


class Episode(NamedTuple):
    prefix: str
    now_ms: int
    steps: list[Step]
    clean_up: list[tuple[Message, int]]


class Recorder:
    """Runs one episode on Kafka, with those of its `apis` and their versions that both Kafka and pykraft have `served`.

    A theme with other requests overrides `apis`, `requests` and `generate`, and extends `learn`.
    """

    apis = GENERATED
    requests = Requests
    weights = WEIGHTS

    def __init__(self, kafka, served, seed):
        self.kafka, self.rng, self.steps = kafka, Random(seed), []
        self.versions = {
            key: common
            for key, own in served.items()
            if key in self.apis and (common := [each for each in own if each in kafka.versions.get(key, ())])
        }
        if K.PRODUCE in self.versions:  # Both only list 0 to 2.
            self.versions[K.PRODUCE] = [each for each in self.versions[K.PRODUCE] if each >= 3]
        self.make = self.requests(self.rng, f"e{seed}-", time.time_ns() // 1_000_000 - AGE_MS)
        self.generations, self.leaders, self.waiting = {}, {}, {}
        self.hides_new_groups = 6 in kafka.versions[K.DESCRIBE_GROUPS]
        """Kafka 4 describes a new group only after the next write to its partition."""
        self.seen = {}
        """The position of each member in the order of their appearance; their ids are random."""

    def run(self):
        """Create the topics, generate the requests, clean up, and return the episode."""
        make = self.make
        assignments = self.kafka.assignments(LEADERS)
        topics = [
            {
                "name": make.prefix + name, "num_partitions": -1, "replication_factor": -1, "assignments": assignments,
                "configs": [{"name": key, "value": value} for key, value in self.rng.choice(choices).items()],
            }
            for name, choices in TOPICS.items()
        ]  # fmt: skip
        self.send(message(K.CREATE_TOPICS, topics=topics, timeout_ms=60_000), 7)
        self.generate()
        everything = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
        everything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        names = [make.prefix + each for each in (*TOPICS, "spare", "other")]
        clean_up = [
            (message(K.DELETE_ACLS, filters=[everything]), 3),
            (message(K.DELETE_TOPICS, topic_names=[*names, "absent"], timeout_ms=60_000), 5),
        ]
        end(self.kafka, clean_up)
        return Episode(make.prefix, make.now_ms, self.steps, clean_up)

    def take_turns(self, count):
        make, keys = self.make, sorted(self.versions.keys() - LOGINS)
        for key in self.rng.choices(keys, [self.weights.get(each, 1) for each in keys], k=count):
            version = self.rng.choice(self.versions[key])
            if key in OF_MEMBERS:
                self.act_as_member(key, version)
            else:
                self.send(make.make(key, version), version)

    def generate(self):
        make = self.make
        self.take_turns(LENGTH)
        for session_id in list(make.sessions):  # Else they would fill the cache.
            self.send(message(K.FETCH, session_id=session_id, session_epoch=-1), 12)
        for key in sorted(self.versions.keys() & LOGINS):
            self.send(make.make(key, version := self.rng.choice(self.versions[key])), version)

    def send(self, request, version, how="exchange"):
        if request.API_KEY in (K.ADD_RAFT_VOTER, K.REMOVE_RAFT_VOTER, K.DESCRIBE_QUORUM):
            self.kafka.settle()  # These do not wait for a quorum that is between two leaders.
        response = getattr(self.kafka, how)(request, version)
        self.steps.append(Step(how, request, version, response, "; ".join(self.make.notes)))
        if request.API_KEY == K.JOIN_GROUP and self.hides_new_groups:
            self.kafka.wait_stored()
        if request.API_KEY in CHANGE_METADATA and not getattr(request, "validate_only", False):
            self.kafka.settle()
            if request.API_KEY == K.CREATE_TOPICS:
                self.make.notes = []
                listed = self.send(message(K.METADATA, topics=None), 12).topics
                self.make.topic_ids |= {each.name: each.topic_id for each in listed}
        if isinstance(response, Message):
            self.learn(request, response)
        return response

    def learn(self, request, response):
        make = self.make
        if request.API_KEY == K.PRODUCE:
            names = {topic_id: name for name, topic_id in make.topic_ids.items()}
            sent = {
                (topic.name or names.get(topic.topic_id), each.index): each.records
                for topic in request.topic_data
                for each in topic.partition_data
            }
            for topic in response.responses:
                for each in (each for each in topic.partition_responses if not each.error_code):
                    partition = topic.name or names.get(topic.topic_id), each.index
                    batch = read_header(sent[partition])
                    make.ends[partition] = max(make.ends.get(partition, 0), each.base_offset + batch.record_count)
                    following = batch.base_sequence + batch.record_count
                    make.sequences[*partition, batch.producer_id] = batch.producer_epoch, batch.base_sequence, following
        elif request.API_KEY == K.FETCH and not response.error_code:
            make.fetched(request, response.session_id)
        elif request.API_KEY == K.DELETE_GROUPS:
            for each in (each for each in response.results if not each.error_code):
                self.generations.pop(each.group_id, None)
        elif request.API_KEY == K.JOIN_GROUP and not response.error_code:
            self.seen.setdefault(response.member_id, len(self.seen))
            self.generations[request.group_id], self.leaders[request.group_id] = response.generation_id, response.leader

    def act_as_member(self, key, version):
        """Send a request that names a member. Only a JoinGroup may wait, and only one in each group."""
        make, group_id = self.make, self.make.group()
        group = self.kafka.describe(group_id)
        is_hidden = self.hides_new_groups and group.group_state == "Dead" and group_id in self.generations
        if is_hidden or group.error_code == 30:  # Then nothing tells whether a request would wait.
            key, version = K.HEARTBEAT, 3
        for each in group.members:
            self.seen.setdefault(each.member_id, len(self.seen))
        known = sorted(
            ((each.member_id, each.group_instance_id) for each in group.members), key=lambda each: self.seen[each[0]]
        )
        idle = [each for each in known if group_id not in self.waiting or each[0] in self.waiting[group_id][2]]
        member_id, instance_id = make.pick(known or [("", None)], ("unknown", None), ("", None), ("unknown", "i1"))
        instance_id = make.pick([instance_id], None, "i1", "i2")
        generation = self.generations.get(group_id, -1)
        generation = make.pick([generation if member_id else -1], generation + 1, generation - 1, -1)
        if key is K.JOIN_GROUP:
            self.join(version, group_id, known, idle)
        else:
            if key is K.SYNC_GROUP and group.group_state == "CompletingRebalance" and member_id in dict(known):
                member_id = self.leaders[group_id]
                instance_id = dict(known).get(member_id)
            given = {"group_id": group_id, "member_id": member_id, "group_instance_id": instance_id}
            given |= {"generation_id": generation, "generation_id_or_member_epoch": generation}
            if key is K.SYNC_GROUP:
                assignments = [{"member_id": each, "assignment": b"a%d" % at} for at, (each, _) in enumerate(known)]
                given["assignments"] = message(
                    key, assignments=make.pick([assignments], assignments[:1], [])
                ).assignments
            request = make.make(key, version, **given)
            if key is K.LEAVE_GROUP:
                request.members = request.members[:1]
            self.send(request, version)
        if group_id in self.waiting:
            request, version, others = self.waiting[group_id]
            group = self.kafka.describe(group_id)
            members = {each.member_id for each in group.members}
            if not group.error_code and (group.group_state != "PreparingRebalance" or members <= others):
                del self.waiting[group_id]
                response = self.kafka.end_join(group_id)
                self.steps.append(Step("end_join", request, version, response))
                self.learn(request, response)

    def join(self, version, group_id, known, idle):
        make, is_waiting = self.make, group_id in self.waiting
        new = [("", None), ("", None), ("", "i1"), ("", "i2")]
        member_id, instance_id = make.pick(idle if is_waiting else [*known, *known, *new], ("unknown", None))
        protocols = message(K.JOIN_GROUP, protocols=make.protocols()).protocols
        given = {"group_id": group_id, "member_id": member_id, "group_instance_id": instance_id, "protocols": protocols}
        request = make.make(K.JOIN_GROUP, version, **given)
        instance_id = request.group_instance_id
        others = {
            each for each, instance in idle if each != member_id and (instance is None or instance != instance_id)
        }
        is_alone = is_waiting or not others
        if not is_alone and self.kafka.describe(group_id).group_state == "PreparingRebalance" and member_id:
            return
        for _ in range(2):
            response = self.send(request, version, "exchange" if is_alone else "begin_join")
            if response is None:
                self.waiting[group_id] = request, version, others
            if response is None or getattr(response, "error_code", 0) != 79:  # MEMBER_ID_REQUIRED
                return
            request = type(request).decode(request.encode(version), version)
            request.member_id = response.member_id


def end(side, clean_up):
    """Remove what an episode has left, so that a difference in it does not show in the next."""
    side.abandon_episode()
    quotas = [
        {"entity": [{"entity_type": each.entity_type, "entity_name": each.entity_name} for each in entry.entity],
         "ops": [{"key": each.key, "remove": True} for each in entry.values]}
        for entry in side.exchange(message(K.DESCRIBE_CLIENT_QUOTAS), 1).entries
        if entry.entity[0].entity_name != MARKER
    ]  # fmt: skip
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
