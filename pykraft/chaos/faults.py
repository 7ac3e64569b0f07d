"""Defines the named faults that can be injected into a cluster. Does no IO.

Each fault is defined once, as a class. `Cluster.inject`, the HTTP routes, `pykraft faults inject`, schedules and the
manual all take its name, options and description from that class. `pykraft.testing.clusters.chaos.effects` carries the
faults out.
"""

import inspect
import math
import re
from collections.abc import Mapping, Sequence
from typing import Annotated, Any, ClassVar, Final, Literal, get_args

import msgspec
from msgspec import Meta

from pykraft.broker.network.conditions import Conditions
from pykraft.chaos.harms import (
    DISTURBANCE,
    FAILED_WRITES,
    LOST_LEADERS,
    LOST_RECORDS,
    Harm,
    Impaired,
    Impairment,
    NoEffect,
)
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import UnknownMetadataVersionError
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.kinds import ON
from pykraft.faults.plan import rules_for_validation
from pykraft.faults.requests import api_key

SECONDS_MAX: Final = 86_400.0
TEXT_OPTIONS: Final = ("topic", "group", "release", "rack", "transactional_id")
"""The options whose command-line values stay strings, even if they look like numbers."""

Seconds = Annotated[float, Meta(ge=0, le=SECONDS_MAX)]
Number = Annotated[int, Meta(ge=0, le=2**31 - 1)]
Stage = Literal["quorum", "dual-write", "kraft-brokers", "finalized"]
FIRST_STAGE: Final = "zookeeper"
"""The name under which reports show the time before a migration."""
Aim = Number | Literal["leader", "follower", "coordinator", "all", "transaction_coordinator"]


def _about(description: str) -> Meta:
    return Meta(description=description)


ForSeconds = Annotated[Seconds | None, _about("end the fault after this time; default: when it is ended")]
Topic = Annotated[str | None, _about("the topic; default: all but Kafka's internal topics")]
Partition = Annotated[Number | None, _about("the partition's number; default: all")]
Group = Annotated[str | None, _about("the consumer group; default: all")]
NewRelease = Annotated[str | None, _about("come back as this Kafka release, such as 4.1")]
ApiVersions = Annotated[
    dict[str, Number] | None, _about("come back with these highest API versions, such as {Metadata = 6}")
]
Partitions = Annotated[dict[str, list[Number]], _about("partitions by topic, such as {orders = [0, 1]}")]
Configs = Annotated[dict[str, str | int | float | bool] | None, _about("topic configs")]


