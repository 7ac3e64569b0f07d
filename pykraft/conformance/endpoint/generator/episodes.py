"""Generates requests about topics, records and classic groups while it sends them, and records the responses."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from random import Random
from typing import ClassVar, Final, NamedTuple, Protocol

from pykraft.common import real_time
from pykraft.conformance.endpoint.allow_list import RefusedError
from pykraft.conformance.endpoint.apis import TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.generator.defaults import Unusual, without
from pykraft.conformance.endpoint.generator.requests import TOPICS, RequestBuilder
from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValues, message, message_in
from pykraft.conformance.endpoint.outcomes import WAITS, Outcome, is_response, response_of
from pykraft.core.log.batch import read_header
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode

K = ApiKey
type Versions = Mapping[ApiKey, Sequence[int]]
type _Member = tuple[str, str | None]
"""A member id and its instance id."""
AGE_MS: Final = 5 * 3_600_000
"""How far generated record timestamps lie in the past, so that they can be distinguished from log append times."""
PARTITIONS: Final = 3
DEFAULT_REPLICAS_SINCE: Final = 4
OF_MEMBERS: Final = frozenset({K.JOIN_GROUP, K.SYNC_GROUP, K.HEARTBEAT, K.LEAVE_GROUP, K.OFFSET_COMMIT})
STATE: Final = "the state"
"""The `SentRequest.note` of a request that reads the state that the previous request has changed."""
DELAYED: Final = "delayed"
"""The `SentRequest.note` of a request whose effects may follow its response, such as deleting a topic's offsets."""
RECOVERABLE: Final = "recoverable"
"""The `SentRequest.note` of a request that clients can do without. A target that rejects it gets only a warning."""


class Need(NamedTuple):
    """Records which client library depends on a request, and for which feature, such as storing records.

    The client is assumed to have its default settings, except for `compression`.
    """

    client: str
    ability: str | None
    client_id: str
    compression: str | None = None

    @property
    def sender(self) -> str:
        """The client library's name for a report, followed by its compression type if it uses one."""
        return self.client if self.compression is None else f"{self.client} with {self.compression}"


type Sending = Callable[["Side", ApiMessage, int], Outcome]
"""A function that sends a request to a cluster and returns the outcome.

A JoinGroup that blocks uses two of them: `begin_join` sends it, and `end_join` waits for the response.
"""


class SentRequest(NamedTuple):
    """A request and its outcome."""

    sending: Sending
    request: ApiMessage
    version: int
    response: Outcome
    note: str = ""
    need: Need | None = None


class Side(Protocol):
    """The interface of the cluster on which a generated request sequence is recorded."""

    @property
    def versions(self) -> Versions: ...

    def exchange(self, request: ApiMessage, version: int) -> Outcome: ...

    def describe(self, group_id: str) -> ApiStruct | None:
        """Return a group as DescribeGroups has it, or None without a response."""

    def begin_join(self, request: ApiMessage, version: int) -> Outcome:
        """Send a JoinGroup, and return its response, or WAITS once it waits for other members."""

    def end_join(self, group_id: str) -> Outcome:
        """Wait for the response to the group's pending JoinGroup, which `begin_join` has sent."""


def exchange(side: Side, request: ApiMessage, version: int) -> Outcome:
    return side.exchange(request, version)


def begin_join(side: Side, request: ApiMessage, version: int) -> Outcome:
    return side.begin_join(request, version)


def end_join(side: Side, request: ApiMessage, _version: int) -> Outcome:
    return side.end_join(request.group_id)


