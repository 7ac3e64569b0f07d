"""Fences brokers on behalf of a test."""

from pykraft.core.controller.fencing import end_session
from pykraft.faults.errors import FaultError, check_broker_id
from pykraft.faults.requests import RequestRule, standing_rule
from pykraft.faults.rule import Rules
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.server.writer import Writer


class FencedBrokers:
    """Fences brokers by ending their sessions, and can keep them fenced with a fault rule on their heartbeats."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self._held: dict[int, RequestRule] = {}

    async def fence(self, writer: Writer, broker: int, *, hold: bool = False) -> None:
        """End a broker's session as if its heartbeats had stopped, so that it is fenced and loses its leaderships.

        Its next heartbeat unfences it. With `hold`, it stays fenced until `unfence`. Raises FaultError for a broker
        that is not registered.
        """
        check_broker_id(broker)
        known = await writer.read(lambda image: sorted(image.brokers))
        if broker not in known:
            raise FaultError(f"broker {broker} is not registered; {known} are")
        if hold and self._held.get(broker) not in [*self._rules]:  # The end of a test removes its rules.
            self._held[broker] = standing_rule(
                self._rules, ApiKey.BROKER_HEARTBEAT, broker=broker, change_request=_want_fence
            )
        await writer.write(lambda ctx: end_session(ctx, broker), name="fence")

    def unfence(self, broker: int) -> None:
        """Let a broker's next heartbeat unfence it. Raises FaultError unless it was fenced with `hold`."""
        rule = self._held.pop(broker, None)
        if rule is None:
            raise FaultError(f"broker {broker} is not held: fence it with hold first")
        rule.remove()


def _want_fence(request: Request) -> None:
    request.message.want_fence = True
