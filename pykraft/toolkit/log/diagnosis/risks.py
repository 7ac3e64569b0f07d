"""Risks and leftovers: states that harm no client now, but will at the next failure or upgrade."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from enum import Enum, auto
from typing import Final

from pykraft.common.java.text import is_true
from pykraft.common.wording import inflected, listed
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, ConfigResource, ResourceType, ZkMigrationState
from pykraft.toolkit.log.diagnosis.addresses import is_loopback
from pykraft.toolkit.log.diagnosis.health import Moment, open_transaction_of
from pykraft.toolkit.log.diagnosis.min_isr import MIN_ISR, MinIsr
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Subject
from pykraft.toolkit.log.diagnosis.releases import release_risks
from pykraft.toolkit.log.records.formatting import brokers_text
from pykraft.toolkit.log.timeline.changes import broker_of

THROTTLE_RATES: Final = "leader.replication.throttled.rate", "follower.replication.throttled.rate"
THROTTLED_REPLICAS: Final = "leader.replication.throttled.replicas", "follower.replication.throttled.replicas"
SHUTDOWN_MS_MAX: Final = 5 * 60_000
_UNCLEAN: Final = "unclean.leader.election.enable"
_COORDINATOR_TOPICS: Final = frozenset({"__consumer_offsets", "__transaction_state"})


def allows_unclean_elections(image: MetadataImage, topic: str) -> bool:
    """Return whether the topic's config, or else the cluster's dynamic one, enables unclean elections."""
    default = image.configs.get(ConfigResource(ResourceType.BROKER, ""), {}).get(_UNCLEAN, "")
    return is_true(image.topic_configs(topic).get(_UNCLEAN, default))


def open_transaction(offset: int, name: str | None) -> Problem:
    """Build the risk to report for a metadata transaction that is still open at the end of the log."""
    cause = f"brokers see nothing of {name or 'it'} until it ends, and this diagnosis leaves it out"
    repair = "None, if the copy was made while it was written. The next active controller aborts it."
    predicate = f"has had an open metadata transaction since offset {offset}"
    return Explanation("open-transaction", predicate, cause, repair).of(Subject(Mark(offset, 0)))


def cluster_risks(moment: Moment, voters: set[int]) -> Iterator[Problem]:
    """Yield the risks that concern no topic in particular. `voters` is empty if they are not known."""
    image = moment.image
    if not image.brokers and not image.topics_by_id and image.zk_migration_state is ZkMigrationState.NONE:
        cause = "it is new, or its controllers were formatted again"
        repair = (
            "If it had topics, start no broker, and compare this log with a broker's copy with `pykraft log compare`."
        )
        yield Explanation("empty-cluster", "has no broker and no topic", cause, repair).of(Subject(moment.undated))
    if image.zk_migration_state in (ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION):
        yield _migration(image).of(Subject(moment.health.migration_since))
        yield from _finalizing_voters(moment, voters)
    else:
        yield from release_risks(moment, voters)
    gone = {key for key in map(broker_of, image.configs) if key is not None} - image.brokers.keys()
    if gone and image.brokers:
        cause, repair = "a new broker with such an id would get them", "Delete them with `kafka-configs`."
        yield Explanation("leftover-config", "{is} not registered, but {has} configs", cause, repair).of(
            *map(moment.broker, gone)
        )


def _finalizing_voters(moment: Moment, voters: set[int]) -> Iterator[Problem]:
    image = moment.image
    old = sorted(key for key, each in image.brokers.items() if each.is_migrating_zk_broker)
    unready = sorted(key for key in voters & image.controllers.keys() if not image.controllers[key].zk_migration_ready)
    if image.zk_migration_state is ZkMigrationState.MIGRATION and old and unready:
        yield Explanation(
            "voter-without-migration",
            "{has} registered without the migration settings",
            f"an election of such a voter can finalize the migration, while {brokers_text(old)}"
            f" {'are' if len(old) > 1 else 'is'} still in ZooKeeper mode",
            "Stop each now, and start it with zookeeper.metadata.migration.enable=true and zookeeper.connect.",
        ).of(*(Subject(moment.undated, controller=key) for key in unready))


def _migration(image: MetadataImage) -> Explanation:
    old = sorted(key for key, each in image.brokers.items() if each.is_migrating_zk_broker)
    unready = sorted(key for key, each in image.controllers.items() if not each.zk_migration_ready)
    cause, repair = (
        "no broker is in ZooKeeper mode, but the controller still writes to ZooKeeper",
        "Finalize the migration.",
    )
    if image.zk_migration_state is ZkMigrationState.PRE_MIGRATION:
        cause = (
            f"the copy waits for all ZooKeeper-mode brokers, and {brokers_text(old) if old else 'none'}"
            f" {'have' if len(old) > 1 else 'has'} registered"
        )
        repair = "Restart every broker with zookeeper.metadata.migration.enable=true."
        if unready:
            cause = f"the copy waits for {inflected(len(unready), 'controller')} {listed(unready)} to enable it"
            repair = "Restart every controller with zookeeper.metadata.migration.enable=true."
    elif old:
        cause = f"{brokers_text(old)} {'are' if len(old) > 1 else 'is'} still in ZooKeeper mode"
        repair = "Restart each in KRaft mode once `pykraft migration status` says so, or roll the migration back."
    return Explanation(
        "unfinished-migration",
        f"has been in the migration state {image.zk_migration_state.name} since {{when}}",
        cause,
        repair,
    )


def broker_risks(moment: Moment) -> Iterator[Problem]:
    """Yield the risks of the brokers being diagnosed, such as a stuck shutdown or mismatched listeners."""
    problems: dict[Explanation, Problem] = {}
    running = [each for each in moment.image.brokers.values() if not each.fenced and each.listeners]
    endpoints = [each for broker in running for each in broker.listeners]
    protocols = Counter((each.name, each.security_protocol) for each in endpoints)
    usual = {name: protocol for (name, protocol), _ in reversed(protocols.most_common())}
    remote = {each.name for each in endpoints if not is_loopback(each.host)}
    has_racks = any(each.rack for each in running)

    def add(subject: Subject, *words: str) -> None:
        explanation = Explanation(*words)
        problems.setdefault(explanation, explanation.of()).subjects.append(subject)

    for broker in moment.registrations():
        broker_subject, shutdown = moment.broker(broker.id), moment.health.brokers.health[broker.id].shutdown
        if broker.fenced:
            continue
        if shutdown is not None and shutdown.time_ms and moment.now_ms - shutdown.time_ms > SHUTDOWN_MS_MAX:
            add(
                Subject(shutdown, broker=broker.id),
                "stuck-shutdown",
                "{has} been in controlled shutdown since {when}",
                "a shutdown waits until all other brokers have fetched its changes",
                "Look for a broker whose metadata lags.",
            )
        if broker.listeners:
            for name, protocol in sorted(usual.items()):
                endpoint = broker.listener(name)
                if endpoint is None or endpoint.security_protocol != protocol:
                    what = "is missing" if endpoint is None else "has another security protocol"
                    add(
                        broker_subject,
                        "listener-mismatch",
                        "{has} other listeners than the rest",
                        f"{name} {what}, so its clients cannot reach the leaders there",
                        "Give all brokers the same listeners.",
                    )
                elif name in remote and is_loopback(endpoint.host):
                    add(
                        broker_subject,
                        "loopback-address",
                        "{is} not reachable from other machines",
                        f"the listener {name} is advertised on {endpoint.host}",
                        "Correct advertised.listeners.",
                    )
        if not broker.has_uncordoned_directory:
            add(
                broker_subject,
                "cordoned-broker",
                "{is} given no new replicas",
                "all log directories are cordoned",
                "Clear cordoned.log.dirs, unless you are removing the broker.",
            )
        if has_racks and broker.listeners and not broker.rack:
            add(
                broker_subject,
                "missing-rack",
                "{has} no rack",
                "other brokers have one, and placement treats those without one as a rack of their own",
                "Set broker.rack on every broker.",
            )
    yield from problems.values()


def _share_a_rack(replicas: tuple[int, ...], racks: dict[int, str]) -> bool:
    """Return whether there are several replicas, and all are known to be in the same rack."""
    return len(replicas) > 1 and racks.keys() >= {*replicas} and len({racks[replica] for replica in replicas}) == 1


def _throttled_brokers(moment: Moment) -> list[Subject]:
    configs = moment.image.configs
    return [
        moment.broker(broker_id)
        for broker_id in moment.brokers
        if configs.get(ConfigResource(ResourceType.BROKER, str(broker_id)), {}).keys() & {*THROTTLE_RATES}
    ]


class _Fact(Enum):
    """What a topic's placement and configs can show."""

    ONE_RACK = auto()
    TOO_FEW = auto()
    NO_SPARE = auto()
    SINGLE = auto()
    UNCLEAN = auto()
    THROTTLED = auto()
    MOVING = auto()
    ASSUMED_MIN_ISR = auto()


