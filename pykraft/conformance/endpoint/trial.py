"""One attempt at a fixed case: a connection, a topic, and requests with the values of Java's client."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from itertools import count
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
from pykraft.conformance.endpoint.messages import ApiMessage, FieldValue, message_with, values
from pykraft.conformance.endpoint.outcomes import NO_RESPONSE, is_response
from pykraft.conformance.endpoint.probes import create_topic
from pykraft.conformance.rows import Comparison
from pykraft.conformance.wire import Sent
from pykraft.errors import PykraftError
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode

K = ApiKey
_ATTEMPTS: Final = 2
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
    """The target has failed a case. `locked_out` has the clients that cannot connect for that reason."""

    def __init__(self, subject: str, expected: object, actual: object, level: Level = Level.MUST) -> None:
        self.row = Comparison(subject, str(expected), str(actual))
        self.level = level
        self.locked_out: list[str] = []


def require(subject: str, expected: object, actual: object) -> None:
    """Raise FailedError unless two values are equal."""
    if expected != actual:
        raise FailedError(subject, expected, actual)


class Trial:
    """Requests are about partition 0 of the topic, and `sequence` describes them. Methods raise both errors above."""

    def __init__(self, client: Client, target: Target) -> None:
        self.client = client
        self.target = target
        self.sequence: list[str] = []
        self.connection = client.connection_to(next(iter(target.endpoint.brokers)))
        self._topic: dict[str, object] = {}
        self._session_epochs = count(1)

    def connect_as(self, client_id: str | None, first_correlation_id: int = 1) -> None:
        """Go on with a new connection, whose requests have this header."""
        self.connection.close()
        self.connection = self.client.connection_to(next(iter(self.target.endpoint.brokers)))
        self.connection.client_id = client_id
        self.connection.correlation_id = first_correlation_id
        self.sequence.append(f"connect with clientId={json.dumps(client_id)} correlationId={first_correlation_id}")

    def create_topic(self, *, connect_to_leader: bool = True) -> None:
        try:
            topic = create_topic(self.client, self.target.replication_factor)
        except TargetError as error:
            raise SkippedError(str(error)) from error
        leader = min(topic.partitions, key=lambda partition: partition.partition_index).leader_id
        others = (node for node in self.target.endpoint.brokers if node != leader)
        self.connection = self.client.connection_to(leader if connect_to_leader else next(others))
        self._topic = {"name": topic.name, "topic": topic.name, "topic_id": topic.topic_id}
        self._topic |= {name: [{}] for name in ("topics", "topic_data", "partitions", "partition_data")}
        self.sequence.append(
            f"create a topic, and connect to {'its leader' if connect_to_leader else 'another broker'}"
        )

    def version(self, key: ApiKey) -> int:
        return JAVA.version(key, self.client.versions[key])

    def values(self, response: ApiMessage, name: str) -> list[FieldValue]:
        return values(response, self.version(ApiKey(response.API_KEY)), [name])

    def send(self, key: ApiKey, version: int | None = None, *, in_pieces: bool = False, **fields: object) -> ApiKey:
        """Send a request without waiting for its response, and return its API."""
        version = self.version(key) if version is None else version
        subject = {} if key is K.METADATA else self._topic
        self.connection.send(message_with(key, version, _VALUES | subject | fields), version, in_pieces=in_pieces)
        words = [f"{api_name(key)} v{version}"]
        for name, value in ({"max_wait_ms": _VALUES["max_wait_ms"]} | fields if key is K.FETCH else fields).items():
            words.append(f"{camel_case(name)}={f'({len(value)} bytes)' if isinstance(value, bytes) else value}")
        self.sequence.append(" ".join(words))
        return key

    def send_record(self, value: bytes) -> ApiKey:
        return self.send(K.PRODUCE, records=JAVA.encoding.batch([value], real_time.time_ms()))

    def write_elsewhere(self, value: bytes) -> None:
        """Write a record over another connection."""
        version = self.version(K.PRODUCE)
        fields = _VALUES | self._topic | {"records": JAVA.encoding.batch([value], real_time.time_ms())}
        response = self.client.exchange(message_with(K.PRODUCE, version, fields), version)
        if not is_response(response) or error_names(response):
            raise SkippedError("its Produce has failed")
        self.sequence.append(f"Produce v{version} of {value.decode()!r}, on another connection")

    def response(self, key: ApiKey, *allowed: ErrorCode, extra_s: float = 0) -> ApiMessage:
        """Return the next response, which is that of `key` and has no other error than the `allowed` ones."""
        return _checked(key, self.connection.poll(self.target.endpoint.timeout_s + extra_s) or NO_RESPONSE, *allowed)

    def responds_within(self, key: ApiKey, timeout_s: float) -> bool:
        outcome = self.connection.poll(timeout_s)
        return outcome is not None and bool(_checked(key, outcome))

    def fetch_until_records(self, session_id: int = 0, **fields: FieldValue) -> list[bytes]:
        """Fetch as a consumer does, and return the values of the first response that has any."""

        def fetch() -> list[bytes]:
            del self.sequence[described:]
            session = {"session_id": session_id, "session_epoch": next(self._session_epochs)} if session_id else {}
            response = self.response(self.send(K.FETCH, in_pieces=False, **fields | session))
            data = b"".join(bytes(records or b"") for records in self.values(response, "records"))
            try:
                return [record.value or b"" for batch in split_batches(data) for record in decode_records(batch)]
            except (PykraftError, ValueError) as error:
                raise FailedError("FetchResponse", "valid batches", error) from error

        described = len(self.sequence)
        return poll(fetch, self.target.endpoint.timeout_s)

    def authenticate(self, description: str, log_in: Callable[[], None]) -> None:
        """Log in, and send a request that needs it."""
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
    """Run a case on the target. A failure counts only if it repeats under new names. Raises UnreachableError."""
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


def _checked(key: ApiKey, outcome: object, *allowed: ErrorCode) -> ApiMessage:
    if not is_response(outcome):
        raise FailedError(f"{api_name(key)}Response", "a response", outcome)
    if errors := sorted(set(error_names(outcome)) - {code.name for code in allowed}):
        raise FailedError(
            f"{api_name(key)}Response.errorCode", " or ".join(c.name for c in allowed) or "NONE", errors[0]
        )
    return outcome
