"""Tests that the relevant conformance cases fail when a proxy falsifies a controller's responses.

These defects differ from the mutants that the cases themselves declare.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any, Final

import pytest
import trio

import pykraft.testing
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.core.log.batch import encode_batch, iter_batches
from pykraft.faults.requests import RequestFaults, request_rule
from pykraft.faults.rule import Rules
from pykraft.gate import Gate
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.toolkit.proxy.relay import Route, run_proxy
from tests.support.waiting import until

RESPONSE_TIMEOUT_S: Final = 2.0

pytestmark = pytest.mark.integration


def in_partitions(alter: Callable[[Any], None]) -> Callable[[object, Any], None]:
    """Return a response hook that calls `alter` on each partition of the response."""

    def change(_: object, response: Any) -> None:
        for topic in response.responses if isinstance(response, FetchResponseData) else response.topics:
            for partition in topic.partitions:
                alter(partition)

    return change


def later_partition_epoch(partition: Any) -> None:
    partition.partition_epoch += 1


def lower_high_watermark(partition: Any) -> None:
    partition.high_watermark -= 1


def starts_behind_its_end(partition: Any) -> None:
    partition.log_start_offset = partition.high_watermark + 1


def first_batch_of_a_later_epoch(partition: Any) -> None:
    """Set the first batch's leader epoch to 99. The CRC does not cover these bytes, 12 to 15."""
    partition.records = partition.records[:12] + (99).to_bytes(4) + partition.records[16:]


def later_leader_epoch(partition: Any) -> None:
    partition.leader_epoch += 1


def isr_without_the_last(partition: Any) -> None:
    partition.isr = partition.isr[:1]


def fenced_brokers_in_the_isr(partition: Any) -> None:
    """Remove the ISR change from each fetched PartitionChangeRecord, and keep its leader change."""
    data = b""
    for batch in iter_batches(partition.records or b""):
        if batch.header.is_control:
            return
        records = [decode_record(value) for value in batch.values]
        for record in records:
            if isinstance(record.message, PartitionChangeRecord):
                record.message.isr = None
        data += encode_batch(
            [encode_record(*record) for record in records],
            base_offset=batch.header.base_offset,
            leader_epoch=batch.header.leader_epoch,
            timestamp_ms=batch.header.base_timestamp_ms,
        )
    partition.records = data


def earlier_broker_epoch(_: object, response: Any) -> None:
    response.broker_epoch -= response.broker_epoch > 0


def never_stops(_: object, response: Any) -> None:
    response.should_shut_down = False


def stops_at_once(_: object, response: Any) -> None:
    response.should_shut_down = True


def other_topic_id(_: object, response: Any) -> None:
    for topic in response.topics:
        topic.topic_id = topic.topic_id[::-1]


ALTERATIONS: Final[Mapping[str, tuple[str, dict[str, Any], set[str]]]] = {
    "a later partition epoch": (
        "AlterPartition",
        {"change": in_partitions(later_partition_epoch)},
        {"C-ISR-10", "C-ISR-11"},
    ),
    "a later leader epoch": (
        "AlterPartition",
        {"change": in_partitions(later_leader_epoch)},
        {"C-ISR-10", "C-ISR-11"},
    ),
    "an ISR without its last member": (
        "AlterPartition",
        {"change": in_partitions(isr_without_the_last)},
        {"C-ISR-11", "C-ELE-09"},
    ),
    "a broker that may never stop": (
        "BrokerHeartbeat",
        {"change": never_stops},
        {"C-SHD-01", "C-SHD-02", "C-SHD-09"},
    ),
    "a broker that stops before others lead": (
        "BrokerHeartbeat",
        {"want_shut_down": True, "change": stops_at_once},
        {"C-SHD-02"},
    ),
    "swallowed heartbeats": (
        "BrokerHeartbeat",
        {"respond": lambda _: BrokerHeartbeatResponseData(is_caught_up=True, is_fenced=False)},
        {"C-HB-01", "C-HB-09"},
    ),
    "a high watermark that falls": (
        "Fetch",
        {"every": 7, "change": in_partitions(lower_high_watermark)},
        {"C-FET-14"},
    ),
    "fenced brokers in the ISR": (
        "Fetch",
        {"change": in_partitions(fenced_brokers_in_the_isr)},
        {"C-HB-09"},
    ),
    "an earlier broker epoch": ("BrokerRegistration", {"change": earlier_broker_epoch}, {"C-REG-17"}),
    "another topic id": ("CreateTopics", {"change": other_topic_id}, {"C-TOP-01"}),
}
"""Faulty controller responses by name, as (API, fault rule options, ids of the cases that must fail)."""
UNRELATED: Final = "C-AV"


