"""The ZooKeeper migration cases pass on pykraft, and each detects its mutant (an injected defect)."""

from collections.abc import Sequence
from contextlib import asynccontextmanager, contextmanager
from types import SimpleNamespace
from typing import Final
from unittest.mock import AsyncMock, patch

import pytest
import trio

import pykraft.testing
from pykraft.cli import main
from pykraft.cli.conformance import controller as controller_command
from pykraft.conformance.abilities import abilities
from pykraft.conformance.case import Case, Mutant, Option, defect
from pykraft.conformance.controller import renewals, target
from pykraft.conformance.controller.migration import fencing, steps
from pykraft.conformance.controller.migration import run as migration_run
from pykraft.conformance.controller.migration.mutants import miscopies, omits
from pykraft.conformance.controller.migration.steps import GROUP
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.terminal import details
from pykraft.core.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.core.controller.releases import Release
from pykraft.faults.kinds import ON
from pykraft.protocol.api import ApiKey
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH, TOPICS, small_zookeeper
from pykraft.zookeeper.ops import get_children, get_data
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import declared_versions, listing
from tests.conformance.migration_defects import AS_RULES, patched
from tests.conformance.migration_runs import migrating, run_cases

RELEASE: Final = Release(3, 9)
RESPONSE_TIMEOUT_S: Final = 15.0
QUICK: Final = 0.6, 0.4
QUICK_WITH_SESSIONS: Final = 2.0, 0.4
PATIENT: Final = 20.0, 5.0
"""The timeout for an expected event, and the time to watch for a forbidden one, both in seconds."""
DEFAULT_WAIT_S: Final = target.RESPONSE_TIMEOUT_S * migration_run.STEP_TIMEOUT_FACTOR
WITH_KRAFT_BROKER: Final = {"C-MIG-27", "C-MIG-28", "C-MIG-31", "C-MIG-33", "C-MIG-35", "C-MIG-37"}
"""The migration cases in which a KRaft broker's session expiry could be mistaken for the awaited event."""
TAKEOVER: Final = ("C-MIG-02", "C-MIG-01", "C-MIG-06", "C-MIG-07")

pytestmark = pytest.mark.integration
PARTIAL_MUTANTS: Final = {
    "C-MIG-14": miscopies("PartitionRecord", partition_epoch=1),
    "C-MIG-17": defect("copies_configs_of_one_topic"),
    "C-MIG-33": defect("lists_no_kraft_brokers"),
    "C-MIG-35": defect("writes_all_replicas_as_isr"),
    "C-MIG-37": omits("SetData .*/partitions/[^0]/state"),
    "C-MIG-39": omits("Delete /config/topics/(?!pykraft).*"),
    "C-MIG-42": omits("SetData /config/users/<default>/clients/.*"),
    "C-MIG-46": omits("SetData /kafka-acl-extended/.*"),
    "C-MIG-52": defect("lists_no_kraft_brokers_after_an_election"),
    "C-MIG-53": defect("deletes_without_fence"),
}
"""Mutants that break their case's rule only for some data, by case id."""


@pytest.mark.sample("3.9")
@pytest.mark.parametrize("release", [RELEASE, Release(3, 4)], ids=str)
def test_pykraft_passes_every_migration_case(release: Release, monkeypatch) -> None:
    """The quotas and ACLs that the suite creates must not block its later requests.

    The suite is not a super user here, and the mutation quota never refills.
    """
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


@pytest.mark.sample(every=2)
@pytest.mark.parametrize(
    "hidden", [pytest.param(None, marks=pytest.mark.nightly), ApiKey.DELETE_TOPICS, ApiKey.BROKER_HEARTBEAT], ids=str
)
def test_migration_cases_pass_with_only_their_declared_apis_and_are_skipped_if_one_is_missing(hidden) -> None:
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


