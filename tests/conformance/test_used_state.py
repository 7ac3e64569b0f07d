"""Nightly tests that run the controller and migration conformance cases after six leader restarts.

With one voter and with three, no case may fail and more than 90% must pass rather than be skipped.
"""

from functools import partial

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import Option
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance.controller_runs import RELEASE
from tests.conformance.migration_runs import migrating, run_cases

RESTARTS = 6
TIMEOUT_S = 15.0
TIMED = "C-TIM-04"
"""The id of a conformance case that is skipped here: it measures election time, which grows on a loaded machine."""

pytestmark = [pytest.mark.nightly, pytest.mark.expiry, pytest.mark.parametrize("voters", [1, 3])]


def restart_leader(quorum):
    quorum.leader.restart()


def assert_all_pass(results):
    wrong = [line for each in results if each.verdict not in (Verdict.PASS, Verdict.SKIP) for line in details(each, "")]
    assert not wrong, "\n".join(wrong)
    assert sum(each.verdict is Verdict.PASS for each in results) > 0.9 * len(results)


def test_the_controller_cases_pass_after_repeated_restarts(voters):
    async def run_them():
        addresses = [node.address for node in quorum.controllers.values()]
        restart = partial(trio.to_thread.run_sync, restart_leader, quorum)
        settings = Settings(addresses, release=RELEASE, timeout_s=TIMEOUT_S, restart=restart, histories_fail_over=True)
        allowed = [Option.DISRUPTIVE, Option.RESTART_COMMAND]
        selection = Selection(skip=["C-MIG", TIMED], release=RELEASE, strict=True, allowed=allowed)
        return await run(groups(), await Controller.find(settings), selection)

    with pykraft.testing.quorum(voters, release=str(RELEASE), seed=2) as quorum:
        for _ in range(RESTARTS):
            restart_leader(quorum)
        assert_all_pass(trio.run(run_them))


def test_the_migration_cases_pass_after_repeated_restarts(voters):
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, RELEASE, partial(pykraft.testing.quorum, voters)) as quorum:
        for _ in range(RESTARTS):
            restart_leader(quorum)
        assert_all_pass(run_cases(quorum, zookeeper, RELEASE, ["C-MIG"], TIMEOUT_S))
