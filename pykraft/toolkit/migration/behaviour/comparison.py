"""Compares an observation of a cluster with its baseline, and with the stored metadata. Pure."""

from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final, NamedTuple

import msgspec

from pykraft.common.wording import some
from pykraft.config.kafka_config import listener_prefix
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.toolkit.migration.behaviour.observation import UNKNOWN_OFFSET, Aspect, EndOffsets, Facts, Observation
from pykraft.toolkit.migration.behaviour.stored import Stored
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import finding_id
from pykraft.toolkit.migration.settings import setting_readers as readers

VALUE_CHARS_MAX: Final = 200
_LAST_WITH_ZOOKEEPER: Final = Release(3, 9)

EXPECTED_BROKER_CONFIGS: Final = (
    "process.roles", "node.id", "broker.id", "broker.id.generation.enable", "reserved.broker.max.id",
    "controller.listener.names", "controller.quorum.*", "sasl.mechanism.controller.protocol",
    "listener.security.protocol.map", "listeners", "advertised.listeners", "control.plane.listener.name",
    "inter.broker.protocol.version", "zookeeper.*", "authorizer.zookeeper.*", "password.encoder.*",
)  # fmt: skip
"""The broker configs that a migration is expected to change. Client listeners are compared separately."""
_CONTROLLER_GROUPS: Final = (readers.DECISIONS, readers.TOPICS, readers.ACCESS)


class Difference(msgspec.Struct, frozen=True, omit_defaults=True):
    """An observed value, such as an ACL, that differs from an earlier one, or from the value in a `store`.

    `before` is the expected value. It or `now` is None if there is no such value. `brokers` has the KRaft-mode brokers
    with the value `now`, if others have another value.
    """

    aspect: str
    subject: str
    key: str
    before: str | None
    now: str | None
    brokers: tuple[int, ...] = ()
    store: str = ""

    @property
    def id(self) -> str:
        """The id by which a plan accepts this difference, such as `changed:topic-config:orders:retention.ms`."""
        id_ = finding_id(f"{Code.CHANGED}:{self.aspect}", self.subject)
        return finding_id(id_, self.key) if self.key else id_

    @property
    def name(self) -> str:
        return _RULES[Aspect(self.aspect)].name.format(subject=self.subject, key=self.key)

    @property
    def change(self) -> str:
        where = f" on broker {some(self.brokers)}" if self.brokers else ""
        if self.store:
            return f"is {_shown(self.before)} in {self.store}, but {_shown(self.now)}{where or ' on the brokers'}"
        return f"was {_shown(self.before)} and is now {_shown(self.now)}{where}"


class _Rule(NamedTuple):
    """How one aspect of a cluster, such as its ACLs, is compared.

    Unless `all_subjects` or `all_keys` is set, only the subjects or keys that both observations have are compared.
    """

    name: str
    all_subjects: bool = False
    all_keys: bool = False


_RULES: Final = {
    Aspect.ADDRESS: _Rule("the address {key} of broker {subject}", all_keys=True),
    Aspect.TOPIC: _Rule("the {key} of topic {subject}"),
    Aspect.REPLICAS: _Rule("the replica list of {subject}-{key}"),
    Aspect.END_OFFSET: _Rule("the end offset of {subject}-{key}"),
    Aspect.TOPIC_CONFIG: _Rule("{key} of topic {subject}", all_keys=True),
    Aspect.TOPIC_DEFAULT: _Rule("the topics' default of {subject}"),
    Aspect.BROKER_CONFIG: _Rule("{subject} of broker {key}"),
    Aspect.CONTROLLER_CONFIG: _Rule("{subject} of the controller"),
    Aspect.ACL: _Rule("the ACL {key} on {subject}", all_subjects=True, all_keys=True),
    Aspect.QUOTA: _Rule("the quota {key} of {subject}", all_subjects=True, all_keys=True),
    Aspect.SCRAM: _Rule("the {key} credential of user {subject}", all_subjects=True, all_keys=True),
    Aspect.RESPONSE: _Rule("the response to {subject}"),
}


