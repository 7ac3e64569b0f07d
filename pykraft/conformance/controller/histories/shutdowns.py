"""Follows the state of controlled shutdowns, which a controller keeps in memory and not in its log."""

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Step
from pykraft.core.controller.heartbeats import NEVER_REPORTED, BrokerHeartbeatManager, SessionRenewed
from pykraft.core.image.model import BrokerRegistration
from pykraft.protocol.api import ApiKey

_UNKNOWN: Final = (NEVER_REPORTED, 2**63)


class Shutdowns:
    """Keeps the least and the greatest value that Kafka's controller can have for each offset of a shutdown."""

    def __init__(self) -> None:
        self._reported: dict[int, tuple[int, int]] = {}
        """How far each broker has read the log."""
        self._handed_over: dict[int, tuple[int, int]] = {}
        """For each broker in controlled shutdown, the offset that the others must reach before it may stop."""
        self._doubtful: set[int] = set()
        """The brokers whose controlled shutdown the controller may or may not know about."""

    def forget(self, broker_ids: Iterable[int]) -> None:
        """Give up what is known about these brokers, after a failover or a request without a response."""
        for broker_id in broker_ids:
            self._reported.pop(broker_id, None)
            self._handed_over.pop(broker_id, None)
            self._doubtful.add(broker_id)

    def follow(self, step: Step) -> None:
        """Note what a step has changed."""
        if step.api not in (ApiKey.BROKER_HEARTBEAT, ApiKey.BROKER_REGISTRATION) or step.response.error_code:
            return
        broker_id = step.request.broker_id
        if step.api is ApiKey.BROKER_REGISTRATION:
            self.forget([broker_id])
            return
        offset, is_changed = step.request.current_metadata_offset, Subject("broker", broker_id) in step.changed
        self._reported[broker_id] = NEVER_REPORTED if is_changed else offset, offset
        if step.response.is_fenced or not step.request.want_shut_down:
            self._handed_over.pop(broker_id, None)
            self._doubtful.discard(broker_id)
        elif broker_id not in self._doubtful:
            self._handed_over.setdefault(broker_id, (step.before.image.offset + 1, step.after.image.offset))

    def may_be_forgotten(self, step: Step, broker: BrokerRegistration) -> bool:
        """Return whether a broker is shutting down, and the controller may not have that in memory."""
        is_leaving = broker.in_controlled_shutdown or broker.id in step.shutting_down
        return is_leaving and not broker.fenced and broker.id not in self._handed_over

    def possible_sessions(self, step: Step) -> Iterator[BrokerHeartbeatManager]:
        """Yield the sessions before a step: those with which a shutdown ends soonest, and those with the latest end."""
        brokers = step.before.image.brokers.values()
        sender = getattr(step.request, "broker_id", None)
        for is_soonest in True, False:
            sessions = BrokerHeartbeatManager(session_timeout_ms=1)
            for broker in brokers:
                reported = (max if is_soonest else min)(self._reported.get(broker.id, _UNKNOWN))
                bounds = self._handed_over.get(broker.id)
                if self.may_be_forgotten(step, broker):
                    is_known = (broker.id == sender) != is_soonest
                    bounds = _UNKNOWN if is_known else None
                handed_over = None if bounds is None else (min if is_soonest else max)(bounds)
                sessions.apply(SessionRenewed(broker.id, broker.fenced, reported, handed_over), 0)
            yield sessions
