"""Parsing and editing properties files. tests/with_kafka/oracle/test_config.py compares both with Java."""

import codecs
from random import Random

import pytest

from pykraft.common.user_files import UserFileError
from pykraft.config.errors import ConfigError
from pykraft.config.properties import PROPERTIES_BYTES_MAX, Properties, properties_text
from tests.config.spellings import VALUES, edit, noise, spell


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("a=1\nb : 2\r\n  c\t3 \rd", {"a": "1", "b": "2", "c": "3 ", "d": ""}),
        ("a=1\na=2", {"a": "2"}),
        ("a=1,\\\n   2,\\\r\n #3\\\n\nb=4\\\\\nc", {"a": "1,2,#3", "b": "4\\", "c": ""}),
        ("# comment \\\na=1 # no comment\n!b=2", {"a": "1 # no comment"}),
        ("a\\ b\\==\\u00e4\\t\\x\\ud83d\\ude00", {"a b=": "ä\tx😀"}),
        ("a==b\nc = = d\ne=\x85f", {"a": "=b", "c": "= d", "e": "\x85f"}),
    ],
)
def test_java_properties_syntax_is_parsed(text, expected):
    assert Properties(text) == expected


def test_the_error_for_a_malformed_escape_has_the_line_number_but_not_the_value():
    with pytest.raises(ConfigError, match=r"^node cannot be read at line 3: \\u is not") as raised:
        Properties("a=1\r\n\r\npassword=tulip\\users\r\n", "node")
    assert "tulip" not in str(raised.value)


def test_editing_properties_leaves_the_lines_of_unchanged_keys_intact():
    properties = Properties("# gr\xc3\xbcn\r\na=old\r\n  a : x,\\\r\n  y\r\nb=1\r\nc=\\u0041\\\r\n B\r\nb=2\r\nd=4")
    properties["a"], properties["c"], properties["e"] = "host:1", "AB", "5"
    del properties["b"]
    assert bytes(properties) == b"# gr\xc3\xbcn\r\na=old\r\n  a : host:1\r\nc=\\u0041\\\r\n B\r\nd=4\r\ne=5\r\n"


def test_random_text_is_preserved_and_edits_survive_reparsing():
    for seed in range(1_000):
        rng = Random(seed)
        text = noise(rng).replace("\\u1", "")
        try:
            properties = Properties(text)
        except ConfigError:
            continue
        assert str(properties) == text
        expected = edit(rng, properties)
        assert Properties(str(properties)) == expected == properties, text


def test_written_values_are_read_back():
    settings = {f"key.{number}": value for number, value in enumerate(VALUES)}
    assert properties_text(settings).isascii()
    assert Properties(properties_text(settings)) == settings
    del settings[f"key.{VALUES.index('😀')}"]
    assert all(Properties(spell(Random(seed), settings)) == settings for seed in range(50))


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b"node.id=7\r\n", None),
        (codecs.BOM_UTF8 + b"# comment\nnode.id=7\n", None),
        (
            codecs.BOM_UTF8 + b"node.id=7\n",
            "begins with a byte-order mark, because of which Kafka does not find node.id",
        ),
        (
            codecs.BOM_UTF16_LE + "node.id=7\r\n".encode("utf-16-le"),
            "is saved as UTF-16, in which Kafka finds no setting",
        ),
        ("node.id=7\n".encode("utf-16-be"), "is saved as UTF-16-BE, in which Kafka finds no setting"),
    ],
)
def test_utf_8_and_utf_16_files_round_trip_and_encodings_that_kafka_misreads_are_reported(tmp_path, data, problem):
    (tmp_path / "file").write_bytes(data)
    properties = Properties.read(tmp_path / "file")
    assert (properties, bytes(properties), properties.encoding_problem()) == ({"node.id": "7"}, data, problem)


def test_a_file_over_2_mib_is_rejected(tmp_path):
    (tmp_path / "file").write_bytes(b"#" * (PROPERTIES_BYTES_MAX + 1))
    with pytest.raises(UserFileError, match="file is larger than 2 MiB"):
        Properties.read(tmp_path / "file")
