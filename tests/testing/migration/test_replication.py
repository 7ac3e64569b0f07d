"""How the brokers of a rehearsal rejoin their ISRs."""

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.testing import controller, simulated_brokers
from pykraft.testing.migration.replication import FromImage


def test_a_broker_rejoins_an_isr_while_another_broker_has_not_reached_the_controller_yet():
    with controller() as c, simulated_brokers(c, [2, 3]) as (leader, follower):

        def isr():
            return c.read(lambda image: list(image.topics_by_name["orders"].partitions[0].isr))

        leader.create_topic("orders", assignments=[[2, 3]])
        follower.restart()
        assert isr() == [2]
        replication = FromImage(lambda: c)
        replication.begin(3)
        c.on("ApiVersions", client_id="4", hold=True, times=None, optional=True)
        with running([starting := SimulatedBroker(4, c.cluster_id, leader.controller)]):
            replication.catch_up(3, {2: leader, 3: follower, 4: starting})
        assert isr() == [2, 3]
