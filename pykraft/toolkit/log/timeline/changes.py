"""Describes in words the metadata changes of one replay step, the most important first."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import compress
from operator import attrgetter
from typing import Any, Final

import msgspec

from pykraft.common.terminal import one_line
from pykraft.common.wording import counted
from pykraft.core.controller.secrets import HIDDEN, is_secret_config
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.fast_forward import PartitionStep
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, ConfigResource, LeaderRecoveryState, PartitionRegistration, ResourceType
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.log.records.compiled_json import Cached
from pykraft.toolkit.log.records.formatting import (
    BAD,
    TONES,
    acl_text,
    broker_state,
    changed,
    clock,
    entity_text,
    feature_text,
    mechanism_text,
    quota_text,
    resource_text,
)
from pykraft.toolkit.log.timeline.partial_image import UNKNOWN, UNKNOWN_ACL, UNKNOWN_TOKEN, is_partial, is_unknown
from pykraft.toolkit.log.timeline.playback import Step

RECOVERY_EPOCH_STEP: Final = 100_000
"""The amount that `log recover` adds to each partition's leader epoch. An election adds 1."""
FIRST_SEEN: Final = "first-seen"
"""The kind of a change whose previous state a trimmed log no longer shows. Such a change has no `old`."""


class Change(msgspec.Struct, gc=False, omit_defaults=True):
    """One change of the metadata.

    `tone` is the display severity: BAD or WARN for a change such as a fencing or an unclean election, otherwise empty.
    `topic`, `partition`, `broker` and `config` name the subject where they apply. `old` and `new` are its values; a
    secret is HIDDEN. `offset` and `timestamp_ms` are set in the history of a log.

    Before the oldest snapshot of a trimmed log, a change whose previous state is unknown has the `kind` "first-seen"
    instead of its usual one, and its `old` is None.
    """

    kind: str
    text: str
    tone: str = ""
    topic: str | None = None
    partition: int | None = None
    broker: int | None = None
    config: str | None = None
    old: Any = None
    new: Any = None
    offset: int = -1
    timestamp_ms: int = -(2**63)
    is_broker_default: bool = False
    """Whether `config` is a default for all brokers."""


def changes(step: Step) -> Iterator[Change]:
    """Yield a Change for each election, voter change and metadata change in one step of a log replay."""
    if step.election is not None:
        leader = step.election.leader_id
        if leader < 0:  # The text of kafka-dump-log does not name the leader before Kafka 4.1.
            yield Change("controller-election", f"A new controller leads, epoch {step.image.epoch}")
        else:
            yield Change("controller-election", f"Controller {leader} leads, epoch {step.image.epoch}", new=leader)
    elif step.voters is not None:
        yield Change("voters", f"Voters: {IDS[(*step.voters.ids,)]}", new=[*step.voters.ids])
    # The migration state NONE is false, although a delta with it has a change.
    is_migration_step = step.delta.zk_migration_state is not None
    for find in _FINDERS.values() if is_migration_step else compress(_FINDERS.values(), _VALUES(step.delta)):
        if find is _topics:
            yield from _topics(step.delta, step.image, may_lack_partitions=step.may_lack_partitions)
        else:
            yield from find(step.delta, step.image)


def consequences(found: Iterable[Change]) -> Iterator[Change]:
    """Yield summaries that count the partitions that went offline, came back online or had an unclean election."""
    kinds = Counter(change.kind for change in found)
    for kind, (text, tone) in _OUTCOMES.items():
        if kinds[kind]:
            yield Change(kind, f"{counted(kinds[kind], 'partition')} {text}", tone)


_OUTCOMES: Final = {
    "unclean-election": ("had an unclean election", BAD),
    "partition-offline": ("went offline", BAD),
    "partition-online": ("came back online", ""),
}


def _outcome(before: PartitionRegistration, after: PartitionRegistration) -> str:
    if before.leader == after.leader:
        return "partition-changed"
    if after.leader == NO_LEADER:
        return "partition-offline"
    if is_unclean(before, after):
        return "unclean-election"
    return "partition-online" if before.leader == NO_LEADER else "partition-changed"


def is_recovery(before: PartitionRegistration, after: PartitionRegistration) -> bool:
    """Return whether a partition change was written by `log recover`, judging by the jump in its leader epoch."""
    is_one_record = after.partition_epoch == before.partition_epoch + 1
    replaces_unknown_epoch = is_partial(before) and not is_partial(after)
    return (is_one_record or replaces_unknown_epoch) and after.leader_epoch >= before.leader_epoch + RECOVERY_EPOCH_STEP


