"""One attempt at a scripted case: a connection, a topic, and requests with the Java client's default values."""

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.common import real_time
from pykraft.common.polling import poll
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.allow_list import RefusedError
from pykraft.conformance.endpoint.client import Client
from pykraft.conformance.endpoint.clusters import Clusters
from pykraft.conformance.endpoint.discovery import Target, TargetError
from pykraft.conformance.endpoint.findings import camel_case
from pykraft.conformance.endpoint.generator.defaults import JAVA
from pykraft.conformance.endpoint.generator.episodes import PARTITIONS
from pykraft.conformance.endpoint.generator.requests import TIMEOUT_MS
from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValue, FieldValues, message_with, values
from pykraft.conformance.endpoint.outcomes import NO_RESPONSE, is_response
from pykraft.conformance.endpoint.probes import create_topic
from pykraft.conformance.rows import Comparison
from pykraft.conformance.wire import Sent
from pykraft.core.log.batch import read_header
from pykraft.errors import PykraftError
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode

K = ApiKey
FETCH_TOPIC_IDS_SINCE: Final = 13
_ATTEMPTS: Final = 2
_REPETITIONS_DESCRIBED_MAX: Final = 12
_TEXT_BYTES_MAX: Final = 20
_POLL_INTERVAL_S: Final = 0.02
_OF_SETTINGS: Final = ("GROUP_MAX_SIZE_REACHED", "INVALID_SESSION_TIMEOUT")
_VALUES: Final = {
    **JAVA.values,
    "client_software_name": "pykraft",
    "client_software_version": "1",
    "current_leader_epoch": -1,
    "session_epoch": -1,
}


class SkippedError(Exception):
    """The case does not apply, or its set-up has failed. The message says why."""


class FailedError(Exception):
    """The target has failed a case. `stops` has each client library that this breaks, with the lost ability."""

    def __init__(self, subject: str, expected: object, actual: object, level: Level = Level.MUST) -> None:
        self.row = Comparison(subject, str(expected), str(actual))
        self.level = level
        self.stops: list[tuple[str, str]] = []


def require(subject: str, expected: object, actual: object) -> None:
    """Raise FailedError unless two values are equal."""
    if expected != actual:
        raise FailedError(subject, expected, actual)