def only_steps(ids, adapted=lambda step: step):
    """Return a patch that limits a migration run to the KRaft controller's takeover and the cases `ids`.

    Each step of those cases is replaced with `adapted(step)`.
    """
    takeover = [next(each for each in steps.STEPS if each.case.id == id_) for id_ in TAKEOVER]
    chosen = [each for each in steps.STEPS if each in takeover or each.case.id in ids]
    while chosen[-1].case.id not in ids:
        chosen.pop()
    return patch.object(steps, "STEPS", [adapted(each) if each.case.id in ids else each for each in chosen])


@contextmanager
def mutated(mutant, zookeeper, **settings):
    mutant = AS_RULES.get(mutant.get("defect"), mutant)
    with patched(mutant), migrating(zookeeper, RELEASE, **settings) as c:
        if callable(mutant.get("change")):
            c.on(**mutant, optional=True)
        elif "api" in mutant:
            ON.make(c.rules, {**mutant, "optional": True})
        yield c


def with_mutant(mutant: Mutant, ids: Sequence[str], timeout_s: float, quiet_s: float) -> list[Result]:
    """Run the migration cases `ids` against a controller with an injected defect, and return their results.

    `timeout_s` and `quiet_s` apply to those cases, which the defect makes time out, and not to the set-up. For cases in
    WITH_KRAFT_BROKER, the session timeout and the heartbeat interval are shortened in proportion.
    """

    def hurried(step):
        async def check(migration):
            controller = migration.controller
            with (
                patch.object(migration_run, "STEP_TIMEOUT_FACTOR", timeout_s / RESPONSE_TIMEOUT_S),
                patch.object(migration, "has_failed", False),
                patch.object(migration_run, "QUIET_PERIODS", quiet_s / controller.settings.quiet_s),
            ):
                await step.check(migration)

        return step._replace(check=check)

    zookeeper, settings, scale = FakeZooKeeper(), {}, 1
    if set(ids) <= WITH_KRAFT_BROKER:
        scale = timeout_s / DEFAULT_WAIT_S
        settings["broker_session_timeout_ms"] = round(target.SESSION_S * scale * 1000)
    with (
        # The mutant of C-MIG-10 also makes a wait of the takeover expire.
        only_steps([*ids, "C-MIG-07"] if "C-MIG-10" in ids else ids, hurried),
        patch.object(migration_run, "QUIET_PERIODS", 0),
        patch.object(renewals, "INTERVAL_S", renewals.INTERVAL_S * scale),
        mutated(mutant, zookeeper, **settings) as c,
    ):
        return run_cases(c, zookeeper, RELEASE, ids, RESPONSE_TIMEOUT_S)


each_mutant = pytest.mark.parametrize(
    ("case_id", "mutant"),
    [pytest.param(case.id, case.mutant, id=case.id) for case in GROUP]
    + [pytest.param(id_, mutant, id=f"{id_}-partial") for id_, mutant in PARTIAL_MUTANTS.items()],
)


@pytest.mark.sample("C-MIG-59", every=4)
@each_mutant
def test_each_migration_case_detects_an_injected_controller_defect(case_id: str, mutant: Mutant) -> None:
    (result,) = with_mutant(mutant, [case_id], *(QUICK_WITH_SESSIONS if case_id in WITH_KRAFT_BROKER else QUICK))
    if unrelated_to(mutant, result):  # On a loaded machine, the short waits may be to blame.
        (result,) = with_mutant(mutant, [case_id], *PATIENT)
    assert not (problem := unrelated_to(mutant, result)), "\n".join([problem, *details(result, "")])


@pytest.mark.nightly
@pytest.mark.expiry
@each_mutant
def test_each_migration_case_detects_an_injected_controller_defect_with_the_default_timeouts(case_id, mutant):
    zookeeper = FakeZooKeeper()
    with only_steps([case_id]), mutated(mutant, zookeeper) as c:
        (result,) = run_cases(
            c, zookeeper, RELEASE, [case_id], target.RESPONSE_TIMEOUT_S, quiet_s=target.QUIET_PERIOD_S
        )
    assert not (problem := unrelated_to(mutant, result)), "\n".join([problem, *details(result, "")])


