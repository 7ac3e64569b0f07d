"""The sync and async test APIs for a controller and for a quorum have the same members and give the same results."""

import asyncio
import inspect
from typing import get_args

import pytest
import trio
import trio.testing

from pykraft import testing
from pykraft.server.events import EVENTS, EventName
from pykraft.testing import FaultError, RejectedError, UnmetRuleError, WaitTimeoutError

DEADLINE_S = 60


def members(handle):
    return {name for name in dir(handle) if not name.startswith("_")}


@pytest.mark.integration
def test_controller_quorum_and_async_handles_have_the_same_public_members(kraft_quorum):
    q, c = kraft_quorum, kraft_quorum[1]
    assert members(c) - members(q) == {"error", "has_ended_by_itself"}
    fronts = [(c, testing.AsyncController(c)), (q, testing.AsyncQuorum(q))]
    for blocking, front in [*fronts, (c.migration, fronts[0][1].migration)]:
        assert members(blocking) - {"of"} == members(front) - {"sync"}
        for name in members(blocking) - {"of"}:
            if inspect.isfunction(method := getattr(type(blocking), name, None)):
                assert [*inspect.signature(getattr(type(front), name)).parameters] == [
                    *inspect.signature(method).parameters
                ]


def test_the_event_name_type_lists_every_event():
    assert get_args(EventName) == tuple(EVENTS)


async def story(h, done):
    """Run a fixed sequence of calls on the controller or quorum `h`, and return the observed results.

    `await done(result)` resolves a call's result, so that the same code works for the sync and async APIs.
    """
    seen = []
    with pytest.raises(FaultError, match="did you mean"):
        await done(h.wait_event("broker_unfence"))
    with pytest.raises(RejectedError, match="topic orders: INVALID_REPLICATION_FACTOR"):
        await done(h.create_topic("orders"))
    m = h.mark()
    rule = h.on("BrokerRegistration", broker=11, error="DUPLICATE_BROKER_REGISTRATION")
    with testing.simulated_brokers(getattr(h, "sync", h), [11], wait=False, release="3.9.1"):
        await done(rule.wait(DEADLINE_S))
        await done(h.wait(lambda image: not image.brokers[11].fenced, DEADLINE_S))
        seen.append([each.errors for each in h.requests("BrokerRegistration", since=m)])
        await done(h.create_topic("orders", 2, configs={"retention.ms": 1000}))
        await done(h.fence(11))
        seen.append(await done(h.wait_event("broker_unfenced", DEADLINE_S, broker=11, count=2)))
        seen.append([each["event"] for each in h.find_events(broker=11, since=m)])
        seen.append((await done(h.wait_request("BrokerHeartbeat", broker=11, count=2))).message.broker_id)
    await done(h.restart())
    seen.append(await done(h.read(lambda image: image.topic_configs("orders"))))
    h.on("Fetch", drop=True)
    await done(h.reset())
    with pytest.raises(WaitTimeoutError):
        await done(h.wait_request("BrokerRegistration", timeout_s=0))
    return [*seen, len(h.rules), h.find_events(broker=11)]


EXPECTED = [
    [["DUPLICATE_BROKER_REGISTRATION"], []],
    {"event": "broker_unfenced", "broker_id": 11},
    ["broker_registered", "broker_unfenced", "broker_fenced", "broker_unfenced"],
    11,
    {"retention.ms": "1000"},
    0,
    [],
]


@pytest.mark.integration
@pytest.mark.parametrize("kind", ["controller", "quorum"])
@pytest.mark.parametrize("is_async", [False, True])
def test_sync_and_async_controller_and_quorum_handles_give_the_same_results(kind, is_async):
    async def as_it_is(result):
        return result

    async def main():
        if not is_async:
            with getattr(testing, kind)() as h:
                return await story(h, as_it_is)
        async with getattr(testing, f"async_{kind}")() as h:
            return await story(h, lambda result: result)

    assert asyncio.run(main()) == EXPECTED


@pytest.mark.integration
@pytest.mark.expiry
def test_a_quorums_rules_and_waits_keep_working_after_a_leader_election(kraft_quorum, simulated_brokers):
    q = kraft_quorum
    simulated_brokers(1)
    q.fence(4, hold=True)
    survivors = set()
    rule = q.on("BrokerHeartbeat", error="REQUEST_TIMED_OUT", when=lambda request: request.node_id in survivors)
    m = q.mark()
    killed = q.kill_leader()
    survivors.update(q.controllers.keys() - {killed.node_id})
    rule.wait(DEADLINE_S)
    [rejected] = rule.requests
    assert not rejected.at_standby
    assert q.wait_event("leader", DEADLINE_S, since=m, node_id=rejected.node_id)
    heartbeat = q.wait_request("BrokerHeartbeat", since=q.mark(), when=lambda each: not each.errors, timeout_s=60)
    assert heartbeat.response.is_fenced

    killed.start()
    killed.wait(lambda image: image.brokers[4], DEADLINE_S)  # It has replayed its log.
    assert q.find_events(broker=4, since=m) == []
    q.unfence(4)
    q.wait_event("broker_unfenced", DEADLINE_S, broker=4, since=m)


