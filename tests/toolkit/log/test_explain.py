"""`log explain` labels each byte of a batch exactly once, with its decoded value."""

import pytest

from pykraft.core.log.batch import CONTROL_ATTRIBUTE, CRC_START, batch_crc, encode_batch
from pykraft.toolkit.log.dumps.explain import batch_bytes, explain
from pykraft.toolkit.log.errors import NotALogError
from tests.toolkit.log.samples import CONTROLLER_LOG, RELEASES, recorded


@pytest.mark.parametrize("release", RELEASES)
def test_the_fields_listed_by_log_explain_cover_each_byte_of_a_batch_exactly_once(release: str) -> None:
    for path in recorded(release):
        offset = 0
        while True:
            try:
                _, _, data = batch_bytes([path], offset)
            except NotALogError:
                break
            parts = list(explain(data))
            assert not [part for part in parts if part.error]
            expected = bytearray(data)
            for part in (each for each in parts if each.value in ("[hidden]", "[hidden] (right)")):
                expected[part.position : part.position + len(part.data)] = part.data
                assert len(part.data.rstrip(b"\0")) <= 2, "only the length of a secret is shown"
            assert b"".join(part.data for part in parts) == expected
            offset += int(next(part.value for part in parts if part.name == "record_count"))
        assert offset > 10


def test_header_and_record_fields_show_their_decoded_values() -> None:
    path, position, data = batch_bytes([CONTROLLER_LOG], 12)
    assert (path, position) == (CONTROLLER_LOG, 760)
    values = {part.name: part.value for part in explain(data)}
    assert values["base_offset"] == "11"
    assert values["crc"] == "0xec869a86 (right)"
    assert values["incarnationId"] == "1SiPTyXzQcCjJ28pMo3fqg"
    assert values["rack"] == "'rack-0'"


def test_a_wrong_crc_and_a_truncated_batch_are_flagged() -> None:
    data = bytearray(batch_bytes([CONTROLLER_LOG], 12)[2])
    data[80] ^= 0x40
    values = {part.name: part.value for part in explain(bytes(data))}
    assert "WRONG" in values["crc"]
    cut = list(explain(bytes(data[:100])))
    assert cut[-1].error


def test_a_control_record_without_a_key_is_flagged() -> None:
    data = bytearray(encode_batch([b"\x01\x0c\x00"], base_offset=3, leader_epoch=1, timestamp_ms=0))
    data[CRC_START + 1] = CONTROL_ATTRIBUTE
    data[CRC_START - 4 : CRC_START] = batch_crc(bytes(data), 0, len(data)).to_bytes(4, "big")
    [found] = [part for part in explain(bytes(data)) if part.error]
    assert found.value == "of no type: the record has no key"