class Fault(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The base class of injectable faults. A subclass's fields are the fault's options.

    `sentence` is the template of its description, with `{subject}` for the affected brokers or partitions. `harms` are
    its possible effects on clients.
    """

    name: ClassVar[str]
    sentence: ClassVar[str]
    harms: ClassVar[Harm] = DISTURBANCE

    def __init_subclass__(cls) -> None:
        cls.name = re.sub(r"(?<=.)([A-Z])", r"_\1", cls.__name__).lower()

    @property
    def options(self) -> dict[str, Any]:
        """The options that differ from their defaults."""
        given: dict[str, Any] = msgspec.to_builtins(self)
        return given

    def describe(self, subject: str) -> str:
        """Say what happens to the brokers or partitions named in `subject`."""
        return self.sentence.format(subject=subject, **msgspec.structs.asdict(self))


class Lasting(Fault, frozen=True, kw_only=True):
    """The base of faults that stay active for `for_s` seconds, or until they are explicitly ended."""

    for_s: ForSeconds = None


class OfBroker(Fault, frozen=True, kw_only=True):
    """The base of faults that target brokers. The option `broker` is resolved when the fault is injected.

    `without_effect` is the note for the report if none of these brokers is affected at the fault's start or end.
    """

    without_effect: ClassVar[NoEffect] = NoEffect.NOT_IN_USE
    broker: Annotated[
        Aim, _about('an id, "all", a partition\'s "leader" or "follower", "coordinator" or "transaction_coordinator"')
    ]
    topic: Annotated[str | None, _about("with leader and follower; default: that of the fullest partition")] = None
    partition: Annotated[Number | None, _about("with leader and follower; default: the fullest")] = None
    group: Annotated[str | None, _about("with coordinator; default: the group with the most members")] = None
    transactional_id: Annotated[
        str | None, _about("with transaction_coordinator; default: that of the latest transaction")
    ] = None

    def __post_init__(self) -> None:
        if (self.topic, self.partition) != (None, None) and self.broker not in ("leader", "follower"):
            raise FaultError('topic and partition select a broker: give them with broker="leader" or "follower"')
        if self.group is not None and self.broker != "coordinator":
            raise FaultError('group selects a broker: give it with broker="coordinator"')
        if self.transactional_id is not None and self.broker != "transaction_coordinator":
            raise FaultError('transactional_id selects a broker: give it with broker="transaction_coordinator"')


class Condition(OfBroker, frozen=True, kw_only=True):
    """The base of faults that impair running brokers until the fault is ended."""

    harms = FAILED_WRITES
    for_s: ForSeconds = None

    def impairment(self) -> Impairment:
        """Return what the fault does to each broker that it is aimed at."""
        raise TypeError(f"{self.name} impairs nothing: give its class the method `impairment`")

    def impaired(self, aimed: Sequence[int], brokers: Sequence[int]) -> Impaired:
        """Return (broker id, impairment) for each broker that is affected when the fault targets the ids `aimed`."""
        return [(broker, self.impairment()) for broker in aimed]


class Comeback(OfBroker, frozen=True, kw_only=True):
    """The base of faults that end with a broker start, optionally on another port, release or an empty disk."""

    harms = LOST_RECORDS
    port: Annotated[Annotated[int, Meta(ge=0, le=65535)] | None, _about("come back on this port; 0: a free one")] = None
    release: NewRelease = None
    api_versions: ApiVersions = None
    empty_disk: Annotated[bool, _about("come back with new, empty log directories")] = False
    only_if_replicated: Annotated[
        bool, _about("keep the records after all if the broker is a partition's last in-sync replica")
    ] = False

    def __post_init__(self) -> None:
        super().__post_init__()
        _check_software(self.release, self.api_versions)
        if self.port and self.broker == "all":
            raise FaultError(f"port={self.port}: brokers cannot share a port, so give 0 for free ones")

    def describe(self, subject: str) -> str:
        return super().describe(subject) + _changes(self, "an empty disk" if self.empty_disk else "")


class Outage(Comeback, frozen=True, kw_only=True):
    """Brokers are down until the fault is ended."""

    for_s: ForSeconds = None


class OfPartitions(Fault, frozen=True, kw_only=True):
    """The base of faults that affect one partition, all partitions of a topic, or all topics."""

    topic: Topic = None
    partition: Partition = None


def _changes(fault: Comeback | RollingRestart, *more: str) -> str:
    """Return a clause such as `, and comes back with another port` for a fault's description, or an empty string."""
    release = f"Kafka {fault.release}" if fault.release else ""
    versions = "older API versions" if fault.api_versions else ""
    port = "" if fault.port is None else "another port"
    changes = " and ".join(filter(None, [*more, release, versions, port]))
    return f", and comes back with {changes}" if changes else ""


def _cut_links(aimed: Sequence[int], others: Sequence[int]) -> Impaired:
    """Return (broker id, impairment) pairs that block traffic both ways between the brokers `aimed` and `others`."""
    links = [link for one in aimed for other in others if one != other for link in ((one, other), (other, one))]
    return [(near, Impairment(Conditions(unreachable=frozenset({far})))) for near, far in links]


def _check_software(release: str | None, api_versions: Mapping[str, int] | None) -> None:
    for api in api_versions or ():
        api_key(api)
    try:
        if release is not None:
            Release.from_text(release)
    except UnknownMetadataVersionError as error:
        raise FaultError(f"release {release}: {error}") from None


# -- brokers stop and start --------------------------------------------------------------------------------------------


class Kill(Outage, frozen=True):
    """The broker ends as by SIGKILL, and starts again at the fault's end."""

    sentence = "{subject} is killed"


class KillInCommit(Lasting, frozen=True, kw_only=True):
    """The next coordinator that has stored the decision to commit a transaction is killed before it sends the
    markers. It starts again at the fault's end."""

    sentence = "the coordinator of {subject} is killed in its next commit, before the markers"
    harms = LOST_RECORDS
    transactional_id: Annotated[str | None, _about("the producer's transactional id; default: any")] = None


class ShutDown(Outage, frozen=True):
    """The broker does a controlled shutdown, and starts again when the fault ends. It is killed if the shutdown takes
    over 10 s.
    """

    sentence = "{subject} shuts down"


class PowerOff(Outage, frozen=True, kw_only=True):
    """Like `kill`, but the broker also loses its unflushed records.

    These are the records written since it started, unless it has compacted them.
    """

    sentence = "{subject} loses power"
    unflushed_records: Annotated[Number | None, _about("lose only about this many of each partition")] = None


class Restart(Comeback, frozen=True):
    """The broker shuts down and starts again at once."""

    sentence = "{subject} restarts"


class Start(Comeback, frozen=True):
    """A broker that is down starts."""

    sentence = "{subject} starts"


class RollingRestart(Fault, frozen=True, kw_only=True):
    """The brokers restart one by one, each after the previous one has rejoined its ISRs.

    With `release`, this is a rolling upgrade.
    """

    sentence = "each broker restarts in turn"
    harms = LOST_LEADERS
    release: NewRelease = None
    api_versions: ApiVersions = None
    port: Annotated[Literal[0] | None, _about("0: come back on other ports")] = None
    pause_s: Annotated[Seconds, _about("wait this long between two brokers")] = 0.0

    def __post_init__(self) -> None:
        _check_software(self.release, self.api_versions)

    def describe(self, subject: str) -> str:
        return self.sentence + _changes(self)


class AddBroker(Fault, frozen=True, kw_only=True):
    """A new broker joins on a free port. As in Kafka, no partition moves to it by itself."""

    sentence = "{subject} is added"
    broker: Annotated[Number | None, _about("its id; default: the next")] = None
    rack: Annotated[str | None, _about("its rack")] = None
    release: Annotated[str | None, _about("its Kafka release; default: the cluster's")] = None

    def __post_init__(self) -> None:
        _check_software(self.release, None)


class RemoveBroker(OfBroker, frozen=True):
    """The broker's replicas move to other brokers, and it shuts down and is unregistered."""

    sentence = "{subject} is removed"
    harms = LOST_LEADERS


class KillController(Lasting, frozen=True):
    """The active controller ends as by SIGKILL, and starts again at the fault's end."""

    sentence = "{subject} is killed"


# -- running brokers ---------------------------------------------------------------------------------------------------


class FailLogDir(Condition, frozen=True, kw_only=True):
    """A log directory fails, and its replicas go offline. If it was the broker's last directory, the broker exits. When
    the fault ends, the broker restarts with the directory repaired.
    """

    sentence = "a log directory of {subject} fails"
    harms = LOST_LEADERS
    directory: Annotated[Number | None, _about("its number, from 0; default: that of the fullest partition")] = None


class Freeze(Condition, frozen=True, kw_only=True):
    """The broker accepts connections and responds to nothing, as after SIGSTOP. It is fenced when its session expires,
    and handles the waiting requests at the fault's end."""

    sentence = "{subject} freezes"
    harms = LOST_LEADERS
    heartbeats: Annotated[bool, _about("go on with heartbeats and replication, and so stay the leader")] = False

    def impairment(self) -> Impairment:
        is_silent = not self.heartbeats
        return Impairment(Conditions(is_frozen=True), is_cut_off=is_silent, is_replication_paused=is_silent)


class Slow(Condition, frozen=True, kw_only=True):
    """The broker delays each request."""

    sentence = "{subject} delays each request by {delay_s:g} s"
    delay_s: Annotated[Seconds, _about("the delay")] = 0.5

    def impairment(self) -> Impairment:
        return Impairment(Conditions(delay_s=self.delay_s))


class StaleMetadata(Condition, frozen=True):
    """The broker stops following the metadata log, and stays unfenced. Set-up calls such as `create_topic` do not wait
    for it to see their change.
    """

    sentence = "{subject} has stale metadata"
    harms = LOST_LEADERS
    without_effect = NoEffect.NO_METADATA_CHANGE

    def impairment(self) -> Impairment:
        return Impairment(is_metadata_stale=True)


class EmptyMetadata(Condition, frozen=True):
    """The broker's Metadata responses have no brokers and no topics.

    A ZooKeeper-mode broker responds like this when it has just started.
    """

    sentence = "{subject} has empty metadata"
    without_effect = NoEffect.NO_METADATA_REQUEST

    def impairment(self) -> Impairment:
        return Impairment(Conditions(has_empty_metadata=True))


class CloseIdleConnections(Condition, frozen=True, kw_only=True):
    """The broker closes idle connections, as with a short `connections.max.idle.ms`."""

    sentence = "{subject} closes connections that are idle for {idle_s:g} s"
    idle_s: Annotated[Annotated[float, Meta(gt=0, le=SECONDS_MAX)], _about("the time without a request")] = 0.5

    def impairment(self) -> Impairment:
        return Impairment(Conditions(idle_s=self.idle_s))


class ExpireSessions(Condition, frozen=True, kw_only=True):
    """SASL sessions expire, as with a short `connections.max.reauth.ms`.

    Existing connections are closed once. A new connection is closed at its first request after its session expires,
    unless the client has re-authenticated (KIP-368).
    """

    sentence = "SASL sessions at {subject} expire after {session_s:g} s"
    session_s: Annotated[Annotated[float, Meta(ge=0.001, le=SECONDS_MAX)], _about("the lifetime of a session")] = 2.0

    def impairment(self) -> Impairment:
        return Impairment(Conditions(session_s=self.session_s))


class HoldFetches(Condition, frozen=True):
    """The broker holds back its responses to consumers' Fetch requests, so that consumers fall behind."""

    sentence = "{subject} holds consumers' fetches"
    harms = Harm.DISTURBS_CONSUMERS
    without_effect = NoEffect.NO_CONSUMER

    def impairment(self) -> Impairment:
        return Impairment(Conditions(holds_fetches=True))


class PauseReplication(Condition, frozen=True):
    """The broker stops fetching from leaders, and leaves the ISRs of the partitions that get records."""

    sentence = "{subject} stops replicating"
    without_effect = NoEffect.NO_FOLLOWER

    def impairment(self) -> Impairment:
        return Impairment(is_replication_paused=True)


class CutOff(Condition, frozen=True):
    """The broker cannot reach the controller. It does not learn that it is fenced, and keeps acting as a leader."""

    sentence = "{subject} is cut off from the controller"
    harms = LOST_LEADERS

    def impairment(self) -> Impairment:
        return Impairment(is_cut_off=True)


class SeparateBrokers(Condition, frozen=True, kw_only=True):
    """The broker and another cannot reach each other. Both reach the controller, and clients reach both."""

    sentence = "{subject} cannot reach the other brokers"
    harms = LOST_LEADERS
    without_effect = NoEffect.NO_REPLICATION
    other: Annotated[Number | None, _about("the other broker; default: all others")] = None

    def describe(self, subject: str) -> str:
        return super().describe(subject) if self.other is None else f"{subject} cannot reach broker {self.other}"

    def impaired(self, aimed: Sequence[int], brokers: Sequence[int]) -> Impaired:
        return _cut_links(aimed, brokers if self.other is None else [self.other])


class Isolate(Condition, frozen=True):
    """The broker reaches neither the controller nor other brokers. Clients still reach it."""

    sentence = "{subject} reaches only its clients"
    harms = LOST_LEADERS

    def impaired(self, aimed: Sequence[int], brokers: Sequence[int]) -> Impaired:
        return [*_cut_links(aimed, brokers), *((broker, Impairment(is_cut_off=True)) for broker in aimed)]


# -- leaders, coordinators and topics ----------------------------------------------------------------------------------


class MoveLeader(OfPartitions, frozen=True, kw_only=True):
    """A broker becomes a partition's preferred replica and leader. If it is not a replica yet, it first replaces the
    last broker in the replica list.
    """

    sentence = "the leader of {subject} moves"
    harms = LOST_LEADERS
    to: Annotated[Number | None, _about("the new leader; default: another in-sync replica")] = None

    def describe(self, subject: str) -> str:
        return super().describe(subject) + ("" if self.to is None else f" to broker {self.to}")


class MoveCoordinator(Fault, frozen=True, kw_only=True):
    """The leader of a group's partition of `__consumer_offsets` moves."""

    sentence = "the coordinator of {subject} moves and loads for {load_s:g} s"
    group: Group = None
    to: Annotated[Number | None, _about("the new coordinator; default: another in-sync replica")] = None
    load_s: Annotated[Seconds, _about("respond with COORDINATOR_LOAD_IN_PROGRESS for this time")] = 0.0


class Rebalance(Lasting, frozen=True, kw_only=True):
    """Another member joins the group, takes over partitions without consuming them, and leaves at the fault's end. If
    there is no partition to spare, or the group has an assignor of its own, a member is removed and has to rejoin."""

    sentence = "the members of {subject} give up partitions in a rebalance"
    harms = DISTURBANCE | Harm.MOVES_PARTITIONS
    group: Group = None


class ElectLeaders(Fault, frozen=True, kw_only=True):
    """The preferred replicas become the leaders, as with `kafka-leader-election`."""

    sentence = "{subject} gets a leader by election"
    harms = LOST_RECORDS
    partitions: Partitions
    unclean: Annotated[bool, _about("for offline partitions, elect any running replica instead")] = False


class OfReplicas(Fault, frozen=True, kw_only=True):
    """The base of faults that affect one broker's replicas of the given partitions."""

    broker: Annotated[Number, _about("the broker id")]
    partitions: Partitions


class HoldReplicas(OfReplicas, frozen=True):
    """Followers stop fetching, and leave their ISRs at once. They stay behind, also after a restart, until
    `release_replicas` or the broker's `resume_replication`."""

    sentence = "broker {broker} falls behind in {subject}"
    harms = FAILED_WRITES


class ReleaseReplicas(OfReplicas, frozen=True):
    """Followers catch up again, after `hold_replicas` or after starting out of sync from a recorded log."""

    sentence = "broker {broker} catches up in {subject}"


class Reassign(OfPartitions, frozen=True, kw_only=True):
    """A reassignment begins."""

    sentence = "{subject} is reassigned to {replicas}"
    harms = LOST_LEADERS
    replicas: Annotated[list[Number], Meta(min_length=1), _about("the new replicas")]


class DeleteRecords(OfPartitions, frozen=True, kw_only=True):
    """The log start offset advances, as by retention or DeleteRecords, whether consumers have the records or not."""

    sentence = "records of {subject} are deleted"
    harms = DISTURBANCE | Harm.DELETES_RECORDS
    before: Annotated[
        Annotated[int, Meta(ge=0, le=2**63 - 1)] | None, _about("the new start offset; default: the high watermark")
    ] = None


class RecreateTopic(Lasting, frozen=True, kw_only=True):
    """A topic is deleted, and at the fault's end created again with its replicas and configs."""

    sentence = "{subject} is deleted, to be created again"
    harms = FAILED_WRITES | Harm.DELETES_RECORDS
    topic: Annotated[str | None, _about("the topic; default: that of the fullest partition")] = None


class CreateTopic(Fault, frozen=True, kw_only=True):
    """A topic is created."""

    sentence = "topic {topic} is created"
    topic: Annotated[str, _about("the topic")]
    assignments: Annotated[list[list[Number]] | None, _about("the replicas of each partition")] = None
    configs: Configs = None


class CreatePartitions(Fault, frozen=True, kw_only=True):
    """A topic gets more partitions."""

    sentence = "topic {topic} grows to {count} partitions"
    topic: Annotated[str, _about("the topic")]
    count: Annotated[Number, _about("the new total")]
    assignments: Annotated[list[list[Number]] | None, _about("the replicas of each new partition")] = None


class DeleteTopic(Fault, frozen=True, kw_only=True):
    """A topic is deleted."""

    sentence = "topic {topic} is deleted"
    harms = FAILED_WRITES
    topic: Annotated[str, _about("the topic")]


class AlterConfigs(Fault, frozen=True, kw_only=True):
    """A topic's configs change."""

    sentence = "the configs of topic {topic} change"
    harms = FAILED_WRITES
    topic: Annotated[str, _about("the topic")]
    configs: Configs = None
    delete: Annotated[list[str] | None, _about("the configs that go back to their defaults")] = None


class OfApplication(Fault, frozen=True, kw_only=True):
    """The base of steps in which `pykraft chaos` signals the application under test. Several instances take turns."""


class PauseApplication(OfApplication, frozen=True):
    """`pykraft chaos` pauses the busy application with SIGSTOP until its consumer group has rebalanced without it."""

    sentence = "{subject} is paused beyond its session"
    harms = DISTURBANCE | Harm.MOVES_PARTITIONS


class RestartApplication(OfApplication, frozen=True, kw_only=True):
    """`pykraft chaos` terminates the application the next time it has work in progress, and starts it again."""

    sentence = "{subject}, and starts again"
    harms = DISTURBANCE | Harm.ENDS_APPLICATION | Harm.MOVES_PARTITIONS
    signal: Annotated[Literal["SIGKILL", "SIGTERM"], _about("SIGKILL or SIGTERM")] = "SIGKILL"


class OfMigration(Fault, frozen=True, kw_only=True):
    """The base of steps that move a chaos run's cluster from ZooKeeper mode towards KRaft, or back."""

    harms = LOST_LEADERS | Harm.MOVES_PARTITIONS

    @property
    def goal(self) -> str:
        """The name of the stage that the step leads to."""
        return self.name


class Advance(OfMigration, frozen=True, kw_only=True):
    """The cluster migrates until the end of a stage, with the rolling restarts of `pykraft migration run`."""

    sentence = "the migration advances to the stage {stage}"
    stage: Annotated[Stage, _about("quorum, dual-write, kraft-brokers or finalized")]

    @property
    def goal(self) -> str:
        return self.stage


class Rollback(OfMigration, frozen=True):
    """The cluster returns to ZooKeeper mode, as with `pykraft migration rollback`."""

    sentence = "the migration is rolled back"


AT_THE_KRAFT_CONTROLLER: Final = (
    AlterConfigs,
    CreatePartitions,
    CreateTopic,
    DeleteTopic,
    ElectLeaders,
    MoveCoordinator,
    MoveLeader,
    Reassign,
    RecreateTopic,
)
"""The faults that a migration has only from dual write on."""

_RULE_ACTIONS: Final = {
    "delay_s": "wait for {} s",
    "hold": "are held",
    "error": "get {}",
    "drop": "are ignored",
    "close": "lose their connection",
    "lose_response": "lose their response",
    "truncate": "get a cut response",
    "corrupt": "get a batch with a damaged {}",
    "respond": "get a given response",
    "change": "get a changed response",
    "change_request": "are changed",
}
_RULE_SELECTORS: Final = {
    "version": " of version {}",
    "client_id": " of client {!r}",
    "topic": " for {}",
    "partition": "-{}",
    "broker": " at broker {}",
}
_RULE_LIMITS: Final = {"probability": "{:.0%} of them", "every": "one in {}", "nth": "from number {} on"}


class On(Lasting, frozen=True, kw_only=True):
    """A schedule step that adds a fault rule for requests. It takes the options of `on`."""

    sentence = "{subject}"
    harms = FAILED_WRITES | Harm.MOVES_PARTITIONS
    rule: dict[str, Any]

    def __post_init__(self) -> None:
        ON.make(rules_for_validation(), self.rule)

    def describe(self, subject: str) -> str:
        rule = {key: value for key, value in self.rule.items() if value is not False and value is not None}
        actions = [words.format(rule[key]) for key, words in _RULE_ACTIONS.items() if key in rule]
        selectors = "".join(words.format(rule[key]) for key, words in _RULE_SELECTORS.items() if key in rule)
        limits = [words.format(rule[key]) for key, words in _RULE_LIMITS.items() if key in rule]
        if (times := self.rule.get("times", 1)) not in (None, math.inf):
            limits.append("once" if times == 1 else f"at most {times} times")
        shown = f" ({', '.join(limits)})" if limits else ""
        return f"{rule['api']} requests{selectors} {' and '.join(actions)}{shown}" if actions else subject

    @property
    def options(self) -> dict[str, Any]:
        return {**({} if self.for_s is None else {"for_s": self.for_s}), **self.rule}


FAULTS: Final[Mapping[str, type[Fault]]] = frozendict({
    each.name: each
    for each in (
        Kill, ShutDown, PowerOff, Restart, Start, RollingRestart, AddBroker, RemoveBroker, KillController, FailLogDir,
        Freeze, Slow, StaleMetadata, EmptyMetadata, CloseIdleConnections, HoldFetches, PauseReplication, CutOff,
        SeparateBrokers, Isolate, MoveLeader, MoveCoordinator, Reassign, DeleteRecords, RecreateTopic, CreateTopic,
        CreatePartitions, DeleteTopic, AlterConfigs, ElectLeaders, HoldReplicas, ReleaseReplicas,
        KillInCommit, ExpireSessions, Rebalance,
    )
})  # fmt: skip
STEPS: Final[Mapping[str, type[Fault]]] = frozendict(
    {**FAULTS, **{kind.name: kind for kind in (On, RestartApplication, PauseApplication, Advance, Rollback)}}
)
"""The fault classes that a step of a schedule can use, by name."""


def is_lasting(fault: Fault | type[Fault]) -> bool:
    """Return whether a fault stays active until it is ended, in which case it has the option `for_s`."""
    return "for_s" in fault.__struct_fields__


def summary(kind: type[Fault]) -> str:
    """Return a fault's description as one line."""
    return " ".join((inspect.getdoc(kind) or "").split())


def option_meanings(kind: type[Fault]) -> dict[str, str]:
    """Return the description of each option of a fault."""
    schema = msgspec.json.schema(kind)["$defs"][kind.__name__]
    return {name: each["description"] for name, each in schema["properties"].items()}


def kind_named(name: object) -> type[Fault]:
    """Return the class of a fault. Raises FaultError with the closest name."""
    if not isinstance(name, str) or name not in FAULTS:
        raise unknown("fault", name, FAULTS)
    return FAULTS[name]


def fault_named(name: object, options: Mapping[str, object]) -> Fault:
    """Return a fault with its options checked. Raises FaultError with the closest name."""
    if name == On.name:
        rule = {key: value for key, value in options.items() if key != "for_s"}
        return On(for_s=converted("for_s", options.get("for_s"), ForSeconds), rule=rule)
    kind = STEPS.get(str(name)) or kind_named(name)
    fields = {each.name: each for each in msgspec.structs.fields(kind)}
    for key in options:
        if key not in fields:
            raise unknown(f"option of {name}", key, fields)
    for key, field in fields.items():
        if field.required and key not in options:
            raise FaultError(f"{name} needs {key}: {option_meanings(kind)[key]}")
    if kind is Advance and options["stage"] not in get_args(Stage):
        raise unknown("stage of a migration", options["stage"], get_args(Stage))
    return kind(**{key: converted(key, value, fields[key].type) for key, value in options.items()})


def _takes_text(annotation: object) -> bool:
    return annotation is str or any(map(_takes_text, get_args(annotation)))


def converted(name: str, value: object, annotation: Any) -> Any:
    """Convert an option's value to the annotated type. Raises FaultError."""
    try:
        return msgspec.convert(value, annotation)
    except msgspec.ValidationError as error:
        hint = ": write it in quotes" if isinstance(value, float) and _takes_text(annotation) else ""
        raise FaultError(f"{name}={value!r:.100}: {error}{hint}") from None
