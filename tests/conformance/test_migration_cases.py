"""The cases about migrations from ZooKeeper pass on pykraft, and each fails with its mutant."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Final
from unittest.mock import patch

import pytest
import trio

import pykraft.testing
from pykraft.conformance.abilities import abilities
from pykraft.conformance.case import Case, Mutant, Option, defect
from pykraft.conformance.controller.migration import GROUP, steps
from pykraft.conformance.controller.migration import run as migration_run
from pykraft.conformance.controller.migration.mutants import miscopies, omits
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.controller.releases import Release
from pykraft.faults.kinds import ON
from pykraft.protocol.api import ApiKey
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.small_cluster import TOPICS, small_zookeeper
from pykraft.zookeeper.ops import get_children
from pykraft.zookeeper.port import Create, ZooKeeperPort
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import declared_versions, listing
from tests.conformance.migration_defects import AS_RULES, patched
from tools.conformance_matrix import MIGRATION_SETTINGS

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
RELEASE: Final = Release(3, 9)
RESPONSE_TIMEOUT_S: Final = 15.0
QUICK: Final = 0.6, 0.4
PATIENT: Final = 20.0, 5.0
"""The seconds for which a case with a mutant waits for something to happen, and to see that nothing happens."""
TAKEOVER: Final = ("C-MIG-02", "C-MIG-01", "C-MIG-06", "C-MIG-07")

pytestmark = pytest.mark.integration
PARTIAL_MUTANTS: Final = {
    "C-MIG-14": miscopies("PartitionRecord", partition_epoch=1),
    "C-MIG-17": defect("copies_configs_of_one_topic"),
    "C-MIG-35": defect("writes_all_replicas_as_isr"),
    "C-MIG-37": omits("SetData .*/partitions/[^0]/state"),
    "C-MIG-39": omits("Delete /config/topics/(?!pykraft).*"),
    "C-MIG-42": omits("SetData /config/users/<default>/clients/.*"),
    "C-MIG-46": omits("SetData /kafka-acl-extended/.*"),
    "C-MIG-53": defect("deletes_without_fence"),
}
"""Each breaks its rule only for some data."""


@contextmanager
def migrating(zookeeper: FakeZooKeeper, release: Release, **other_settings) -> Iterator[pykraft.testing.Controller]:
    """A controller that migrates from it; it starts once ZooKeeper has the id of the cluster."""

    async def fill() -> None:
        cluster_id = json.dumps({"version": "1", "id": CLUSTER_ID}).encode()
        await zookeeper.connect().multi([Create("/cluster", None), Create("/cluster/id", cluster_id)])

    trio.run(fill)
    settings = {name.replace(".", "_"): value for name, value in MIGRATION_SETTINGS.items()} | other_settings
    # The suite has seed 1.
    with pykraft.testing.controller(release=str(release), zookeeper=zookeeper, seed=2, **settings) as c:
        yield c


def run_cases(
    c: pykraft.testing.Controller,
    zookeeper: FakeZooKeeper,
    release: Release,
    chosen: Sequence[str],
    timeout_s: float,
    allowed: Sequence[Option] = (Option.ZOOKEEPER, Option.DISRUPTIVE),
) -> list[Result]:
    """The results of some cases."""

    @asynccontextmanager
    async def connected() -> AsyncIterator[ZooKeeperPort]:
        yield zookeeper.connect()

    async def run_them() -> list[Result]:
        selection = Selection(run=chosen, like_kafka=release, strict=True, allowed=allowed)
        settings = Settings(
            [c.address],
            cluster_id=c.cluster_id,
            like_kafka=release,
            seed=1,
            timeout_s=timeout_s,
            quiet_s=0.1,
            zookeeper=connected,
            restart=partial(trio.to_thread.run_sync, c.restart),
            is_selected=selection.allows,
        )
        return await run([GROUP], await Controller.find(settings), selection)

    return trio.run(run_them)


@pytest.mark.parametrize("release", [RELEASE, Release(3, 4)], ids=str)
def test_pykraft_passes(release: Release, monkeypatch) -> None:
    """No quota or ACL of the suite acts on the suite: it is no super user, and no time passes for its quotas."""
    draw, zookeeper = ControllerMutationQuotas.draw, FakeZooKeeper()
    monkeypatch.setattr(
        ControllerMutationQuotas,
        "draw",
        lambda quotas, key, partitions, _, strict: draw(quotas, key, partitions, 10**12, strict=strict),
    )
    with migrating(zookeeper, release, super_users="User:admin", allow_everyone_if_no_acl_found=True) as c:
        results = run_cases(c, zookeeper, release, ["C-MIG"], RESPONSE_TIMEOUT_S)
        quotas = c.read(lambda image: {entity: dict(values) for entity, values in image.client_quotas.items()})
    of_defaults = [values for entity, values in quotas.items() if all(name is None for _, name in entity)]
    assert [values for values in of_defaults if min(values.values()) < 10**9] == []
    wrong = [line for each in results if each.verdict not in (Verdict.PASS, Verdict.SKIP) for line in details(each, "")]
    assert not wrong, "\n".join(wrong)
    passed = [each.id for each in results if each.verdict is Verdict.PASS]
    assert passed == [case.id for case in GROUP if case.applies_to(release)]
    if release == RELEASE:
        assert [each.reason for each in results if each.reason] == [], "a part of the set-up was left out"


@pytest.mark.parametrize(
    "hidden", [pytest.param(None, marks=pytest.mark.nightly), ApiKey.DELETE_TOPICS, ApiKey.BROKER_HEARTBEAT], ids=str
)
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


def with_mutant(mutant: Mutant, ids: Sequence[str], timeout_s: float, quiet_s: float) -> list[Result]:
    """Run the takeover and these cases. Only their own waits, which a mutant makes expire, have the given lengths."""

    def hurried(step):
        async def check(migration):
            controller = migration.controller
            with (
                patch.object(migration_run, "STEP_TIMEOUT_FACTOR", timeout_s / RESPONSE_TIMEOUT_S),
                patch.object(migration, "has_failed", False),
                patch.object(migration_run, "QUIET_PERIODS", quiet_s / controller.settings.quiet_s),
            ):
                await step.check(migration)

        return step._replace(check=check) if step.case.id in ids else step

    mutant = AS_RULES.get(mutant.get("defect"), mutant)
    takeover = [next(each for each in steps.STEPS if each.case.id == id_) for id_ in TAKEOVER]
    chosen = [hurried(each) for each in steps.STEPS if each in takeover or each.case.id in ids]
    while chosen[-1].case.id not in ids:
        chosen.pop()
    zookeeper = FakeZooKeeper()
    with (
        patched(mutant),
        patch.object(steps, "STEPS", chosen),
        patch.object(migration_run, "QUIET_PERIODS", 0),
        migrating(zookeeper, RELEASE) as c,
    ):
        if callable(mutant.get("change")):
            c.on(**mutant, optional=True)
        elif "api" in mutant:
            ON.make(c.rules, {**mutant, "optional": True})
        return run_cases(c, zookeeper, RELEASE, ids, RESPONSE_TIMEOUT_S)


@pytest.mark.parametrize(
    ("case_id", "mutant"),
    [pytest.param(case.id, case.mutant, id=case.id) for case in GROUP]
    + [pytest.param(id_, mutant, id=f"{id_}-partial") for id_, mutant in PARTIAL_MUTANTS.items()],
)
def test_the_mutant_is_found(case_id: str, mutant: Mutant) -> None:
    (result,) = with_mutant(mutant, [case_id], *QUICK)
    if unrelated_to(mutant, result):  # On a loaded machine, the short waits may be to blame.
        (result,) = with_mutant(mutant, [case_id], *PATIENT)
    assert not (problem := unrelated_to(mutant, result)), "\n".join([problem, *details(result, "")])


@pytest.mark.nightly
@pytest.mark.parametrize("case", list(GROUP), ids=lambda case: case.id)
def test_a_case_passes_alone_without_its_mutant(case: Case[Controller]) -> None:
    (result,) = with_mutant({}, [case.id], PATIENT[0], QUICK[1])
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))


@pytest.mark.parametrize("error", [None, "UNKNOWN_SERVER_ERROR"])
def test_the_acls_of_the_cluster_are_deleted_at_the_end_or_the_user_is_warned(error, caplog):
    zookeeper = FakeZooKeeper()
    chosen = [each for each in steps.STEPS if each.case.id in ("C-MIG-01", "C-MIG-06", "C-MIG-21", "C-MIG-45")]
    with patch.object(steps, "STEPS", chosen), migrating(zookeeper, RELEASE) as c:
        if error:
            c.on("DeleteAcls", error=error, times=None)
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-45"], RESPONSE_TIMEOUT_S)
        left = c.read(lambda image: {a.principal for a in image.acls.values() if a.resource_name == "kafka-cluster"})
    assert result.verdict is Verdict.PASS
    assert left == ({"User:*", "User:secured", "User:granted"} if error else set())
    assert ("allows User:* all operations" in caplog.text) == bool(error)


def test_no_election_is_forced_for_a_case_that_is_not_selected():
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, RELEASE) as c:
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-06"], RESPONSE_TIMEOUT_S)
        assert (result.verdict, [each for each in c.journal if each.api == "Vote"]) == (Verdict.PASS, [])


def test_without_disruptive_no_election_is_forced_and_the_ability_is_not_claimed():
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, RELEASE) as c:
        results = run_cases(c, zookeeper, RELEASE, ["C-MIG"], RESPONSE_TIMEOUT_S, [Option.ZOOKEEPER])
        assert not any(each.api == "Vote" for each in c.journal)
    others = {each.id: (each.verdict, each.reason) for each in results if each.verdict is not Verdict.PASS}
    assert others == {f"C-MIG-{number}": (Verdict.SKIP, "--disruptive") for number in range(52, 57)}
    assert {each.name: each.works for each in abilities(results)}["migrate from ZooKeeper"] is None


def test_a_zookeeper_that_holds_a_cluster_is_left_alone():
    zookeeper = small_zookeeper()
    with pykraft.testing.controller(release=str(RELEASE), zookeeper=zookeeper) as c:
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-56"], RESPONSE_TIMEOUT_S)
    assert result.verdict is Verdict.FAIL
    assert "--zookeeper" in result.cause
    assert sorted(trio.run(get_children, zookeeper.connect(), "/brokers/topics")) == sorted(TOPICS)


def test_a_controller_without_dual_writes_cannot_migrate():
    results = with_mutant(defect("never_writes"), ["C-MIG-35", "C-MIG-40", "C-MIG-45"], *QUICK)
    assert {each.verdict for each in results} == {Verdict.FAIL}
    assert {each.name: each.works for each in abilities(results)} == {
        "migrate from ZooKeeper": False,
        "migrate ACLs": False,
    }
