"""Tests for the errors that `background_tasks` raises."""

import pytest
import trio

from pykraft.errors import root_causes
from pykraft.toolkit.migration.tasks import background_tasks


async def fail_when_cancelled(error):
    try:
        await trio.sleep_forever()
    finally:
        raise error


async def run_failing_tasks(*errors):
    async with background_tasks() as nursery:
        for error in errors:
            nursery.start_soon(fail_when_cancelled, error)
        await trio.sleep_forever()


async def test_an_error_that_coincides_with_a_cancellation_can_be_caught_and_the_cancellation_goes_on():
    with trio.move_on_after(0) as scope:
        with pytest.raises(KeyError):
            await run_failing_tasks(KeyError())
        await trio.lowlevel.checkpoint()
    assert scope.cancelled_caught


async def test_a_cancellation_without_an_error_ends_the_block():
    with trio.move_on_after(0) as scope:
        await run_failing_tasks()
    assert scope.cancelled_caught


async def test_two_errors_are_both_raised_in_a_group():
    errors = {KeyError(), ValueError()}
    with pytest.raises(ExceptionGroup) as raised, trio.move_on_after(0):
        await run_failing_tasks(*errors)
    assert set(root_causes(raised.value)) == errors
