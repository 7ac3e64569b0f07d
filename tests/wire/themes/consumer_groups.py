"""Generates requests for KIP-848 consumer groups with members of both group protocols, while topics change.

Members mostly follow the protocol. The group is described after each request that may change it. No timeout expires
during a request sequence.
"""

from functools import partial
from unittest.mock import patch

from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.consumer.assignors import ASSIGNORS
from pykraft.conformance.endpoint.generator.consumer_groups import ConsumerGroups
from pykraft.conformance.endpoint.generator.episodes import STATE
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct
from pykraft.protocol.messages import consumer_protocol_assignment as assigned
from pykraft.protocol.messages import consumer_protocol_subscription as subscribed
from tests.support.waiting import until
from tests.wire.comparison import Replay
from tests.wire.episodes import Recorder
from tests.wire.requests import TIMEOUT_MS
from tests.wire.sides import DEADLINE_S, message
from tests.wire.themes import Theme

K = ApiKey
ACTIONS = {
    "join": 14,
    "follow": 36,
    "resubscribe": 7,
    "send_invalid": 7,
    "leave": 6,
    "classic_join": 12,
    "classic_act": 12,
    "commit": 8,
    "fetch": 3,
    "send_admin_request": 5,
    "change_topics": 3,
    "configure": 1,
    "deny": 1,
}
MEMBER_ID_REQUIRED = 79


def settings(release):
    """Return the broker settings for a release. Two releases get a group migration policy other than the default."""
    known = {
        "group.max.size": "3",
        "group.consumer.max.size": "4",
        "group.consumer.session.timeout.ms": str(TIMEOUT_MS),
        "group.consumer.max.session.timeout.ms": str(TIMEOUT_MS),
        "group.consumer.migration.policy": {"4.1.2": "upgrade", "4.2.2": "downgrade"}.get(release, "bidirectional"),
    }
    if Release.from_text(release) >= (4, 3):
        known["group.consumer.assignment.interval.ms"] = "0"
        known["group.consumer.max.assignment.interval.ms"] = str(TIMEOUT_MS)
    return known


def _versioned(embedded, version):
    return version.to_bytes(2) + embedded.encode(min(version, 3))


