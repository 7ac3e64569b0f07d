"""Tests the metadata log writer: group commits, ordering, size limits, and operation or disk failures."""

import logging
import threading
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.heartbeats import SessionStarted
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ZkMigrationState
from pykraft.core.log.batch import BATCH_RECORDS_MAX, decode_batch
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.server import writer as writer_module
from pykraft.server.image_loader import replay
from pykraft.server.scheduler import SLICES_IN_A_ROW_MAX, Scheduling, is_large_request
from pykraft.server.writer import LeadershipLostError, WriterStoppedError
from tests.server.writer_harness import TOPIC, Harness, config, configs, with_image, writes


@pytest.fixture
def harness(tmp_path: Path) -> Harness:
    return Harness(tmp_path)


async def test_queued_operations_are_written_in_order_in_one_append(harness: Harness, nursery: trio.Nursery) -> None:
    writer = await harness.start(nursery)
    harness.gate = trio.Event()
    results: list[tuple[str, int]] = []

    async def one(name: str) -> None:
        results.append((name, await writer.write(writes(config(name)))))

    async with trio.open_nursery() as clients:
        clients.start_soon(one, "first")
        await trio.testing.wait_all_tasks_blocked()
        for name in ("a", "b", "c"):
            clients.start_soon(one, name)
            await trio.testing.wait_all_tasks_blocked()
        assert results == []
        assert harness.log.end_offset == 0
        harness.gate.set()
    assert sorted(results, key=lambda result: result[1]) == [("first", 0), ("a", 1), ("b", 2), ("c", 3)]
    assert [len(batches) for batches in harness.appends] == [1, 3]
    assert [offset for offset, _ in harness.published] == [0, 3]