def test_the_suite_detects_a_kraft_broker_missing_from_the_broker_list_even_if_its_session_expires(monkeypatch):
    monkeypatch.setattr(renewals, "INTERVAL_S", 3600)
    zookeeper = FakeZooKeeper()
    with (
        only_steps(["C-MIG-33"]),
        patch.object(migration_run, "QUIET_PERIODS", 0),
        mutated(defect("lists_no_kraft_brokers"), zookeeper, broker_session_timeout_ms=1500) as c,
    ):
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-33"], RESPONSE_TIMEOUT_S)
    assert result.verdict is Verdict.FAIL


def test_the_suite_detects_a_stale_offset_in_the_migration_znode_after_a_controller_election():
    ids, mutant = ["C-MIG-49", "C-MIG-52"], defect("keeps_first_offset_after_an_election")
    offset, _ = with_mutant(mutant, ids, *QUICK_WITH_SESSIONS)
    assert offset.verdict is Verdict.FAIL
    assert "kraft_metadata_offset" in "\n".join(details(offset, ""))


def test_the_takeover_case_passes_if_the_zookeeper_controller_epoch_rises_by_more_than_one():
    zookeeper = FakeZooKeeper()
    with only_steps(["C-MIG-06"]), migrating(zookeeper, RELEASE) as c:
        for _ in range(6):
            c.restart()
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-06"], RESPONSE_TIMEOUT_S)
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))
    assert int(trio.run(get_data, zookeeper.connect(), "/controller_epoch").data) > CONTROLLER_EPOCH + 1


def test_the_repeated_zookeeper_takeover_case_forces_failovers_until_a_voter_is_elected_twice(monkeypatch):
    """The election winners are scripted, because the winners of real elections are random."""
    quorum, winners = SimpleNamespace(leader_id=1, leader_epoch=1), [2, 3, 2, 1]

    async def fail_over(_):
        quorum.leader_id = winners.pop(0)

    monkeypatch.setattr(fencing, "_fail_over", fail_over)
    monkeypatch.setattr(fencing, "Mirror", lambda *_: AsyncMock())
    trio.run(fencing.claims_again, AsyncMock(controller=SimpleNamespace(quorum=quorum)))
    assert winners == [1]


@pytest.mark.nightly
@pytest.mark.parametrize("case", list(GROUP), ids=lambda case: case.id)
def test_each_migration_case_passes_when_run_alone_against_a_correct_controller(case: Case[Controller]) -> None:
    (result,) = with_mutant({}, [case.id], PATIENT[0], QUICK[1])
    assert result.verdict is Verdict.PASS, "\n".join(details(result, ""))


@pytest.mark.parametrize("error", [None, "UNKNOWN_SERVER_ERROR"])
def test_the_suite_deletes_its_cluster_acls_at_the_end_and_warns_if_that_fails(error, caplog):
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
    assert bool(trio.run(get_data, zookeeper.connect(), "/kafka-acl/Cluster/kafka-cluster")) == bool(error)


@pytest.mark.parametrize(("after", "is_warned"), [("C-MIG-01", True), ("C-MIG-21", False)])
def test_an_interrupted_run_deletes_its_wildcard_acl_or_warns_about_it(after, is_warned, caplog):
    async def interrupt(_):
        raise KeyboardInterrupt

    zookeeper = FakeZooKeeper()
    chosen = [next(each for each in steps.STEPS if each.case.id == id_) for id_ in ("C-MIG-01", "C-MIG-06", "C-MIG-21")]
    last = next(step for step in chosen if step.case.id == after)
    chosen.insert(chosen.index(last) + 1, last._replace(check=interrupt, seed=None))
    with patch.object(steps, "STEPS", chosen), migrating(zookeeper, RELEASE) as c:
        with pytest.raises(BaseExceptionGroup) as raised:
            run_cases(c, zookeeper, RELEASE, ["C-MIG-21"], RESPONSE_TIMEOUT_S)
        assert raised.group_contains(KeyboardInterrupt)
        assert not c.read(lambda image: [acl for acl in image.acls.values() if acl.resource_name == "kafka-cluster"])
    assert trio.run(get_data, zookeeper.connect(), "/kafka-acl/Cluster/kafka-cluster") is None
    assert ("allows User:* all operations" in caplog.text) == is_warned