class Trial:
    """Sends the requests of one attempt at a scripted case, by default for partition 0 of its topic.

    `sequence` describes the requests for the report. Methods raise FailedError and SkippedError.
    """

    def __init__(self, client: Client, target: Target) -> None:
        self.client = client
        self.target = target
        self.sequence: list[str] = []
        self.connection = client.connection_to(next(iter(target.endpoint.brokers)))
        self._topic: dict[str, object] = {}
        self.group = f"{client.allowed.prefix}group"

    def connect_as(self, client_id: str | None, first_correlation_id: int = 1) -> None:
        """Switch to a new connection that uses this client id and first correlation id."""
        self.connection.close()
        self.connection = self.client.connection_to(next(iter(self.target.endpoint.brokers)))
        self.connection.client_id = client_id
        self.connection.correlation_id = first_correlation_id
        self.sequence.append(f"connect with clientId={json.dumps(client_id)} correlationId={first_correlation_id}")

    def create_topic(
        self, name: str = "plain", *, partitions: int = PARTITIONS, connect_to_leader: bool = True
    ) -> ApiStruct:
        """Create the topic that the following requests are about, and return its metadata."""
        try:
            topic = create_topic(self.client, self.target.replication_factor, name, partitions)
        except TargetError as error:
            raise SkippedError(str(error)) from error
        leader = min(topic.partitions, key=lambda partition: partition.partition_index).leader_id
        others = (node for node in self.target.endpoint.brokers if node != leader)
        self.connection = self.client.connection_to(leader if connect_to_leader else next(others))
        self._topic = {"name": topic.name, "topic": topic.name, "topic_id": topic.topic_id}
        self._topic |= {name: [{}] for name in ("topics", "topic_data", "partitions", "partition_data")}
        broker = "its leader" if connect_to_leader else "another broker"
        self.sequence.append(f"create the topic {name}, and connect to {broker}")
        return topic

    def delete_topic(self) -> None:
        self.prepare(K.DELETE_TOPICS, before=6, topic_names=[self._topic["name"]])

    def init_transactions(self) -> FieldValues:
        """Initialize a producer, and return its transactional id, producer id and epoch as request fields."""
        name = f"{self.client.allowed.prefix}tx"
        given = self.prepare(K.INIT_PRODUCER_ID, transactional_id=name, transaction_timeout_ms=TIMEOUT_MS)
        return {"transactional_id": name, "producer_id": given.producer_id, "producer_epoch": given.producer_epoch}

    def version(self, key: ApiKey, before: int | None = None) -> int:
        """Return the API version that the Java client would choose, preferring versions below `before` if given."""
        offered = self.client.versions[key]
        return JAVA.version(key, [version for version in offered if before is None or version < before] or offered)

    def request(self, key: ApiKey, version: int, fields: Mapping[str, object]) -> ApiMessage:
        """Build a request for this test's topic and group. `fields` override the default values."""
        subject = {} if key is K.METADATA else self._topic
        return message_with(key, version, {**_VALUES, **subject, "group_id": self.group, **fields})

    def call(self, key: ApiKey, *allowed: ErrorCode, before: int | None = None, **fields: FieldValue) -> ApiMessage:
        """Send a request to its leader or coordinator, and return the response.

        An error that is not in `allowed` ends the case.
        """
        version = self.version(key, before)
        self._describe(key, version, fields)
        return checked(key, self.client.exchange(self.request(key, version, fields), version), *allowed)

    def prepare(self, key: ApiKey, **fields: FieldValue) -> ApiMessage:
        """Send a set-up request and return its response. If it fails, the case is skipped."""
        try:
            return self.call(key, **fields)
        except FailedError as failure:
            raise SkippedError(f"its {api_name(key)} has failed") from failure

    def repeat_until(self, is_done: Callable[[], object]) -> bool:
        """Call `is_done` until it is true or the timeout ends. The report lists only its first and last requests."""
        described_max = len(self.sequence) + _REPETITIONS_DESCRIBED_MAX

        def attempt() -> bool:
            del self.sequence[described_max:]
            return bool(is_done())

        return poll(attempt, self.target.endpoint.timeout_s, interval_s=_POLL_INTERVAL_S)

    def _describe(self, key: ApiKey, version: int, fields: Mapping[str, object]) -> None:
        self.sequence.append(
            f"{api_name(key)} v{version} {_text(fields)[1:-1]}".strip().replace(self.client.allowed.prefix, "")
        )

    def values(self, response: ApiMessage, name: str) -> list[FieldValue]:
        return values(response, self.version(ApiKey(response.API_KEY)), [name])

    def send(self, key: ApiKey, version: int | None = None, *, in_pieces: bool = False, **fields: object) -> ApiKey:
        """Send a request without waiting for its response, and return its API."""
        version = self.version(key) if version is None else version
        self.connection.send(self.request(key, version, fields), version, in_pieces=in_pieces)
        self._describe(key, version, {"max_wait_ms": _VALUES["max_wait_ms"]} | fields if key is K.FETCH else fields)
        return key

    def send_record(self, value: bytes) -> ApiKey:
        return self.send(K.PRODUCE, records=JAVA.encoding.batch([value], real_time.time_ms()))

    def write_elsewhere(self, value: bytes, index: int = 0) -> None:
        """Write a record to a partition over another connection."""
        self.prepare(K.PRODUCE, index=index, records=JAVA.encoding.batch([value], real_time.time_ms()))
        self.sequence[-1] += f" with the value {_text(value)}, on another connection"

    def response(self, key: ApiKey, *allowed: ErrorCode, extra_s: float = 0) -> ApiMessage:
        """Read the next response, which is of the API `key`. An error that is not `allowed` ends the case."""
        return checked(key, self.connection.poll(self.target.endpoint.timeout_s + extra_s) or NO_RESPONSE, *allowed)

    def response_within(self, key: ApiKey, timeout_s: float, *allowed: ErrorCode) -> ApiMessage | None:
        """Return the next response after checking its errors, or None if it does not arrive within `timeout_s`."""
        outcome = self.connection.poll(timeout_s)
        return None if outcome is None else checked(key, outcome, *allowed)

    def fetched(self, response: ApiMessage, indexes: Collection[int]) -> dict[int, list[tuple[int, bytes | None]]]:
        """Return a Fetch response's (offset, value) pairs by partition. Transaction markers have the value None.

        Raises FailedError if the response has an invalid batch, another topic, or a partition that is not in `indexes`.
        """
        found = {}
        for topic in response.responses:
            if topic.topic != self._topic["name"] and (topic.topic or topic.topic_id != self._topic["topic_id"]):
                raise FailedError("FetchResponse.responses", "the requested topic", topic.topic or topic.topic_id.hex())
            for partition in topic.partitions:
                if (index := partition.partition_index) not in indexes:
                    raise FailedError("FetchResponse.responses.partitions", f"some of {list(indexes)}", index)
                try:
                    found[index] = [
                        (record.offset, None if read_header(batch).is_control else record.value or b"")
                        for batch in split_batches(bytes(partition.records or b""))
                        for record in decode_records(batch)
                    ]
                except (PykraftError, ValueError) as error:
                    raise FailedError("FetchResponse", "valid batches", error) from error
        return found

    def fetch_until_records(self, version: int | None = None) -> list[bytes]:
        """Fetch without a session, and return the values of the first response that has any."""
        records: list[tuple[int, bytes | None]] = []

        def has_records() -> bool:
            records.extend(self.fetched(self.response(self.send(K.FETCH, version)), [0]).get(0, ()))
            return bool(records)

        self.repeat_until(has_records)
        return [value or b"" for _, value in records]

    def authenticate(self, description: str, log_in: Callable[[], None]) -> None:
        """Call `log_in`, then send Metadata to check that the connection is authenticated. Raises FailedError."""
        self.sequence.append(description)
        try:
            log_in()
        except OSError as error:
            raise FailedError("the authentication", "success", error) from error
        self.response(self.send(K.METADATA))


