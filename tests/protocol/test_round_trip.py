"""Every message and record round-trips in every version, in both the compiled and the field-by-field codec."""

import random
from typing import Final
from unittest import mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pykraft.protocol import jsonconv
from pykraft.protocol.codec import careful
from pykraft.protocol.layout import is_flexible, layout, size_min
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages.create_topics_response import (
    CreatableTopicConfigs,
    CreatableTopicResult,
    CreateTopicsResponseData,
)

from .values import every_class, every_version, message_value

pytestmark = pytest.mark.usefixtures("codec")

VALUES_PER_VERSION: Final = 6
EVERY_VERSION: Final = list(every_version())


def check(cls: type[Message], version: int, rng: random.Random) -> None:
    value = message_value(cls, version, rng)
    with mock.patch.multiple(careful, decode=None, encode=None):  # compiled code must not need them
        raw = value.encode(version)
        assert cls.decode(raw, version) == value
    assert careful.encode(type(value), value, version) == raw
    assert careful.decode(cls, raw, version) == value


@pytest.mark.parametrize("cls", every_class(), ids=lambda cls: cls.__name__)
def test_every_version_round_trips(cls: type[Message]) -> None:
    rng = random.Random(cls.__name__)
    for version in range(cls.MIN_VERSION, cls.MAX_VERSION + 1):
        for _ in range(VALUES_PER_VERSION):
            check(cls, version, rng)


@pytest.mark.sample(every=5)
@pytest.mark.parametrize("cls", every_class(), ids=lambda cls: cls.__name__)
def test_every_version_round_trips_through_json(cls: type[Message]) -> None:
    rng = random.Random(cls.__name__)
    for version in range(cls.MIN_VERSION, cls.MAX_VERSION + 1):
        for _ in range(2):
            value = message_value(cls, version, rng, unknown_tags=False)
            as_json = jsonconv.to_json(value, version, records=True)
            again = jsonconv.from_json(cls, as_json, version)
            assert again.encode(version) == value.encode(version)


@pytest.mark.integration
@given(st.sampled_from(EVERY_VERSION), st.randoms(use_true_random=False))
@settings(max_examples=200)
def test_messages_with_random_values_round_trip(which: tuple[type[Message], int], rng: random.Random) -> None:
    check(*which, rng)


def test_a_message_of_defaults_can_be_written_in_every_version() -> None:
    for cls, version in EVERY_VERSION:
        assert cls.decode(cls().encode(version), version) == cls()


def test_every_struct_in_an_array_takes_at_least_one_byte() -> None:
    """The compiled decoder does not check array counts against the remaining bytes.

    It relies on running out of data.
    """

    def check(cls: type[AnyStruct], version: int, flexible: bool) -> None:
        for field in layout(cls):
            if field.struct is not None and version in field.versions:
                assert not field.is_array or size_min(field.struct, version, flexible) > 0
                check(field.struct, version, flexible)

    for cls, version in EVERY_VERSION:
        check(cls, version, is_flexible(cls, version))


def test_more_than_700_message_versions_are_covered() -> None:
    assert len(EVERY_VERSION) > 700


def test_structs_that_share_a_list_object_round_trip() -> None:
    def configs(count: int) -> list[CreatableTopicConfigs]:
        return [CreatableTopicConfigs(name="n" * each, value=None if each % 3 else "v") for each in range(count)]

    one, other, none = configs(20), configs(3), list[CreatableTopicConfigs]()
    lists = [one, one, one, other, one, other, other, none, none, one, None, None, one]
    topics = [CreatableTopicResult(name=f"t{n}", error_message=None, configs=each) for n, each in enumerate(lists)]
    shared = CreateTopicsResponseData(topics=topics)
    read = CreateTopicsResponseData.decode(shared.encode(7), 7)
    assert read == shared
    assert read.encode(7) == shared.encode(7), "what was read shares nothing"
