"""`run_blocking` ends its tasks in order when a signal handler raises, and raises that error without a group."""

import signal
import threading

import pytest
import trio

from pykraft.common.blocking import run_blocking


@pytest.mark.parametrize("is_in_task", [True, False], ids=["in a task", "in the event loop"])
def test_the_error_of_a_signal_handler_is_raised_after_the_tasks_have_cleaned_up(is_in_task):
    cleaned_up_in = []

    def handler(*_):
        raise SystemExit

    async def wait():
        try:
            async with trio.open_nursery():
                if is_in_task:
                    signal.raise_signal(signal.SIGUSR1)
                    threading.Event().wait()
                trio.lowlevel.current_trio_token().run_sync_soon(signal.raise_signal, signal.SIGUSR1)
                await trio.sleep_forever()
        finally:
            cleaned_up_in.append(threading.current_thread())

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(SystemExit):
            run_blocking(wait)
    finally:
        restored = signal.signal(signal.SIGUSR1, before)
    assert (cleaned_up_in, restored) == ([threading.current_thread()], handler)


async def test_an_interrupted_call_from_a_trio_task_raises_only_after_its_tasks_have_cleaned_up():
    cleaned_up, interrupted = threading.Event(), threading.Event()

    def handler(*_):
        if not interrupted.is_set():
            interrupted.set()
            raise SystemExit

    async def wait():
        try:
            while not interrupted.wait(0.01):  # A signal just before the caller blocks does not wake it.
                signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            await trio.sleep_forever()
        finally:
            with trio.CancelScope(shield=True):
                await trio.sleep(0.1)
            cleaned_up.set()

    before = signal.signal(signal.SIGUSR1, handler)
    try:
        with pytest.raises(SystemExit):
            run_blocking(wait)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert cleaned_up.is_set()
