"""Tracks controllers and real nodes for the pytest plugin: the fault rules of each test, and failure reports."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import islice
from typing import Any, Final
from weakref import WeakKeyDictionary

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


def forget_stopped() -> None:
    """Forget the controllers that earlier tests have stopped."""
    for controller in list(started):
        if not controller.is_running:
            started.discard(controller)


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
