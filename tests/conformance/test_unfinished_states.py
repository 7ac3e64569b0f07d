"""The failover and restart cases detect a new quorum leader that does not rebuild its in-memory state."""

import pytest
from msgspec.structs import replace

import pykraft.testing
from pykraft.conformance.terminal import details
from pykraft.core.controller import fencing
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from tests.conformance.blame import unrelated_to
from tests.conformance.controller_runs import CASES, RELEASE, run_case

pytestmark = pytest.mark.integration


def leaderless_partitions(image, controller, monkeypatch):
    def remembered(later, find=fencing.leaderless_partitions):
        return [found for found in find(later) if (found[0].id, found[1]) not in forgotten]

    forgotten = set(image.leaderless)
    monkeypatch.setattr(fencing, "leaderless_partitions", remembered)


def reassignments(image, controller, monkeypatch):
    controller.on("ListPartitionReassignments", change={"topics": []}, times=None, optional=True)


def controlled_shutdowns(image, controller, monkeypatch):
    for broker in list(image.brokers.values()):
        image.brokers[broker.id] = replace(broker, in_controlled_shutdown=False)


def registration_offsets(image, controller, monkeypatch):
    for broker in list(image.brokers.values()):
        image.brokers[broker.id] = replace(broker, registration_offset=0)


@pytest.mark.sample(every=2)
@pytest.mark.parametrize("case_id", ["C-TIM-06", pytest.param("C-TIM-05", marks=pytest.mark.nightly)])
@pytest.mark.parametrize(
    ("forget", "symptom"),
    [
        (leaderless_partitions, "PartitionRecord.leader"),
        (reassignments, "listed reassignment"),
        (controlled_shutdowns, "PartitionRecord.isr"),
        (registration_offsets, "isCaughtUp"),
    ],
)
def test_a_new_leader_that_forgets_in_memory_state_fails_the_failover_case(case_id, forget, symptom, monkeypatch):
    def activate(manager, image, now_ms, activate=BrokerHeartbeatManager.activate):
        if image.brokers:
            forget(image, controller, monkeypatch)
        activate(manager, image, now_ms)

    monkeypatch.setattr(BrokerHeartbeatManager, "activate", activate)
    case = next(case for case in CASES if case.id == case_id)
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as controller:
        result = run_case([controller], RELEASE, case, timeout_s=2, attempts=1)
    assert not (problem := unrelated_to({}, result)), "\n".join([problem, *details(result, "")])
    assert any(symptom in row.field for row in result.rows if row.differs), result.rows
