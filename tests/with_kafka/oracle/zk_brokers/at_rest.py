"""The checks that run in a story's longer pauses, whether or not ZooKeeper works.

* Of the unfenced brokers that have answered their requests, no two lead one partition. A broker that has rejected a
  request is exempt. So are all brokers after a failover or an overflow, until each has the full metadata again. The
  stories have no unclean election.
* In DUAL_WRITE, a reachable ZooKeeper lacks only the topics whose znodes it has rejected. This is not checked while
  the controller writes, or while it backs off after a delayed write that has outlasted an outage.
"""

from collections import defaultdict
from contextlib import closing
from dataclasses import replace

from trio.testing import wait_all_tasks_blocked

from tests.core.migration.migrating_controller import DUAL_WRITE
from tests.server.channels import is_sending
from tests.support.situations import reached

OVERFLOW_TEXTS = "too far behind", "Too many changes"


class ChecksAtRest:
    """Checks the brokers and ZooKeeper during one controller's term, and adds problems to the story's findings."""

    def __init__(self, story, controller, brokers, zookeeper, *, is_failover):
        self._story, self._controller, self._brokers, self._zookeeper = story, controller, brokers, zookeeper
        self._has_unrepaired_failover = is_failover
        self._repaired_overflows = 0

    async def run(self):
        await wait_all_tasks_blocked()
        if self._controller.state is DUAL_WRITE:
            self._check_leaders()
            await self._check_zookeeper()

    def _report(self, finding):
        self._story.note(finding)
        self._story.findings.append(f"at rest: {finding}")

    def _check_leaders(self):
        channels = self._controller.channels
        overflows = sum(text in record.message for record in self._story.logged() for text in OVERFLOW_TEXTS)
        if channels._channels.keys() == self._brokers.keys() and not is_sending(channels):
            self._has_unrepaired_failover, self._repaired_overflows = False, overflows
        if self._has_unrepaired_failover or overflows > self._repaired_overflows:
            return
        leaders = defaultdict(list)
        for broker_id, channel in channels._channels.items():
            broker = self._brokers[broker_id]
            if broker.is_running and not broker.has_rejected and not channel.queue:
                reached("leaders are compared while a returned broker's full metadata waits", channel.needs_full)
                for partition in broker.led_partitions():
                    leaders[partition].append(broker_id)
        for (topic_id, number), broker_ids in leaders.items():
            if len(broker_ids) > 1 and topic_id in self._story.topics:
                self._report(f"two leaders: {broker_ids} for {self._story.topics[topic_id][0]}-{number}")

    async def _check_zookeeper(self):
        order, is_writing = self._story.zookeeper_order, self._controller.runner.driver._job is not None
        if not self._zookeeper.is_running or is_writing or order.has_write_outlasted_outage:
            return
        rejected = set(order.rejected_topics)
        with closing(self._zookeeper.connect()) as own_port:
            differences = await replace(self._controller, port=own_port).differences()
        missing = {difference.split()[1].removeprefix("topics/") for difference in differences}
        reached("ZooKeeper is compared while it lacks a rejected topic", missing & rejected)
        if missing - rejected:
            self._report(f"missing topic: ZooKeeper needs {differences}, and has rejected only {sorted(rejected)}")
