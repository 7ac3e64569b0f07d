"""Names the APIs and records that can be at fault for a failed check, so that the report can group its failures.

A wrong response is the fault of its API. A wrong state in the metadata log is the fault of the last request that
writes, or of a type of record that this request writes. One failure cannot tell these apart, but several often can.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.conformance.rows import Comparison
from pykraft.protocol.api import ApiKey, api_name

_CREATION: Final = "PartitionRecord"
_CHANGE: Final = "PartitionChangeRecord"
WRITES: Final[Mapping[int, Sequence[str]]] = {
    ApiKey.BROKER_REGISTRATION: ("RegisterBrokerRecord", _CHANGE),
    ApiKey.BROKER_HEARTBEAT: ("BrokerRegistrationChangeRecord", _CHANGE),
    ApiKey.UNREGISTER_BROKER: ("UnregisterBrokerRecord", _CHANGE),
    ApiKey.CREATE_TOPICS: ("TopicRecord", _CREATION, "ConfigRecord"),
    ApiKey.CREATE_PARTITIONS: (_CREATION,),
    ApiKey.DELETE_TOPICS: ("RemoveTopicRecord",),
    ApiKey.ALTER_PARTITION: (_CHANGE,),
    ApiKey.ELECT_LEADERS: (_CHANGE,),
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: (_CHANGE,),
    ApiKey.ASSIGN_REPLICAS_TO_DIRS: (_CHANGE,),
    ApiKey.ALTER_CONFIGS: ("ConfigRecord",),
    ApiKey.INCREMENTAL_ALTER_CONFIGS: ("ConfigRecord",),
    ApiKey.ALTER_CLIENT_QUOTAS: ("ClientQuotaRecord",),
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: ("UserScramCredentialRecord", "RemoveUserScramCredentialRecord"),
    ApiKey.CREATE_ACLS: ("AccessControlEntryRecord",),
    ApiKey.DELETE_ACLS: ("RemoveAccessControlEntryRecord",),
    ApiKey.ALLOCATE_PRODUCER_IDS: ("ProducerIdsRecord",),
    ApiKey.UPDATE_FEATURES: ("FeatureLevelRecord",),
}
"""The types of the records with which Kafka's controller carries out each API's requests."""
_PATH: Final = re.compile(r"(?:(?P<api>[A-Z]\w+)Response|(?P<record>[A-Z]\w+Record))\b")


def with_records(key: int) -> list[str]:
    """Return the name of an API, and those of the records that it writes."""
    return [api_name(key), *WRITES.get(key, ())]


class Trail:
    """What a case has sent and read last."""

    def __init__(self) -> None:
        self.sent: set[str] = set()
        """The names of all APIs that the case has sent."""
        self._last: int | None = None
        self._last_besides_fetch: int | None = None
        self._last_writer: int | None = None
        self._looks_at_log = False

    def note_request(self, key: int) -> None:
        """Note that the case has sent a request, or has got its response."""
        self.sent.add(api_name(key))
        self._last, self._looks_at_log = key, False
        if key != ApiKey.FETCH:
            self._last_besides_fetch = key
        if key in WRITES:
            self._last_writer = key

    def note_log(self) -> None:
        """Note that the case has read the metadata log, so that its last Fetch was no request under test."""
        self._last, self._looks_at_log = self._last_besides_fetch, True

    def note_clean_up(self) -> None:
        """Forget the last requests, because a later check is not about the removal of what the case has created."""
        self._last = self._last_besides_fetch = self._last_writer = None

    def suspects(self, rows: Sequence[Comparison]) -> Sequence[str]:
        """Return the APIs and records that can be at fault if these comparisons fail now."""
        row = next((row for row in rows if row.differs), rows[0])
        path = _PATH.match(row.field)
        if path and path["api"]:
            return [path["api"]]
        writer = [] if self._last_writer is None else with_records(self._last_writer)
        if path:
            record = path["record"]
            if record == _CREATION and _CHANGE in writer:  # The rows name a partition's state as PartitionRecord does.
                record = _CHANGE
            return [writer[0], record] if record in writer else [record]
        if self._looks_at_log and row.field != "errorCode":
            return writer
        # A case that sends several APIs before it compares their responses puts their names into its rows.
        if named := [word for word in re.findall(r"\w+", row.subject) if word in self.sent]:
            return named[:1]
        return [] if self._last is None else [api_name(self._last)]
