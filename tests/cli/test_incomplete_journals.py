"""A journal with gaps, or a filter that matches nothing, gives no clean verdict."""

import json

import pytest

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from tests.support.command import started
from tests.support.in_process import run
from tests.support.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def journal(tmp_path_factory):
    path = tmp_path_factory.mktemp("journals") / "whole"
    with started("controller", "--listen", "127.0.0.1:0", "--data", path.with_name("data"), "--journal", path) as node:
        host, _, port = node.ready["listener"].rpartition(":")
        broker = SimulatedBroker(2, node.ready["cluster_id"], (host, int(port)), fetches=False)
        with running([broker]):
            until(lambda: broker.epoch >= 0, "the broker is registered", deadline_s=30)
    return path


@pytest.mark.parametrize("command", ["show", "stats", "view", "diff"])
@pytest.mark.parametrize("words", ["--broker 77", "--api CreateAcls", "--from 2999-01-01", "--broker 77 --error any"])
def test_a_filter_that_matches_no_request_is_an_error(journal, tmp_path, command, words):
    more = {"diff": [journal], "view": ["--export", tmp_path / "page.html"]}.get(command, [])
    assert run("journal", command, "--broker", 2, journal, *more).code == 0
    assert run("journal", command, *words.split(), journal, *more) == (2, "")


@pytest.mark.parametrize("words", ["--broker 2 --broker 77", "--error POLICY_VIOLATION"])
def test_diff_needs_a_match_for_each_filter_and_show_does_not(journal, words):
    assert run("journal", "diff", *words.split(), journal, journal).code == 2
    assert run("journal", "show", *words.split(), journal).code == 0


GAPS = {
    "damaged": lambda lines: [*lines, lines[1][:30]],
    "left out": lambda lines: [*lines, json.dumps({"type": "left_out", "requests": 3})],
    "no requests": lambda lines: lines[:1],
}


@pytest.mark.parametrize("gap", GAPS)
def test_a_journal_that_lacks_entries_is_neither_equal_nor_free_of_an_error(journal, tmp_path, gap):
    (cut := tmp_path / "cut").write_text("\n".join(GAPS[gap](journal.read_text().splitlines())) + "\n")
    assert run("journal", "diff", cut, cut).code == 2
    assert run("journal", "show", "--error", "POLICY_VIOLATION", cut).code == 2
    assert run("journal", "view", cut, "--export", tmp_path / "page.html").code == 2
    with pykraft.testing.controller() as controller:
        assert run("journal", "replay", "--api", "ApiVersions", "--to", controller.address, cut).code == 2


def test_a_replay_that_sends_nothing_does_not_pass(journal):
    with pykraft.testing.controller() as controller:
        assert run("journal", "replay", "--broker", 77, "--to", controller.address, journal).code == 2