def is_unclean(before: PartitionRegistration, after: PartitionRegistration) -> bool:
    """Return whether a partition got a leader that may lack committed messages.

    A leader from outside the previous ISR is not always unclean: one record can add a replica to the ISR, complete a
    reassignment and elect the replica. Kafka marks the leader of an unclean election as RECOVERING (KIP-704). Leaders
    chosen by `log recover` do not count, because that command compares the disks and reports losses itself.
    """
    if after.leader in (before.leader, NO_LEADER) or after.leader in before.isr or after.leader in before.elr:
        return False
    if is_recovery(before, after):
        return False
    is_recovering = after.leader_recovery_state == LeaderRecoveryState.RECOVERING
    if UNKNOWN in before.elr and after.elr != before.elr:  # The leader may have come from the ELR.
        return is_recovering and before.leader_recovery_state == LeaderRecoveryState.RECOVERED
    if UNKNOWN in before.isr:  # The ISR of a recovering partition has one replica, so any other ISR lacks that one.
        return is_recovering and after.isr != before.isr
    is_one_record = after.partition_epoch == before.partition_epoch + 1
    may_end_reassignment = before.is_reassigning
    if is_partial(before):  # The recovery state of a deleted topic can be unknown.
        may_end_reassignment = _REASSIGNMENT(before) != _REASSIGNMENT(after)
    return is_recovering or (is_one_record and not may_end_reassignment)


