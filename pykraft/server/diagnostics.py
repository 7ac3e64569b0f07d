"""Isolates failures in diagnostics: code that only reports on a node must never stop the node or fail a request.

Events, reports of rejected brokers, metrics, the journal, the control interface and the web UI are attached through
these wrappers, which log an exception with its traceback. `Writer` does the same for its publishers. Cancellation and a
crash that a fault rule injects are not subclasses of `Exception`, so they propagate.
"""

import logging
from collections.abc import Awaitable, Callable
from typing import Any

from pykraft.gate import Interceptor

log = logging.getLogger(__name__)


async def run_diagnostic(name: str, task: Callable[..., Awaitable[object]], *arguments: object) -> None:
    """Run a diagnostic task. After a failure the node runs without the task."""
    try:
        await task(*arguments)
    except* Exception:
        log.exception("Unexpected error in %s; the controller continues without it", name)


def diagnostic[**P](name: str, callback: Callable[P, object]) -> Callable[P, None]:
    """Wrap a diagnostic callback so that it never raises."""

    def call(*arguments: P.args, **keywords: P.kwargs) -> None:
        try:
            callback(*arguments, **keywords)
        except Exception:
            log.exception("Unexpected error in %s; the controller continues", name)

    return call


def diagnostic_interceptor(name: str, interceptor: Interceptor) -> Interceptor:
    """Wrap an interceptor that only observes: whether or not it fails, each message is delivered exactly once."""

    async def intercept(message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        responses: list[Any] = []
        errors: list[BaseException] = []

        async def deliver_and_remember(message: Any) -> Any:
            try:
                responses.append(await deliver(message))
            except BaseException as error:
                errors.append(error)
                raise
            return responses[0]

        try:
            return await interceptor(message, deliver_and_remember)
        except Exception as error:
            if error not in errors:
                log.exception("Unexpected error in %s; the controller continues", name)
        if errors:
            raise errors.pop()
        return responses[0] if responses else await deliver(message)

    return intercept
