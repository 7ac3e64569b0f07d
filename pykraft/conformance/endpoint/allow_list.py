"""Decides which requests may be sent to the cluster under test. All but the SASL requests are checked here first."""

import re
from collections.abc import Mapping
from typing import Final

from pykraft.broker.storage.record_batch import decode_records, with_crc
from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.messages import (
    BROKER_RESOURCE,
    GROUP,
    GROUP_RESOURCE,
    TOPIC,
    TOPIC_RESOURCE,
    TRANSACTIONAL_ID,
    UNKNOWN_TOPIC_ID,
    ApiMessage,
    FieldValue,
    named,
    role,
    values,
    walk,
)
from pykraft.core.log.batch import COMPRESSION_MASK, HEADER_SIZE, MAGIC, TRANSACTIONAL_ATTRIBUTE, read_header
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
REQUEST_BYTES_MAX: Final = 1 << 16
BATCH_BYTES_MAX: Final = 16 << 20
"""The extra bytes that a Produce request may have, on top of REQUEST_BYTES_MAX."""
ENTRIES_MAX: Final = 32
_RANGES: Final = {
    "num_partitions": range(-1, 9),
    "count": range(9),
    "replication_factor": range(-1, 4),
    "partition": range(100),
    "partition_index": range(100),
    "index": range(100),
    "key_type": range(2),
    "replica_id": (-1,),
    "session_epoch": range(-1, 1 << 16),
    "enable2_pc": (False,),
    "keep_prepared_txn": (False,),
    "resource_type": (TOPIC_RESOURCE, GROUP_RESOURCE),
}
"""The values that the suite may send in a request field, by the field's name."""
_OWN_PATTERN: Final = re.compile(r"[a-z]+(\.\*)?")
"""The part of a subscription regex that may follow the run's name prefix. It cannot match other users' topics."""
_LISTINGS: Final[Mapping[int, tuple[str, str]]] = {
    K.METADATA: ("topics", "name"),
    K.LIST_GROUPS: ("groups", "group_id"),
    K.LIST_TRANSACTIONS: ("transaction_states", "transactional_id"),
}
"""For each listing API: the response's list that may name other users' resources, and the entries' name field."""


def is_listing(request: ApiMessage) -> bool:
    """Return whether a request lists all topics, groups or transactions, including those that the
    run did not create.
    """
    return request.API_KEY in _LISTINGS and not getattr(request, "topics", None)


class RefusedError(PykraftError):
    """The suite refused to send a request, for example because the allow list forbids it."""


