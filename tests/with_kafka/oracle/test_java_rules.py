"""Compares `pykraft.common.java`, and the validation built on it, with the JVM and Kafka 3.9.1.

Each function gets valid strings with up to two random edits. The JVM has an empty hosts file, so it makes no DNS
lookups.
"""

import json
import os
import struct
import subprocess
from collections import defaultdict
from pathlib import Path
from random import Random

import pytest

from pykraft.common.java.addresses import parse_address
from pykraft.common.java.encodings import decode_base64, url_decode
from pykraft.common.java.numbers import parse_double, parse_integer, to_integer
from pykraft.common.java.text import equals_ignore_case, length, split, trim
from pykraft.common.java.znode_paths import is_znode_path
from pykraft.core.controller.configs.topic_definitions import TopicConfigRules, topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.rollback_losses import rollback_losses
from pykraft.lab import jars
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.zookeeper import paths, znodes
from tests.core.migration.zk_sides import TOPIC, config, topic
from tests.support.jvm import quick_java
from tests.support.profile import seeds

RELEASE = Release(3, 9)
RULES = TopicConfigRules({}, remote_storage_system_enabled=False, release=RELEASE)
EDITS = (
    *"+-0019 ..,,::*_=%/[]aefdxpL\t\n\x00\x1f\x7f\x85\xa0\u2003\u3000\ufeff\u0663\uff13\xb2\u017f\u212a\u0130\u0131",
    *("", "", "\U0001d7d1", "NaN", "Infinity", "9" * 19),
)
INTEGERS = [str(sign * 2**bits + step) for sign in (1, -1) for bits in (0, 31, 63) for step in (-1, 0)] + ["0" * 5000]
DOUBLES = ["1024", "12.5", "1.0E7", "0x1.8p-1", "0x1p1024", "4.9e-324", "1e400", "-NaN", "-Infinity", ".5f", *INTEGERS]
ADDRESSES = [
    *("192.0.2.1", "192.000.002.010", "192.0.513", "192.513", "3221225985", "0x7f.1", "0300.0.2.0377", "::", "::2"),
    *("[2001:db8::1]", "2001:db8:0:0:0:0:0:1", "1:2:3:4:5:6:7::", "::ffff:192.0.2.1", "::192.0.02.1", "fe80::1%12"),
    *("fe80::00001%nosuch0", "1:2:3:4:5:6:192.0.2.1", "::ffff:c000:201%1"),
]
TOPIC_VALUES = {
    "message.format.version": ["3.9", "0.10.2", "2.8.1", "3.0-IV1"],
    "cleanup.policy": ["compact,delete"],
    "leader.replication.throttled.replicas": ["*", "0:1,1:1", "0:1,1:2"],
    "min.cleanable.dirty.ratio": ["0.5", "0x1p-1"],
}
CONFIG_ZNODES = ['{"version":1,"config":{"a":"1","b":"\\u00e4"}}', '{"config":null}', '{"config":{"a":"1","a":"2"}} x']


def address(text):
    literal = parse_address(text)
    return None if literal is None or literal.interface else literal.address.packed.hex()


def is_read_at_start(key, text):
    image = MetadataImage()
    for offset, record in enumerate([RegisterBrokerRecord(broker_id=1), *topic(1, "t"), config(TOPIC, "t", key, text)]):
        image.apply(record, offset, 1)
    return not rollback_losses(image, ()) or None


OURS = {
    "trim": trim,
    "split": lambda separator, text: split(text, separator),
    "length": length,
    "equalsIgnoreCase": lambda word, text: equals_ignore_case(text, word),
    "parseInt": lambda text: parse_integer(text, 32),
    "parseLong": lambda text: parse_integer(text, 64),
    "parseDouble": lambda text: struct.unpack(">q", struct.pack(">d", parse_double(text.replace("-NaN", "+NaN"))))[0],
    "toInt": lambda text: to_integer(parse_double(text), 32),
    "toLong": lambda text: to_integer(parse_double(text), 64),
    "base64": lambda text: decode_base64(text).hex(),
    "sanitize": paths.sanitize,
    "desanitize": url_decode,
    "address": address,
    "config znode": lambda data: znodes.decode_config("/config/users/u", bytes.fromhex(data)),
    "path": lambda text: is_znode_path(text) or None,
    "topic config": lambda key, text: RULES.check({key: text}, {}) or True,
    "topic config at a broker's start": is_read_at_start,
}


