"""Tracks the brokers' heartbeat sessions and metadata offsets, and defines the broker state machine.

Source: metadata/.../controller/BrokerHeartbeatManager.java (Kafka 3.9), BrokerHeartbeatTracker.java (4.0).

Sessions are kept in memory, not in the log or the image. An operation returns its session change, and the single writer
applies it. A newly active controller starts with fresh sessions.
"""

from collections import OrderedDict
from collections.abc import Callable
from enum import Enum, auto
from typing import Final, NamedTuple

import msgspec

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration

NEVER_REPORTED = -1
"""The metadata offset of a broker that has sent no heartbeat yet."""


class BrokerControlState(Enum):
    """The lifecycle state of a broker (BrokerControlState.java)."""

    FENCED = auto()
    UNFENCED = auto()
    CONTROLLED_SHUTDOWN = auto()
    SHUTDOWN_NOW = auto()

    @property
    def is_fenced(self) -> bool:
        return self in (BrokerControlState.FENCED, BrokerControlState.SHUTDOWN_NOW)


FENCED, UNFENCED, CONTROLLED_SHUTDOWN, SHUTDOWN_NOW = BrokerControlState


class RequestedState(Enum):
    """The state that a broker requests with WantFence and WantShutDown. Each value completes the phrase "wants to"."""

    NOTHING = "serve"
    FENCE = "be fenced"
    SHUT_DOWN = "shut down"
    FENCE_AND_SHUT_DOWN = "be fenced and shut down"

    @classmethod
    def of(cls, want_fence: bool, want_shut_down: bool) -> RequestedState:
        if want_shut_down:
            return cls.FENCE_AND_SHUT_DOWN if want_fence else cls.SHUT_DOWN
        return cls.FENCE if want_fence else cls.NOTHING


class Guard(Enum):
    """The condition of a transition between broker states."""

    ALWAYS = "always"
    CAUGHT_UP = "it has read its own registration"
    """The broker has read the log up to its own RegisterBrokerRecord."""
    LEADS_PARTITIONS = "it leads partitions"
    OTHERS_CAUGHT_UP = "the others have read of its shutdown"
    """All active brokers (unfenced, not shutting down) have reached this broker's controlled shutdown offset."""


class Transition(NamedTuple):
    """A broker state transition, taken when a heartbeat requests one of `requested_states` and `guard` holds."""

    state: BrokerControlState
    requested_states: frozenset[RequestedState]
    guard: Guard
    next_state: BrokerControlState


_ANY: Final = frozenset(RequestedState)
_SHUT_DOWN: Final = frozenset((RequestedState.SHUT_DOWN, RequestedState.FENCE_AND_SHUT_DOWN))


def _only(requested: RequestedState) -> frozenset[RequestedState]:
    return frozenset((requested,))


HEARTBEAT_TRANSITIONS: Final = (
    Transition(FENCED, _SHUT_DOWN, Guard.ALWAYS, SHUTDOWN_NOW),
    Transition(FENCED, _only(RequestedState.NOTHING), Guard.CAUGHT_UP, UNFENCED),
    Transition(FENCED, _ANY, Guard.ALWAYS, FENCED),
    Transition(UNFENCED, _only(RequestedState.FENCE_AND_SHUT_DOWN), Guard.ALWAYS, SHUTDOWN_NOW),
    Transition(UNFENCED, _only(RequestedState.FENCE), Guard.ALWAYS, FENCED),
    Transition(UNFENCED, _only(RequestedState.SHUT_DOWN), Guard.LEADS_PARTITIONS, CONTROLLED_SHUTDOWN),
    Transition(UNFENCED, _only(RequestedState.SHUT_DOWN), Guard.ALWAYS, SHUTDOWN_NOW),
    Transition(UNFENCED, _ANY, Guard.ALWAYS, UNFENCED),
    Transition(CONTROLLED_SHUTDOWN, _ANY, Guard.LEADS_PARTITIONS, CONTROLLED_SHUTDOWN),
    Transition(CONTROLLED_SHUTDOWN, _ANY, Guard.OTHERS_CAUGHT_UP, SHUTDOWN_NOW),
    Transition(CONTROLLED_SHUTDOWN, _ANY, Guard.ALWAYS, CONTROLLED_SHUTDOWN),
)
"""The broker state transitions that a heartbeat can cause. The first matching row applies.

No row starts from SHUTDOWN_NOW, because a broker that was told to shut down counts as FENCED afterwards.
"""

