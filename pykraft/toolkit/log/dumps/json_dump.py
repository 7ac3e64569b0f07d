"""A recorded file as JSON lines, one record each: offset, epoch, time in ms since 1970, type, version, data."""

from collections.abc import Iterable, Iterator

from pykraft.core.log.batch import BatchHeader, ControlRecordType
from pykraft.core.log.batch_walk import RawRecord
from pykraft.core.log.joined import Joined
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.jsonconv import to_json
from pykraft.toolkit.log.dumps.dump import Dump, RunFrame
from pykraft.toolkit.log.records.control import CONTROL_RECORDS
from pykraft.toolkit.log.records.json_text import json_text, string_text
from pykraft.toolkit.log.records.record_runs import RecordShape
from pykraft.toolkit.log.records.record_text import UnreadableRecordError, data_text, parse, type_name


class JsonDump(Dump):
    """Formats each record as one JSON line. Unreadable records and trailing bytes get a line with `error`."""

    def begin(self) -> str:
        return ""

    def batch(self, header: BatchHeader, position: int, batch: bytes, texts: Iterator[str]) -> Iterator[str]:
        return texts

    def plain_batch(self, header: BatchHeader, position: int, values: list[bytes], payloads: list[str]) -> str:
        about = _about(header)
        return "".join([f'{{"offset":{at}{about}{each}\n' for at, each in enumerate(payloads, header.base_offset)])

    def no_ops(self, epoch: int, position: int, rows: Iterable[tuple[int, int, int]], payload: str) -> str:
        about = f',"epoch":{epoch},"timestamp":'
        return "".join([f'{{"offset":{offset}{about}{time_ms},{payload}\n' for offset, _, time_ms in rows])

    def joined(self, series: Joined, payloads: list[str]) -> str:
        about = f',"epoch":{series.leader_epoch},"timestamp":'
        rows = zip(range(series.base_offset, series.next_offset), series.times, payloads, strict=True)
        return "".join([f'{{"offset":{at}{about}{time_ms},{each}\n' for at, time_ms, each in rows])

    def end(self, position: int, trailing: int) -> str:
        return f'{{"position":{position},"error":"{trailing} bytes that are no batch"}}\n'

    def run_frame(self, shape: RecordShape, header: BatchHeader) -> RunFrame:
        return RunFrame('{"offset":', f"{_about(header)}{_kind(shape.cls.__name__, shape.version)}", "}\n")

    def record(self, record: RawRecord, header: BatchHeader) -> Iterator[str]:
        try:
            content = _control(record) if header.is_control else self._data(record)
        except (UnreadableRecordError, ProtocolError) as error:
            content = f'"error":{string_text(str(error))}'
        yield f'{{"offset":{record.offset}{_about(header)}{content}}}\n'

    def _data(self, record: RawRecord) -> str:
        parsed = parse(record.value or b"", self.release)
        return _kind(type(parsed.message).__name__, parsed.version) + data_text(parsed, self.release)


def _about(header: BatchHeader) -> str:
    return f',"epoch":{header.leader_epoch},"timestamp":{header.base_timestamp_ms},'


def _kind(class_name: str, version: int) -> str:
    return f'"type":"{type_name(class_name)}","version":{version},"data":'


def _control(record: RawRecord) -> str:
    number = int.from_bytes((record.key or b"")[2:4], "big", signed=True)
    cls = CONTROL_RECORDS.get(number)
    if cls is None:
        return f'"type":"UNKNOWN({number})","version":0,"data":{{}}'
    value = record.value or b""
    version = int.from_bytes(value[:2], "big", signed=True)
    data = json_text(to_json(cls.decode_prefix(value, version)[0], version))
    return f'"type":"{ControlRecordType(number).name}","version":{version},"data":{data}'
