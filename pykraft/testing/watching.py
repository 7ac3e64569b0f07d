"""Tracks controllers and real nodes for the pytest plugin: the fault rules of each test, and failure reports."""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterator
from contextlib import ExitStack
from itertools import islice
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from pykraft.faults.rule import Rule
from pykraft.journal.text import one_line
from pykraft.testing.controller_handle import Controller
from pykraft.testing.handle import Handle
from pykraft.testing.start import started

REQUESTS_SHOWN_MAX: Final = 30
EVENTS_SHOWN_MAX: Final = 30
LOG_LINES_SHOWN_MAX: Final = 30

_rules: Final[WeakKeyDictionary[Handle, tuple[Rule[Any], ...]]] = WeakKeyDictionary()
"""The rules that each running controller had when the test began."""
_earlier: Final[WeakSet[Handle]] = WeakSet()
"""The handles that were started before the set-up of this test."""


def forget_stopped() -> None:
    """Forget the controllers that earlier tests have stopped."""
    for controller in list(started):
        if not controller.is_running:
            started.discard(controller)
    _earlier.clear()
    _earlier.update(started)


def clusters_of_test(fixture_values: Collection[object]) -> list[Handle]:
    """Return a handle for each running cluster that is among a test's fixtures, or that the test has started."""
    inner = [getattr(each, "sync", None) for each in fixture_values if type(each).__module__.startswith("pykraft.")]
    handles = [each for each in (*fixture_values, *inner) if isinstance(each, Handle)]
    handles += [each for each in started if each not in _earlier]
    handles.sort(key=lambda each: not isinstance(each, Controller))  # A quorum replaces its controllers.
    return list({each.cluster_id: each for each in handles if each.is_running}.values())


def begin_test() -> None:
    """Remember the rules that fixtures have added, which outlive the test."""
    _rules.clear()
    for controller in started:
        _rules[controller] = tuple(controller.rules)


def end_test() -> None:
    """Remove the rules that the test added to controllers that keep running.

    Raises UnmetRuleError, or the error of a rule's function, as stopping a controller does.
    """
    with ExitStack() as cleanup:
        for handle, before in list(_rules.items()):
            if handle.is_running:
                own = [rule for rule in handle.rules if rule not in before]
                for rule in own:
                    cleanup.callback(rule.remove)
                cleanup.callback(handle.rules.check, own)


def sections(*, uses_shared: bool) -> Iterator[tuple[str, str]]:
    """Yield (title, text) sections for a failure report; with `uses_shared` also for nodes that are still running."""
    for controller in sorted((each for each in started if isinstance(each, Controller)), key=lambda each: each.address):
        if uses_shared or not controller.is_running:
            yield from _of_controller(controller)
    real_kafka = sys.modules.get("pykraft.testing.real_kafka")
    if uses_shared and real_kafka is not None:
        yield from _of_nodes(real_kafka.labs)


def _of_controller(controller: Controller) -> Iterator[tuple[str, str]]:
    name = f"controller {controller.node_id} at {controller.address}"
    requests = list(controller.journal)
    if requests:
        lines = map(one_line, requests[-REQUESTS_SHOWN_MAX:])
        yield f"journal of {name}, the last of {len(requests)} requests", "\n".join(lines)
    events = controller.events[-EVENTS_SHOWN_MAX:]
    yield f"events of {name}", "\n".join(map(_event, events))


def _event(event: dict[str, object]) -> str:
    fields = (f"{name}={value}" for name, value in islice(event.items(), 1, None))
    return " ".join((str(event["event"]), *fields))


def _of_nodes(labs: Any) -> Iterator[tuple[str, str]]:
    from pykraft.lab.errors import last_lines

    for lab in labs:
        for node in lab.nodes.values():
            yield (
                f"log of {node.name}: {node.process.log}",
                "\n".join(last_lines(node.process.log, LOG_LINES_SHOWN_MAX)),
            )
