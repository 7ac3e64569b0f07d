"""`pykraft protocol decode|encode|frame`: converts Kafka messages between bytes and JSON.

Each JSON line on stdin produces one JSON line on stdout.
"""

import argparse
import json
import sys
from collections.abc import Callable
from typing import Any, Final, NoReturn

from pykraft.cli.shared.common import CANNOT_RUN, DONE, add_commands
from pykraft.cli.shared.pipes import only_prints
from pykraft.common.documents import DocumentError, decode_json
from pykraft.common.user_files import MIB, read_lines, size_text
from pykraft.errors import PykraftError
from pykraft.protocol import api, jsonconv
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_frame
from pykraft.protocol.messages.request_header import RequestHeaderData

# Room for the hex of a frame of Kafka's own limit, socket.request.max.bytes = 100 MiB.
LINE_BYTES_MAX: Final = 201 * MIB

Object = dict[str, Any]

_SUMMARIES: Final = {
    "decode": "decode a message or a metadata record to JSON",
    "encode": "encode a message or a metadata record from JSON",
    "frame": "decode a request or response with its header to JSON",
}
_FORMATS: Final = {
    "decode": '{"name", "version", "hex"}. Output: {"json", "rest"}; `rest` is the number of bytes left over',
    "encode": '{"name", "version", "json"}. Output: {"hex"}',
    "frame": '{"direction": "request", "hex"} or {"direction": "response", "api_key", "api_version", "hex"}; the bytes'
    ' may start with the size prefix. Output: {"api", "header", "body"}, and `rest` if bytes follow the body',
}
_EXAMPLES: Final = {
    "decode": '{"name": "FeatureLevelRecord", "version": 0, "hex": "116d657461646174612e76657273696f6e001300"}',
    "encode": '{"name": "FeatureLevelRecord", "version": 0, "json": {"name": "metadata.version", "featureLevel": 19}}',
    "frame": '{"direction": "request", "hex": "0012000300000001ffff00026b023100"}',
}


class LineError(PykraftError, ValueError):
    """An input line is invalid."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft protocol`."""
    parser.description = (
        "Read JSON objects from stdin, one per line, and print one JSON object for each. `name` is Kafka's class name"
        " (FetchRequestData, PartitionRecord), and messages are in the format of Kafka's JSON converters. An invalid"
        ' line prints {"error": …} and does not stop the command, which then ends with exit code 2.'
    )
    parser.epilog = _example("decode")
    for name, action in add_commands(parser, _SUMMARIES).items():
        action.epilog = f"{_example(name)}\nInput, one object per line: {_FORMATS[name]}."
        if name != "encode":
            action.add_argument(
                "--records", action="store_true", help="print record batches in base64 (Kafka omits them)"
            )
    parser.set_defaults(func=only_prints(run))


def _example(action: str) -> str:
    return f"example: echo '{_EXAMPLES[action]}' | pykraft protocol {action}"


def run(args: argparse.Namespace) -> int:
    """Print a result or an error for every line of stdin."""
    handler = _ANSWERS[args.action]
    records, code = getattr(args, "records", False), DONE
    for line in read_lines(sys.stdin.buffer, LINE_BYTES_MAX):
        if line is not None and line.isspace():
            continue
        result = answered(handler, line, records)
        sys.stdout.write(json.dumps(result, separators=(",", ":"), allow_nan=False) + "\n")
        sys.stdout.flush()
        if "error" in result:
            code = CANNOT_RUN
    return code


def answered(answer: Callable[[Object, bool], Object], line: bytes | None, records: bool) -> Object:
    """Apply `answer` to one JSON input line, and return its result or an error object.

    `line` is None if the input line was too long.
    """
    try:
        if line is None:
            raise LineError(f"the line has more than {size_text(LINE_BYTES_MAX)}")
        return answer(_object(line), records)
    except (LineError, ProtocolError) as error:
        return {"error": str(error)}


def _object(line: bytes) -> Object:
    try:
        found = decode_json(line, lambda data: json.loads(data.decode(), parse_constant=_no_constant))
    except DocumentError as error:
        raise LineError(f"not JSON: {error}") from None
    if not isinstance(found, dict):
        raise LineError("not a JSON object")
    return found


def _no_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not JSON; as a value of a field it is the text {name!r}")


def _field[T](given: Object, key: str, kind: type[T]) -> T:
    value = given.get(key)
    if type(value) is not kind:
        raise LineError(f"needs {key!r}, {'an integer' if kind is int else 'a text'}")
    return value


def _bytes(given: Object) -> bytes:
    text = _field(given, "hex", str)
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise LineError("'hex' is not pairs of hexadecimal digits") from None


def _decode(given: Object, records: bool) -> Object:
    cls = api.message_class(_field(given, "name", str))
    version = _field(given, "version", int)
    raw = _bytes(given)
    message, position = cls.decode_prefix(raw, version)
    return {"json": jsonconv.to_json(message, version, records=records), "rest": len(raw) - position}


def _encode(given: Object, _: bool) -> Object:
    cls = api.message_class(_field(given, "name", str))
    version = _field(given, "version", int)
    if "json" not in given:
        raise LineError("needs 'json', an object")
    return {"hex": jsonconv.from_json(cls, given["json"], version).encode(version).hex()}


def _frame(given: Object, records: bool) -> Object:
    direction = _field(given, "direction", str)
    if direction == "request":
        request, header_version, body = decoded = decode_frame(_bytes(given))
        header, rest = jsonconv.to_json(request, header_version), decoded.trailing_bytes
    elif direction == "response":
        request = RequestHeaderData(_field(given, "api_key", int), _field(given, "api_version", int))
        response, header_version, body = reply = decode_frame(_bytes(given), response_to=request)
        header, rest = jsonconv.to_json(response, header_version), reply.trailing_bytes
    else:
        raise LineError("'direction' is neither request nor response")
    key, version = request.request_api_key, request.request_api_version
    found = {"api": api.api_name(key), "header": header, "body": jsonconv.to_json(body, version, records=records)}
    return found | {"rest": rest} if rest else found


_ANSWERS: Final[dict[str, Callable[[Object, bool], Object]]] = {"decode": _decode, "encode": _encode, "frame": _frame}
