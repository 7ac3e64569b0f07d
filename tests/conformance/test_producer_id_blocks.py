"""Tests which producer ids conformance case B-PID-03 lets a broker use after it receives overlapping id blocks."""

from types import SimpleNamespace

import pytest

from pykraft.conformance.broker.producer_ids import Producers
from pykraft.conformance.case import FailedError
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData

VALID, LATER, EARLIER = range(1020, 1040), range(1030, 1050), range(1010, 1030)


@pytest.fixture
def producers():
    """Return a producer id checker that has seen three overlapping id blocks allocated: VALID, LATER and EARLIER."""
    broker = SimpleNamespace(MODE="kraft", on=lambda *_, **__: None, requests=SimpleNamespace(sent=lambda _: []))
    producers = Producers(broker, [None, 10, -10])
    for expected, start in zip((VALID, LATER, EARLIER), (1000, 2000, 3000), strict=True):
        response = AllocateProducerIdsResponseData(producer_id_start=start, producer_id_len=1000)
        producers._shorten(None, response)
        assert (response.producer_id_start, response.producer_id_len) == (expected.start, len(expected))
    return producers


@pytest.mark.parametrize("read_first", [VALID, LATER, EARLIER])
def test_the_suite_passes_a_broker_that_uses_producer_ids_from_only_one_of_the_overlapping_blocks(
    producers, read_first
):
    producers._add([*read_first])
    assert producers.ids == [*read_first]


@pytest.mark.parametrize(
    ("more", "fault"),
    [(LATER, "10 duplicates"), (LATER[10:], "allocated blocks"), (EARLIER[:10], "allocated blocks")],
)
def test_the_suite_fails_a_broker_that_uses_producer_ids_from_two_overlapping_blocks(producers, more, fault):
    producers._add([*VALID])
    with pytest.raises(FailedError, match=fault):
        producers._add([*more])
