"""A failure is put down to a change that is missing from the metadata log only if the log really lacks it."""

import pytest

from pykraft.conformance.controller import effects
from pykraft.conformance.controller.metadata_log import MetadataLog, Record
from pykraft.protocol.messages import alter_partition_request, alter_partition_response
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord

TOPIC_ID = b"t" * 16


def missing(acknowledged, records):
    log = MetadataLog(None, 1)
    log.records = [Record(offset, 1, each, 0) for offset, each in enumerate(records)]
    return acknowledged.missing(log, has_read_log=True)


@pytest.mark.parametrize(
    ("fenced_in_log", "cause"),
    [([True], effects.NOT_UNFENCED), ([False], effects.NOT_FENCED), ([True, False, True], None)],
)
def test_a_registration_record_can_unfence_and_fence_a_broker(fenced_in_log, cause):
    acknowledged = effects.Effects()
    for fenced in False, True:
        request = BrokerHeartbeatRequestData(broker_id=1, want_fence=fenced)
        acknowledged.note(request, BrokerHeartbeatResponseData(is_fenced=fenced))
    assert missing(acknowledged, [RegisterBrokerRecord(broker_id=1, fenced=each) for each in fenced_in_log]) == cause


@pytest.mark.parametrize(("epochs", "cause"), [([0], effects.NO_ISR_CHANGE), ([0, 1], None)])
def test_a_whole_partition_record_can_change_an_isr(epochs, cause):
    def topics(module, epoch):
        return [module.TopicData(topic_id=TOPIC_ID, partitions=[module.PartitionData(partition_epoch=epoch)])]

    acknowledged = effects.Effects()
    acknowledged.note(
        alter_partition_request.AlterPartitionRequestData(topics=topics(alter_partition_request, 0)),
        alter_partition_response.AlterPartitionResponseData(topics=topics(alter_partition_response, 1)),
    )
    assert missing(acknowledged, [PartitionRecord(topic_id=TOPIC_ID, partition_epoch=each) for each in epochs]) == cause
