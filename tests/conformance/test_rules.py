"""The pages in docs/conformance/rules/ are up to date, and list every rule with a command that tests it."""

import re
import shlex

import pytest

from pykraft.cli.completion import load_all
from pykraft.cli.conformance.common import selection
from pykraft.cli.main import make_parser
from pykraft.conformance.broker.lost_roles import TABLE
from pykraft.conformance.case import Group
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.commands import command
from tools.generators import conformance_rules
from tools.generators.conformance_rules import DIRECTORY, pages

CASES = [case for group in all_groups() for case in group]


def test_the_generated_rule_pages_are_up_to_date():
    stored = {path.name: path.read_text("utf-8") for path in DIRECTORY.iterdir()}
    assert stored == pages(), "run tools/generate"


def test_the_rule_pages_document_every_case_exactly_once_with_its_details():
    pages_now = pages().values()
    blocks = re.findall(r'<div class="rule" id="(.+?)" markdown>(.+?)</div>', "".join(pages_now), re.DOTALL)
    assert sorted(id_ for id_, _ in blocks) == sorted(case.id for case in CASES)
    texts = {id_: re.sub(r"[`\\]", "", text) for id_, text in blocks}
    for case in CASES:
        facts = [case.rule, case.level, *case.source.split("; ")]
        if str(case.since) != "3.4" or case.until is not None:
            facts.append(f"Kafka {case.since}")
        assert [each for each in facts if each not in texts[case.id]] == [], case.id
        [page] = (text for text in pages_now if f'id="{case.id}"' in text)
        assert command(case) in texts[case.id] or command(case).replace(case.id, "ID") + "\n" in page, case.id


def test_each_cell_in_the_table_of_lost_roles_names_an_existing_case():
    assert {id_ for _, *ids in TABLE for id_ in ids if id_} <= {case.id for case in CASES}


def test_page_generation_fails_for_a_case_group_missing_from_conformance_topics_toml(monkeypatch):
    monkeypatch.setattr(conformance_rules, "all_groups", lambda: [*all_groups(), Group("C-NEW", "new")])
    with pytest.raises(SystemExit, match=r"conformance_topics\.toml must have each group .*: C-NEW$"):
        pages()


@pytest.mark.integration
def test_the_command_documented_for_each_rule_selects_its_case_with_all_required_flags():
    parser, groups = make_parser(["conformance"]), all_groups()
    load_all(parser)
    for case in CASES:
        options = parser.parse_args(shlex.split(command(case).replace("HOST:PORT", "127.0.0.1:9093"))[1:])
        selected = selection(options, groups)
        assert selected.run == [case.id]
        assert selected.missing(case, selected.release or case.since) is None, case.id
        assert getattr(options, "mode", None) == {"C": None, "B": "kraft", "Z": "zookeeper"}[case.id[0]]