def _brokers(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key, before in delta.brokers.items():
        after = image.brokers.get(key)
        old, new = broker_state(before), broker_state(after)
        if after is None:
            kind, text, tone = "unregistered", "unregistered", BAD
        elif before is None or before.epoch != after.epoch:
            kind, text, tone = "registered", f"registered{'' if after.fenced else ', unfenced'}", ""
            if before is not None and after.directories and (lost := {*before.directories} - {*after.directories}):
                is_all = len(lost) == len(before.directories)
                text, tone = f"{text}, {'with new log directories' if is_all else _without(lost)}", BAD
        elif old != new:
            kind, text, tone = new.replace(" ", "-"), new if " " not in new else f"in {new}", TONES.get(new, "")
        elif before.directories == after.directories and before.cordoned_directories == after.cordoned_directories:
            continue  # Kafka 4.0 fences a fenced broker again.
        else:
            kind, text, tone = "directories", "changed its log directories", ""
            if lost := {*before.directories} - {*after.directories}:
                text, tone = f"has a failure, and goes on {_without(lost)}", BAD
        yield Change(f"broker-{kind}", f"Broker {key} {text}", tone, broker=key, old=old, new=new)


def _without(directories: Iterable[Uuid]) -> str:
    return f"without the log directory {', '.join(sorted(map(uuid_to_text, directories)))}"


def _controllers(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key in delta.controllers:
        what = "registered" if key in image.controllers else "unregistered"
        yield Change(f"controller-{what}", f"Controller {key} {what}")


def _migration(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    before = delta.zk_migration_state
    if before is not None and before is not image.zk_migration_state:
        old, new = before.name, image.zk_migration_state.name
        yield Change("migration", f"Migration from ZooKeeper: {old} → {new}", old=old, new=new)


def _features(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for name, before in delta.features.items():
        old, new = feature_text(name, before), feature_text(name, image.features.get(name))
        if before == UNKNOWN:
            yield Change(FIRST_SEEN, f"{name}: {changed('?', new)}", new=new)
        else:
            yield Change("feature", f"{name}: {changed(old, new)}", old=old, new=new)


def _topics(delta: MetadataDelta, image: MetadataImage, *, may_lack_partitions: bool = False) -> Iterator[Change]:
    for key, change in delta.topics.items():
        name = change.name
        if change.removed is not None:
            yield Change("topic-deleted", f"Topic {name} deleted", topic=name)
            continue
        partitions = image.topics_by_id[key].partitions
        if not change.existed:
            text = f"Topic {name} created"
            if partitions:  # Otherwise an excerpt has cut them off.
                text += f", {'at least ' if may_lack_partitions else ''}{counted(len(partitions), 'partition')}"
                counts = sorted({len(partition.replicas) for partition in partitions.values()})
                text += f", replication factor {counts[0]}" + f" to {counts[-1]}" * (len(counts) > 1)
            yield Change("topic-created", text, topic=name)
            continue
        for number, before in change.partitions.items():
            yield partition_change(name, number, before, partitions[number])


def partition_change(
    topic: str, number: int, before: PartitionRegistration | None, after: PartitionRegistration
) -> Change:
    """Describe the change of a partition. `old` and `new` have the fields that differ."""
    tone = BAD if after.leader == NO_LEADER else ""
    old: dict[str, Any] = {}
    new: dict[str, Any] = {}
    if before is None:
        new = {"leader": after.leader, "isr": after.isr, "replicas": after.replicas}
        text = f"leader {_ids(after.leader)}, in sync {_ids(after.isr)}, replicas {_ids(after.replicas)}"
        kind, verb = "partition-created", "created"
        if after.leader_epoch < 0:  # An excerpt of a log lacks the creation.
            kind, verb = "partition-offline" if tone else "partition-changed", "first seen"
        return Change(kind, f"{topic}-{number}: {verb}, {text}", tone, topic, number, new=new)
    for field in _PARTITION_FIELDS:
        was, now = getattr(before, field), getattr(after, field)
        if was != now:
            old[field], new[field] = was, now
    kind = _outcome(before, after)
    tone = BAD if kind == "unclean-election" else tone
    text = f"{topic}-{number}: {partition_text(before, after)}"
    if is_partial(before) and any(map(is_unknown, old.values())):
        return Change(FIRST_SEEN, text, tone, topic, number, new=new)
    return Change(kind, text, tone, topic, number, None, None, old, new)


def partition_text(before: PartitionRegistration, after: PartitionRegistration) -> str:
    """Say how a partition has changed."""
    text, was, isr = "", before.isr, after.isr
    if before.leader != after.leader:
        text = f"leader {IDS[before.leader]} → {IDS[after.leader]}"
        if after.leader not in was and is_unclean(before, after):
            text = f"unclean election, {text}"
    if was != isr:
        text = f"{text}, in sync {IDS[was]} → {IDS[isr]}" if text else f"in sync {IDS[was]} → {IDS[isr]}"
    is_same_move = (
        before.adding_replicas == after.adding_replicas and before.removing_replicas == after.removing_replicas
    )
    has_recovered = before.leader_recovery_state > after.leader_recovery_state
    if text and is_same_move and not has_recovered and before.replicas == after.replicas:  # As nearly always.
        return text
    parts = [text] if text else []
    if before.replicas != after.replicas:
        parts.append(f"replicas {IDS[before.replicas]} → {IDS[after.replicas]}")
    if before.elr != after.elr and not parts:  # Otherwise the ELR follows from the other fields.
        parts.append(f"ELR {IDS[before.elr]} → {IDS[after.elr]}")
    if not is_same_move:
        parts.insert(0, _reassignment(before, after))
    if has_recovered:
        parts.append("the leader has recovered")
    is_moved = before.all_directories() != after.all_directories()
    return ", ".join(parts) or ("log directories changed" if is_moved else "same leader, new epoch")


def lines_of(entry: Change | list[PartitionStep]) -> str:
    """Format a history entry as one line per change, with the time, offset and description."""
    if isinstance(entry, Change):
        return f"{clock(entry.timestamp_ms, with_day=True, with_ms=True)} {entry.offset:>8}  {one_line(entry.text)}\n"
    lines, shown_ms, when = [], None, ""
    for offset, time_ms, topic, number, before, after in entry:
        if time_ms != shown_ms:
            shown_ms, when = time_ms, _SECONDS[time_ms // 1000] + _MILLISECONDS[time_ms % 1000]
        text = partition_text(before, after)
        lines.append(f"{when} {str(offset).rjust(8)}  {_NAMES[topic.name]}-{number}: {text}\n")
    return "".join(lines)


def changes_of(entry: Change | list[PartitionStep]) -> list[Change]:
    """Convert an entry of a log's history to a list of Change objects with their offsets and timestamps."""
    if isinstance(entry, Change):
        return [entry]
    found = []
    for offset, time_ms, topic, number, before, after in entry:
        change = partition_change(topic.name, number, before, after)
        change.offset, change.timestamp_ms = offset, time_ms
        found.append(change)
    return found


_PARTITION_FIELDS: Final = "leader", "isr", "replicas", "elr", "adding_replicas", "removing_replicas"
_REASSIGNMENT: Final = attrgetter("adding_replicas", "removing_replicas")
_SECONDS: Final = Cached[int](lambda time_s: clock(1000 * time_s, with_day=True))
_MILLISECONDS: Final = [f".{number:03}" for number in range(1000)]
_NAMES: Final = Cached(one_line)


def _reassignment(before: PartitionRegistration, after: PartitionRegistration) -> str:
    if {*after.adding_replicas, *after.removing_replicas} - {UNKNOWN}:
        return f"reassignment to {'?' if UNKNOWN in after.removing_replicas else _ids(target_replicas(after))} started"
    if UNKNOWN in before.replicas + before.removing_replicas:
        return "reassignment ended"
    return f"reassignment {'completed' if {*after.replicas} == {*target_replicas(before)} else 'cancelled'}"


def target_replicas(state: PartitionRegistration) -> tuple[int, ...]:
    """Return the replicas that a partition has after its reassignment."""
    return tuple(each for each in state.replicas if each not in state.removing_replicas)


def _ids(found: int | tuple[int, ...]) -> str:
    if is_unknown(found):
        return "?"
    if isinstance(found, tuple):
        return " ".join(map(str, found)) or "none"
    return "none" if found == NO_LEADER else str(found)


IDS: Final = Cached(_ids)
"""Maps a broker id, or a tuple of ids, to its display text."""


def _configs(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for resource, before in delta.configs.items():
        if _went_with_topic(resource, image):
            continue
        after = image.configs.get(resource, {})
        topic = resource.name if resource.type == ResourceType.TOPIC else None
        for name in sorted(before.keys() | after.keys()):
            old, new = before.get(name), after.get(name)
            if old == new:
                continue
            kind, text = "config", changed(old, new)
            if is_unknown(old):
                kind, text, old = FIRST_SEEN, changed("?", new), None
            if is_secret_config(resource.type, name):
                text, old, new = "changed", None if old is None else HIDDEN, None if new is None else HIDDEN
            text = f"Config of {resource_text(resource)}, {name}: {text}"
            yield Change(
                kind,
                text,
                topic=topic,
                broker=broker_of(resource),
                config=name,
                old=old,
                new=new,
                is_broker_default=resource == ConfigResource(ResourceType.BROKER, ""),
            )


def broker_of(resource: ConfigResource) -> int | None:
    """Return the id of the broker that a config belongs to, if it belongs to one."""
    is_id = resource.name.isascii() and resource.name.isdecimal() and len(resource.name) <= len(str(2**31))
    return int(resource.name) if is_id and resource.type == ResourceType.BROKER else None


def _went_with_topic(resource: ConfigResource, image: MetadataImage) -> bool:
    return resource.type == ResourceType.TOPIC and resource.name not in image.topics_by_name


def _quotas(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for entity, before in delta.client_quotas.items():
        after = image.client_quotas.get(entity, {})
        for name in sorted(before.keys() | after.keys()):
            if before.get(name) != after.get(name):
                old, new = before.get(name), after.get(name)
                kind, old_text = "quota", quota_text(old)
                if is_unknown(old):
                    kind, old_text, old = FIRST_SEEN, "?", None
                text = f"Quota of {entity_text(entity)}, {name}: {changed(old_text, quota_text(new))}"
                yield Change(kind, text, config=name, old=old, new=new)


def _acls(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key, before in delta.acls.items():
        after = image.acls.get(key)
        found = after or before
        assert found is not None
        text = f"id {uuid_to_text(key)}" if found is UNKNOWN_ACL else acl_text(found)
        yield Change("acl", f"ACL {'removed' if after is None else 'added'}: {text}")


def _credentials(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for key in delta.scram:
        what = "set" if key in image.scram else "removed"
        yield Change("credential", f"{mechanism_text(key.mechanism)} credential of {key.user} {what}")


def _tokens(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    for token, before in delta.delegation_tokens.items():
        after = image.delegation_tokens.get(token)
        what = "removed" if after is None else "created" if before is None else "changed"
        if before is UNKNOWN_TOKEN and after is not None:
            what = "created or changed"
        owner = after or before
        yield Change("delegation-token", f"Delegation token of {'' if owner is None else owner.owner} {what}")


def _producer_ids(delta: MetadataDelta, image: MetadataImage) -> Iterator[Change]:
    if delta.producer_ids is not None:
        found = image.producer_ids
        if found.broker_id < 0:  # Written by a migration or a recovery.
            yield Change("producer-ids", f"Producer ids continue at {found.next_producer_id}")
            return
        text = f"Broker {found.broker_id} got producer ids up to {found.next_producer_id - 1}"
        yield Change("producer-ids", text, broker=found.broker_id)


_FINDERS: Final[dict[str, Callable[[MetadataDelta, MetadataImage], Iterator[Change]]]] = {
    "zk_migration_state": _migration,
    "brokers": _brokers,
    "features": _features,
    "topics": _topics,
    "configs": _configs,
    "client_quotas": _quotas,
    "acls": _acls,
    "scram": _credentials,
    "delegation_tokens": _tokens,
    "producer_ids": _producer_ids,
    "controllers": _controllers,
}
"""The function that describes the changes in each field of MetadataDelta, the most important first."""
_VALUES: Final = attrgetter(*_FINDERS)
