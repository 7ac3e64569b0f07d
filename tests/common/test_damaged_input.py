"""pykraft's parsers raise only their documented errors on randomly damaged input. The damage is seeded."""

import io
import struct
from contextlib import suppress
from pathlib import Path
from random import Random

import pytest

from pykraft.config.errors import ConfigError
from pykraft.config.properties import Properties
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.journal import text
from pykraft.journal.file import JournalError, read_journal
from pykraft.toolkit.log.editing.anonymise_journal import anonymised
from pykraft.zookeeper import jute

JOURNAL = (Path(__file__).parents[1] / "data/stored/journal/1/controller.journal").read_bytes()
SETTINGS = b"node.id : 3\nlisteners=CONTROLLER://[::1]:9\\\n 093\n# x\ncontroller.quorum.voters=3@\\u0061:1\r\n"
CHILDREN = struct.pack("!ii1si2s", 2, 1, b"a", 2, b"bc")


def damaged(data, count):
    """Yield copies with up to three bytes changed, removed or inserted."""
    rng = Random(len(data))
    for _ in range(count):
        copy = bytearray(data)
        for _ in range(rng.randint(1, 3)):
            at = rng.randrange(len(copy))
            copy[at : at + rng.randrange(2)] = [rng.choice((rng.choice(data), rng.randrange(256)))] * rng.randrange(2)
        yield bytes(copy)


def test_a_damaged_properties_file_round_trips_or_raises_config_error():
    accepted = 0
    for data in damaged(SETTINGS, 200):
        with suppress(ConfigError):
            properties = Properties(data.decode("latin-1"))
            assert bytes(properties) == data
            ControllerConfig.from_properties(properties)
            accepted += 1
    assert 20 < accepted < 200


def test_a_journal_loses_only_the_damaged_entries():
    whole = len(list(read_journal(io.BytesIO(JOURNAL), "j")))
    counts = []
    for data in damaged(JOURNAL, 30):
        with suppress(JournalError):
            requests = list(read_journal(io.BytesIO(data), "j"))
            counts.append(len([text.one_line(each) for each in anonymised(requests)]))
    assert whole - 3 <= min(counts) < whole


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        (b'{"x":' + b"[" * 99_999, "64 levels"),
        (b'{"type":"request","peer":"\xff"}', "UTF-8"),
        (b"9" * 5_000, "300 digits"),
    ],
    ids=["deep", "bytes", "number"],
)
def test_reading_a_journal_continues_after_a_malformed_line(line, reason):
    first, rest = JOURNAL.split(b"\n", 1)
    gaps = []
    found = read_journal(io.BytesIO(b"\n".join([first, line, rest])), "j", on_gap=gaps.append)
    assert [each.sent.frame for each in found] == [each.sent.frame for each in read_journal(io.BytesIO(JOURNAL), "j")]
    (gap,) = gaps
    assert "line 2" in gap
    assert reason in gap


def test_a_header_with_a_newer_format_version_in_the_middle_of_a_journal_raises_journal_error():
    with pytest.raises(JournalError, match="has format 2"):
        list(read_journal(io.BytesIO(JOURNAL + JOURNAL.replace(b'"format":1', b'"format":2')), "j"))


def test_a_damaged_get_children_response_never_decodes_to_more_data_than_it_contains():
    assert jute.decode_children(CHILDREN, 0).children == ["a", "bc"]
    for data in (struct.pack("!ii", 1_000, -4), *damaged(CHILDREN, 500)):
        with suppress(struct.error, ValueError):
            assert 4 + sum(4 + len(name.encode()) for name in jute.decode_children(data, 0).children) <= len(data)
