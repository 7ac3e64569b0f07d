"""The diagnosis at the top of the cluster's page."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.log_tools.diagnosis import KINDS, Problem
from pykraft.log_tools.formatting import counted
from pykraft.ui.address import ClusterAddress
from pykraft.ui.elements import Element, Node, e, shortened

PROBLEMS_MAX: Final = 20
TOPICS_MAX: Final = 4
"""That are named for one problem."""
PARTITIONS_MAX: Final = 2
"""Of a topic that are named one by one."""
NAME_MAX: Final = 60
TEXT_MAX: Final = 500
_SHORT: Final = {
    "offline-partition": "offline", "unclean-election": "unclean", "fenced-broker": "fenced",
    "flapping-broker": "flapping", "under-min-isr": "under min ISR", "under-replicated": "under-replicated",
    "stuck-reassignment": "reassigning",
}  # fmt: skip


def diagnosis(problems: Sequence[Problem], address: ClusterAddress) -> Element:
    """Return the problems, the worst first, with links to the stories of their partitions and brokers."""
    if not problems:
        return e("p", f"Nothing is wrong{' with these topics' * bool(address.topic)} at this moment.", class_="healthy")
    items = [
        e(
            "li",
            e("bdi", shortened(problem.text, TEXT_MAX)),
            e("small", *_members(problem, address)) if problem.members[0].topic is not None else None,
            e("small", *_with_code(problem.repair), *_story(problem, address)),
            class_=KINDS[problem.kind],
        )
        for problem in problems[:PROBLEMS_MAX]
    ]
    if left := len(problems) - len(items):
        items.append(e("li", e("small", *_with_code(f"and {left:,} more; `pykraft log diagnose` prints all"))))
    title = counted(len(problems), "problem")
    head = e("p", e("b", title), *_summary(problems))
    return e("div", head, e("ul", *items, aria_label=title, tabindex=0), class_="problems")


def _summary(problems: Sequence[Problem]) -> Iterator[Element]:
    """Count the partitions or brokers of each kind, since the list may be longer than its place."""
    counts = Counter[str]()
    for problem in problems:
        counts[problem.kind] += len(problem.members)
    for kind, count in counts.items():
        # A partition has only its worst problem.
        is_rest = kind == "under-replicated" and not counts.keys().isdisjoint(("offline-partition", "under-min-isr"))
        subject = counted(count, "broker") if kind.endswith("-broker") else f"{count:,}{' more' * is_rest}"
        yield e("span", f"{subject} {_SHORT[kind]}", class_=KINDS[kind])


def _with_code(text: str) -> Iterator[Node]:
    for at, part in enumerate(text.split("`")):
        yield e("code", part) if at % 2 else part


def _story(problem: Problem, address: ClusterAddress) -> Iterator[Node]:
    topic, key, _ = problem.members[0]
    if topic is None:
        yield from (" ", e("a", f"Story of broker {key}", href=address.of_broker(key)))


def _members(problem: Problem, address: ClusterAddress) -> Iterator[Node]:
    topics = problem.topics()
    for topic, numbers in topics[:TOPICS_MAX]:
        name = shortened(topic, NAME_MAX)
        if len(numbers) > PARTITIONS_MAX:
            yield e("a", e("bdi", f"{name} ({len(numbers):,})"), href=address.of_topic(topic))
            continue
        for number in numbers:
            yield e("a", e("bdi", f"{name}-{number}"), href=address.of_topic(topic, number))
    if len(topics) > TOPICS_MAX:
        yield f"and {counted(len(topics) - TOPICS_MAX, 'more topic')}"