def _topic_facts(moment: Moment) -> Mapping[_Fact, Mapping[str, Sequence[int | None]]]:
    """Return the topics that each fact holds for, with the partitions concerned, or with None for the whole topic."""
    image, settings = moment.image, moment.health.partitions.min_isr
    racks = {key: each.rack for key, each in image.brokers.items() if each.rack}
    has_racks = len({*racks.values()}) > 1

    def examine(name: str) -> Iterator[tuple[_Fact, Sequence[int | None]]]:
        if (topic := image.topics_by_name.get(name)) is None:
            return
        states = topic.partitions.values()
        is_moving = any(state.adding_replicas or state.removing_replicas for state in states)
        assignments = {state.replicas for state in states}
        fewest = min(map(len, assignments), default=0)
        min_isr, is_assumed = settings.configured(name, NO_LEADER, image)
        facts = (
            (_Fact.MOVING, is_moving),
            (_Fact.ASSUMED_MIN_ISR, is_assumed),
            (_Fact.NO_SPARE, 1 < fewest <= min_isr),
            (
                _Fact.TOO_FEW,
                fewest < min_isr and any(settings.effective(name, each, image) < min_isr for each in states),
            ),
            (_Fact.SINGLE, fewest == 1 and name in _COORDINATOR_TOPICS and len(image.brokers) > 2),
            (_Fact.UNCLEAN, allows_unclean_elections(image, name)),
            (_Fact.THROTTLED, not is_moving and any(map(image.topic_configs(name).get, THROTTLED_REPLICAS))),
        )
        yield from ((fact, (None,)) for fact, holds in facts if holds)
        if has_racks and (bad := {replicas for replicas in assignments if _share_a_rack(replicas, racks)}):
            yield _Fact.ONE_RACK, [number for number, state in topic.partitions.items() if state.replicas in bad]

    brokers = [(key, each.rack, each.features) for key, each in image.brokers.items()]
    premise = (*brokers, open_transaction_of(image))
    return moment.health.risk_verdicts.groups(image.topics_by_name.keys, examine, premise)


