"""Finds the metadata that Kafka's controller could get wrong at startup, when it replays the log as one delta.

The check runs when a controller first becomes the leader. By default Kafka takes one snapshot an hour, so a test
cluster usually has none, and all its records count.
"""

from typing import Final

from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.migration.avoided_problems import wrongly_replayed
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.server.image_loader import replay

_API_KEY: Final = slice(1, 2)
"""The position of the record type in an encoded metadata record."""
_REMOVALS: Final = {bytes([RemoveTopicRecord.API_KEY]), bytes([RemoveUserScramCredentialRecord.API_KEY])}


def subjects_at_risk(log: MetadataLog) -> list[str]:
    """Describe the SCRAM credentials and topic configs that Kafka's controller could corrupt by replaying this log.

    See Difference.REPLAYED_LOG. The check replays the log only if a record after the snapshot removes a topic or a
    SCRAM credential.
    """
    start_offset = log.start_offset if log.latest_snapshot is None else log.latest_snapshot.offset
    batches = (batch for batch in log.iter_batches(start_offset, skip_no_ops=True) if not batch.header.is_control)
    if not any(value[_API_KEY] in _REMOVALS for batch in batches for value in batch.values):
        return []
    image = replay(log, delta_from=start_offset - 1)
    delta = image.take_delta()
    return [] if delta is None else list(wrongly_replayed(image, delta))
