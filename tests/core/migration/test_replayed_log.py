"""Tests detecting the metadata logs that Kafka's controller could replay incorrectly at startup."""

import pytest

from pykraft.core.log.metadata_log import MetadataLog
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.server.migration.replayed_log import subjects_at_risk
from tests.core.log.samples import batch, write_checkpoint
from tests.core.migration.zk_sides import TOPIC, config, scram, topic, topic_id

CREATED = [*topic(1, "t"), config(TOPIC, "t", "k", "v"), scram("kept"), scram("gone")]
DELETE_TOPIC = RemoveTopicRecord(topic_id=topic_id(1))
DELETE_USER = RemoveUserScramCredentialRecord(name="gone", mechanism=1)


@pytest.mark.parametrize(
    ("later", "records_in_snapshot", "subjects"),
    [
        ([], 0, []),
        ([DELETE_TOPIC], 0, ["the config of the deleted topic t"]),
        ([DELETE_TOPIC], 2, ["the config of the deleted topic t"]),
        ([DELETE_TOPIC], 3, []),
        ([DELETE_USER], 0, ["the SCRAM credentials of kept"]),
        ([DELETE_USER], 3, ["the SCRAM credentials of kept"]),
        ([DELETE_USER], 4, []),
    ],
)
def test_configs_and_credentials_that_kafka_could_replay_incorrectly_are_listed_as_at_risk(
    tmp_path, later, records_in_snapshot, subjects
):
    values = [encode_record(record, 0) for record in [*CREATED, *later]]
    with MetadataLog.open(tmp_path) as log:
        log.append([batch(offset, [value]) for offset, value in enumerate(values)])
    if records_in_snapshot:
        write_checkpoint(log.directory, records_in_snapshot, 1, values[:records_in_snapshot])
    with MetadataLog.open(tmp_path) as log:
        assert subjects_at_risk(log) == subjects
