"""Generates the metadata log of a model cluster under random faults in virtual time, and records the faults."""

import random
from collections import Counter

from pykraft.core.controller.fencing import end_session
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.protocol.records.no_op_record import NoOpRecord
from tests.core.controller.cluster import SESSION_MS
from tests.toolkit.log.logs import Log
from tests.toolkit.log.model_cluster import ModelCluster

BROKERS = 1, 2, 3


class FaultStory:
    """Writes the metadata log of a model cluster under random faults, and keeps track of the injected faults.

    `outages` maps the last offset before each unplanned quorum outage to the outage's length in seconds.
    """

    def __init__(self, seed, path):
        draw = self.draw = random.Random(seed)
        self.c = ModelCluster(draw, BROKERS, has_elr=draw.random() < 0.5, is_unclean=False)
        self.log, self._written = Log(path, ()), 0
        self.outages, self.crashes, self.mass_fencings, self.rolls = {}, Counter(), 0, 0
        self.c.controller.create("own", *([each] for each in BROKERS))  # So each broker leads something.
        self.c.controller.create("shared", [1, 2, 3], [2, 3, 1], configs={"min.insync.replicas": "2"})
        self.log.elect(100)
        faults = self.kill, self.crash_with_the_controller, self.drop_heartbeats, self.lose_quorum, self.fail_over
        for fault in draw.choices(draw.sample([*faults, self.roll, self.stop_all], 2), k=draw.randrange(1, 6)):
            self.settle()
            fault()
        self.settle()

    def write(self, no_ops=0):
        records, self._written = self.c.controller.log[self._written :], len(self.c.controller.log)
        if records:
            self.log.add(*records, after_s=0.01)
        for _ in range(no_ops):
            self.log.add(NoOpRecord(), after_s=0.5)

    def settle(self):
        self.c.publish()
        self.c.replicate()
        self.write(self.draw.randrange(12, 30))

    def kill(self):
        self.c.stop(node := self.draw.choice(BROKERS), is_clean=False)
        self.c.expire(node)
        self.write(4)
        self.c.start(node)
        self.crashes[node] += 1

    def crash_with_the_controller(self):
        self.fail_over()
        self.c.controller.heartbeats = BrokerHeartbeatManager(SESSION_MS)
        self.c.register(node := self.draw.choice(BROKERS))
        self.crashes[node] += 1

    def drop_heartbeats(self):
        for node in self.draw.sample(BROKERS, 3):
            self.c.run(end_session, node)
            self.write(self.draw.randrange(3))
        for node in self.draw.sample(BROKERS, 3):
            self.c.controller.heartbeat(node)
        self.mass_fencings += 1

    def lose_quorum(self):
        length_s = self.outages[self.log.offset] = self.draw.randrange(10, 200)
        if self.draw.random() < 0.3:  # The only controller was frozen.
            self.log.add(NoOpRecord(), after_s=length_s)
        else:
            self.log.epoch += self.draw.randrange(40)
            self.log.elect(100, after_s=length_s)

    def fail_over(self):
        self.log.elect(101, after_s=self.draw.uniform(0.5, 8))

    def shut_down(self, node):
        self.c.controller.heartbeat(node, shut_down=True)
        self.c.stop(node, is_clean=True)
        self.c.expire(node)
        self.write(2)

    def roll(self):
        for node in BROKERS * 2:
            self.shut_down(node)
            self.c.start(node)
            self.c.replicate()
        self.rolls += 2

    def stop_all(self):
        for node in BROKERS:
            self.shut_down(node)
        self.log.elect(100, after_s=300)
        for node in BROKERS:
            self.c.start(node)
        self.rolls += 1
