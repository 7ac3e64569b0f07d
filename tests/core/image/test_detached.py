"""Tests `detached`, which copies a value from the metadata image so that later changes do not affect it."""

from dataclasses import make_dataclass
from operator import attrgetter, itemgetter
from types import MappingProxyType, SimpleNamespace
from typing import NamedTuple

import msgspec
import pytest

from pykraft.core.image.detached import detached
from pykraft.core.image.model import TopicImage

INNER = attrgetter("inner")


@pytest.mark.parametrize(
    ("wrap", "unwrap"),
    [
        (lambda inner: TopicImage("t", bytes(16), inner), attrgetter("partitions")),
        (dict.keys, list),
        (dict.values, list),
        (dict.items, dict),
        (MappingProxyType, dict),
        (lambda inner: frozendict(inner=inner), itemgetter("inner")),
        (lambda inner: iter([inner]), next),
        (lambda inner: (inner,), itemgetter(0)),
        (NamedTuple("Row", [("inner", dict)]), INNER),
        (lambda inner: SimpleNamespace(inner=inner), INNER),
        (make_dataclass("Frozen", ["inner"], frozen=True), INNER),
        (msgspec.defstruct("Struct", ["inner"]), INNER),
    ],
)
def test_a_detached_copy_is_not_affected_by_later_changes_to_the_original(wrap, unwrap):
    original = {1: 1}
    copied = detached(wrap(original))
    original[2] = 2
    assert list(unwrap(copied)) == [1]


def test_an_object_that_is_referenced_twice_is_copied_only_once():
    shared = {1}
    first, second = detached([shared, shared])
    shared.add(2)
    assert first is second
    assert first == {1}