class AllowList:
    """Restricts requests to topics, groups and transactional ids whose names begin with `prefix`.

    It also tracks what these requests may have created, for the clean-up.
    """

    def __init__(self, prefix: str) -> None:
        self.prefix = prefix
        self.touched: dict[str, set[str]] = {TOPIC: set(), GROUP: set(), TRANSACTIONAL_ID: set()}
        self.configured_groups: set[str] = set()
        self.topic_names: dict[bytes, str] = {}
        self.producers: dict[int, tuple[str | None, int]] = {}
        """The transactional id and the latest epoch of each producer id that the target has issued."""
        self._sessions = {0}
        self._covered: set[tuple[str, int, int, str]] = set()

    def check(self, request: ApiMessage, version: int) -> None:
        """Raises RefusedError unless the request may be sent."""
        key = request.API_KEY
        if key == K.API_VERSIONS or _reads_broker_settings(request):
            return
        if (problem := self._problem(request, version)) is not None:
            raise RefusedError(f"{api_name(key)} v{version} was not sent: {problem}")
        if key == K.DESCRIBE_CONFIGS:
            return
        for kind, name in named(request, version):
            self.touched[kind].add(name)
            if kind == GROUP and key in (K.ALTER_CONFIGS, K.INCREMENTAL_ALTER_CONFIGS):
                self.configured_groups.add(name)
        if key in (K.END_TXN, K.INIT_PRODUCER_ID):
            self._covered = {each for each in self._covered if each[0] != request.transactional_id}

    def learn(self, request: ApiMessage, response: ApiMessage) -> None:
        """Remember the topic, producer and session ids and the transactions in a response, for later checks."""
        key = request.API_KEY
        if key in (K.METADATA, K.CREATE_TOPICS):
            own = (each for each in response.topics if (each.name or "").startswith(self.prefix))
            self.topic_names |= {each.topic_id: each.name for each in own if any(each.topic_id)}
        elif key in (K.INIT_PRODUCER_ID, K.END_TXN) and not response.error_code and response.producer_id >= 0:
            self.producers[response.producer_id] = request.transactional_id, response.producer_epoch
        elif key == K.ADD_OFFSETS_TO_TXN and not response.error_code:
            self._covered.add(_coverage(request))
        elif key == K.FETCH:
            self._sessions.add(response.session_id)

    def drop_others(self, listing: ApiMessage) -> None:
        """Remove from a response the topics, groups or transactions whose names lack this run's prefix."""
        entries, name = _LISTINGS[listing.API_KEY]
        own = [entry for entry in getattr(listing, entries) if (getattr(entry, name) or "").startswith(self.prefix)]
        setattr(listing, entries, own)

    def _problem(self, request: ApiMessage, version: int) -> str | None:
        key = ApiKey(request.API_KEY)
        if key not in APIS or version not in APIS[key].versions:
            return "the API or its version is not on the list"
        bytes_max = REQUEST_BYTES_MAX + (BATCH_BYTES_MAX if key == K.PRODUCE else 0)
        try:
            if len(request.encode(version)) > bytes_max:
                return f"it has more than {bytes_max} bytes"
        except ProtocolError as error:
            return str(error)
        for kind, name in named(request, version):
            if not name.startswith(self.prefix):
                return f"the {kind} {name!r} does not belong to this run"
        if key == K.TXN_OFFSET_COMMIT and _coverage(request) not in self._covered:
            return "the transaction does not cover the group"
        for _, field, value in walk(request, version):
            is_long = field.is_array and len(value or ()) > ENTRIES_MAX
            if is_long or not self._allows(request, version, role(field), value):
                return f"{field.name} is not allowed to have this value"
        return None

    def _allows(self, request: ApiMessage, version: int, name: str, value: FieldValue) -> bool:
        if name == "topic_id":
            return value in self.topic_names or value in (ZERO_UUID, UNKNOWN_TOPIC_ID)
        if name == "producer_id":
            [epoch] = values(request, version, ["producer_epoch"])
            return (request.API_KEY, value, epoch) == (K.INIT_PRODUCER_ID, -1, -1) or self._was_issued(value, epoch)
        if name == "session_id":
            return value in self._sessions
        if name == "subscribed_topic_regex":
            return not value or (
                value.startswith(self.prefix) and bool(_OWN_PATTERN.fullmatch(value, len(self.prefix)))
            )
        if name == "records":
            return _is_well_formed(value) and self._may_write(request.transactional_id, value)
        return name not in _RANGES or value in _RANGES[name]

    def _was_issued(self, producer_id: int, epoch: int) -> bool:
        """Return whether the target has issued this producer id, and the suite may use it with this epoch.

        An idempotent producer may increase its own epoch. A transactional producer may not, because partitions would
        then reject the coordinator's transaction markers.
        """
        if producer_id not in self.producers or epoch < 0:
            return False
        transactional_id, latest = self.producers[producer_id]
        return transactional_id is None or epoch <= latest

    def _may_write(self, transactional_id: str | None, batch: bytes) -> bool:
        header = read_header(batch)
        if bool(header.attributes & TRANSACTIONAL_ATTRIBUTE) != (transactional_id is not None):
            return False
        if header.producer_id == -1:
            return transactional_id is None
        was_issued = self._was_issued(header.producer_id, header.producer_epoch)
        return was_issued and self.producers[header.producer_id][0] == transactional_id and header.base_sequence >= 0


def _reads_broker_settings(request: ApiMessage) -> bool:
    """Return whether a request asks one broker for a few settings, as discovery does."""
    if request.API_KEY != K.DESCRIBE_CONFIGS or len(request.resources) != 1:
        return False
    [resource] = request.resources
    return resource.resource_type == BROKER_RESOURCE and 0 < len(resource.configuration_keys or ()) <= ENTRIES_MAX


def _coverage(request: ApiMessage) -> tuple[str, int, int, str]:
    return request.transactional_id, request.producer_id, request.producer_epoch, request.group_id


def _is_well_formed(batch: bytes | None) -> bool:
    """Return whether the bytes are one whole batch of data records, as a client library builds it."""
    if batch is None or len(batch) < HEADER_SIZE:
        return False
    header = read_header(batch)
    if header.magic != MAGIC or header.attributes & ~(COMPRESSION_MASK | TRANSACTIONAL_ATTRIBUTE):
        return False
    try:
        offsets = [each.offset for each in decode_records(batch)]
    except PykraftError, ValueError:
        return False
    is_counted = 0 < len(offsets) == header.last_offset_delta + 1 and offsets == list(range(len(offsets)))
    return is_counted and with_crc(header, batch[HEADER_SIZE:]) == batch
