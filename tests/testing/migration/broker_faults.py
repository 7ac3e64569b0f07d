"""The faults of a migrating cluster that Kafka promises to survive, for simulated and for real brokers."""

from pykraft.protocol.messages.metadata_request import MetadataRequestData
from tests.support.waiting import until
from tests.testing.migration.twins import TIMEOUT_S, ask


def wait_in_sync(m):
    """Wait until every broker shows every replica in its ISR, so that any one broker may fail."""

    def is_in_sync(broker):
        topics = ask(broker.address, MetadataRequestData(topics=None), 12).topics
        return all(len(each.isr_nodes) == len(each.replica_nodes) for topic in topics for each in topic.partitions)

    until(lambda: all(map(is_in_sync, m.brokers)), "all replicas are in sync", deadline_s=TIMEOUT_S)


def kill(m, broker_id):
    wait_in_sync(m)
    m.broker(broker_id).kill()
    m.broker(broker_id).start()


def replace_disk(m, broker_id):
    wait_in_sync(m)
    m.broker(broker_id).replace()


def hold_leader_and_isr(m, broker_id):
    """Restart a broker in migration mode while another one, `broker_id`, does not learn of the new leaders."""
    wait_in_sync(m)
    other = next(each for each in m.brokers if each.broker_id != broker_id)
    rule = m.controller.on("LeaderAndIsr", broker=broker_id, hold=True, times=None)
    other.stop()
    until(lambda: rule.held, "a LeaderAndIsr is held", deadline_s=TIMEOUT_S)
    other.start(wait=False)
    rule.remove()
