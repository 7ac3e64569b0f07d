"""Tests that a controller quorum survives the failure of one controller without losing acknowledged changes."""

from typing import Any

import pytest
import trio

import pykraft.testing
from pykraft.client.handover import read_facts
from pykraft.client.quorum import NodeRequestError, call_election
from pykraft.testing import Quorum
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from tests.support.waiting import until


@pytest.mark.integration
@pytest.mark.expiry
def test_another_controller_takes_over_without_data_loss_when_the_leader_is_killed(kraft_quorum: Quorum) -> None:
    q = kraft_quorum
    with pykraft.testing.simulated_brokers(q.leader, [9]) as (broker,):
        broker.create_topic("before")
        killed = q.kill_leader()
    leader = q.wait_leader(other_than=killed)
    leader.wait(lambda image: "before" in image.topics_by_name)
    killed.start()
    with pykraft.testing.simulated_brokers(leader, [9]) as (broker,):
        broker.create_topic("after")
    for each in q.controllers.values():
        each.wait(lambda image: {"before", "after"} <= image.topics_by_name.keys())


@pytest.mark.integration
def test_call_election_raises_the_epoch_while_all_controllers_keep_running(kraft_quorum: Quorum) -> None:
    q = kraft_quorum
    addresses, epoch = [each.address for each in q.controllers.values()], q.leader.read(lambda image: image.epoch)
    with pytest.raises(NodeRequestError, match="INCONSISTENT_CLUSTER_ID"):
        trio.run(call_election, addresses, "another", 60)
    trio.run(call_election, addresses, q.cluster_id, 60)
    until(lambda: q.leader.read(lambda image: image.epoch) > epoch, "there was an election", deadline_s=60)


@pytest.mark.integration
@pytest.mark.expiry
def test_an_isolated_leader_is_replaced_and_catches_up_after_the_partition_heals(kraft_quorum: Quorum) -> None:
    q = kraft_quorum
    alone = q.leader
    q.partition({alone.node_id}, q.controllers.keys() - {alone.node_id})
    leader = q.wait_leader(other_than=alone)
    with pykraft.testing.simulated_brokers(leader, [9]) as (broker,):
        broker.create_topic("orders")
    assert alone.read(lambda image: "orders" not in image.topics_by_name)
    q.heal()
    alone.wait(lambda image: "orders" in image.topics_by_name)
    assert not alone.is_active


@pytest.mark.integration
def test_a_partition_cuts_describe_quorum_on_a_connection_that_is_already_open(
    kraft_quorum: Quorum, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("pykraft.server.quorum.driver.REMOVAL_CHECK_TIMEOUT_S", 60)
    q = kraft_quorum
    leader = q.leader
    follower = next(each for each in q.controllers.values() if each is not leader)

    def received_after_asking() -> int:
        follower._thread.call(lambda node: node.services.quorum.is_removed())  # It sends DescribeQuorum to the leader.
        return len(leader.requests("DescribeQuorum"))

    before = until(received_after_asking, "the leader has received a DescribeQuorum", deadline_s=60)
    q.partition({follower.node_id})
    assert received_after_asking() == before


@pytest.mark.integration
@pytest.mark.kraft_quorum(controllers=2)
@pytest.mark.expiry
def test_create_topic_fails_with_not_controller_if_the_quorum_has_lost_its_majority(kraft_quorum: Quorum) -> None:
    leader = kraft_quorum.leader
    (other,) = (each for each in kraft_quorum.controllers.values() if each is not leader)
    with pykraft.testing.simulated_brokers(leader, [9]) as (broker,):
        other.kill()
        with pytest.raises(pykraft.testing.SimulatedBrokerError, match="NOT_CONTROLLER"):
            broker.create_topic("orders")
    other.start()
    # As with Kafka's controllers, what was refused so may have happened; all agree whether it has.
    topics = kraft_quorum.leader.read(lambda image: set(image.topics_by_name))
    for each in (leader, other):
        each.wait(lambda image: set(image.topics_by_name) == topics)


@pytest.mark.parametrize("read", [lambda addresses: LeadersLog(addresses).image(), read_facts])
def test_reading_the_log_of_a_leader_without_a_high_watermark_raises(read: Any) -> None:
    def just_elected(_request: object, response: Any) -> None:
        response.topics[0].partitions[0].high_watermark = -1

    with pykraft.testing.controller() as c:
        c.on("DescribeQuorum", change=just_elected)
        with pytest.raises(NodeRequestError, match="does not know what is committed"):
            trio.run(read, [c.address])


@pytest.mark.integration
@pytest.mark.expiry
def test_a_change_at_an_isolated_leader_reaches_no_follower(kraft_quorum: Quorum) -> None:
    q = kraft_quorum
    with pykraft.testing.simulated_brokers(q, 1):
        alone = q.leader
        q.partition({alone.node_id})  # The followers' Fetch requests are waiting at the leader.
        with pytest.raises(pykraft.testing.ControllerError):
            alone.create_topic("lost")
        q.wait_leader(other_than=alone)
        assert q.read(lambda image: [*image.topics_by_name]) == []


@pytest.mark.integration
@pytest.mark.expiry
def test_create_topic_succeeds_even_if_the_leader_crashes_right_after_committing_it(kraft_quorum: Quorum) -> None:
    q = kraft_quorum
    with pykraft.testing.simulated_brokers(q, 1):
        crash = q.crash(at="commit")
        q.create_topic("orders")
        crash.wait()
        assert q.read(lambda image: [*image.topics_by_name]) == ["orders"]
        with pytest.raises(pykraft.testing.RejectedError, match="TOPIC_ALREADY_EXISTS"):
            q.create_topic("orders")


@pytest.mark.integration
@pytest.mark.expiry
def test_the_log_of_a_failover_names_the_new_role_of_each_voter(kraft_quorum, caplog):
    q = kraft_quorum
    with caplog.at_level("INFO", "pykraft"):
        leader = q.wait_leader(other_than=q.kill_leader()).node_id
    assert f"Node {leader} moves from Candidate to Leader" in caplog.text
    assert f"to Follower of {leader}" in caplog.text


@pytest.mark.integration
@pytest.mark.parametrize("subdirectory", [".", "1"], ids=["of a controller", "of a quorum"])
def test_a_quorum_of_one_opens_a_data_directory(tmp_path, subdirectory):
    with pykraft.testing.controller(data_directory=tmp_path / subdirectory) as c, pykraft.testing.simulated_brokers(c):
        c.create_topic("orders")
    with pykraft.testing.quorum(1, data_directory=tmp_path, seed=5) as q:
        assert (q.cluster_id, q.read(lambda image: set(image.topics_by_name))) == (c.cluster_id, {"orders"})
