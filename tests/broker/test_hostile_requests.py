"""Tests that fuzzed requests crash no broker or handler, and that fault rules can inject errors into each API."""

import logging
import random
import socket
import types
import typing
from contextlib import suppress
from functools import cache, partial

import pytest
from crc32c import crc32c
from msgspec import Struct
from msgspec.structs import replace

from pykraft.broker.unsupported import REJECTED_APIS, missing_feature
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, api_name, request_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest
from tests.broker.serving import DEADLINE_S, serving
from tests.client_libraries.raw_records import batch, fetch, list_offset, produce, values

pytestmark = pytest.mark.integration

SEED = 1
REQUESTS_PER_VERSION = 2
NUMBERS = (0, 0, 0, 1, 1, -1, -1, 2, -2, -3, 100, 2**15 - 1, 2**31 - 1, -(2**31), 2**63 - 1)
TEXTS = ("fuzz", "fuzz", "fuzz", "", "1", "__consumer_offsets", "é\0", "x" * 300)
CHANGES_THE_CLUSTER = (
    ApiKey.UNREGISTER_BROKER,
    ApiKey.ADD_RAFT_VOTER,
    ApiKey.REMOVE_RAFT_VOTER,
    ApiKey.UPDATE_FEATURES,
)
"""APIs that are not fuzzed, because a valid request would change the cluster that the test checks at its end."""
HAS_NO_PLACE = [("DESCRIBE_LOG_DIRS", version) for version in range(3)]
"""The APIs and versions whose responses have no field for an injected error, in Kafka as in pykraft."""

fixed_batch = partial(batch, timestamps_ms=[1_700_000_000_000] * 2)
"""Builds a record batch with fixed timestamps, so that the fuzz tests are reproducible.

With the current time, the batch size could vary, which would change all later random numbers.
"""


@cache
def field_types(cls):
    return typing.get_type_hints(cls)


def arbitrary(rng, kind, name, topic_id):
    """Return a random value for a field. Timeouts are short, and strings often name an existing topic."""
    if isinstance(kind, types.UnionType):
        return arbitrary(rng, rng.choice([*kind.__args__, *kind.__args__[:1] * 3]), name, topic_id)
    if typing.get_origin(kind) is list:
        return [arbitrary(rng, kind.__args__[0], name, topic_id) for _ in range(rng.choice((0, 1, 1, 1, 2)))]
    if isinstance(kind, type) and issubclass(kind, Struct):
        fields = [each for each in kind.__struct_fields__ if each != "unknown_tagged_fields" and rng.random() < 0.7]
        return kind(**{each: arbitrary(rng, field_types(kind)[each], each, topic_id) for each in fields})
    if kind is int and (name.endswith(("timeout_ms", "wait_ms")) or name in ("num_partitions", "count")):
        return rng.choice((-1, 0, 1, 5))
    choices = {
        int: NUMBERS,
        bool: (False, True),
        float: (0.0, -1.0, 1e308),
        str: TEXTS,
        bytes: (topic_id,)
        if name.endswith(("_id", "_ids"))
        else (b"", rng.randbytes(70), fixed_batch(b"a"), fixed_batch(b"b")),
        type(None): (None,),
    }
    return rng.choice(choices[kind])


def encodable(rng, key, version, topic_id):
    """Return the frame of a random request. Fields that the version lacks, or cannot hold, get their defaults."""
    header, cls = RequestHeaderData(key, version, 1, "fuzz"), request_class(key)
    request = arbitrary(rng, cls, "", topic_id)
    while True:
        try:
            return encode_request(header, request)
        except ProtocolError:
            request = with_a_default(rng, request)


def with_a_default(rng, value):
    if isinstance(value, list) and value and isinstance(value[0], Struct):
        return [with_a_default(rng, each) for each in value]
    if not isinstance(value, Struct):
        return None
    name = rng.choice(value.__struct_fields__)
    inner = with_a_default(rng, getattr(value, name)) if rng.random() < 0.9 else None
    return replace(value, **{name: getattr(type(value)(), name) if inner is None else inner})


def damaged(rng, data):
    data = bytearray(data[: rng.randrange(len(data)) + 1] if rng.random() < 0.2 else data)
    for _ in range(rng.randint(1, 3)):
        data[rng.randrange(len(data))] = rng.choice((0, 1, 0x7F, 0x80, 0xFF, rng.randrange(256)))
    return bytes(data)


def deliver(broker, data, wait_s):
    """Send `data` to the broker on a new connection, and wait up to `wait_s` for a response or a disconnect."""
    with socket.create_connection((broker.host, broker.port), DEADLINE_S) as connection, suppress(OSError):
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        connection.settimeout(wait_s)
        connection.recv(1)


def offered(cluster):
    for api in cluster.send(1, ApiVersionsRequestData(), 0).api_keys:
        lowest = 3 if api.api_key == ApiKey.PRODUCE else api.min_version
        yield from ((ApiKey(api.api_key), version) for version in range(lowest, api.max_version + 1))