EXPIRY_TRANSITIONS: Final = {UNFENCED: FENCED, CONTROLLED_SHUTDOWN: FENCED}
"""The transitions when a session expires. A fenced broker, which has a session only from 4.0 on, stays fenced."""


class IllegalBrokerTransitionError(Exception):
    """The broker state machine has no transition for this event. Nothing was changed."""

    def __init__(self, broker_id: int, state: BrokerControlState, cause: str) -> None:
        super().__init__(f"broker {broker_id} in state {state.name} cannot follow {cause}")


class StateChange(NamedTuple):
    current: BrokerControlState
    next: BrokerControlState


class SessionStarted(NamedTuple):
    """Starts a fresh session for a newly registered broker, without a reported offset or a pending shutdown.

    With `keeps_expiry`, the incarnation is the same, and a session that it has goes on even if it is fenced.
    """

    broker_id: int
    fenced: bool
    keeps_expiry: bool = False


class SessionRenewed(NamedTuple):
    """A broker sent a heartbeat and has read the log up to `metadata_offset`. `fenced` is its new state.

    `shutdown_offset` is set during a controlled shutdown: the other brokers must reach it before this one may stop.
    With `outlasts_fencing`, the session goes on although the broker is fenced.
    """

    broker_id: int
    fenced: bool
    metadata_offset: int
    shutdown_offset: int | None = None
    outlasts_fencing: bool = False


class SessionExpired(NamedTuple):
    """A broker sent no heartbeat within the session timeout, and is fenced."""

    broker_id: int


class SessionRemoved(NamedTuple):
    """A session change that removes the heartbeat session of an unregistered broker."""

    broker_id: int


type SessionChange = SessionStarted | SessionRenewed | SessionExpired | SessionRemoved
"""What an operation does to the session of one broker."""


class BrokerSession(msgspec.Struct):
    """What is known of one registered broker's liveness; `last_contact_ms` is monotonic time."""

    last_contact_ms: int
    metadata_offset: int = NEVER_REPORTED
    controlled_shutdown_offset: int | None = None
    fenced: bool = False


