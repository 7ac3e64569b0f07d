"""The diagnosis at the top of the cluster's page."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.answers.diagnosis import KINDS, Problem
from pykraft.answers.words import counted
from pykraft.ui.address import ClusterAddress
from pykraft.ui.elements import Element, Node, e, shortened

PROBLEMS_MAX: Final = 20
TOPICS_MAX: Final = 5
"""That are named for one problem."""
PARTITIONS_MAX: Final = 2
"""Of a topic that are named one by one."""
NAME_MAX: Final = 60
TEXT_MAX: Final = 500


def diagnosis(problems: Sequence[Problem], address: ClusterAddress) -> Element:
    """Return the problems, the worst first, with links to the stories of their partitions and brokers."""
    if not problems:
        return e("p", f"Nothing is wrong{' with these topics' * bool(address.topic)} at this moment.", class_="healthy")
    items = [
        e(
            "li",
            e("bdi", shortened(problem.text, TEXT_MAX), class_=KINDS[problem.kind]),
            e("small", *_members(problem, address), problem.repair),
        )
        for problem in problems[:PROBLEMS_MAX]
    ]
    if left := len(problems) - len(items):
        items.append(e("li", e("small", f"and {left:,} more; `pykraft log diagnose` prints all")))
    return e("ul", *items, class_="problems", aria_label=counted(len(problems), "problem"), tabindex=0)


def _members(problem: Problem, address: ClusterAddress) -> Iterator[Node]:
    topics = problem.topics()
    if not topics:
        key = problem.members[0].number
        yield e("a", f"Broker {key}", href=address.of_broker(key))
    for topic, numbers in topics[:TOPICS_MAX]:
        name = shortened(topic, NAME_MAX)
        if len(numbers) > PARTITIONS_MAX:
            yield e("a", e("bdi", f"{name} ({len(numbers):,})"), href=address.of_topic(topic))
            continue
        for number in numbers:
            yield e("a", e("bdi", f"{name}-{number}"), href=address.of_topic(topic, number))
    if len(topics) > TOPICS_MAX:
        yield f"and {counted(len(topics) - TOPICS_MAX, 'more topic')}. "