def assumed_min_isr(moment: Moment) -> MinIsr | None:
    """Return the min.insync.replicas that is assumed for some topic being diagnosed, if the log lacks one."""
    names = (name for name in _topic_facts(moment).get(_Fact.ASSUMED_MIN_ISR, ()) if name in moment.topics)
    return next((moment.health.partitions.min_isr.configured(name, NO_LEADER, moment.image) for name in names), None)


def topic_risks(moment: Moment) -> Iterator[Problem]:
    """Yield the risks in the replica placement and configs of the topics being diagnosed."""
    facts, undated = _topic_facts(moment), moment.undated

    def having(fact: _Fact) -> list[Subject]:
        found = facts.get(fact, {}).items()
        return [Subject(undated, name, each) for name, numbers in found if name in moment.topics for each in numbers]

    limited = [] if _Fact.MOVING in facts else _throttled_brokers(moment)
    throttle = Explanation(
        "leftover-throttle",
        "{has} a replication throttle without a reassignment",
        "it slows replicas that have to catch up after a failure",
        "Remove it with `kafka-reassign-partitions --verify` or `kafka-configs`.",
    )
    problems = (
        Explanation(
            "single-rack",
            "{has} all replicas in one rack",
            "the cluster has several",
            "Reassign a replica to another rack.",
        ).of(*having(_Fact.ONE_RACK)),
        Explanation(
            "too-few-replicas",
            f"{{has}} fewer replicas than {MIN_ISR}",
            "brokers from Kafka 3.7 on then acknowledge writes with acks=all with those fewer copies",
            "Add replicas.",
        ).of(*having(_Fact.TOO_FEW)),
        Explanation(
            "no-spare-replica",
            "{has} no spare replica",
            f"the replication factor is not above {MIN_ISR}, so each restart of a broker stops writes with acks=all",
            "Add a replica.",
        ).of(*having(_Fact.NO_SPARE)),
        Explanation(
            "no-spare-replica",
            "{has} only one replica",
            "each restart of a broker stops the groups or transactions that it coordinates",
            "Add replicas.",
        ).of(*having(_Fact.SINGLE)),
        Explanation(
            "unclean-election-enabled",
            "can lose acknowledged messages",
            f"{_UNCLEAN} is true",
            "Delete that config if it is left from an incident.",
        ).of(*having(_Fact.UNCLEAN)),
        throttle.of(*having(_Fact.THROTTLED)),
        throttle.of(*limited),
    )
    yield from (each for each in problems if each.subjects)
