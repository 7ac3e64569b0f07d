"""Writes the rule that each conformance case tests into docs/conformance/rules/.

conformance_topics.toml defines the pages and their sections.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft.conformance.case import Case, Level
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.commands import command
from pykraft.conformance.matrix import escape_markdown
from pykraft.conformance.report import Verdict, releases, result
from pykraft.core.controller.releases import RELEASES

DIRECTORY: Final = Path(__file__).parents[2] / "docs" / "conformance" / "rules"
TOPICS: Final = Path(__file__).with_name("conformance_topics.toml")
GENERATED: Final = "<!-- `tools/generate` generates this page: do not edit it. -->"
_LITERAL: Final = re.compile(r"(\b[A-Z]+(?:_[A-Z]+)+\b|\b__\w+|(?<![\w.])[a-z]{2,}(?:\.[a-z]+)+\b|(?<!\S)/[a-z_/-]+)")
"""Matches the error names, internal topics, settings and znode paths that are formatted as code."""
_KAFKA_NAME: Final = re.compile(r"(?!KIP-|KAFKA-)[\w.$]+")

INDEX: Final = """# The rules of the KRaft protocol

Kafka's message schemas define the bytes between brokers and controllers, but not what either side has to do. These pages
state that behaviour as {count} rules. Each rule is a case of the [conformance suite](../../conformance.md), and the
[results](../README.md) show where Apache Kafka's own releases depart from them. The rules are derived from Kafka's source
and KIPs, and are not a document of the Apache Kafka project.

To write a broker, read [its pages](#broker) from top to bottom; those of the controller tell you what it can rely on. To
write a controller, begin with [the wire protocol](controller-protocol.md).

{parts}

## How to read a rule

| part | meaning |
|---|---|
| MUST, SHOULD, KAFKA | its [level](../../reference/conformance.md#levels); a *should* in a MUST rule only warns |
| releases | the Kafka releases to which the rule applies, unless that is all from 3.4 on |
| source | the class and method of Kafka that has or tests the behaviour, or the KIP |
| command | tests one rule. It stands at the top of the page, and at each rule that needs other options. Replace `HOST:PORT` with your controller's or ZooKeeper's address, `START_COMMAND` with what [starts your broker](../../conformance.md#test-a-broker), `COMMAND` with what restarts your controller, and the value of `--release` with the release that you replace. |

Names such as BrokerEpoch are fields of Kafka's [message schemas](../../library.md#protocol-messages), and names such as `NOT_CONTROLLER` are
its error codes. A *top-level* error is that of the whole response, not of a topic or partition in it.
"""  # noqa: E501


class Topic(msgspec.Struct, forbid_unknown_fields=True):
    """A section of a page of conformance rules: a group of cases and its introduction.

    `first` has the numbers of the cases to list first within their requirement level.
    """

    id: str
    title: str
    about: str
    first: list[int] = []


class Page(msgspec.Struct, forbid_unknown_fields=True):
    """A page of conformance rules. `part` says whether it is for authors of controllers or of brokers."""

    name: str
    part: str
    title: str
    about: str
    group: list[Topic]


def pages() -> dict[str, str]:
    """Return the Markdown of each page of conformance rules, by file name.

    Exits unless conformance_topics.toml lists every group of cases exactly once, and no unknown group.
    """
    planned = msgspec.toml.decode(TOPICS.read_bytes(), type=dict[str, list[Page]])["page"]
    cases = {group.id: group.cases for group in all_groups()}
    listed = [topic.id for page in planned for topic in page.group]
    if wrong := [id_ for id_ in {*listed, *cases} if listed.count(id_) != 1 or id_ not in cases]:
        raise SystemExit(f"{TOPICS.name} must have each group of cases once, and no other: {', '.join(sorted(wrong))}")
    texts = {f"{page.name}.md": "\n\n".join(_page(page, cases)) + "\n" for page in planned}
    parts = ("\n".join(_part(part, planned, cases)) for part in dict.fromkeys(page.part for page in planned))
    texts["README.md"] = INDEX.format(count=sum(map(len, cases.values())), parts="\n\n".join(parts))
    return {name: f"{text}\n{GENERATED}\n" for name, text in texts.items()}


def _part(part: str, planned: Sequence[Page], cases: dict[str, list[Case[Any]]]) -> Iterator[str]:
    yield from (f"## {part}", "", "| page | topics | rules |", "|---|---|--:|")
    for page in (each for each in planned if each.part == part):
        count = sum(len(cases[topic.id]) for topic in page.group)
        yield f"| [{page.title}]({page.name}.md) | {' · '.join(topic.title for topic in page.group)} | {count} |"


def _page(page: Page, cases: dict[str, list[Case[Any]]]) -> Iterator[str]:
    yield f"# {page.part}: {page.title}"
    ordered = [_in_reading_order(topic, cases[topic.id]) for topic in page.group]
    [(usual, _)] = Counter(_with_any_id(case) for each in ordered for case in each).most_common(1)
    yield f"{page.about} See also [how to read a rule](README.md#how-to-read-a-rule). This tests one rule:"
    yield f"```sh\n{usual}\n```"
    for topic, in_topic in zip(page.group, ordered, strict=True):
        yield from (f"## {topic.title}", topic.about)
        yield from (_rule(case, with_command=_with_any_id(case) != usual) for case in in_topic)


def _with_any_id(case: Case[Any]) -> str:
    return command(case).replace(case.id, "ID")


def _in_reading_order(topic: Topic, cases: Sequence[Case[Any]]) -> list[Case[Any]]:
    order = list(dict.fromkeys([*(f"{topic.id}-{each:02}" for each in topic.first), *sorted(c.id for c in cases)]))
    return sorted(cases, key=lambda case: (list(Level).index(case.level), order.index(case.id)))


def _rule(case: Case[Any], *, with_command: bool) -> str:
    pieces = _LITERAL.split(case.rule)
    sentence = "".join(f"`{each}`" if index % 2 else escape_markdown(each) for index, each in enumerate(pieces))
    sources = (
        f"`{each}`" if _KAFKA_NAME.fullmatch(each) else escape_markdown(each) for each in case.source.split("; ")
    )
    facts = [f"[{case.id}](#{case.id})", f"**{case.level}**", ", ".join(sources)]
    if (case.since, case.until) != (RELEASES[0], None):
        facts.insert(2, releases(result(case, Verdict.SKIP)))
    own_command = f"<br>\n`{command(case)}`" if with_command else ""
    start = f'<div class="rule" id="{case.id}" markdown>'
    return "\n\n".join((start, sentence, f"<small>{' · '.join(facts)}{own_command}</small>", "</div>"))
