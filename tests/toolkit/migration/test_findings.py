"""Tests the ids of preflight findings, and how an operator accepts a finding by its id."""

import shlex
import tomllib

from pykraft.toolkit.migration.findings import Acceptances, Severity, blocker, blockers, finding_id, warning


def test_a_finding_id_consists_of_its_check_and_its_subject():
    assert blocker("broken-znode", "/config/topics/a", "p", "r").id == "broken-znode:/config/topics/a"
    assert warning("missing", "broker 4", "p", "r", about="log.dirs").id == "missing:broker-4:log.dirs"
    assert blocker("topic-without-id", ["b", "a"], "p", "r").id == "topic-without-id:a,b"


def test_a_finding_id_for_many_subjects_depends_on_each_name_but_not_on_their_order():
    names = [f"orders-{number}" for number in range(100)]
    id_ = finding_id("offline", *names)
    assert id_.startswith("offline:orders-0+99.")
    assert finding_id("offline", *reversed(names)) == id_
    assert finding_id("offline", *names[:-1], "other") != id_


def test_a_finding_id_needs_no_escaping_in_a_shell_or_toml():
    id_ = finding_id("code", "/a$(b) \"c\" 'd'\\\x1b[31m\n\udc80é*")
    assert shlex.quote(id_) == id_
    assert tomllib.loads(f'accept = ["{id_}"]') == {"accept": [id_]}


def test_accepting_a_finding_id_unblocks_only_that_finding_and_unknown_ids_are_reported():
    found = [blocker("code", name, "p", "r") for name in ("a", "b")]
    accepted = Acceptances(["code:a", "code:typo"])
    result = accepted.apply(found)
    assert [finding.severity for finding in result] == [Severity.ACCEPTED, Severity.BLOCKER]
    assert blockers(result) == found[1:]
    assert [finding.subject for finding in accepted.unmatched()] == ["code:typo"]


def test_an_accepted_id_prefix_matches_only_at_a_colon_boundary():
    accepted = Acceptances(["code:orders"])
    assert [accepted.accepts(id_) for id_ in ("code:orders:3", "code:orders-eu", "code")] == [True, False, False]