def differences(before: Observation, now: Observation, altered: Collection[str] = ()) -> list[Difference]:
    """Return the differences in what no admin request changes, the gravest first.

    A new broker is no difference, and neither is an end offset that has risen. `altered` are the dynamic broker configs
    that clients have changed since `before`.
    """
    found = [*_fallen(before.end_offsets, now.end_offsets)]
    known = set_before(before, now)
    found += (each for each in _controller(before, now) if each not in known)
    found += _brokers(before.facts.get(Aspect.BROKER_CONFIG, {}), now.facts.get(Aspect.BROKER_CONFIG, {}))
    for aspect in Aspect.RESPONSE, Aspect.ADDRESS, Aspect.TOPIC_DEFAULT:
        if aspect in before.facts:
            found += _on_any_broker(aspect, before.facts[aspect], now)
    return [each for each in found if not _follows_from(each, altered)]


def differences_from_store(stored: Stored, now: Observation) -> list[Difference]:
    """Return what the brokers show otherwise than ZooKeeper or the metadata log has it."""
    found: list[Difference] = []
    if Aspect.TOPIC in now.facts:
        topics, shown = stored.facts.get(Aspect.TOPIC, {}), now.facts[Aspect.TOPIC]
        missing = sorted(topics.keys() - shown.keys() - {*now.hidden_topics})
        found += (Difference(Aspect.TOPIC, name, "id", topics[name]["id"], None) for name in missing)
        found += (each for each in compared(Aspect.TOPIC, topics, shown) if each.before and each.now)  # Some lack ids.
    for aspect in Aspect.ACL, Aspect.QUOTA, Aspect.SCRAM, Aspect.REPLICAS:
        if aspect in stored.facts:
            found += _on_any_broker(aspect, stored.facts[aspect], now)
    return [msgspec.structs.replace(each, store=stored.place) for each in found]


def altered_configs(before: Facts, now: Facts) -> set[str]:
    """Return the names of the dynamic broker configs that differ between two readings of a store."""
    return {name for name in before.keys() | now.keys() if before.get(name) != now.get(name)}


def _follows_from(difference: Difference, altered: Collection[str]) -> bool:
    """Return whether a difference is in one of the `altered` broker configs, or in a topic's default that it sets."""
    if difference.aspect == Aspect.TOPIC_DEFAULT:
        definition = topic_configs(_LAST_WITH_ZOOKEEPER).get(difference.subject)
        return definition is not None and any(each.name in altered for each in definition.synonyms)
    return difference.aspect in (Aspect.BROKER_CONFIG, Aspect.CONTROLLER_CONFIG) and difference.subject in altered


def _on_any_broker(aspect: Aspect, before: Facts, now: Observation) -> Iterator[Difference]:
    """Yield each difference in an aspect once, and name its brokers unless all KRaft-mode brokers have it."""
    holders: dict[Difference, list[int]] = {}
    if aspect in now.facts:
        holders = {difference: [] for difference in compared(aspect, before, now.facts[aspect])}
    for broker_id, facts in now.access_by_broker.items():
        if aspect in facts:
            for difference in compared(aspect, before, facts[aspect]):
                holders.setdefault(difference, []).append(broker_id)
    for difference, brokers in holders.items():
        is_everywhere = len(brokers) == len(now.access_by_broker)
        yield difference if is_everywhere else msgspec.structs.replace(difference, brokers=tuple(brokers))


def set_before(before: Observation, now: Observation) -> list[Difference]:
    """Return the config differences between controller and brokers that the baseline already had."""
    known = set(_controller(before, before))
    return [each for each in _controller(before, now) if each in known]