class Tried(NamedTuple):
    """The outcome of a case. It has passed if there is no `problem`."""

    problem: Exception | None
    sequence: Sequence[str] = ()
    traffic: Sequence[Sent] = ()


def try_case(clusters: Clusters, run: Callable[[Trial], None]) -> Tried:
    """Run a scripted case on the target, and return its outcome. Raises UnreachableError.

    A failure counts only if it recurs with new topics and groups.
    """
    failed = None
    for _ in range(_ATTEMPTS):
        with clusters.client(clusters.target.endpoint) as client:
            trial = Trial(client, clusters.target)
            try:
                run(trial)
            except (SkippedError, RefusedError) as reason:
                return Tried(SkippedError(reason))
            except FailedError as failure:
                failed = Tried(failure, trial.sequence, list(client.traffic))
            else:
                return Tried(failed and SkippedError("it had a failure that did not repeat"))
    assert failed is not None
    return failed


def _text(value: object) -> str:
    """Return the value of a request's field as a report shows it."""
    if isinstance(value, Mapping):
        return "{" + " ".join(f"{camel_case(name)}={_text(inner)}" for name, inner in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_text, value))}]"
    if isinstance(value, bytes):
        return f'"{value.decode()}"' if value.isalnum() and len(value) < _TEXT_BYTES_MAX else f"({len(value)} bytes)"
    return json.dumps(value)


def checked(key: ApiKey, outcome: object, *allowed: ErrorCode) -> ApiMessage:
    """Return the outcome if it is a response with only `allowed` errors.

    Otherwise raises FailedError, or SkippedError if the target's configs cause the error.
    """
    if not is_response(outcome):
        raise FailedError(f"{api_name(key)}Response", "a response", outcome)
    if errors := sorted(set(error_names(outcome)) - {code.name for code in allowed}):
        if errors[0] in _OF_SETTINGS:
            raise SkippedError(f"the target's settings give its {api_name(key)} the error {errors[0]}")
        raise FailedError(
            f"{api_name(key)}Response.errorCode", " or ".join(c.name for c in allowed) or "NONE", errors[0]
        )
    return outcome
