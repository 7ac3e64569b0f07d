"""One step of a history: a request, its response, and the metadata before and after it."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Any, NamedTuple

import msgspec

from pykraft.conformance.controller.histories.generator.configs import UNCLEAN
from pykraft.conformance.controller.histories.generator.history import Resources
from pykraft.conformance.controller.histories.state import State, Subject
from pykraft.conformance.rows import matches
from pykraft.core.image.model import BrokerRegistration, PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.message import Message


@dataclass(frozen=True)
class Step:
    """A request, with its response and the `records` that the log gained meanwhile, which may include others' too."""

    own: Resources
    cluster_id: str
    request: Any
    version: int
    response: Any
    before: State
    after: State
    records: Sequence[Message]
    unclean_default: bool | None
    """The default of unclean.leader.election.enable, if the target has revealed it."""
    shutting_down: frozenset[int]
    """The brokers that have asked to shut down, which the log need not show."""
    former: frozenset[Subject]
    """The topics that the history has deleted before."""
    is_forwarded: bool = False
    """Whether the request went through the broker of --bootstrap-server."""

    @property
    def api(self) -> ApiKey:
        """The API of the request."""
        return ApiKey(self.request.API_KEY)

    @property
    def validates_only(self) -> bool:
        """Whether the request has ValidateOnly, so that it must change nothing."""
        return getattr(self.request, "validate_only", False)

    @property
    def broker(self) -> BrokerRegistration | None:
        """The earlier registration of the broker that the request is from or about, if there is one."""
        return self.before.image.brokers.get(getattr(self.request, "broker_id", -1))

    @property
    def asking_to_stop(self) -> set[int]:
        """The sender of a heartbeat that asks to be fenced or to shut down, or else no broker."""
        is_asking = self.api is ApiKey.BROKER_HEARTBEAT and (self.request.want_fence or self.request.want_shut_down)
        return {self.request.broker_id} if is_asking else set()

    @property
    def replaces_unfenced_broker(self) -> bool:
        """Whether the request is a registration with the id of a broker that the log has as unfenced."""
        return self.api is ApiKey.BROKER_REGISTRATION and self.broker is not None and not self.broker.fenced

    @cached_property
    def changed(self) -> list[Subject]:
        """The subjects that were created, changed or removed during the step."""
        return self.before.differences(self.after)

    @cached_property
    def partition_changes(self) -> list[tuple[Subject, PartitionRegistration, PartitionRegistration]]:
        """The partitions that have changed, each with its old and its new state."""
        old, new = self.before.partitions, self.after.partitions
        return [(each, old[each], new[each]) for each in self.changed if each in old and each in new]

    def is_available(self, partition: PartitionRegistration, broker_id: int) -> bool:
        """Return whether no controller had a reason to keep a replica from leading or from joining the ISR."""
        return self.before.can_lead(partition, broker_id) and broker_id not in self.shutting_down

    def may_elect_uncleanly(self, topic: str) -> bool:
        """Return whether the topic's config allows unclean elections before or after the step, or is unknown."""
        default = "false" if self.unclean_default is False else "true"
        return any(
            each.image.topic_configs(topic).get(UNCLEAN, default) == "true" for each in (self.before, self.after)
        )


class Check(NamedTuple):
    """The expected and the actual value of a field of a subject."""

    subject: Subject
    field: str
    expected: object
    actual: object
    holds: bool


def same(subject: Subject, field: str, expected: object, actual: object) -> Check:
    """Compare two values. `expected` may come from `one_of` or `above`."""
    return Check(subject, field, expected, actual, matches(expected, actual))


def has(subject: Subject, value: Any, **wanted: object) -> Iterator[Check]:
    """Compare fields of a subject's value in the log. A wanted set matches a list in any order."""
    if value is None:
        yield Check(subject, "metadata log", "present", "missing", holds=False)
        return
    for field, expected in wanted.items():
        actual = getattr(value, field)
        yield same(subject, field, expected, set(actual) if isinstance(expected, set) else actual)


def _as_fields(value: object) -> object:
    return msgspec.structs.asdict(value) if isinstance(value, msgspec.Struct) else value


def same_fields(subject: Subject, expected: object, actual: object) -> Iterator[Check]:
    """Compare two values of a subject, field by field if both have fields."""
    wanted, found = _as_fields(expected), _as_fields(actual)
    if expected != actual and isinstance(wanted, Mapping) and isinstance(found, Mapping):
        yield from (same(subject, key, wanted.get(key), found.get(key)) for key in {**wanted, **found})
    else:
        yield same(subject, "metadata log", expected, actual)
