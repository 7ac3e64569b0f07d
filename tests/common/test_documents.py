"""JSON and TOML within the limits decode as in the standard library. Anything else raises `DocumentError`."""

import json
import tomllib
from random import Random

import pytest

from pykraft.common import documents
from pykraft.common.documents import (
    DEPTH_MAX,
    NUMBER_DIGITS_MAX,
    DocumentError,
    DocumentLimitError,
    decode_json,
    decode_toml,
)

PIECES = ("[", "{", "]", '"', "\\", '\\"', "'", "'''", '"""', "#", "a." * 70, "9" * 301, "\n", "é")


def nested(rng, depth, digits):
    """Return an integer of `digits` digits, nested in `depth` levels of random lists and dicts.

    The keys and the other items are strings that look like brackets, keys and numbers.
    """
    value = int("9" * digits)
    for _ in range(depth):
        text = "".join(rng.choices(PIECES, k=rng.randrange(3)))
        value = [text, value, text] if rng.random() < 0.5 else {text: value}
    return value


def toml_text(value):
    if isinstance(value, dict):
        return "{" + ", ".join(f"{toml_text(key)} = {toml_text(each)}" for key, each in value.items()) + "}"
    return f"[{', '.join(map(toml_text, value))}]" if isinstance(value, list) else json.dumps(value)


@pytest.mark.parametrize("seed", range(12))
def test_depth_and_digit_limits_are_exact_and_ignore_string_contents(seed, monkeypatch):
    rng = Random(seed)
    monkeypatch.setattr(documents, "_CHUNK_BYTES", rng.choice((7, 64, 1 << 18)))
    for depth, digits, error in ((0, 0, None), (1, 0, "64 levels"), (0, 1, "300 digits")):
        value = {"key": nested(rng, DEPTH_MAX - 1 + depth, NUMBER_DIGITS_MAX + digits)}
        texts = {decode_json: json.dumps(value).encode(), decode_toml: f"key = {toml_text(value['key'])}"}
        for decode, text in texts.items():
            if error is None:
                assert decode(text) == value
            else:
                with pytest.raises(DocumentLimitError, match=error):
                    decode(text)


@pytest.mark.parametrize("quotes", ["#", "'", '"', "'''", '"""'])
def test_dots_in_toml_strings_and_comments_do_not_count_towards_the_key_depth_limit(quotes):
    text = f"a = 1 # {'b.' * 99}" if quotes == "#" else f"a = {quotes}{'b.' * 99}{quotes}"
    assert decode_toml(text) == tomllib.loads(text)


@pytest.mark.parametrize(
    "text",
    [
        "a." * 50_000 + "a = 1",
        "[" + '"a" . ' * 99 + "a]",
        "a = " + "[" * 9_999,
        "a = " + "9" * 5_000,
        "a = 0x" + "f" * 5_000,
    ],
    ids=["key", "table", "array", "decimal", "hexadecimal"],
)
def test_pathological_toml_raises_document_limit_error(text):
    with pytest.raises(DocumentLimitError):
        decode_toml(text)


def test_damaged_documents_raise_only_document_error():
    rng, refused = Random(1), 0
    for _ in range(500):
        data = bytearray(json.dumps(nested(rng, 3, 2)).encode())
        data[rng.randrange(len(data))] = rng.randrange(256)
        for decode, text in ((decode_json, bytes(data)), (decode_toml, f"a = {data.decode('latin-1')}")):
            try:
                decode(text)
            except DocumentError:
                refused += 1
    assert 300 < refused < 1_000


@pytest.mark.parametrize(("line", "is_named"), [("b =\xa01", True), ("b = é", False), ("b =", False)])
def test_a_toml_error_names_only_an_invisible_character_at_its_position(line, is_named):
    with pytest.raises(DocumentError) as raised:
        decode_toml(f'a = "\xa0"\r\n{line}\r\n')
    assert ("invisible" in str(raised.value), "U+00A0 NO-BREAK SPACE" in str(raised.value)) == (is_named, is_named)