class ConsumerGroupRecorder(Recorder, ConsumerGroups):
    """Generates and records requests for KIP-848 consumer groups.

    With an odd seed, members subscribe with regular expressions. Kafka resolves these at most every 10 s, so each group
    uses one expression at a time and no further topics are created.
    """

    length = 150
    apis = frozenset(
        {
            K.CONSUMER_GROUP_HEARTBEAT,
            K.CONSUMER_GROUP_DESCRIBE,
            K.JOIN_GROUP,
            K.SYNC_GROUP,
            K.HEARTBEAT,
            K.LEAVE_GROUP,
            K.OFFSET_COMMIT,
            K.OFFSET_FETCH,
            K.OFFSET_DELETE,
            K.DESCRIBE_GROUPS,
            K.LIST_GROUPS,
            K.DELETE_GROUPS,
        }
    )

    def __init__(self, kafka, served, seed):
        super().__init__(kafka, served, seed)
        self.has_patterns = seed % 2
        names = [f"{self.builder.prefix}group-{each}" for each in range(8)]
        self.groups = [each for each in names if partition_for(each, 4) != 3][:2]
        self.wrong_groups = ["", " ", next(each for each in names if partition_for(each, 4) == 3), names[0] + "-absent"]
        self.assignors = {}
        self.sizes = {self.builder.prefix + each: 3 for each in ("plain", "strict", "stamped", "packed")}

    def actions(self):
        return {getattr(self, name): weight for name, weight in ACTIONS.items()}

    def topics(self):
        usual = [
            ["plain"],
            ["plain", "strict"],
            ["plain", "strict"],
            ["strict", "packed", "stamped"],
            ["plain", "spare"],
        ]
        return [self.builder.prefix + each for each in self.pick(usual, [], ["absent"], ["plain", "plain"])]

    def with_topic(self, names):
        """Return the topics to subscribe to: `names`, or one topic if `names` is empty and the group is `Assigning`.

        A member without topics does not bump the epoch. If it joins in that state, Kafka treats the subscriptions as
        homogeneous, and may apply the empty subscription to all members.
        """
        is_due = getattr(self.described[self.group], "group_state", None) == "Assigning"
        return [self.builder.prefix + "plain"] if is_due and not names else names

    def assignor(self):
        """Return the one assignor that all members of the group name, because Kafka breaks a tie by hash order."""
        return self.assignors.setdefault(self.group, self.rng.choice(["range", "range", "uniform"]))

    def subscribed(self, names):
        """Return the heartbeat fields that subscribe to `names` and leave the member's regular expression unchanged."""
        return {"subscribed_topic_names": names}

    def subscription(self):
        if not self.has_patterns or self.rng.random() < 0.4:
            return {"subscribed_topic_names": self.topics(), "subscribed_topic_regex": self.pick([None, None, ""])}
        in_use = [each.subscribed_topic_regex for each in self.members() if each.subscribed_topic_regex]
        patterns = [
            self.builder.prefix + each for each in (".*", "st.*", "(?i)STAMPED|plain", r"\pL{7}", "[[:alpha:]]+ed")
        ]
        pattern = self.pick(in_use or patterns, "(", "a{1001}", r"(a)\1", "(?=a)", "[z-a]")
        return {
            "subscribed_topic_regex": pattern,
            "subscribed_topic_names": self.pick([None, []], self.topics(), rate=0.3),
        }

    # -- the consumer protocol -----------------------------------------------------------------------------------

    def heartbeat(self, version=None, **fields):
        pattern = fields.get("subscribed_topic_regex")
        is_new = pattern and all(each.subscribed_topic_regex != pattern for each in self.members())
        response = super().heartbeat(1 if pattern else version, **fields)
        if is_new and not response.error_code and response.member_epoch >= 0:
            request = message(K.CONSUMER_GROUP_DESCRIBE, group_ids=[self.group])
            until(
                lambda: self.kafka.exchange(request, 1).groups[0].group_state == "Assigning",
                "the topics of a pattern",
                deadline_s=DEADLINE_S,
                poll_s=0.002,
            )

    def joining(self):
        """Return the fields of a new member's first heartbeat."""
        subscription = self.subscription()
        subscription["subscribed_topic_names"] = self.with_topic(subscription["subscribed_topic_names"])
        return subscription | {
            "member_id": self.pick([f"m{next(self.numbers)}"], ""),
            "instance_id": self.pick([None, None, None, "i1", "i2"]),
            "rack_id": self.pick([None], "a", "b"),
            "rebalance_timeout_ms": TIMEOUT_MS,
            "server_assignor": self.pick([None], self.assignor(), rate=0.4),
            "topic_partitions": [],
        }

    def acting(self, member):
        return super().acting(member) | {"instance_id": self.pick([member.instance_id], None, rate=0.3)}

    def epoch(self, right):
        return max(1, right + self.pick([0], -1, -1, -2, 1, rate=0.15))

    def resubscribe(self):
        others = {"server_assignor": self.assignor()}, {"rack_id": "c"}
        self.follow(**self.pick([self.subscription()], *others, rate=0.3))

    def send_invalid(self):
        wrong = self.rng.choice(
            [
                *({"group_id": each, "member_epoch": 1} for each in self.wrong_groups),
                {"member_id": " "},
                {"member_id": "unknown", "member_epoch": 2},
                {"instance_id": ""},
                {"rack_id": ""},
                {"member_epoch": -3},
                {"instance_id": "i1", "member_epoch": 2},
                {"instance_id": "unknown", "member_epoch": 2},
                {"server_assignor": "sticky"},
                {"server_assignor": ""},
                {"rebalance_timeout_ms": -1},
                {"topic_partitions": None},
                {"topic_partitions": [{"topic_id": bytes(range(16)), "partitions": [0]}]},
                {"subscribed_topic_names": None, "subscribed_topic_regex": None},
                {"member_epoch": -2},
                {"member_epoch": -1},
                {"member_id": "", "member_epoch": -1},
            ]
        )
        if self.rng.random() < 0.5:
            self.follow(**wrong)
        else:
            self.heartbeat(**self.joining() | wrong)

    # -- the classic protocol ------------------------------------------------------------------------------------

    def protocols(self, member=None):
        names = member.subscribed_topic_names if member and self.rng.random() < 0.8 else self.topics()
        has = member.assignment.topic_partitions if member and self.rng.random() < 0.4 else ()
        owned = [subscribed.TopicPartition(each.topic_name, list(each.partitions)) for each in has]
        embedded = subscribed.ConsumerProtocolSubscription(
            self.with_topic(names), None, owned, rack_id=self.pick([None], "a", "")
        )
        metadata = self.pick([_versioned(embedded, self.rng.randrange(5))], b"\xff\xff", b"\0\1\2", rate=0.04)
        offered = self.pick([["range"], ["range", "sticky"]], ["sticky"], [])
        return [{"name": each, "metadata": metadata} for each in offered]

    def classic_join(self):
        """Send JoinGroup, and usually SyncGroup, as a classic member, unless the join would wait for another member."""
        member = self.pick([None, *self.members(is_classic=True), *self.members(is_classic=True)])
        identity = {"member_id": "", "group_instance_id": self.pick([None, None, "i1", "i2"])}
        if member is not None:
            identity = {"member_id": self.pick([member.member_id], ""), "group_instance_id": member.instance_id}
        is_classic = not self.members()
        if is_classic and (others := self.kafka.describe(self.group).members):
            if len(others) > 1:
                return
            identity = {"member_id": others[0].member_id, "group_instance_id": others[0].group_instance_id}
        version = self.rng.choice([each for each in self.versions[K.JOIN_GROUP] if each >= 5 * any(identity.values())])
        join = partial(
            self.send_fields,
            K.JOIN_GROUP,
            version,
            group_id=self.group,
            session_timeout_ms=TIMEOUT_MS,
            rebalance_timeout_ms=TIMEOUT_MS,
            protocol_type=self.pick(["consumer"], "connect", rate=0.05),
            protocols=self.protocols(member),
        )
        joined = join(**identity)
        if joined.error_code == MEMBER_ID_REQUIRED:
            joined = join(member_id=joined.member_id)
        if not joined.error_code and (is_classic or self.rng.random() < 0.7):
            share = [assigned.TopicPartition(self.builder.prefix + "plain", self.pick([[0, 1, 2], [1]]))]
            embedded = assigned.ConsumerProtocolAssignment(share, self.pick([None, b""], b"custom"))
            assignment = self.pick([_versioned(embedded, 1)], b"\1")
            self.send_fields(
                K.SYNC_GROUP,
                group_id=self.group,
                generation_id=joined.generation_id,
                member_id=joined.member_id,
                protocol_type=joined.protocol_type or "consumer",
                protocol_name=joined.protocol_name,
                assignments=[{"member_id": joined.member_id, "assignment": assignment}],
            )

    def identity(self, members):
        """Return the member id, instance id and epoch of a random member, sometimes with deliberately wrong values."""
        known = [(each.member_id, each.instance_id, each.member_epoch) for each in members]
        if self.described[self.group] is None:
            classic = self.oldest_first(self.kafka.describe(self.group).members)
            generation = self.generations.get(self.group, 1)
            known = [(each.member_id, each.group_instance_id, generation) for each in classic]
        member_id, instance_id, epoch = self.pick(known or [("", None, -1)], ("unknown", None, 1), ("", None, -1))
        wrong = (epoch - 1, epoch - 1, epoch - 2, epoch + 1)
        return member_id, self.pick([instance_id], None, "i1"), self.pick([epoch], *wrong, rate=0.25)

    def classic_act(self):
        member_id, instance_id, epoch = self.identity(self.pick([self.members(is_classic=True)], self.members()))
        fields = {"group_id": self.group, "member_id": member_id, "group_instance_id": instance_id}
        key = self.rng.choice([K.HEARTBEAT, K.HEARTBEAT, K.HEARTBEAT, K.SYNC_GROUP, K.LEAVE_GROUP])
        if key is K.LEAVE_GROUP:
            leaving = [(member_id, instance_id), self.identity(self.members())[:2], ("", "i2")]
            members = [{"member_id": each, "group_instance_id": instance} for each, instance in leaving]
            self.send_fields(key, members=members[: self.pick([1], 2, 3, rate=0.3)], **fields)
        elif key is K.HEARTBEAT or self.members():
            protocol = {"protocol_type": self.pick(["consumer"], "connect"), "protocol_name": self.pick(["range"], "x")}
            self.send_fields(key, generation_id=epoch, **fields, **protocol)

    # -- offsets, administration and topics ----------------------------------------------------------------------

    def version_with_epoch(self, key):
        return self.pick([super().version_with_epoch(key)], *((2, 7, 8) if key is K.OFFSET_COMMIT else (8,)), rate=0.2)

    def administration(self):
        usual = super().administration()
        return usual | {
            K.DESCRIBE_GROUPS: {"groups": usual[K.CONSUMER_GROUP_DESCRIBE]["group_ids"]},
            K.LIST_GROUPS: {
                "states_filter": self.pick([[], ["stable"], ["Reconciling", " Assigning"], ["EMPTY"]]),
                "types_filter": self.pick([[], ["Consumer"], ["classic"]], ["share"]),
            },
        }

    def change_topics(self):
        name = self.builder.prefix + self.rng.choice(["plain", "strict", "packed", "packed", "spare"])
        if name not in self.sizes and not self.has_patterns:
            self.sizes[name] = 2
            assignments = [{"partition_index": each, "broker_ids": [1]} for each in range(2)]
            topic = {"name": name, "num_partitions": -1, "replication_factor": -1, "assignments": assignments}
            self.send(message(K.CREATE_TOPICS, topics=[topic], timeout_ms=60_000), 7)
        elif name in self.sizes and name.endswith(("packed", "spare")):
            del self.sizes[name]
            self.send(message(K.DELETE_TOPICS, topic_names=[name], timeout_ms=60_000), 5)
        elif name in self.sizes:
            self.sizes[name] += 1
            topic = {"name": name, "count": self.sizes[name], "assignments": [{"broker_ids": [1]}]}
            self.send(message(K.CREATE_PARTITIONS, topics=[topic], timeout_ms=60_000), 3)

    def configure(self):
        choices = [("consumer.heartbeat.interval.ms", "6000"), ("consumer.heartbeat.interval.ms", "7000")]
        if not self.has_patterns:
            choices += [("consumer.assignment.interval.ms", each) for each in (str(TIMEOUT_MS), str(TIMEOUT_MS), "0")]
        name, value = self.rng.choice(choices)
        resource = {"resource_type": 32, "resource_name": self.group, "configs": [{"name": name, "value": value}]}
        self.send(message(K.INCREMENTAL_ALTER_CONFIGS, resources=[resource]), 1)

    def deny(self):
        """Deny access to the group or a topic with a temporary ACL, and send a describe request and a heartbeat."""
        kind, name = self.rng.choice(
            [(3, self.group), (2, self.builder.prefix + "plain"), (2, self.builder.prefix + "plain")]
        )
        acl = {"principal": "User:alice", "host": "*", "operation": 2, "permission_type": 3}
        resource = {"resource_type": kind, "resource_name": name, "resource_pattern_type": 3}
        self.send(message(K.CREATE_ACLS, creations=[acl | resource]), 3)
        self.send_fields(K.CONSUMER_GROUP_DESCRIBE, group_ids=[self.group], include_authorized_operations=True)
        if members := [each for each in self.members(is_classic=False) if each.member_epoch > 0]:
            self.heartbeat(**self.acting(members[0]), subscribed_topic_names=self.pick([None, self.topics()]))
        everything = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
        everything |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
        self.send(message(K.DELETE_ACLS, filters=[everything]), 3)


