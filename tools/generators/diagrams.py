"""Draws the state machines of pykraft into docs/internals/states.md, from the tables that the code runs on."""

from collections.abc import Callable, Iterator
from enum import Enum
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.broker.groups import group
from pykraft.broker.transactions import transaction
from pykraft.core.controller.heartbeats import (
    EXPIRY_TRANSITIONS,
    HEARTBEAT_TRANSITIONS,
    BrokerControlState,
    Guard,
    RequestedState,
    Transition,
)
from pykraft.core.migration import states
from pykraft.core.raft import roles
from tools.generators import page_parts

PAGE: Final = Path(__file__).parents[2] / "docs" / "internals" / "states.md"
SHARED_MIN: Final = 5
"""A transition that at least this many states share is drawn as a single arrow."""


class Arrow(NamedTuple):
    source: str
    target: str
    label: str


def broker_life() -> Iterator[Arrow]:
    """Yield the arrows of the broker state diagram.

    The first matching transition wins, so each label excludes the conditions of earlier transitions.
    """
    for at, move in enumerate(HEARTBEAT_TRANSITIONS):
        before = [
            row
            for row in HEARTBEAT_TRANSITIONS[:at]
            if row.state is move.state and row.requested_states & move.requested_states
        ]
        yield Arrow(move.state.name, move.next_state.name, _heartbeat(move, before))
    for state, next_state in EXPIRY_TRANSITIONS.items():
        yield Arrow(state.name, next_state.name, "session expires")


def _heartbeat(move: Transition, before: list[Transition]) -> str:
    parts = []
    if move.requested_states != frozenset(RequestedState):
        parts.append(
            "wants to "
            + " or ".join(requested.value for requested in RequestedState if requested in move.requested_states)
        )
    if move.guard is not Guard.ALWAYS:
        parts.append(f"if {move.guard.value}")
    parts += [f"unless {row.guard.value}" for row in before if row.guard is not Guard.ALWAYS]
    return ", ".join(parts)


def migration_driver() -> Iterator[Arrow]:
    for state, moves in states.TRANSITIONS.items():
        for trigger, next_state in moves.items():
            yield Arrow(state.name, next_state.name, trigger.value)


def quorum_role() -> Iterator[Arrow]:
    for role, following in roles.TRANSITIONS.items():
        for next_role in roles.Role:
            if next_role in following:
                yield Arrow(role.name, next_role.name, roles.CAUSES[next_role])


def consumer_group() -> Iterator[Arrow]:
    for (state, event), next_state in group.TRANSITIONS.items():
        yield Arrow(state.name, next_state.name, event.name.lower().replace("_", " "))


def transactional_id() -> Iterator[Arrow]:
    for state, moves in transaction.TRANSITIONS.items():
        for event, next_state in moves.items():
            yield Arrow(state.name, next_state.name, event.name.lower().replace("_", " "))


MACHINES: Final[dict[str, tuple[type[Enum], Callable[[], Iterator[Arrow]]]]] = {
    "broker life": (BrokerControlState, broker_life),
    "migration driver": (states.MigrationDriverState, migration_driver),
    "quorum role": (roles.Role, quorum_role),
    "consumer group": (group.GroupState, consumer_group),
    "transactional id": (transaction.State, transactional_id),
}


def diagram(names: list[str], arrows: list[Arrow]) -> str:
    """Return a Mermaid state diagram that starts at `names[0]`, without transitions from a state to itself."""
    arrows = [arrow for arrow in arrows if arrow.source != arrow.target]
    lines = [f"    [*] --> {names[0]}"]
    for source, target, label in arrows:
        sources = [arrow.source for arrow in arrows if arrow[1:] == (target, label)]
        if len(sources) >= SHARED_MIN:
            others = [name for name in names if name not in (*sources, target)]
            source = "_".join(["any_but", *others] if others else ["any_other"])
            title = f"any but {', '.join(others)}" if others else "any other"
            lines.append(f'    state "{title}" as {source}')
        lines.append(f"    {source} --> {target}: {label}")
    return "\n".join(["```mermaid", "stateDiagram-v2", *dict.fromkeys(lines), "```"])


def render(page: str) -> str:
    """Return the page with current state diagrams. Exit if the page lacks a table row for some state."""
    for title, (machine, arrows) in MACHINES.items():
        names = [state.name for state in machine]
        if missing := [name for name in names if f"| {name} |" not in page]:
            raise SystemExit(f"{PAGE.name} has no row that explains {', '.join(missing)} ({title})")
        page = page_parts.put(page, f"diagram: {title}", diagram(names, list(arrows())))
    return page