def latest_offsets(before: Observation, now: Observation) -> dict[str, EndOffsets]:
    """Return the end offsets for the next comparison: those of `now`, or of `before` where `now` has none."""
    latest = dict(before.end_offsets)
    for name, topic in now.end_offsets.items():
        old = latest.get(name)
        if old is not None and old.topic_id == topic.topic_id and UNKNOWN_OFFSET in topic.offsets:
            known = dict(enumerate(old.offsets))
            offsets = [known.get(at, new) if new == UNKNOWN_OFFSET else new for at, new in enumerate(topic.offsets)]
            latest[name] = EndOffsets(topic.topic_id, offsets)
        else:
            latest[name] = topic
    return latest


def compared(aspect: str, before: Facts, now: Facts, *, is_whole: bool = False) -> Iterator[Difference]:
    """Yield the differences in one aspect. With `is_whole`, a subject or key that only one side has always counts."""
    rule = _Rule("", all_subjects=True, all_keys=True) if is_whole else _RULES[Aspect(aspect)]
    for subject in sorted(before.keys() | now.keys() if rule.all_subjects else before.keys() & now.keys()):
        old, new = before.get(subject, {}), now.get(subject, {})
        if old != new:
            for key in sorted(old.keys() | new.keys() if rule.all_keys else old.keys() & new.keys()):
                if old.get(key) != new.get(key):
                    yield Difference(aspect, subject, key, old.get(key), new.get(key))


def _fallen(before: Mapping[str, EndOffsets], now: Mapping[str, EndOffsets]) -> Iterator[Difference]:
    for name, old in before.items():
        new = now.get(name)
        if new is not None and (new.topic_id == old.topic_id or not old.topic_id):
            for number, (was, offset) in enumerate(zip(old.offsets, new.offsets, strict=False)):
                if UNKNOWN_OFFSET < offset < was:
                    yield Difference(Aspect.END_OFFSET, name, str(number), str(was), str(offset))


def _brokers(before: Facts, now: Facts) -> Iterator[Difference]:
    """Yield the changed broker configs. Ids begin with the config name, so one prefix accepts it for all brokers."""
    for broker in sorted(before.keys() & now.keys()):
        old, new = before[broker], now[broker]
        control_plane = old.get(readers.CONTROL_PLANE_LISTENER)
        for key, value in old.items():
            is_control_plane = control_plane and key.startswith(listener_prefix(control_plane))
            if _meaning(value) != _meaning(new.get(key, "")) and not is_control_plane and not _is_expected(key):
                yield Difference(Aspect.BROKER_CONFIG, key, broker, value, new.get(key))


def _controller(before: Observation, now: Observation) -> Iterator[Difference]:
    """Yield a difference for each KRaft controller setting whose value matches no broker's in the baseline.

    Every broker's value is acceptable, because any broker could have been the ZooKeeper-mode controller. Only the
    settings in `_CONTROLLER_GROUPS` are compared, without hidden values and settings that no broker had.
    """
    brokers = before.facts.get(Aspect.BROKER_CONFIG, {})
    for config in now.facts.get(Aspect.CONTROLLER_CONFIG, {}).values():
        for key, value in sorted(config.items()):
            values = sorted({each[key] for each in brokers.values() if key in each})
            if not values or HIDDEN in (value, *values) or readers.group_of(key) not in _CONTROLLER_GROUPS:
                continue
            if _meaning(value) not in map(_meaning, values):
                yield Difference(Aspect.CONTROLLER_CONFIG, key, "", " or ".join(values), value)


def _meaning(value: str) -> str:
    return readers.STANDARD_AUTHORIZER if value == readers.ACL_AUTHORIZER else value


@lru_cache(maxsize=4096)
def _is_expected(key: str) -> bool:
    return any(fnmatchcase(key, pattern) for pattern in EXPECTED_BROKER_CONFIGS)


def _shown(value: str | None) -> str:
    if value is None:
        return "absent"
    return value[:VALUE_CHARS_MAX] + "…" if len(value) > VALUE_CHARS_MAX else value or "empty"
