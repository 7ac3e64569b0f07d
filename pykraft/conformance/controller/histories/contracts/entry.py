"""A part of a request that succeeds or fails on its own, such as one topic of CreateTopics."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step


@dataclass(frozen=True)
class Entry:
    """What every controller must do with one part of a request."""

    subject: Subject
    result: Any
    """The part of the response that has the entry's error code, or None if it is missing."""
    problem: str | None
    """Why the entry must be rejected, if it must."""
    effects: Callable[[], Iterable[Check]]
    """Checks the log and the response after the entry was accepted."""
    scope: Collection[Subject] = ()
    """What the entry may change besides its subject, if it is accepted."""
    is_optional: bool = False
    """Whether a controller may reject the entry although it has no `problem`."""
    success_codes: Collection[int] = (0,)

    @property
    def code(self) -> int | None:
        """The entry's error code, or None if the response has no result for it."""
        return None if self.result is None else int(self.result.error_code)

    @property
    def is_accepted(self) -> bool:
        """Whether the response reports the entry as successful."""
        return self.code in self.success_codes


def no_checks() -> Iterable[Check]:
    """Stand in for the `effects` of an entry that has no defined result if a controller accepts it."""
    return ()


def applied_entries(step: Step, entries: Iterable[Entry]) -> list[Entry]:
    """Return the entries that the controller has accepted, unless the request was only to be validated."""
    return [each for each in entries if each.is_accepted and not step.validates_only]


def scope_of(entries: Iterable[Entry]) -> set[Subject]:
    """Return all subjects that the entries may change."""
    return {subject for entry in entries for subject in (entry.subject, *entry.scope)}


def result_for(step: Step, results: Mapping[Any, Any], key: object) -> Any:
    """Return the result of an entry, which is the whole response if that has an error."""
    return step.response if getattr(step.response, "error_code", 0) else results.get(key)


def listed(step: Step, field: str) -> list[Any]:
    """Return a list of the response, or an empty one if the response is only an error code."""
    return getattr(step.response, field, [])


def first_problem(problems: Mapping[str, object]) -> str | None:
    """Return the first description whose condition holds."""
    return next((description for description, holds in problems.items() if holds), None)


def stale_sender(step: Step) -> str | None:
    """Return the problem of a request whose broker is not registered with the request's epoch, or else None."""
    is_current = step.broker is not None and step.broker.epoch == step.request.broker_epoch
    return None if is_current else "the broker epoch is not the registered one"


def replicas_problem(step: Step, replicas: list[int]) -> str | None:
    """Return why a partition cannot have these replicas, if it cannot."""
    return first_problem(
        {
            "a partition has no replicas": not replicas,
            "a replica is repeated": len(set(replicas)) < len(replicas),
            "a replica is not registered": not set(replicas) <= step.before.image.brokers.keys(),
        }
    )
