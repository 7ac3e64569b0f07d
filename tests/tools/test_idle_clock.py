"""The clock of the trio tests: when it jumps, when it stands still, and when it runs in real time."""

import subprocess
import sys
import threading
import time

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.support import idle_clock


async def real_seconds_of_sleep(seconds):
    begun_s = time.monotonic()
    await trio.sleep(seconds)
    return time.monotonic() - begun_s


async def test_an_idle_test_does_not_wait_for_its_timer():
    begun_s = trio.current_time()
    await trio.sleep(3600)
    assert trio.current_time() == begun_s + 3600


async def test_no_timer_fires_during_a_slow_exchange_over_loopback(nursery):
    async def echo_slowly(stream):
        async for data in stream:
            time.sleep(0.01)  # noqa: ASYNC251 - as a busy machine does
            await stream.send_all(data)

    [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
    await nursery.start(trio.serve_listeners, echo_slowly, [listener])
    with trio.fail_after(0.001):
        async with await trio.open_tcp_stream(*listener.socket.getsockname()) as stream:
            for _ in range(3):
                await stream.send_all(b"a")
                assert await stream.receive_some() == b"a"


async def test_no_timer_fires_while_a_worker_thread_runs_and_the_clock_jumps_again_afterwards(monkeypatch):
    monkeypatch.setattr(idle_clock, "PATIENCE_S", 3600)
    begun_s = trio.current_time()
    with trio.fail_after(0.001):
        await trio.to_thread.run_sync(time.sleep, 0.02)
    await trio.sleep(3600)
    assert trio.current_time() == begun_s + 3600


async def test_a_worker_thread_that_waits_for_a_timer_gets_real_time(monkeypatch):
    monkeypatch.setattr(idle_clock, "PATIENCE_S", 0.01)
    assert await trio.to_thread.run_sync(trio.from_thread.run, real_seconds_of_sleep, 0.05) >= 0.04


async def test_no_time_passes_while_a_task_waits_for_all_others_to_block(nursery):
    begun_s = trio.current_time()
    nursery.start_soon(trio.sleep, 1)
    await wait_all_tasks_blocked(0.01)
    assert trio.current_time() == begun_s


@pytest.fixture
def thread():
    threading.Thread(target=int).start()


async def test_a_thread_of_a_fixture_brings_real_time(thread):
    assert await real_seconds_of_sleep(0.05) >= 0.04


async def test_a_process_brings_real_time():
    subprocess.run([sys.executable, "-S", "-c", ""], check=True)  # noqa: ASYNC221 - with no worker thread
    assert await real_seconds_of_sleep(0.05) >= 0.04


@pytest.fixture(scope="module")
def shared():
    return "perhaps a cluster"


async def test_a_shared_fixture_brings_real_time(shared):
    assert await real_seconds_of_sleep(0.05) >= 0.04


@pytest.mark.real_time
async def test_the_mark_brings_real_time():
    assert await real_seconds_of_sleep(0.05) >= 0.04


async def test_a_test_keeps_its_own_clock(mock_clock):
    assert trio.lowlevel.current_clock() is mock_clock