class Recorder:
    """Generates one request sequence (an episode), sends it to the cluster `side`, and records the responses.

    It uses the cluster's APIs and versions that are also `offered`. All names begin with `prefix`. `weights` says how
    often each API is sent.
    """

    builder_class: ClassVar[type[RequestBuilder]] = RequestBuilder
    weights: ClassVar[Mapping[ApiKey, float]] = {}
    length: ClassVar[int] = 40
    topic_names: ClassVar[Sequence[str]] = ("plain", "strict")

    def __init__(self, side: Side, offered: Versions, seed: int | str, prefix: str) -> None:
        self.side, self.rng = side, Random(seed)
        self.steps: list[SentRequest] = []
        self.avoided: set[Unusual] = set()
        self.versions = {
            key: common
            for key, listed in offered.items()
            if (common := [each for each in listed if each in side.versions.get(key, ())])
        }
        of_list_offsets = self.versions.pop(K.LIST_OFFSETS, [])
        self.has_list_offsets_0 = 0 in of_list_offsets
        """Whether ListOffsets v0 is offered.

        Random requests never use v0, because its lookups by timestamp depend on the broker's segment files.
        """
        if later := [version for version in of_list_offsets if version > 0]:
            self.versions[K.LIST_OFFSETS] = later
        self.builder = self.builder_class(self.rng, prefix, real_time.time_ms() - AGE_MS, self.topic_names)
        self.builder.is_before_3_8 = K.DESCRIBE_TOPIC_PARTITIONS not in side.versions
        self.pick, self.vary = self.builder.pick, self.builder.vary
        self.generations: dict[str, int] = {}
        self.leaders: dict[str, str] = {}
        self.waiting: dict[str, tuple[ApiMessage, int, set[str]]] = {}
        """For each group, the JoinGroup that waits, its version, and the members that it waits for."""
        self.hides_new_groups = 6 in side.versions[K.DESCRIBE_GROUPS]
        """Whether DescribeGroups shows a new group only after the next write to its offsets partition, as in
        Kafka 4.
        """
        self.seen: dict[str, int] = {}
        """The order in which member ids first appeared. Members are sorted by it, because their ids are random."""

    def create_topics(self, layout: Mapping[str, object], without_configs: Sequence[str] = ()) -> None:
        """Create the topics with the partitions and replicas in `layout`.

        Without CreateTopics, Metadata auto-creates them.
        """
        topics = [
            {
                "name": self.builder.prefix + name,
                **layout,
                "configs": [
                    {"name": key, "value": value}
                    for key, value in self.rng.choice(TOPICS[name]).items()
                    if key not in without_configs
                ],
            }
            for name in self.topic_names
        ]
        if K.CREATE_TOPICS in self.versions:
            self.send_fields(K.CREATE_TOPICS, self.versions[K.CREATE_TOPICS][-1], topics=topics, timeout_ms=60_000)
        else:
            version, names = self.versions[K.METADATA][-1], [{"name": each["name"]} for each in topics]
            self.send(message(K.METADATA, topics=names), version)
            self.look_up_topics()

    def look_up_topics(self) -> None:
        request = message(K.METADATA, topics=None, allow_auto_topic_creation=False)
        listed = response_of(self.side.exchange(request, 12)).topics
        self.builder.topic_ids |= {each.name: each.topic_id for each in listed}

    def keep_to_one_transaction_protocol(self, prefers_new: Callable[[], bool]) -> bool:
        """Restrict the API versions to one transaction protocol.

        Return True for KIP-890's protocol, and False for the older one.
        """
        since = {key: first for key, first in TRANSACTIONS_V2_SINCE.items() if key in self.versions}
        is_new = all(self.versions[key][-1] >= first for key, first in since.items()) and prefers_new()
        for key, first in since.items():
            versions = self.versions[key]
            self.versions[key] = [each for each in versions if (each >= first) == is_new] or versions
        return is_new

    def set_up(self) -> None:
        """Send any requests that must precede the random actions. The topics exist already."""

    def generate(self) -> None:
        self.set_up()
        self.run_actions(self.length)

    def run_actions(self, count: int) -> None:
        for _ in range(count):
            self.builder.mistakes = 0
            with suppress(RefusedError):
                self.run_action()

    def choose(self, weights: Mapping[ApiKey, float]) -> ApiKey:
        keys = [each for each in weights if each in self.versions]
        return self.rng.choices(keys, [weights[each] for each in keys])[0]

    def run_action(self) -> None:
        self.send_generated(self.choose(self.weights))

    def send_generated(self, key: ApiKey) -> None:
        version = self.rng.choice(self.versions[key])
        if key in OF_MEMBERS:
            self.act_as_member(key, version)
        else:
            self.send(self.builder.build(key, version), version)

    def send_fields(self, key: ApiKey, version: int | None = None, **fields: object) -> Outcome:
        """Build and send a request in `version`, by default a random one. Fields that the version lacks are dropped."""
        version = self.rng.choice(self.versions.get(key) or self.side.versions[key]) if version is None else version
        return self.send(message_in(key, version, **fields), version)

    def read_state(self, key: ApiKey, **fields: object) -> Outcome:
        """Send a read request after a change, so that a wrong state is detected right after the
        request that caused it.
        """
        self.builder.notes = [STATE]
        return self.send_fields(key, (self.versions.get(key) or self.side.versions[key])[-1], **fields)

    def send(self, request: ApiMessage, version: int, sending: Sending = exchange) -> Outcome:
        note, self.builder.notes = "; ".join(self.builder.notes), []
        request = without(self.avoided, request, version)
        response = sending(self.side, request, version)
        self.steps.append(SentRequest(sending, request, version, response, note))
        if is_response(response):
            self.on_response(request, response)
        return response

    def on_response(self, request: ApiMessage, response: ApiMessage) -> None:
        if request.API_KEY == K.PRODUCE:
            self._note_batches(request, response)
        elif request.API_KEY == K.CREATE_TOPICS and not request.validate_only:
            self.look_up_topics()
        elif request.API_KEY == K.DELETE_GROUPS:
            for each in (each for each in response.results if not each.error_code):
                self.generations.pop(each.group_id, None)
        elif request.API_KEY == K.JOIN_GROUP and not response.error_code:
            self.seen.setdefault(response.member_id, len(self.seen))
            self.generations[request.group_id], self.leaders[request.group_id] = response.generation_id, response.leader

    def _note_batches(self, request: ApiMessage, response: ApiMessage) -> None:
        builder = self.builder
        names = {topic_id: name for name, topic_id in builder.topic_ids.items()}
        sent = {
            (topic.name or names.get(topic.topic_id, ""), entry.index): entry.records
            for topic in request.topic_data
            for entry in topic.partition_data
        }
        for topic in response.responses:
            for entry in (entry for entry in topic.partition_responses if not entry.error_code):
                partition = topic.name or names.get(topic.topic_id, ""), entry.index
                batch = read_header(sent[partition])
                builder.ends[partition] = max(builder.ends.get(partition, 0), entry.base_offset + batch.record_count)
                following = batch.base_sequence + batch.record_count
                builder.sequences[*partition, batch.producer_id] = batch.producer_epoch, batch.base_sequence, following

    def described_group(self, group_id: str) -> ApiStruct:
        group = self.side.describe(group_id)
        assert group is not None, group_id
        return group

    def oldest_first(self, members: Sequence[ApiStruct]) -> list[ApiStruct]:
        for each in members:
            self.seen.setdefault(each.member_id, len(self.seen))
        return sorted(members, key=lambda each: self.seen[each.member_id])

    def sender(self, key: ApiKey, known: Sequence[_Member]) -> _Member:
        """Choose the member id and instance id for a request, occasionally those of an unknown member.

        For OffsetCommit, the member id may also be empty.
        """
        if not known and key is not K.OFFSET_COMMIT:
            self.builder.mistakes += 1
            return "unknown", None
        member_id, instance_id = self.vary(known or [("", None)])
        no_member = [""] if key is K.OFFSET_COMMIT and not instance_id else []
        return self.pick([member_id], "unknown", *no_member), instance_id

    def act_as_member(self, key: ApiKey, version: int) -> None:
        """Generate and send a group member's request. Only a JoinGroup may block, and at most one for each group."""
        builder, group_id = self.builder, self.builder.group()
        group = self.described_group(group_id)
        is_hidden = self.hides_new_groups and group.group_state == "Dead" and group_id in self.generations
        if is_hidden or group.error_code == ErrorCode.GROUP_AUTHORIZATION_FAILED:
            key, version = K.HEARTBEAT, 3  # Nothing tells whether another request would wait.
        known = [(each.member_id, each.group_instance_id) for each in self.oldest_first(group.members)]
        builder.mistakes += group.group_state == "Dead"  # A rejected request may or may not create its group.
        builder.mistakes += key is K.OFFSET_COMMIT and group.group_state == "CompletingRebalance"
        if key is K.JOIN_GROUP:
            if not known:
                self.before_first_join(group_id)
            self._join(version, group_id, known)
        else:
            member_id, instance_id = self.sender(key, known)
            generation = self.generations.get(group_id, 1)
            generation = builder.pick([generation if member_id else -1], generation + 1, generation - 1, -1)
            if key is K.SYNC_GROUP and group.group_state == "CompletingRebalance" and member_id in dict(known):
                member_id = self.leaders[group_id]
                instance_id = dict(known).get(member_id)
            given: FieldValues = {"group_id": group_id, "member_id": member_id, "group_instance_id": instance_id}
            given |= {"generation_id": generation, "generation_id_or_member_epoch": generation}
            if key is K.SYNC_GROUP:
                shares = [{"member_id": each, "assignment": b"a%d" % at} for at, (each, _) in enumerate(known)]
                given["assignments"] = message(key, assignments=builder.pick([shares], shares[:1], [])).assignments
            request = builder.build(key, version, **given)
            if key is K.LEAVE_GROUP:
                request.members = request.members[:1]
            self.send(request, version)
        if group_id in self.waiting:
            request, version, others = self.waiting[group_id]
            group = self.described_group(group_id)
            members = {each.member_id for each in group.members}
            if not group.error_code and (group.group_state != "PreparingRebalance" or members <= others):
                del self.waiting[group_id]
                response = self.side.end_join(group_id)
                self.steps.append(SentRequest(end_join, request, version, response))
                self.on_response(request, response_of(response))

    def before_first_join(self, group_id: str) -> None:
        """Do nothing. Subclasses can override this hook to prepare a group before its first member joins."""

    def joiner(self, known: Sequence[_Member], version: int) -> _Member:
        """Choose the member id and instance id for a JoinGroup.

        A group gets at most two members, because a third would make two requests block.
        """
        new = [("", None), ("", None), ("", "i1")] if len(known) < 2 else []
        restarted = [("", instance_id) for _, instance_id in known if instance_id and version >= 5]
        return self.pick([*known, *restarted, *new], ("unknown", None))

    def _join(self, version: int, group_id: str, known: Sequence[_Member]) -> None:
        builder, is_waiting = self.builder, group_id in self.waiting
        idle = [each for each in known if not is_waiting or each[0] in self.waiting[group_id][2]]
        member_id, instance_id = builder.pick(idle, ("unknown", None)) if is_waiting else self.joiner(known, version)
        protocols = message(K.JOIN_GROUP, protocols=builder.protocols()).protocols
        given = {"group_id": group_id, "member_id": member_id, "group_instance_id": instance_id, "protocols": protocols}
        request = builder.build(K.JOIN_GROUP, version, **given)
        instance_id = request.group_instance_id
        others = {
            each for each, instance in idle if each != member_id and (instance is None or instance != instance_id)
        }
        is_alone = is_waiting or not others
        if not is_alone and self.described_group(group_id).group_state == "PreparingRebalance" and member_id:
            return
        for _ in range(2):
            response = self.send(request, version, exchange if is_alone else begin_join)
            if response is WAITS:
                self.waiting[group_id] = request, version, others
            if not is_response(response) or response.error_code != ErrorCode.MEMBER_ID_REQUIRED:
                return
            request = type(request).decode(request.encode(version), version)
            request.member_id = response.member_id