def open_to_rules(cluster):
    """Yield the (API key, version) pairs for which a fault rule can inject an error.

    This leaves out the old versions that are always rejected, and the share coordinator's APIs, which get no response.
    """
    for key, version in offered(cluster):
        is_rejected_by_its_handler = key in REJECTED_APIS and "STATE" not in key.name
        if missing_feature(key, version) is None or is_rejected_by_its_handler:
            yield key, version


def errors_logged(caplog):
    return [each.getMessage() + (each.exc_text or "") for each in caplog.records if each.levelno >= logging.ERROR]


@pytest.mark.parametrize("release", [pytest.param("3.9", marks=pytest.mark.nightly), "4.4"])
def test_random_and_damaged_requests_leave_the_brokers_working(caplog, release):
    rng = random.Random(SEED)
    with serving(2, release=release, properties={"offsets.topic.replication.factor": "1"}) as cluster:
        cluster.create_topic("fuzz", (1, 2))
        broker = cluster.brokers[1]
        topic_id = broker.read(lambda image: image.topics_by_name["fuzz"].id)
        # Records come first, while no request has deleted or changed their topic yet.
        for key, version in sorted(offered(cluster), key=lambda each: each[0] == ApiKey.DELETE_TOPICS):
            for _ in range(0 if key in CHANGES_THE_CLUSTER else REQUESTS_PER_VERSION):
                frame = encodable(rng, key, version, topic_id)
                deliver(broker, len(frame).to_bytes(4) + frame, 0.2)
                frame = frame[:4] + damaged(rng, frame[4:])
                deliver(broker, len(frame).to_bytes(4) + frame, 0.02)
        for _ in range(100):
            deliver(broker, damaged(rng, (20).to_bytes(4) + rng.randbytes(20)), 0.02)
        assert [each.failure for each in cluster.brokers.values()] == [None, None]
        cluster.create_topic("afterwards", (1, 2), configs={"max.message.bytes": 1000, "min.insync.replicas": 1})
        assert produce(cluster, "afterwards", batch(b"a")).base_offset == 0
    assert errors_logged(caplog) == []


def test_damaged_batches_with_a_valid_crc_leave_the_broker_working(caplog):
    rng, stored = random.Random(SEED), 0
    with serving(2) as cluster:
        for topic, policy in ("plain", "delete"), ("read", "compact"):
            cluster.create_topic(topic, (1, 2), configs={"cleanup.policy": policy})
            for codec in [0, 1, 2, 3, 4] * 20:
                intact = fixed_batch(b"a" * 200, b"b", codec=codec, key=b"k", producer=(rng.randrange(999), 0, 0))
                data = damaged(rng, intact)
                stored += not produce(cluster, topic, data[:17] + crc32c(data[21:]).to_bytes(4) + data[21:]).error_code
                list_offset(cluster, topic, rng.choice((-3, 0, 2**62)))
            end_offset = produce(cluster, topic, batch(b"last", key=b"k")).base_offset
            assert values(fetch(cluster, topic, end_offset)) == [b"last"]
    assert 0 < stored < 200
    assert errors_logged(caplog) == []


def with_one_entry(kind):
    """Return a `kind` message with one entry in each list, so that the response has entries to carry an error code."""
    value = kind()
    for name, field in field_types(kind).items():
        field = field.__args__[0] if isinstance(field, types.UnionType) else field
        if typing.get_origin(field) is list:
            [entry] = field.__args__
            if entry is not bytes:
                setattr(value, name, [with_one_entry(entry) if issubclass(entry, Struct) else entry()])
    if hasattr(value, "acks"):
        value.acks = 1
    return value


def drop_lists_until_encodable(header, request):
    """Encode a sample request of the same type as `request`, emptying as few lists as the header's version requires."""
    lists = [name for name in request.__struct_fields__ if isinstance(getattr(request, name), list)]
    for dropped in sorted(range(1 << len(lists)), key=int.bit_count):
        candidate = with_one_entry(type(request))
        for bit, name in enumerate(lists):
            if dropped >> bit & 1:
                setattr(candidate, name, [])
        with suppress(ProtocolError):
            return encode_request(header, candidate)
    raise AssertionError(header)


@pytest.mark.parametrize("release", ["3.9", "4.4"])
def test_an_injected_error_appears_in_the_response_of_every_api_and_version(release):
    missing = []
    with serving(release=release) as cluster:
        versions = list(open_to_rules(cluster))
        for key in {key for key, _ in versions}:
            cluster.c.on(api_name(key), client_id="fault", error="REQUEST_TIMED_OUT", times=None)
        for key, version in versions:
            frame = drop_lists_until_encodable(
                RequestHeaderData(key, version, 1, "fault"), with_one_entry(request_class(key))
            )
            with cluster.connect() as connection:
                connection.send_frame(frame)
                try:
                    errors = Request(KafkaRequest(frame, "", True), 0, connection.receive()).errors
                except ConnectionError:
                    errors = ["closed"]
            if errors != ["REQUEST_TIMED_OUT"]:
                missing.append((key.name, version, errors))
    assert len(versions) > 100
    assert [each for each in missing if each[:2] not in HAS_NO_PLACE] == []
