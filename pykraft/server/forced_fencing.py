"""Fences brokers on behalf of a test."""

from __future__ import annotations

from pykraft.controller.fencing import end_session
from pykraft.faults.errors import FaultError, check_broker_id
from pykraft.faults.requests import RequestRule, standing_rule
from pykraft.faults.rule import Rules
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.server.writer import Writer


class FencedBrokers:
    """Ends the sessions of brokers, and adds rules that keep held brokers fenced."""

    def __init__(self, rules: Rules) -> None:
        self._rules = rules
        self._held: dict[int, RequestRule] = {}

    async def fence(self, writer: Writer, broker: int, *, hold: bool = False) -> None:
        """End the session of a broker, as if it had sent no heartbeat: it loses its leaderships.

        Its next heartbeat brings it back; with `hold`, only one after `unfence`. Raises FaultError for a broker that is
        not registered.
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
        """Let a broker come back with its next heartbeat. Raises FaultError for one that is not held."""
        rule = self._held.pop(broker, None)
        if rule is None:
            raise FaultError(f"broker {broker} is not held: fence it with hold first")
        rule.remove()


def _want_fence(request: Request) -> None:
    request.message.want_fence = True
