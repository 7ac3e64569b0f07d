"""The cases about migrations from ZooKeeper pass on pykraft, and each fails with its mutant."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from typing import Final

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import Case, Option
from pykraft.conformance.controller.migration import GROUP
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.controller.releases import Release
from pykraft.faults.kinds import ON
from pykraft.protocol.api import ApiKey
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import Create, ZooKeeperPort
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import declared_versions, listing

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
RELEASE: Final = Release(3, 9)
RESPONSE_TIMEOUT_S: Final = 5.0
MUTANT_TIMEOUT_S: Final = 0.2

pytestmark = pytest.mark.integration


@contextmanager
def migrating(zookeeper: FakeZooKeeper, release: Release) -> Iterator[pykraft.testing.Controller]:
    """A controller that migrates from it; it starts once ZooKeeper has the id of the cluster."""

    async def fill() -> None:
        cluster_id = json.dumps({"version": "1", "id": CLUSTER_ID}).encode()
        await zookeeper.connect().multi([Create("/cluster", None), Create("/cluster/id", cluster_id)])

    trio.run(fill)
    with pykraft.testing.controller(release=str(release), zookeeper=zookeeper, seed=2) as c:  # The suite has seed 1.
        yield c


def run_cases(
    c: pykraft.testing.Controller,
    zookeeper: FakeZooKeeper,
    release: Release,
    chosen: Sequence[str],
    timeout_s: float,
) -> list[Result]:
    """The results of some cases."""

    @asynccontextmanager
    async def connected() -> AsyncIterator[ZooKeeperPort]:
        yield zookeeper.connect()

    async def run_them() -> list[Result]:
        settings = Settings(
            [c.address], cluster_id=c.cluster_id, like_kafka=release, seed=1, timeout_s=timeout_s, quiet_s=0.1,
            zookeeper=connected,
        )  # fmt: skip
        selection = Selection(run=chosen, like_kafka=release, strict=True, allowed=[Option.ZOOKEEPER])
        return await run([GROUP], await Controller.find(settings), selection)

    return trio.run(run_them)


@pytest.mark.parametrize("release", [RELEASE, Release(3, 4)], ids=str)
def test_pykraft_passes(release: Release) -> None:
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, release) as c:
        results = run_cases(c, zookeeper, release, ["C-MIG"], RESPONSE_TIMEOUT_S)
    wrong = [line for each in results if each.verdict not in (Verdict.PASS, Verdict.SKIP) for line in details(each, "")]
    assert not wrong, "\n".join(wrong)
    assert any(each.verdict is Verdict.PASS for each in results)


@pytest.mark.parametrize("hidden", [None, ApiKey.DELETE_TOPICS, ApiKey.BROKER_HEARTBEAT], ids=str)
def test_the_declared_apis_are_enough_and_a_missing_one_only_skips(hidden) -> None:
    zookeeper, listed = FakeZooKeeper(), {}
    for case in GROUP:
        for key, versions in declared_versions(case, RELEASE, oldest=True).items():
            listed[key] = max(versions, listed.get(key, versions))
    listed.pop(hidden, None)
    with migrating(zookeeper, RELEASE) as c, listing(c, listed):
        results = run_cases(c, zookeeper, RELEASE, ["C-MIG"], RESPONSE_TIMEOUT_S)
    needing = {case.id for case in GROUP if any(need.key == hidden for need in case.apis)}
    assert {each.id: each.verdict for each in results} == {
        case.id: Verdict.SKIP if case.id in needing else Verdict.PASS for case in GROUP
    }


def with_mutant(case: Case[Controller], timeout_s: float) -> Result:
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, RELEASE) as c:
        ON.make(c.rules, {**case.mutant, "optional": True})
        (result,) = run_cases(c, zookeeper, RELEASE, [case.id], timeout_s)
    return result


@pytest.mark.parametrize("case", list(GROUP), ids=lambda case: case.id)
def test_the_mutant_is_found(case: Case[Controller]) -> None:
    result = with_mutant(case, MUTANT_TIMEOUT_S)
    if unrelated_to(case.mutant, result):  # On a loaded machine, the short timeout may be to blame.
        result = with_mutant(case, RESPONSE_TIMEOUT_S)
    assert not (problem := unrelated_to(case.mutant, result)), "\n".join([problem, *details(result, "")])