class ConsumerGroupReplay(Replay):
    """Replays consumer group requests, and makes pykraft use Kafka's assignment if its own is equally balanced.

    Kafka chooses among equally good assignments by the hashes of random ids.
    tests/with_kafka/oracle/test_consumer_groups.py compares the assignors exactly.
    """

    change_state = Replay.change_state | {K.CONSUMER_GROUP_HEARTBEAT}

    def send(self, step):
        later = self.episode.steps[next(at for at, each in enumerate(self.episode.steps) if each is step) :]
        state = next((each.response.groups[0] for each in later if each.note == STATE), None)
        with patch.dict(ASSIGNORS, {name: partial(self.assign, state, name, each) for name, each in ASSIGNORS.items()}):
            return super().send(step)

    def assign(self, state, name, assignor, members, sizes):
        targets = {
            self.ids.get(member.member_id, member.member_id): (
                member.member_id,
                [
                    TopicPartition(self.ids.get(each.topic_id), index)
                    for each in member.target_assignment.topic_partitions
                    for index in each.partitions
                ],
            )
            for member in state.members
        }
        own_ids = {each.member_id for each in members}
        for unpaired, new in zip(targets.keys() - own_ids, own_ids - targets.keys(), strict=False):
            targets[new] = targets.pop(unpaired)
        if targets.keys() != own_ids:
            return assignor(members, sizes)
        by_kafkas_id = assignor([each._replace(member_id=targets[each.member_id][0]) for each in members], sizes)
        own = {each: by_kafkas_id[kafkas_id] for each, (kafkas_id, _) in targets.items()}
        kafkas = {each: share for each, (_, share) in targets.items()}

        def quality(shares):
            partitions = sorted(each for share in shares.values() for each in share)
            if len({each.topics for each in members}) > 1:
                return partitions, all(topic in each.topics for each in members for topic, _ in shares[each.member_id])
            return partitions, sorted(map(len, shares.values()))

        return kafkas if name == "uniform" and quality(kafkas) == quality(own) else own

    def learn(self, kafkas, own):
        if kafkas.API_KEY not in (K.CONSUMER_GROUP_HEARTBEAT, K.JOIN_GROUP):
            super().learn(kafkas, own)
        elif kafkas.member_id and own.member_id:
            self.ids.setdefault(kafkas.member_id, own.member_id)

    def normal(self, step, response, ids):
        if step.request.API_KEY in (K.CONSUMER_GROUP_HEARTBEAT, K.CONSUMER_GROUP_DESCRIBE):
            return _unordered(response, ids)
        normal = super().normal(step, response, ids)
        if step.request.API_KEY == K.SYNC_GROUP and len(data := normal["assignment"]) > 2:
            normal["assignment"] = data[:2], _unordered(assigned.ConsumerProtocolAssignment.decode(data[2:], 0), ids)
        return normal


def _unordered(value, ids):
    """Convert a response to dicts with Kafka's ids, and sort its lists, because Kafka returns them in hash order."""
    if isinstance(value, list):
        return sorted((_unordered(each, ids) for each in value), key=repr)
    if not isinstance(value, AnyStruct):
        return ids.get(value, value)
    fields = {each.attr: _unordered(getattr(value, each.attr), ids) for each in layout(type(value))}
    fields.pop("error_message", None)
    return fields | ({"error_code": error_name(value.error_code)} if "error_code" in fields else {})


THEME = Theme(
    recorder=ConsumerGroupRecorder,
    replay=ConsumerGroupReplay,
    settings=settings,
    releases=("4.4.0", "4.0.2", "4.1.2", "4.2.2", "4.3.2"),
    ci_seeds=4,
    nightly_seeds=40,
    nightly_requests=10_000,
)