class BrokerHeartbeatManager:
    """The sessions of all registered brokers. A running session expires `session_timeout_ms` after the last contact."""

    def __init__(self, session_timeout_ms: int) -> None:
        self._session_timeout_ms = session_timeout_ms
        self._sessions: dict[int, BrokerSession] = {}
        # The running sessions, the one with the oldest heartbeat first.
        self._tracked: OrderedDict[int, BrokerSession] = OrderedDict()

    def activate(self, image: MetadataImage, monotonic_ms: int) -> None:
        """Start a new session for every broker, because a newly active controller does not know the last heartbeats."""
        self._sessions.clear()
        self._tracked.clear()
        for broker in image.brokers.values():
            self.apply(SessionStarted(broker.id, broker.fenced), monotonic_ms)

    def apply(self, change: SessionChange, monotonic_ms: int) -> None:
        """Apply the session change that an operation has returned."""
        match change:
            case SessionStarted(broker_id, keeps_expiry=True) if broker_id in self._tracked:
                session = self._tracked[broker_id]
                session.metadata_offset, session.controlled_shutdown_offset = NEVER_REPORTED, None
            case SessionStarted(broker_id, fenced):
                self._remove(broker_id)
                self._renew(SessionRenewed(broker_id, fenced, NEVER_REPORTED), monotonic_ms)
            case SessionRenewed():
                self._renew(change, monotonic_ms)
            case SessionExpired(broker_id):
                self._fence(broker_id)
            case SessionRemoved(broker_id):
                self._remove(broker_id)

    def _renew(self, renewal: SessionRenewed, monotonic_ms: int) -> None:
        session = self._sessions.setdefault(renewal.broker_id, BrokerSession(monotonic_ms))
        session.last_contact_ms = monotonic_ms
        session.metadata_offset = renewal.metadata_offset
        session.fenced = renewal.fenced
        if renewal.fenced and not renewal.outlasts_fencing:
            self._fence(renewal.broker_id)
            return
        self._tracked[renewal.broker_id] = session
        self._tracked.move_to_end(renewal.broker_id)
        if renewal.fenced:
            session.controlled_shutdown_offset = None
        elif session.controlled_shutdown_offset is None:  # The first offset counts.
            session.controlled_shutdown_offset = renewal.shutdown_offset

    def _fence(self, broker_id: int) -> None:
        """Stop tracking the session expiry of a fenced broker, and end its controlled shutdown, if any."""
        session = self._tracked.pop(broker_id, None)
        if session is not None:
            session.fenced, session.controlled_shutdown_offset = True, None

    def _remove(self, broker_id: int) -> None:
        self._sessions.pop(broker_id, None)
        self._tracked.pop(broker_id, None)

    def is_shutting_down(self, broker_id: int) -> bool:
        session = self._sessions.get(broker_id)
        return session is not None and session.controlled_shutdown_offset is not None

    def session(self, broker_id: int) -> BrokerSession | None:
        """Return a broker's session, or None if the broker is not registered."""
        return self._sessions.get(broker_id)

    def has_valid_session(self, broker_id: int, monotonic_ms: int) -> bool:
        """Whether the broker has a running session, which keeps other incarnations from registering."""
        session = self._tracked.get(broker_id)
        return session is not None and session.last_contact_ms + self._session_timeout_ms >= monotonic_ms

    def is_silent(self, broker_id: int, monotonic_ms: int) -> bool:
        """Return whether a registered broker, fenced or not, has sent no heartbeat for longer than
        the session timeout.
        """
        return self._sessions[broker_id].last_contact_ms + self._session_timeout_ms < monotonic_ms

    def next_expiry_ms(self) -> int | None:
        """Return the monotonic time at which the next broker session expires, or None if no session runs."""
        for session in self._tracked.values():
            return session.last_contact_ms + self._session_timeout_ms + 1
        return None

    def find_stale_broker(self, monotonic_ms: int) -> int | None:
        """The broker whose session ended first, or None."""
        for broker_id, session in self._tracked.items():
            return broker_id if session.last_contact_ms + self._session_timeout_ms < monotonic_ms else None
        return None

    def lowest_active_offset(self) -> int | None:
        """The least metadata offset reported by an unfenced broker that is not shutting down, None without any."""
        active = (s for s in self._tracked.values() if not s.fenced and s.controlled_shutdown_offset is None)
        return min((session.metadata_offset for session in active), default=None)

    def current_state(self, broker: BrokerRegistration) -> BrokerControlState:
        if broker.fenced:
            return FENCED
        return CONTROLLED_SHUTDOWN if self.is_shutting_down(broker.id) else UNFENCED

    def calculate_next_broker_state(
        self,
        broker: BrokerRegistration,
        requested: RequestedState,
        metadata_offset: int,
        leads_partitions: Callable[[], bool],
    ) -> StateChange:
        """Return a broker's state after a heartbeat, and change nothing. Raises IllegalBrokerTransitionError."""
        current = self.current_state(broker)
        for transition in HEARTBEAT_TRANSITIONS:
            if (
                transition.state is current
                and requested in transition.requested_states
                and (
                    transition.guard is Guard.ALWAYS
                    or (transition.guard is Guard.CAUGHT_UP and metadata_offset >= broker.registration_offset)
                    or (transition.guard is Guard.LEADS_PARTITIONS and leads_partitions())
                    or (transition.guard is Guard.OTHERS_CAUGHT_UP and self._others_caught_up(broker.id))
                )
            ):
                return StateChange(current, transition.next_state)
        raise IllegalBrokerTransitionError(broker.id, current, f"a heartbeat that wants {requested.name}")

    def _others_caught_up(self, broker_id: int) -> bool:
        offset = self._sessions[broker_id].controlled_shutdown_offset
        lowest = self.lowest_active_offset()
        return offset is None or lowest is None or offset <= lowest
