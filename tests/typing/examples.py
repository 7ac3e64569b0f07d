"""Typical uses of pykraft, each with the type that type checkers must infer.

mypy and pyright check this file in strict mode, and test_typing.py runs it. A `type: ignore` marks a line that they
must reject, since an unused ignore is an error too.
"""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, assert_type

import pykraft
import pykraft.testing
from pykraft.protocol import jsonconv
from pykraft.protocol.api import ApiKey, ApiSpec, Decoder, Encoder, message_class, request_class, spec
from pykraft.protocol.errors import DecodeError, EncodeError, ErrorCode, ProtocolError, UnsupportedVersionError
from pykraft.protocol.frame import decode_request, encode_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.metadata_response import (
    MetadataResponseBroker,
    MetadataResponseData,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.messages.response_header import ResponseHeaderData
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record, encode_record
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid, uuid_from_text, uuid_to_text
from pykraft.testing import Handle, Mark, Request, RequestRule, StartBrokers


def library(path: Path) -> None:
    log = pykraft.open_log(path)
    assert_type(log, pykraft.RecordedLog)
    assert_type(pykraft.open_log(str(path)), pykraft.RecordedLog)
    image = log.image(at=90)
    assert_type(image, pykraft.MetadataImage)
    assert_type(log.image(datetime(2100, 1, 1, tzinfo=UTC)), pykraft.MetadataImage)
    assert_type([topic.name for topic in image.topics_by_name.values() if 0 in topic.partitions], list[str])
    assert_type({broker.id: broker.rack for broker in image.brokers.values()}, dict[int, str | None])
    record = next(iter(log))
    assert_type(record, pykraft.LogRecord)
    assert_type(record.offset, int)
    request = pykraft.decode_frame(bytes.fromhex("0012000300000001ffff00026b023100"))
    assert_type(request, pykraft.Frame[RequestHeaderData])
    response = pykraft.decode_frame(bytes.fromhex("000000010000010000000000"), response_to=request.header)
    assert_type(response, pykraft.Frame[ResponseHeaderData])
    try:
        pykraft.open_log(path / "absent")
    except pykraft.LogError as error:
        assert_type(error, pykraft.LogError)
    assert_type(pykraft.__version__, str)


def messages() -> None:
    message = MetadataResponseData(
        brokers=[MetadataResponseBroker(1, "localhost", 9092, rack=None)],
        topics=[MetadataResponseTopic(name="t", partitions=[MetadataResponsePartition(replica_nodes=[1, 2, 3])])],
    )
    raw = message.encode(12)
    assert_type(raw, bytes)
    again = MetadataResponseData.decode(raw, 12)
    assert_type(again, MetadataResponseData)
    assert_type(MetadataResponseData.decode(memoryview(raw), 12), MetadataResponseData)
    assert_type(MetadataResponseData.decode_prefix(raw, 12), tuple[MetadataResponseData, int])
    decode, encode = MetadataResponseData.decoder(12), MetadataResponseData.encoder(12)
    assert_type(decode, Decoder[MetadataResponseData])
    assert_type(encode, Encoder[MetadataResponseData])
    assert_type(decode(bytearray(raw)), MetadataResponseData)
    assert_type(decode(b"before" + raw, 6), MetadataResponseData)
    assert_type(encode(message), bytes)
    assert_type(again.cluster_id, str | None)
    assert_type(again.controller_id, int)
    assert_type(again.unknown_tagged_fields, tuple[tuple[int, bytes], ...])
    [topic] = again.topics
    assert_type(topic, MetadataResponseTopic)
    assert_type(topic.topic_id, Uuid)
    assert_type(topic.is_internal, bool)
    assert_type(topic.partitions[0].replica_nodes, list[int])
    topic.partitions[0].leader_id = 2
    assert_type(MetadataResponseData.MAX_VERSION, int)


def records() -> None:
    record = PartitionRecord(partition_id=1, topic_id=uuid_from_text("AAAAAAAAAAAAAAAAAAAAAQ"), replicas=[1], isr=[1])
    assert_type(encode_record(record, 1), bytes)
    found = decode_record(encode_record(record, 1))
    assert_type(found, ApiMessageAndVersion)
    assert_type(found.version, int)
    if isinstance(found.message, PartitionRecord):
        assert_type(found.message.leader_epoch, int)
        assert_type(found.message.eligible_leader_replicas, list[int] | None)
    assert_type(uuid_to_text(ZERO_UUID), str)


def frames() -> None:
    header = RequestHeaderData(ApiKey.API_VERSIONS, 3, correlation_id=7, client_id="me")
    frame = encode_request(header, ApiVersionsRequestData("me", "1"))
    assert_type(frame, bytes)
    again, header_version, body = decode_request(frame)
    assert_type(again, RequestHeaderData)
    assert_type(header_version, int)
    if isinstance(body, ApiVersionsRequestData):
        assert_type(body.client_software_name, str)
    assert_type(spec(ApiKey.METADATA), ApiSpec)
    assert_type(spec(ApiKey.METADATA).listeners, frozenset[str])
    request_class(ApiKey.METADATA)().encode(12)
    message_class("PartitionRecord")().encode(0)


def json() -> None:
    as_json = jsonconv.to_json(ApiVersionsRequestData("me", "1"), 3)
    assert_type(jsonconv.from_json(ApiVersionsRequestData, as_json, 3), ApiVersionsRequestData)


def errors() -> None:
    try:
        MetadataResponseData.decode(b"", 12)
    except DecodeError as error:
        assert_type(error.path, str)
        assert_type(error.offset, int)
        assert_type(error.reason, str)
    try:
        MetadataResponseData(controller_id=2**40).encode(12)
    except EncodeError as error:
        assert_type(error.path, str)
    try:
        MetadataResponseData().encode(99)
    except (UnsupportedVersionError, ProtocolError) as failure:
        assert_type(failure, UnsupportedVersionError | ProtocolError)
    assert_type(ErrorCode(35), ErrorCode)


def testing() -> None:
    with (
        pykraft.testing.controller(release="3.9", num_partitions=3) as c,
        pykraft.testing.simulated_brokers(c) as brokers,
    ):
        assert_type(c, pykraft.testing.Controller)
        assert_type(brokers, list[pykraft.testing.SimulatedBroker])
        assert_type(brokers[0].read(lambda image: image.offset), int)
        assert_type(c.read(lambda image: sorted(image.brokers)), list[int])
        requests_and_rules(c)


def requests_and_rules(c: Handle) -> None:
    mark = c.mark()
    assert_type(mark, Mark)
    rule = c.on(
        BrokerHeartbeatRequestData, error=ErrorCode.NOT_CONTROLLER, when=lambda each: each.message.broker_id > 0
    )
    assert_type(rule, RequestRule[BrokerHeartbeatRequestData, BrokerHeartbeatResponseData])
    rule.wait(60)
    assert_type(rule.requests[0].response.error_code, int)
    request = c.wait_request(BrokerHeartbeatRequestData, since=mark, broker=2, timeout_s=60)
    assert_type(request.message, BrokerHeartbeatRequestData)
    assert_type(request.response, BrokerHeartbeatResponseData)
    assert_type(c.requests(BrokerHeartbeatRequestData)[0].response.is_fenced, bool)
    by_name: Request = c.wait_request("BrokerHeartbeat")
    assert_type(by_name.message, Any)
    assert_type(c.wait_request("BrokerHeartbeat").response, Any)


async def testing_in_a_loop() -> None:
    async with (
        pykraft.testing.async_controller(release="3.9") as c,
        pykraft.testing.async_simulated_brokers(c) as brokers,
    ):
        assert_type(c, pykraft.testing.AsyncController)
        assert_type(await c.wait_event("leader", timeout_s=5), dict[str, object])
        assert_type(await c.read(lambda image: image.offset), int)
        assert_type((await c.wait_request(BrokerHeartbeatRequestData)).response, BrokerHeartbeatResponseData)
        assert_type((await c.wait_request("BrokerHeartbeat", broker=2)).response, Any)
        assert_type(c.on("Vote", drop=True, optional=True), pykraft.testing.AsyncRule)
        assert_type(c.address, str)
        assert_type(brokers, list[pykraft.testing.SimulatedBroker])
        assert_type(await pykraft.testing.in_thread(lambda: brokers[0].epoch), int)


def mistakes(c: Handle, simulated_brokers: StartBrokers) -> None:
    str(c.wait_request(BrokerHeartbeatRequestData).message.want_shutdown)  # type: ignore[attr-defined]
    c.on(BrokerHeartbeatRequestData, error=ErrorCode.NOT_CONTROLER)  # type: ignore[attr-defined]
    c.on(BrokerHeartbeatResponseData, drop=True)  # type: ignore[arg-type]
    c.wait_request(BrokerHeartbeatRequestData, timeout_s="1")  # type: ignore[call-overload]
    simulated_brokers(c, 3)[0].kil()  # type: ignore[attr-defined]
    str(pykraft.no_such_name)  # type: ignore[attr-defined]
    MetadataResponseData(controller_id="1")  # type: ignore[arg-type]
    MetadataResponseData(no_such_field=1)  # type: ignore[call-arg]
    str(MetadataResponseData().no_such_field)  # type: ignore[attr-defined]
    MetadataResponseBroker(rack=1)  # type: ignore[arg-type]
    PartitionRecord(replicas=["1"])  # type: ignore[list-item]
    MetadataResponseData().topics = None  # type: ignore[assignment]
    lambda: MetadataResponseData.encoder(12)(ApiVersionsRequestData())  # type: ignore[arg-type]


if __name__ == "__main__":
    library(Path(__file__).parents[1] / "data/log/controller-3.9.1")
    messages()
    records()
    frames()
    json()
    errors()
    testing()
    asyncio.run(testing_in_a_loop())
