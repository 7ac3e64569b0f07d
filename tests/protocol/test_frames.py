"""Frames recorded from real brokers and controllers decode to Kafka's JSON, and re-encode to the same bytes."""

import copy
import json
import sys
from pathlib import Path
from typing import Any, Final

import pytest

from pykraft.protocol import frame, jsonconv
from pykraft.protocol.errors import DecodeError, ProtocolError, UnsupportedVersionError
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData

pytestmark = pytest.mark.usefixtures("codec")

WIRE: Final = Path(__file__).parent.parent / "data" / "wire"
FILES: Final = sorted(WIRE.glob("*.jsonl"))
RESPONSE = bytes.fromhex("00000007000000000000")
FRAMES_TOTAL: Final = 845


def lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text("utf-8").splitlines()]


def check(line: dict[str, Any]) -> None:
    raw = bytes.fromhex(line["frame"])
    key, version = line["api_key"], line["api_version"]
    if line["direction"] == "request":
        request, header_version, body = frame.decode_request(raw)
        assert jsonconv.to_json(request, header_version) == line["header"]
        assert frame.encode_request(request, body) == raw
    else:
        response, header_version, body = frame.decode_response(raw, key, version)
        assert jsonconv.to_json(response, header_version) == line["header"]
        assert frame.encode_response(key, version, response.correlation_id, body) == raw
    printed = jsonconv.to_json(body, version)
    assert printed == line["body"]
    assert list(printed) == list(line["body"])
    whole = jsonconv.to_json(body, version, records=True)
    assert jsonconv.from_json(type(body), whole, version) == body


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_frames_decode_to_kafkas_json_and_encode_to_the_same_bytes(path: Path) -> None:
    for number, line in enumerate(lines(path), 1):
        try:
            check(line)
        except (AssertionError, ValueError) as error:
            raise AssertionError(f"{path.name}:{number}: {line['api']} {line['direction']}") from error


@pytest.mark.parametrize("path", FILES, ids=lambda path: path.stem)
def test_decode_frame_takes_a_frame_with_and_without_its_length(path: Path) -> None:
    for line in lines(path):
        raw = bytes.fromhex(line["frame"])
        key, version = line["api_key"], line["api_version"]
        expected: frame.Frame[Any]
        found: list[frame.Frame[Any]]
        if line["direction"] == "request":
            expected = frame.decode_request(raw)
            found = [frame.decode_frame(with_length(raw)), frame.decode_frame(memoryview(raw))]
        else:
            # The correlation id that looks like the length.
            raw = (len(raw) - 4).to_bytes(4, "big") + raw[4:]
            request = RequestHeaderData(key, version)
            expected = frame.decode_response(raw, key, version)
            found = [frame.decode_frame(each, response_to=request) for each in (with_length(raw), raw)]
        assert found == [expected, expected]


def with_length(raw: bytes) -> bytes:
    return len(raw).to_bytes(4, "big") + raw


def test_decode_frame_rejects_a_partial_frame_or_two_frames() -> None:
    header = RequestHeaderData(request_api_key=18, request_api_version=3, correlation_id=7, client_id="c")
    raw = frame.encode_request(header, ApiVersionsRequestData(client_software_name="n", client_software_version="v"))
    for data in (with_length(raw)[:-1], with_length(raw) * 2):
        with pytest.raises(ProtocolError) as caught:
            frame.decode_frame(data)
        (note,) = caught.value.__notes__
        assert f"a length: {len(raw)} bytes must follow them, not {len(data) - 4}" in note
    with pytest.raises(DecodeError, match="clientSoftwareVersion"):
        frame.decode_frame(with_length(raw[:-2]))
    with pytest.raises(DecodeError):
        frame.decode_frame(b"")


def test_the_recordings_contain_the_expected_number_of_frames(capsys: pytest.CaptureFixture[str]) -> None:
    found = sum(len(lines(path)) for path in FILES)
    with capsys.disabled():
        sys.stdout.write(f"\n{found} recorded frames of {len(FILES)} brokers\n")
    assert found == FRAMES_TOTAL


def test_header_can_be_read_when_the_version_is_not_known() -> None:
    header = RequestHeaderData(request_api_key=18, request_api_version=99, correlation_id=7, client_id="c")
    raw = header.encode(2) + b"what comes behind it"
    found, header_version, position = frame.decode_request_header(raw)
    assert (found, header_version, raw[position:]) == (header, 2, b"what comes behind it")
    with pytest.raises(UnsupportedVersionError, match="not 99"):
        frame.decode_request(raw)


def test_an_unknown_api_key_raises_unsupported_version() -> None:
    with pytest.raises(UnsupportedVersionError, match="no API key 999"):
        frame.decode_request(bytes.fromhex("03e7000000000001ffff"))


def test_decode_error_offsets_are_relative_to_the_start_of_the_frame() -> None:
    header = RequestHeaderData(request_api_key=18, request_api_version=3, correlation_id=7, client_id="c")
    raw = frame.encode_request(header, ApiVersionsRequestData(client_software_name="n", client_software_version="v"))
    with pytest.raises(DecodeError) as caught:
        frame.decode_request(raw[:-2])
    assert (caught.value.path, caught.value.offset) == ("clientSoftwareVersion", len(raw) - 3)
    with pytest.raises(DecodeError) as caught:
        frame.decode_response(RESPONSE + b"!", 18, 0)
    assert (caught.value.offset, caught.value.reason) == (len(RESPONSE), "1 bytes are left over")


def test_trailing_bytes_are_ignored_and_counted() -> None:
    from_librdkafka = bytes.fromhex("0003000c00000003000772646b61666b610000000000010000")
    whole = frame.decode_frame(from_librdkafka[:-3])
    for data in (from_librdkafka, with_length(from_librdkafka)):
        header, header_version, body = found = frame.decode_frame(data)
        assert (header.client_id, header_version, body.topics) == ("rdkafka", 2, None)
        assert (found, found.trailing_bytes, whole.trailing_bytes) == (whole, 3, 0)
        assert isinstance(found, frame.Frame)
        assert copy.deepcopy(found).trailing_bytes == 3
    response = frame.decode_frame(RESPONSE + b"!!", response_to=RequestHeaderData(18, 0))
    assert (response.header.correlation_id, response.trailing_bytes) == (7, 2)


def test_decode_frame_decodes_a_size_prefixed_response_whose_correlation_id_also_looks_like_a_size() -> None:
    """This response's correlation id looks like a size prefix, because it equals the number of bytes after it."""
    body = ApiVersionsResponseData(api_keys=[ApiVersion(0, 0, 0)] * 2)
    raw = frame.encode_response(18, 0, 18, body)
    assert frame.decode_frame(raw[4:], response_to=RequestHeaderData(18, 0)).trailing_bytes
    assert frame.decode_frame(raw, response_to=RequestHeaderData(18, 0)).body == body


@pytest.mark.parametrize("raw", [b"", b"\x00", b"\x00\x12\x00", b"\x00\x12\x00\x03\x00\x00\x00"])
def test_a_frame_too_short_for_a_header_is_a_decode_error(raw: bytes) -> None:
    with pytest.raises(DecodeError):
        frame.decode_request(raw)
