"""Renders the list of diagnosed problems at the top of the web UI's cluster page."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.common.wording import and_more, counted
from pykraft.toolkit.log.diagnosis.problems import KINDS, PAST, PROBLEM, RISK, Problem
from pykraft.toolkit.log.diagnosis.report import Diagnosis
from pykraft.toolkit.ui.address import ClusterAddress
from pykraft.toolkit.ui.elements import Element, Node, e, shortened, with_code
from pykraft.toolkit.ui.paging import SERVED

PROBLEMS_MAX: Final = 20
TOPICS_MAX: Final = 4
"""The most topics that are named for one problem."""
PARTITIONS_MAX: Final = 2
"""The most partitions of a topic that are named individually. With more, only their count is shown."""
NAME_MAX: Final = 60
TEXT_MAX: Final = 500
REPAIR_MAX: Final = 2_000
"""Only names from the log can make a repair longer. Half of a repair could do harm."""
_LABELS: Final = {RISK: "Risk: ", PAST: "Over: "}


def diagnosis(found: Diagnosis, address: ClusterAddress, note: str | None = None) -> Element:
    """Render a cluster's diagnosed problems, worst first, with links to partition and broker histories.

    `note` says which part of the log the page leaves out.
    """
    remark = None if note is None else e("small", *with_code(f" {note}."))
    problems = found.of_level(PROBLEM)
    title = found.verdict
    doubts = [e("small", e("bdi", f" In doubt: {shortened(each, REPAIR_MAX)}.")) for each in found.doubts]
    extent = f", {found.extent}" if found.extent else ""
    if found.lacks:
        head = e("p", e("b", title), f" {found.extent}. Not checked: {found.unchecked}.", *doubts, remark)
    elif problems:
        head = e("p", e("b", title), *_summary(problems), *doubts, remark)
    elif doubts:
        head = e("p", e("b", title), f" at this moment{extent}.", *doubts, remark)
    else:
        scope = " with these topics" if address.topic else ""
        text = f"{title}{scope} at this moment{extent}. Not checked: {found.unchecked}."
        head = e("p", text, remark, title=f"Checked: {found.checked}.", class_="healthy")
    if not (shown := found.summarized()) and not found.precaution:
        return head
    items = [
        e(
            "li",
            e("bdi", _LABELS.get(problem.kind.level, "") + shortened(problem.text(found.timestamp_ms), TEXT_MAX)),
            e("small", *_members(problem, address)) if problem.subjects[0].topic is not None else None,
            e("small", *with_code(shortened(problem.explanation.repair, REPAIR_MAX)), *_history(problem, address)),
            class_=problem.kind.tone or problem.kind.level,
        )
        for problem in shown[:PROBLEMS_MAX]
    ]
    if left := len(shown) - len(items):
        items.append(e("li", e("small", *with_code(f"{and_more(left)}; `pykraft log diagnose` prints all"))))
    first = e("small", f"Before any repair: {found.precaution}") if found.precaution else None
    return e("div", head, first, e("ul", *items, aria_label=title, tabindex=0), class_="problems")


def no_such_topic(address: ClusterAddress) -> Element:
    """Render what stands in the place of the diagnosis if the filter matches no topic."""
    return e("p", "No topic's name contains ", e("bdi", shortened(address.topic, NAME_MAX)), " at this moment.")


def _summary(problems: Sequence[Problem]) -> Iterator[Element]:
    """Yield a count of the affected brokers or partitions for each kind of problem, since the full list may not fit."""
    counts, nouns = Counter[str](), {each.explanation.kind: each.subjects[0].noun for each in problems}
    for problem in problems:
        counts[problem.explanation.kind] += len(problem.subjects)
    for kind, count in counts.items():
        # A partition has only its worst problem.
        is_rest = kind == "under-replicated" and not counts.keys().isdisjoint(("offline-partition", "under-min-isr"))
        noun = f"more {nouns[kind]}" if is_rest else nouns[kind]
        subject = "" if noun == "cluster" else counted(count, noun)
        yield e("span", f"{subject} {KINDS[kind].short}".strip(), class_=KINDS[kind].tone)


def _history(problem: Problem, address: ClusterAddress) -> Iterator[Node]:
    if (key := problem.subjects[0].broker) is not None:
        yield from (" ", e("a", f"History of broker {key}", href=address.of_broker(key), class_=SERVED))


def _members(problem: Problem, address: ClusterAddress) -> Iterator[Node]:
    topics, left = problem.topics(TOPICS_MAX)
    for topic, numbers in topics:
        name = shortened(topic, NAME_MAX)
        if not 0 < len(numbers) <= PARTITIONS_MAX:
            yield e("a", e("bdi", f"{name} ({len(numbers):,})" if numbers else name), href=address.of_topic(topic))
            continue
        for number in numbers:
            yield e("a", e("bdi", f"{name}-{number}"), href=address.of_topic(topic, number))
    if left:
        yield f"and {counted(left, 'more topic')}"