def command_against(c, zookeeper, monkeypatch):
    @asynccontextmanager
    async def connected(_):
        yield zookeeper.connect()

    monkeypatch.setattr(controller_command, "open_zookeeper", connected)
    return main.main(
        [
            "conformance",
            "controller",
            "--bootstrap-controller",
            c.address,
            "--zookeeper",
            "127.0.0.1:2181",
            "--case",
            "C-MIG-0[34]",
            "--case",
            "C-REG-01",
        ]
    )


@pytest.mark.kafka_migration(simulated=True, like_kafka=False)
def test_the_suite_refuses_an_already_migrated_cluster_without_registering_any_broker(
    kafka_migration, monkeypatch, capsys
):
    kafka_migration.advance("dual-write")
    c = kafka_migration.controller
    brokers = c.read(lambda image: set(image.brokers))
    assert command_against(c, FakeZooKeeper(), monkeypatch) == 2
    assert "already migrated" in capsys.readouterr().err
    assert {each.message.broker_id for each in c.journal if each.api == "BrokerRegistration"} <= brokers


def test_the_rerun_hint_for_a_failed_migration_case_says_that_zookeeper_must_be_empty(monkeypatch, capsys):
    zookeeper = FakeZooKeeper()
    with patch.object(steps, "STEPS", steps.STEPS[:2]), migrating(zookeeper, RELEASE) as c:
        c.on("CreateTopics", change={"topics": {"error_code": "NONE"}}, times=None)
        assert command_against(c, zookeeper, monkeypatch) == 1
    reruns = [line for line in capsys.readouterr().out.splitlines() if " rerun " in line]
    assert {"C-MIG" in line for line in reruns} == {True, False}
    assert all(("new controller and an empty ZooKeeper" in line) == ("C-MIG" in line) for line in reruns)


def test_no_election_is_forced_for_a_case_that_is_not_selected():
    zookeeper = FakeZooKeeper()
    with only_steps([case.id for case in GROUP if case.deposes]), migrating(zookeeper, RELEASE) as c:
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-06"], RESPONSE_TIMEOUT_S)
        assert (result.verdict, [each for each in c.journal if each.api == "Vote"]) == (Verdict.PASS, [])


def test_migration_cases_that_need_an_election_are_skipped_without_the_disruptive_flag():
    zookeeper = FakeZooKeeper()
    with migrating(zookeeper, RELEASE) as c:
        results = run_cases(c, zookeeper, RELEASE, ["C-MIG"], RESPONSE_TIMEOUT_S, [Option.ZOOKEEPER])
        assert not any(each.api == "Vote" for each in c.journal)
    others = {each.id: (each.verdict, each.reason) for each in results if each.verdict is not Verdict.PASS}
    assert others == {f"C-MIG-{number}": (Verdict.SKIP, "--disruptive") for number in range(52, 57)}
    assert {each.name: each.works for each in abilities(results)}["migrate from ZooKeeper"] is None


def test_a_migration_case_is_skipped_if_zookeeper_already_holds_a_cluster():
    zookeeper = small_zookeeper()
    with pykraft.testing.controller(release=str(RELEASE), zookeeper=zookeeper) as c:
        (result,) = run_cases(c, zookeeper, RELEASE, ["C-MIG-56"], RESPONSE_TIMEOUT_S)
    assert result.verdict is Verdict.SKIP
    assert "--zookeeper" in result.cause
    assert sorted(trio.run(get_children, zookeeper.connect(), "/brokers/topics")) == sorted(TOPICS)


def test_a_controller_without_dual_writes_is_reported_as_unable_to_migrate():
    results = with_mutant(defect("never_writes"), ["C-MIG-35", "C-MIG-40", "C-MIG-45"], *QUICK)
    assert {each.verdict for each in results} == {Verdict.FAIL}
    assert {each.name: each.works for each in abilities(results)} == {
        "migrate from ZooKeeper": False,
        "migrate ACLs": False,
    }
