"""A broker's restart in KRaft mode ends only when it has the SCRAM users of the metadata log."""

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, next_step
from pykraft.toolkit.migration.orchestrator.observation.user_check import UserCheck
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from tests.toolkit.migration.histories import History
from tests.toolkit.migration.orchestrator.model_cluster import Cluster

CREDENTIAL = {"SCRAM-SHA-256": "4096 iterations"}
ALL, REJECTED, DOWN = {"alice": CREDENTIAL, "bob": CREDENTIAL}, None, NodeRequestError("refused")


async def compare(check, *responses, epoch=1):
    """Return the wrong users and the warnings' ids if broker 2 gives these responses, and then repeats the last."""
    history, left = History(), list(responses)
    history.add(FeatureLevelRecord("metadata.version", 21))
    history.add(RegisterBrokerRecord(broker_id=1, is_migrating_zk_broker=True, fenced=False))
    history.add(RegisterBrokerRecord(broker_id=2, broker_epoch=epoch, fenced=False))
    for name in ALL:
        history.add(UserScramCredentialRecord(name=name, mechanism=1, iterations=4096))

    async def read_image():
        return history.image

    async def read_users(broker_id):
        assert broker_id == 2
        if (response := left.pop(0) if len(left) > 1 else left[0]) is DOWN:
            raise response
        return response

    wrong, gaps = await check.compare(read_image, read_users)
    return wrong, [each.id for each in gaps]


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ([ALL], ({}, [])),
        ([{"alice": CREDENTIAL}, {"bob": CREDENTIAL}], ({}, [])),
        ([{"bob": CREDENTIAL}], ({2: ["alice"]}, [])),
        ([ALL | {"deleted": CREDENTIAL}], ({2: ["deleted"]}, [])),
        ([REJECTED], ({}, ["not-compared:scram:2"])),
    ],
)
async def test_a_user_is_reported_if_it_differs_at_every_query(responses, expected, autojump_clock):
    assert await compare(UserCheck(Acceptances()), *responses) == expected


async def test_a_broker_lacks_its_users_until_it_has_shown_them_or_has_started_again(autojump_clock):
    check = UserCheck(Acceptances())
    assert (await compare(check, {}))[0] == (await compare(check, DOWN))[0] == {2: ["alice", "bob"]}
    assert await compare(check, ALL, epoch=2) == await compare(check, DOWN, epoch=2) == ({}, [])
    assert await compare(UserCheck(Acceptances(["replayed-log:broker-users:2"])), {}) == ({}, [])


@pytest.mark.parametrize("steps", [7, 9], ids=["the first broker", "the last broker"])
def test_such_a_broker_restarts_again_once_the_deletion_is_repaired(steps):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    deletion = Finding(Code.REPLAYED_LOG, Severity.WARNING, "leaver", "", "", "replayed-log:deleted-user:M:leaver")
    waiting = next_step(cluster.facts(wrong_users={0: ["alice"]}, hazards=[deletion]), FORWARD)
    assert (waiting.action, deletion.id in "".join(waiting.all_reasons)) == (Action.WAIT, True)
    step = next_step(cluster.facts(wrong_users={0: ["alice"]}), FORWARD)
    assert (step.action, step.node.node_id, step.mode, step.is_repeat) == (Action.CHANGE, 0, Mode.KRAFT, True)
    assert next_step(cluster.facts(wrong_users={0: ["alice"]}), ROLLBACK).mode is Mode.MIGRATION
