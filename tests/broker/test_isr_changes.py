"""When a leader sends AlterPartition, and what is in it; with a scripted controller and a virtual clock."""

import pytest
import trio

from pykraft.broker.replication.isr import expand_isrs
from pykraft.broker.replication.partition import Presence
from pykraft.broker.replication.replica_reports import alter_isrs
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response as altered
from pykraft.protocol.messages.fetch_request import FetchPartition
from tests.broker.replicas import LAG_S, TOPIC_ID, Broker, write


class Controller:
    """A stub controller that returns each of `errors` once and then accepts AlterPartition requests.

    `seen` records the time and the proposed ISR of each request.
    """

    def __init__(self, *errors):
        self.errors, self.seen = list(errors), []

    def version(self, key):
        return 2

    async def send(self, connection, request, version):
        await trio.lowlevel.checkpoint()
        [wanted] = request.topics[0].partitions
        self.seen.append((round(trio.current_time(), 3), wanted.new_isr))
        if self.errors:
            return altered.AlterPartitionResponseData(error_code=self.errors.pop(0))
        result = altered.PartitionData(0, 0, 1, wanted.leader_epoch, wanted.new_isr, 0, wanted.partition_epoch + 1)
        return altered.AlterPartitionResponseData(topics=[altered.TopicData(topic_id=TOPIC_ID, partitions=[result])])


@pytest.fixture
async def leader():
    await trio.sleep_until(100)
    broker = Broker()
    broker.replicas.now_s = trio.current_time
    return broker


async def test_the_isr_expands_at_once_shrinks_after_the_lag_time_and_alter_partition_is_retried(
    autojump_clock, nursery, leader
):
    controller = Controller(ErrorCode.REQUEST_TIMED_OUT)
    leader.change(1, isr=[1])
    nursery.start_soon(alter_isrs, leader.state, controller, leader.replicas, None)
    await trio.sleep(1)
    leader[0].on_follower_fetch(2, 7, FetchPartition(0), Presence(101))
    write(leader[0])
    await trio.sleep(3 * LAG_S)
    assert controller.seen == [(101, [1, 0, 2]), (101.05, [1, 0, 2]), (100 + LAG_S, [1, 2]), (101 + LAG_S, [1])]


async def test_not_controller_in_response_to_alter_partition_ends_the_connection(autojump_clock, leader):
    leader[0].on_follower_fetch(2, 7, FetchPartition(0), Presence(100))
    with pytest.raises(ConnectionError), trio.fail_after(1):
        await alter_isrs(leader.state, Controller(ErrorCode.NOT_CONTROLLER), leader.replicas, None)


@pytest.mark.parametrize("version", [2, 3, 4])
def test_expand_isrs_requests_only_the_leaders_partitions_and_sends_broker_epochs_from_version_3(version):
    broker = Broker()
    broker.change(1, leader=0)
    image = broker.state.metadata_log.image
    assert [expand_isrs(image, *each, version) for each in ((1, 0), (1, 9), (2, 2))] == [None] * 3
    assert [each.partition_index for each in expand_isrs(image, 0, 2, version).topics[0].partitions] == [1]
    request = expand_isrs(image, 1, 2, version)
    [topic], expected = request.topics, [(1, 7), (0, 7), (2, 7)]
    [wanted] = topic.partitions
    assert (request.broker_id, request.broker_epoch, topic.topic_name, topic.topic_id) == (1, 7, "t", TOPIC_ID)
    assert (wanted.partition_index, wanted.leader_epoch, wanted.partition_epoch) == (0, 5, 9)
    members = [(each.broker_id, each.broker_epoch) for each in wanted.new_isr_with_epochs]
    assert (wanted.new_isr, members) == (([1, 0, 2], []) if version == 2 else ([], expected))


def test_an_unregistered_isr_member_is_sent_with_broker_epoch_minus_1():
    broker = Broker()
    broker.change(0, replicas=[1, 9, 2], isr=[1, 9])
    wanted = expand_isrs(broker.state.metadata_log.image, 1, 2, 3).topics[0].partitions[0]
    assert [each.broker_epoch for each in wanted.new_isr_with_epochs] == [7, -1, 7]