async def test_a_queued_operation_sees_the_changes_of_an_earlier_operation(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    harness.gate = trio.Event()
    seen: list[dict[str, str]] = []

    def read_config(ctx: OperationContext) -> ControllerResult[None]:
        seen.append(configs(ctx.image))
        return ControllerResult(None)

    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("a")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(writer.write, writes(config("b")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(writer.write, read_config)
        await trio.testing.wait_all_tasks_blocked()
        assert seen == []
        harness.gate.set()
    assert seen == [{"a": "1", "b": "1"}]


async def test_a_read_sees_committed_state_only(harness: Harness, nursery: trio.Nursery) -> None:
    writer = await harness.start(nursery)
    await writer.write(writes(config("a")))
    harness.gate = trio.Event()
    seen: list[dict[str, str]] = []

    async def read() -> None:
        seen.append(await writer.read(configs))

    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("b")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(read)
        await trio.testing.wait_all_tasks_blocked()
        assert seen == []
        harness.gate.set()
    assert seen == [{"a": "1", "b": "1"}]
    assert await writer.read(configs) == {"a": "1", "b": "1"}


@pytest.mark.defect("BatchTooLargeError")
@pytest.mark.integration
async def test_an_atomic_result_is_one_batch_and_a_non_atomic_one_can_be_split(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    many = [config(str(number)) for number in range(BATCH_RECORDS_MAX + 1)]
    await writer.write(writes(*many[:-1]))
    await writer.write(writes(*many, atomic=False))
    sizes = [[len(decode_batch(batch).values) for batch in batches] for batches in harness.appends]
    assert sizes == [[BATCH_RECORDS_MAX], [BATCH_RECORDS_MAX, 1]]
    with pytest.raises(ApiError) as refused:
        await writer.write(writes(*many))
    assert refused.value.code is ErrorCode.UNKNOWN_SERVER_ERROR
    assert await writer.write(writes(config("x"))) == harness.log.end_offset - 1


async def test_records_too_large_for_one_batch_get_record_list_too_large(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    large = [config(str(number), "x" * 30_000) for number in range(300)]
    with pytest.raises(ApiError, match=r"size of 90\d{5} exceeds .* of 8388608: these are 300 records") as refused:
        await writer.write(writes(*large))
    assert refused.value.code is ErrorCode.RECORD_LIST_TOO_LARGE
    assert harness.appends == []


async def test_a_group_commit_over_the_size_limit_is_split_into_several_appends(
    harness: Harness, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(writer_module, "GROUP_BYTES_MAX", 200)
    writer = await harness.start(nursery)
    harness.gate = trio.Event()
    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("first")))
        await trio.testing.wait_all_tasks_blocked()
        for number in range(6):
            clients.start_soon(writer.write, writes(config(str(number), "v" * 60)))
        await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    assert [len(batches) for batches in harness.appends] == [1, 2, 2, 2]


@pytest.mark.defect("oops")
async def test_an_operation_that_raises_writes_nothing_and_later_writes_succeed(
    harness: Harness, nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    writer = await harness.start(nursery)

    def defect(ctx: OperationContext) -> ControllerResult[None]:
        raise KeyError("oops")

    def refuse(ctx: OperationContext) -> ControllerResult[None]:
        raise ApiError(ErrorCode.INVALID_REQUEST, "no")

    with pytest.raises(ApiError) as failed:
        await writer.write(defect, name="defect")
    assert failed.value.code is ErrorCode.UNKNOWN_SERVER_ERROR
    assert [r.levelno for r in caplog.records if "defect" in r.getMessage()] == [logging.ERROR]
    with pytest.raises(ApiError) as refused:
        await writer.write(refuse)
    assert refused.value.code is ErrorCode.INVALID_REQUEST
    assert harness.log.end_offset == 0
    assert await writer.write(writes(config("a"))) == 0


@pytest.mark.defect("its records do not apply")
async def test_records_that_cannot_be_applied_reach_neither_the_log_nor_the_image(
    harness: Harness, nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    writer = await harness.start(nursery)
    await writer.write(writes(config("before")))
    harness.gate = trio.Event()
    outcomes: dict[str, object] = {}

    async def one(name: str, op: Callable[[OperationContext], ControllerResult[int]]) -> None:
        try:
            outcomes[name] = await writer.write(op, name=name)
        except ApiError as error:
            outcomes[name] = error.code

    bad = ApiMessageAndVersion(UnregisterBrokerRecord(broker_id=9, broker_epoch=1), 0)
    async with trio.open_nursery() as clients:
        clients.start_soon(one, "held", writes(config("held")))
        await trio.testing.wait_all_tasks_blocked()
        for name, op in (
            ("good", writes(config("good"))),
            ("bad", writes(config("half"), bad)),
            ("later", writes(config("later"))),
        ):
            clients.start_soon(one, name, op)
            await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    assert outcomes == {"held": 1, "good": 2, "bad": ErrorCode.UNKNOWN_SERVER_ERROR, "later": 3}
    expected = {"before": "1", "held": "1", "good": "1", "later": "1"}
    assert await writer.read(configs) == expected
    assert configs(replay(harness.log)) == expected
    offset, delta = harness.published[-1]
    assert offset == 3
    assert delta.configs == {ConfigResource(TOPIC, "t"): {"before": "1", "held": "1"}}
    assert sum("do not apply" in record.getMessage() for record in caplog.records) == 1


async def test_nothing_is_acknowledged_when_the_disk_is_full(harness: Harness, nursery: trio.Nursery) -> None:
    outcomes: list[ErrorCode] = []

    async def one() -> None:
        try:
            await harness.writer.write(writes(config("a")))
        except ApiError as error:
            outcomes.append(error.code)

    harness.failure = OSError(28, "No space left on device")
    with pytest.RaisesGroup(pytest.RaisesExc(WriterStoppedError, match="No space left")):
        async with trio.open_nursery() as inner:
            await harness.start(inner)
            nursery.start_soon(one)
            nursery.start_soon(one)
    await trio.testing.wait_all_tasks_blocked()
    assert outcomes == [ErrorCode.NOT_CONTROLLER] * 2
    assert harness.published == []
    with pytest.raises(ApiError):
        await harness.writer.write(writes(config("b")))


async def test_an_operation_that_times_out_in_the_queue_runs_only_its_timeout_callback(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    harness.gate = trio.Event()

    async def late() -> None:
        with pytest.raises(ApiError) as error:
            await writer.write(writes(config("late")), timeout_ms=1, on_timeout=lambda ctx: SessionStarted(7, False))
        assert error.value.code is ErrorCode.REQUEST_TIMED_OUT

    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("a")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(late)
        await trio.testing.wait_all_tasks_blocked()  # The timeout counts from the moment the operation is queued.
        await trio.sleep(0.02)
        harness.gate.set()
    assert writer.heartbeats.session(7) is not None
    assert await writer.read(configs) == {"a": "1"}


async def test_in_pre_migration_a_write_gets_not_controller_unless_it_sets_runs_in_premigration(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    harness = Harness(tmp_path, zookeeper_connect="zk", zookeeper_metadata_migration_enable=True)
    writer = await harness.start(nursery)
    state = ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.PRE_MIGRATION)
    await writer.write(writes(ApiMessageAndVersion(state, 0)), runs_in_premigration=True)
    with pytest.raises(ApiError) as refused:
        await writer.write(writes(config("a")))
    assert refused.value.code is ErrorCode.NOT_CONTROLLER
    await writer.write(writes(config("b")), runs_in_premigration=True)
    assert await writer.read(configs) == {"b": "1"}


async def test_a_transactions_changes_are_published_as_one_delta_when_the_transaction_ends(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    await writer.write(writes(ApiMessageAndVersion(BeginTransactionRecord(name="copy"), 0)))
    await writer.write(writes(config("a")))
    await writer.write(writes(config("b")))
    assert harness.published == []
    await writer.write(writes(ApiMessageAndVersion(EndTransactionRecord(), 0)))
    assert [(offset, delta.configs) for offset, delta in harness.published] == [(3, {ConfigResource(TOPIC, "t"): {}})]


async def test_a_committed_write_returns_before_a_low_priority_read_starts(
    harness: Harness, nursery: trio.Nursery
) -> None:
    seen: list[str] = []
    changed = trio.Event()
    harness.writer.subscribe(lambda image, delta: changed.set())
    writer = await harness.start(nursery)

    async def client(number: int) -> None:
        await writer.write(writes(config(f"{number}")))
        seen.append("reply")

    async def follow() -> None:
        await changed.wait()
        await writer.read(lambda image: seen.append("long work"), Scheduling.LOW_PRIORITY)

    async with trio.open_nursery() as clients:
        clients.start_soon(follow)
        harness.gate = trio.Event()
        clients.start_soon(client, 0)
        await trio.testing.wait_all_tasks_blocked()
        for number in range(1, 20):
            clients.start_soon(client, number)
        await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    assert seen[:2] == ["reply", "long work"]
    assert len(seen) == 21


@pytest.mark.defect("publisher broken failed")
async def test_a_failing_publisher_is_logged_and_does_not_fail_the_write(
    harness: Harness, nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    def broken(image: MetadataImage, delta: MetadataDelta) -> None:
        raise RuntimeError("broken")

    writer = await harness.start(nursery)
    writer.subscribe(broken)
    assert await writer.write(writes(config("a"))) == 0
    assert any("publisher broken failed" in record.getMessage() for record in caplog.records)


async def test_a_resigned_writer_rejects_writes_until_it_leads_again(harness: Harness, nursery: trio.Nursery) -> None:
    writer = await harness.start(nursery)
    harness.gate = trio.Event()
    refused: list[ErrorCode] = []

    async def one() -> None:
        try:
            await writer.write(writes(config("in flight")))
        except ApiError as error:
            refused.append(error.code)

    async with trio.open_nursery() as clients:
        clients.start_soon(one)
        await trio.testing.wait_all_tasks_blocked()
        writer.resign()
        clients.start_soon(one)
        await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    assert refused == [ErrorCode.NOT_CONTROLLER] * 2
    await writer.lead(with_image(replay(harness.log)), 2)
    assert await writer.write(writes(config("again"))) == 1
    assert [decode_batch(batch).header.leader_epoch for batches in harness.appends for batch in batches] == [1, 2]


async def test_uncommitted_records_are_not_readable_after_leadership_is_lost(
    harness: Harness, nursery: trio.Nursery
) -> None:
    """A deposed leader has applied records that its successor may lack. A reader could write them to ZooKeeper."""
    writer = await harness.start(nursery)
    await writer.write(writes(config("committed")))
    harness.failure = LeadershipLostError("another one leads")
    with pytest.raises(ApiError):
        await writer.write(writes(config("lost")))
    assert await writer.read(names) == ["committed"]


async def test_other_operations_run_between_the_time_slices_of_a_long_one(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    order: list[str] = []

    def part(number: int) -> Callable[[OperationContext], ControllerResult[int]]:
        rest = part(number + 1) if number < 3 else None
        return lambda ctx: ControllerResult(ctx.next_offset, [config(f"part {number}")], rest=rest)

    async def long() -> None:
        assert await writer.write(part(0)) == harness.log.end_offset - 1
        order.append("long")

    async def short() -> None:
        for _ in range(3):
            await writer.write(writes(config("short")))
            order.append("short")

    async with trio.open_nursery() as clients:
        clients.start_soon(long)
        await trio.lowlevel.checkpoint()
        clients.start_soon(short)
    assert order == ["short", "short", "short", "long"]


async def test_low_priority_work_runs_after_a_limited_number_of_time_slices(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    order: list[str] = []

    def part(ctx: OperationContext) -> ControllerResult[None]:
        order.append("part")
        return ControllerResult(None, [config("more")], rest=part if len(order) < 20 else None)

    async def step() -> None:
        await writer.read(lambda image: order.append("step"), Scheduling.LOW_PRIORITY)

    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, part)
        await trio.lowlevel.checkpoint()
        for _ in range(2):
            clients.start_soon(step)
    first, second = [number for number, what in enumerate(order) if what == "step"]
    assert second - first == SLICES_IN_A_ROW_MAX + 1
    assert second < 20


async def test_a_time_sliced_operation_fails_with_not_controller_when_leadership_is_lost(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)

    def for_ever(ctx: OperationContext) -> ControllerResult[None]:
        if ctx.next_offset == 5:
            writer.resign()
        return ControllerResult(None, [config("more")], rest=for_ever)

    with pytest.raises(ApiError) as refused:
        await writer.write(for_ever)
    assert refused.value.code is ErrorCode.NOT_CONTROLLER


async def test_a_time_sliced_operation_fails_if_a_reelection_discards_some_of_its_records(harness, nursery):
    writer = await harness.start(nursery)

    def time_slice(ctx):
        if ctx.next_offset == 1:  # This slice is not committed, and the node is elected again before the next one.
            harness.gate = trio.Event()
            harness.failure = LeadershipLostError("another node leads")
            nursery.start_soon(writer.lead, with_image(replay(harness.log)), 2)
            nursery.start_soon(open_gate)
            return ControllerResult(None, [config("lost")], rest=lambda _: ControllerResult("success"))
        return ControllerResult(None, [config("first")], rest=time_slice)

    async def open_gate():
        await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()

    with pytest.raises(ApiError) as rejected:
        await writer.write(time_slice)
    assert rejected.value.code is ErrorCode.NOT_CONTROLLER


async def test_a_later_epoch_does_not_run_an_operation_that_was_queued_in_an_earlier_one(harness, nursery):
    writer = await harness.start(nursery)
    harness.gate, harness.failure = trio.Event(), LeadershipLostError("another node leads")
    rejected = {}

    async def write(name):
        try:
            await writer.write(writes(config(name)))
        except ApiError as error:
            rejected[name] = error.code

    async def elected_again(*_):
        harness.failure = None
        return replay(harness.log)

    async with trio.open_nursery() as tasks:
        # A deposed leader holds the writer while it loads its log, which can take longer than two elections.
        for start in (partial(write, "in flight"), partial(write, "queued"), partial(writer.lead, elected_again, 3)):
            tasks.start_soon(start)
            await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    assert rejected == dict.fromkeys(["in flight", "queued"], ErrorCode.NOT_CONTROLLER)
    assert await writer.write(writes(config("activation"))) == 0


def names(image: MetadataImage) -> list[str]:
    return sorted(configs(image))


async def test_reads_are_served_while_a_large_request_runs_in_a_thread(harness: Harness, nursery: trio.Nursery) -> None:
    """The operation blocks until the reads finish, so it would deadlock on the event loop.

    Other writes wait, because the image must not change under it.
    """
    writer = await harness.start(nursery)
    await writer.write(writes(config("a")))
    others_served = threading.Event()

    def long(ctx: OperationContext) -> ControllerResult[list[str]]:
        assert others_served.wait(10)
        return ControllerResult(names(ctx.image), [config("b")])

    async def ask_for_much() -> None:
        is_large_request.set(True)
        assert await writer.write(long) == ["a"]

    async def change() -> None:
        assert await writer.write(lambda ctx: ControllerResult(names(ctx.image), [config("c")])) == ["a", "b"]

    async with trio.open_nursery() as clients:
        clients.start_soon(ask_for_much)
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(change)
        await trio.testing.wait_all_tasks_blocked()
        assert await writer.read(names) == ["a"]
        assert await writer.write(lambda ctx: ControllerResult(names(ctx.image)), inline_if=lambda _: True) == ["a"]
        others_served.set()


async def test_nothing_is_written_if_leadership_is_lost_during_a_threaded_operation(
    harness: Harness, nursery: trio.Nursery
) -> None:
    writer = await harness.start(nursery)
    resigned = threading.Event()

    def long(ctx: OperationContext) -> ControllerResult[None]:
        assert resigned.wait(10)
        return ControllerResult(None, [config("a")])

    async def ask_for_much() -> None:
        is_large_request.set(True)
        with pytest.raises(ApiError) as refused:
            await writer.write(long)
        assert refused.value.code is ErrorCode.NOT_CONTROLLER

    async with trio.open_nursery() as clients:
        clients.start_soon(ask_for_much)
        await trio.testing.wait_all_tasks_blocked()
        writer.resign()
        resigned.set()
    assert harness.appends == []


async def test_a_long_read_in_a_thread_does_not_block_other_reads(harness: Harness, nursery: trio.Nursery) -> None:
    writer = await harness.start(nursery)
    others_served = threading.Event()

    async def read_much() -> None:
        assert await writer.read(lambda image: others_served.wait(10), Scheduling.THREAD)

    async with trio.open_nursery() as clients:
        clients.start_soon(read_much)
        await trio.testing.wait_all_tasks_blocked()
        assert await writer.read(names) == []
        others_served.set()


async def test_an_inline_operation_without_records_skips_the_queue(harness: Harness, nursery: trio.Nursery) -> None:
    """An operation is still queued if it depends on uncommitted changes or produces records.

    An operation with records runs twice, inline and then from the queue, but its records are written only once.
    """
    writer = await harness.start(nursery)
    calls: list[list[str]] = []

    def look(ctx: OperationContext) -> ControllerResult[list[str]]:
        calls.append(names(ctx.image))
        return ControllerResult(calls[-1], session=SessionStarted(7, fenced=False))

    def change(ctx: OperationContext) -> ControllerResult[list[str]]:
        calls.append(names(ctx.image))
        return ControllerResult(calls[-1], [config("b")], session=SessionStarted(8, fenced=False))

    harness.gate = trio.Event()
    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("a")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(partial(writer.write, look, inline_if=lambda ctx: "a" not in names(ctx.image)))
        await trio.testing.wait_all_tasks_blocked()
        assert calls == []
        await writer.write(look, inline_if=lambda _: True)
        assert calls == [["a"]]
        harness.gate.set()
    assert calls == [["a"]] * 2
    assert writer.heartbeats.session(7) is not None
    assert await writer.write(change, inline_if=lambda _: True) == ["a"]
    assert calls == [["a"]] * 4
    assert harness.log.end_offset == 2


async def test_only_potentially_slow_operations_run_in_a_thread(
    harness: Harness, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A patched threshold makes the image count as large. Inline operations still run on the event loop."""
    monkeypatch.setattr(writer_module, "SMALL_IMAGE_PARTITIONS_MAX", -1)
    writer = await harness.start(nursery)
    ran: dict[str, list[threading.Thread]] = {"short": [], "long": []}

    def operation(name: str, ctx: OperationContext) -> ControllerResult[None]:
        ran[name].append(threading.current_thread())
        return ControllerResult(None)

    harness.gate = trio.Event()
    async with trio.open_nursery() as clients:
        clients.start_soon(writer.write, writes(config("a")))
        await trio.testing.wait_all_tasks_blocked()
        clients.start_soon(partial(writer.write, partial(operation, "short"), inline_if=lambda _: True))
        clients.start_soon(partial(writer.write, partial(operation, "long"), inline_if=lambda _: False))
        await trio.testing.wait_all_tasks_blocked()
        harness.gate.set()
    await writer.write(partial(operation, "long"), inline_if=lambda _: False)
    assert ran["short"] == [threading.current_thread()]
    assert len(ran["long"]) == 2
    assert threading.current_thread() not in ran["long"]