@pytest.mark.integration
def test_requests_between_voters_or_to_a_standby_do_not_trigger_a_quorums_rules(kraft_quorum, simulated_brokers):
    q = kraft_quorum
    leader = q.leader
    standby = next(each for each in q.controllers.values() if each is not leader)
    m = q.mark()
    fetches = q.on("Fetch", error="UNKNOWN_SERVER_ERROR")
    registrations = q.on("BrokerRegistration", error="DUPLICATE_BROKER_REGISTRATION")
    simulated_brokers(standby, [9], wait=False, fetches=False, release="3.9.1")
    rejected = q.wait_request("BrokerRegistration", error="NOT_CONTROLLER", timeout_s=DEADLINE_S)
    assert (rejected.node_id, rejected.at_standby) == (standby.node_id, True)
    assert q.wait_request("Fetch", broker=standby.node_id, since=m, timeout_s=DEADLINE_S).sent.is_incoming
    assert q.requests("Fetch") == []
    assert not any(each.at_standby for each in [*q.requests("BrokerRegistration"), *registrations.requests])
    with pytest.raises(UnmetRuleError):
        fetches.wait(0)
    q.rules.clear()

    with pytest.raises(FaultError, match=r"2 is the id of a controller, not of a broker.* such as 4"):
        q.requests("BrokerHeartbeat", broker=2)
    with pytest.raises(FaultError, match="2 is the id of a controller"):
        q.wait_event("broker_fenced", broker=2)
    with pytest.raises(FaultError, match="2 is the id of a controller"):
        q.broker_properties(node_id=2)
    with pytest.raises(FaultError, match="racks='ab'"), testing.simulated_brokers(q, 2, racks="ab"):
        pass
    with pytest.raises(FaultError, match="7 is not a controller of this quorum"):
        q.wait_leader(other_than=7)
    for sides in [(), ({1, 2, 3},), ({1, 2}, {2, 3}), (1, 2)]:
        with pytest.raises(FaultError, match="give"):
            q.partition(*sides)


@pytest.mark.integration
@pytest.mark.expiry
def test_a_network_partition_isolates_the_leader_despite_other_fault_rules(kraft_quorum):
    q = kraft_quorum
    alone = q.leader
    for each in q.controllers.values():  # An older rule for the same requests must not hide the partition.
        each.on("Fetch", delay_s=0.001, times=None, optional=True)
    q.partition({alone.node_id})
    assert q.wait_leader(other_than=alone.node_id, timeout_s=DEADLINE_S) is not alone


@pytest.mark.integration
@pytest.mark.expiry
def test_crash_on_a_quorum_stops_only_its_leader(kraft_quorum):
    q = kraft_quorum
    leader = q.leader
    q.crash(at="fsync")
    q.wait_end(DEADLINE_S)
    assert [each for each in q.controllers.values() if each.has_ended_by_itself] == [leader]
    q.reset()
    assert leader.is_running
    q.alter_configs({"log.retention.ms": 5}, broker="default")


@pytest.mark.integration
def test_leaving_a_quorum_with_an_unused_rule_raises_unmet_rule_error():
    with pytest.raises(UnmetRuleError, match="CreateTopics"), testing.quorum(1) as q:
        q.on("CreateTopics", drop=True)


@pytest.mark.integration
def test_a_quorums_migration_can_be_paused_and_resumed_and_reaches_dual_write():
    zookeeper = testing.small_zookeeper(brokers=[10], topics={"orders": 1})
    with testing.quorum(zookeeper=zookeeper) as q:
        q.migration.hold(before="ZK_MIGRATION")
        with testing.simulated_brokers(q, [10], mode="zookeeper", wait=False):
            assert q.migration.wait_held(DEADLINE_S) == "ZK_MIGRATION"
            q.migration.go()
            q.migration.wait("DUAL_WRITE", DEADLINE_S)
            q.alter_configs({"retention.ms": 77}, topic="orders")
            zookeeper.wait(lambda zk: b'"77"' in zk.get("/config/topics/orders"), DEADLINE_S)


async def test_a_call_that_was_never_awaited_raises_when_the_async_controller_exits():
    with pytest.raises(testing.ControllerError, match=r"wait_event\(\), wait\(\) was never awaited"):  # noqa: PT012
        async with testing.async_controller() as c:
            c.wait_event("broker_unfenced")
            c.on("Vote", drop=True, optional=True).wait()


async def test_a_coroutine_is_named_after_its_method_for_pythons_never_awaited_warning():
    async with testing.async_controller() as c:
        coroutine = c.read(lambda image: image.offset)
        assert coroutine.__qualname__ == "read"
        await coroutine


@pytest.mark.integration
async def test_a_cancelled_wait_ends_its_thread():
    ended = trio.Event()
    token = trio.lowlevel.current_trio_token()

    def wait():
        try:
            c.sync.wait_event("broker_fenced", 600)
        finally:
            token.run_sync_soon(ended.set)

    async with testing.async_controller() as c:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(testing.in_thread, wait)
            await trio.testing.wait_all_tasks_blocked()
            nursery.cancel_scope.cancel()
        with trio.fail_after(DEADLINE_S):
            await ended.wait()
