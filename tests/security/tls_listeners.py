"""Settings and log checks that the tests of secured listeners share."""

import pytest
import trio

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
DEADLINE_S = 10.0


async def logged(caplog: pytest.LogCaptureFixture, text: str) -> str:
    """Wait for the only log line about a closed connection, assert that it contains `text`, and return it."""
    with trio.fail_after(DEADLINE_S):
        while not (found := [line for line in caplog.messages if "connection closed" in line]):  # noqa: ASYNC110  a log gives no event
            await trio.sleep(0.01)
    assert len(found) == 1
    assert text in found[0]
    assert found[0].startswith("127.0.0.1:")
    return found[0]


async def reported(caplog: pytest.LogCaptureFixture, text: str) -> None:
    """Wait until the captured log contains `text`, then clear the log."""
    with trio.fail_after(DEADLINE_S):
        while text not in caplog.text:
            await trio.testing.wait_all_tasks_blocked(0.01)
    caplog.clear()