def questions(rng):
    def edited(valid, count):
        for _ in range(count):
            text = rng.choice(valid)
            for _ in range(rng.randint(0, 2)):
                at = rng.choice([0, len(text), rng.randint(0, len(text))])
                text = text[:at] + rng.choice(EDITS) + text[at + (rng.random() < 0.3) :]
            yield text

    for rule, valid, count in (
        ("trim", ["a", ""], 500),
        ("length", ["a"], 200),
        ("parseInt", INTEGERS, 1_000),
        ("parseLong", INTEGERS, 1_000),
        ("parseDouble", DOUBLES, 3_000),
        ("toInt", DOUBLES, 500),
        ("toLong", DOUBLES, 500),
        ("base64", ["", "YQ==", "YWI=", "YWJj", "YQ", "YWI", "+/9="], 1_000),
        ("desanitize", ["a%40b", "%C3%A9+", "%c3", "%F0%9F%98", "%ED%A0%80", "%f0%9f%98%80"], 1_000),
        ("address", ADDRESSES, 5_000),
        ("path", ["/", "/a/b", "/a/..", "/./a"], 500),
    ):
        # An empty name is the loopback address, and Java 17 also reads digits of other scripts in an escape.
        texts = (text for text in edited(valid, count) if text or rule != "address")
        yield from ((rule, text) for text in texts if rule != "desanitize" or is_plainly_escaped(text))
    yield from (("split", separator, text) for separator in ",.=" for text in edited(["a,b.c=", ",", ""], 200))
    yield from (("equalsIgnoreCase", word, text) for word in ("false", "ki") for text in edited([word.upper()], 2_000))
    for code in (
        *range(0x100),
        *range(0xFFE0, 0x10010),
        0xD7FF,
        0xE000,
        0xF8FF,
        0xF900,
        *rng.sample(range(0xD800), 500),
    ):
        yield from (("sanitize", chr(code)), ("path", f"/a{chr(code)}"), ("parseInt", chr(code)))
    for text in edited(CONFIG_ZNODES, 1_000):
        encoding = rng.choice(["utf-8", "utf-8", "utf-8-sig", "utf-16"])
        # In UTF-16, Jackson reads only the low byte of each digit in an escape. pykraft calls such a znode invalid.
        if encoding != "utf-16" or all(part[:4].isascii() for part in text.split("\\u")[1:]):
            yield "config znode", text.encode(encoding).hex()
    for key, definition in topic_configs(RELEASE).items():
        for text in edited(TOPIC_VALUES.get(key, [definition.default or ""]), 1_000 if key in TOPIC_VALUES else 100):
            yield from (("topic config", key, text), ("topic config at a broker's start", key, text))


def is_plainly_escaped(text):
    """Return whether every %-escape is free of signs and non-ASCII digits, which Java releases treat differently."""
    return all(part[:2].isascii() and not part.startswith(("+", "-")) for part in text.split("%")[1:])


@pytest.mark.parametrize("seed", seeds(1, nightly=5))
def test_reimplemented_java_functions_give_the_same_results_as_the_jvm(seed):
    queries = list(dict.fromkeys(questions(Random(seed))))
    source = Path(__file__).with_name("JavaRulesOracle.java")
    command = [*quick_java(), f"-Djdk.net.hosts.file={os.devnull}", "-cp", jars.ensure("3.9.1"), source]
    lines = "".join(f"{json.dumps(question)}\n" for question in queries)
    done = subprocess.run(command, input=lines, stdout=subprocess.PIPE, text=True, timeout=240, check=True)
    different, accepted = defaultdict(list), set()
    for question, javas in zip(queries, map(json.loads, done.stdout.splitlines()), strict=True):
        try:
            ours = OURS[question[0]](*question[1:])
        except ValueError:
            ours = None
        if ours is not None:
            accepted.add(question[0])
        is_skipped_by_kafka = question[0] == "config znode" and (ours, javas) == (None, {})  # It is not JSON.
        if ours != javas and not is_skipped_by_kafka:
            different[question[0]].append(ascii((*question[1:], "pykraft", ours, "Java", javas)))
    assert not different, "\n".join(f"{rule}: {len(found)}: {found[:5]}" for rule, found in different.items())
    assert accepted == OURS.keys()
