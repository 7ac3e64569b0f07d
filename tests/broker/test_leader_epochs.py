"""A simulated broker goes on fetching after it has met a controller whose leader epoch is below its own."""

import pytest

from pykraft.common.address import HostPort
from pykraft.testing import controller, quorum, simulated_brokers
from tests.broker.serving import DEADLINE_S

pytestmark = pytest.mark.integration


def epoch_of(request):
    return request.message.topics[0].partitions[0].current_leader_epoch


def test_a_broker_keeps_fetching_after_being_told_a_leader_epoch_that_never_existed():
    def name_later_epoch(_, response):
        partition = response.responses[0].partitions[0]
        partition.current_leader.leader_id, partition.current_leader.leader_epoch = c.node_id, 99

    with controller() as c, simulated_brokers(c) as [broker]:
        sent = c.on("Fetch", when=lambda request: epoch_of(request) == 99, close=True)
        c.on("Fetch", change=name_later_epoch)
        sent.wait()
        broker.create_topic("t")
        broker.wait(lambda each: ("t", 0) in each.leaders, DEADLINE_S)


@pytest.mark.expiry
def test_a_broker_finds_the_leader_after_fetching_from_a_voter_with_a_stale_epoch():
    # With pre-votes, the epoch of a voter that is cut off does not grow.
    with quorum(release="4.1") as q, simulated_brokers(q, [7]) as [broker]:
        leader = q.leader
        behind = next(each for each in q.controllers.values() if each is not leader)
        q.partition({behind.node_id})
        epoch = behind.read(lambda image: image.epoch)
        # The broker learns of the next epoch, but gets none of its records.
        refused = q.on("Fetch", broker=7, when=lambda request: epoch_of(request) > epoch, close=True, times=None)
        leader.restart()
        refused.wait()
        broker.cut_off()
        refused.remove()
        voters, arrived = broker.controllers, behind.on("Fetch", broker=7, hold=True)
        broker.controller, broker.controllers = HostPort.parse(behind.address), ()
        broker.reconnect()
        arrived.wait()
        broker.controllers = voters
        arrived.release()
        broker.create_topic("t")
        broker.wait(lambda each: ("t", 0) in each.leaders, DEADLINE_S)