@pytest.fixture(scope="module")
def controller() -> Iterator[pykraft.testing.Controller]:
    with pykraft.testing.controller(seed=1) as c:
        yield c


async def failed(address: str, rules: Rules, chosen: Sequence[str]) -> set[str]:
    """Run the chosen cases through a proxy with these fault rules, and return the ids of the failed cases."""
    host, _, port = address.rpartition(":")
    async with trio.open_nursery() as nursery:
        route = Route(("127.0.0.1", 0), (host, int(port)))
        ((_, reached),) = await nursery.start(run_proxy, [route], Gate(RequestFaults(rules)))
        target = await Controller.find(Settings([f"127.0.0.1:{reached}"], seed=1, timeout_s=RESPONSE_TIMEOUT_S))
        results = await run(groups(), target, Selection(run=chosen))
        nursery.cancel_scope.cancel()
    return {each.id for each in results if each.verdict not in (Verdict.PASS, Verdict.SKIP)}


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("name", ALTERATIONS)
async def test_the_controller_suite_detects_a_defect_injected_into_the_controllers_responses(
    controller: pykraft.testing.Controller, name: str
) -> None:
    api, words, cases = ALTERATIONS[name]
    rules = Rules()
    options: dict[str, Any] = {"times": None, **words}
    request_rule(rules, api, **options)
    assert await failed(controller.address, rules, [*cases, UNRELATED]) == cases


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_log_start_offset_beyond_the_log_end_fails_the_fetch_case(has_snapshot: bool) -> None:
    between = 1 if has_snapshot else 2**30
    with pykraft.testing.controller(metadata_log_max_record_bytes_between_snapshots=between) as c:
        if has_snapshot:
            until(lambda: any(c.data_directory.rglob("*[1-9]*.checkpoint")), "a snapshot", deadline_s=30)
            c.restart()
        assert not trio.run(failed, c.address, Rules(), ["C-FET-01"])
        rules = Rules()
        request_rule(rules, "Fetch", times=None, change=in_partitions(starts_behind_its_end))
        assert trio.run(failed, c.address, rules, ["C-FET-01", UNRELATED]) == {"C-FET-01"}


async def test_a_single_batch_with_a_too_high_leader_epoch_fails_only_one_case(
    controller: pykraft.testing.Controller,
) -> None:
    rules = Rules()
    request_rule(rules, "Fetch", change=in_partitions(first_batch_of_a_later_epoch))
    assert len(await failed(controller.address, rules, ["C-REG-17", "C-HB-09", "C-TOP-01"])) == 1


async def test_controller_cases_succeed_if_the_proxy_alters_no_response(controller: pykraft.testing.Controller) -> None:
    cases = set.union(*(cases for _, _, cases in ALTERATIONS.values()))
    assert not await failed(controller.address, Rules(), [*cases, UNRELATED])


async def test_cleanup_unregisters_brokers_even_if_delete_topics_fails(controller: pykraft.testing.Controller) -> None:
    target = await Controller.find(Settings([controller.address], seed=1, timeout_s=RESPONSE_TIMEOUT_S))
    lost = await trio.to_thread.run_sync(partial(controller.on, "DeleteTopics", close=True))
    async with target.case():
        (broker,) = await target.live_brokers(1)
        await target.topic([broker])
    await trio.to_thread.run_sync(lost.wait)
    assert broker.id not in await trio.to_thread.run_sync(controller.read, lambda image: set(image.brokers))
