"""Tests broker sessions, and the broker state transitions caused by heartbeats and session expiry."""

import itertools

import pytest

from pykraft.core.controller.heartbeats import (
    CONTROLLED_SHUTDOWN,
    EXPIRY_TRANSITIONS,
    FENCED,
    HEARTBEAT_TRANSITIONS,
    SHUTDOWN_NOW,
    UNFENCED,
    BrokerControlState,
    BrokerHeartbeatManager,
    IllegalBrokerTransitionError,
    RequestedState,
    SessionExpired,
    SessionRemoved,
    SessionRenewed,
    SessionStarted,
)
from pykraft.core.image.model import BrokerRegistration
from tests.core.controller.cluster import SESSION_MS

REGISTERED_AT = 100
N, F, S, FS = RequestedState


def broker(broker_id: int = 1, *, fenced: bool = False) -> BrokerRegistration:
    return BrokerRegistration(
        id=broker_id,
        epoch=REGISTERED_AT,
        incarnation_id=bytes(16),
        listeners=(),
        features=(),
        rack=None,
        fenced=fenced,
        in_controlled_shutdown=False,
        is_migrating_zk_broker=False,
        directories=(),
        registration_offset=REGISTERED_AT,
    )


def manager(*unfenced: int, now: int = 0) -> BrokerHeartbeatManager:
    heartbeats = BrokerHeartbeatManager(SESSION_MS)
    for broker_id in unfenced:
        heartbeats.apply(SessionStarted(broker_id, fenced=False), now)
    return heartbeats


@pytest.mark.parametrize(
    ("state", "requested", "offset", "leads", "next_state"),
    [
        (FENCED, N, 99, False, FENCED),
        (FENCED, N, 100, False, UNFENCED),
        (FENCED, N, 101, True, UNFENCED),
        (FENCED, F, 101, False, FENCED),
        (FENCED, S, 99, False, SHUTDOWN_NOW),
        (FENCED, FS, 101, False, SHUTDOWN_NOW),
        (UNFENCED, N, 0, True, UNFENCED),
        (UNFENCED, F, 101, True, FENCED),
        (UNFENCED, FS, 101, True, SHUTDOWN_NOW),
        (UNFENCED, S, 101, True, CONTROLLED_SHUTDOWN),
        (UNFENCED, S, 101, False, SHUTDOWN_NOW),
    ],
)
def test_a_heartbeat_moves_the_broker_to_the_expected_state(
    state: BrokerControlState, requested: RequestedState, offset: int, leads: bool, next_state: BrokerControlState
) -> None:
    heartbeats = BrokerHeartbeatManager(SESSION_MS)
    heartbeats.apply(SessionStarted(1, fenced=state is FENCED), 0)

    states = heartbeats.calculate_next_broker_state(broker(fenced=state is FENCED), requested, offset, lambda: leads)

    assert states == (state, next_state)


@pytest.mark.parametrize("requested", RequestedState)
@pytest.mark.parametrize(
    ("leads", "other_offset", "next_state"),
    [
        (True, 500, CONTROLLED_SHUTDOWN),
        (False, 199, CONTROLLED_SHUTDOWN),
        (False, 200, SHUTDOWN_NOW),
        (False, None, SHUTDOWN_NOW),
    ],
)
def test_a_controlled_shutdown_ends_once_leaderships_moved_and_other_brokers_caught_up(
    requested: RequestedState, leads: bool, other_offset: int | None, next_state: BrokerControlState
) -> None:
    heartbeats = manager(1)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=0, shutdown_offset=200), 0)
    if other_offset is not None:
        heartbeats.apply(SessionStarted(2, fenced=False), 0)
        heartbeats.apply(SessionRenewed(2, fenced=False, metadata_offset=other_offset), 1)

    states = heartbeats.calculate_next_broker_state(broker(), requested, 0, lambda: leads)

    assert states == (CONTROLLED_SHUTDOWN, next_state)


def test_a_controlled_shutdown_does_not_wait_for_brokers_that_are_fenced_or_shutting_down() -> None:
    heartbeats = manager(1, 2)
    heartbeats.apply(SessionStarted(3, fenced=True), 0)
    for broker_id in (1, 2):
        heartbeats.apply(SessionRenewed(broker_id, fenced=False, metadata_offset=0, shutdown_offset=200), 0)

    assert heartbeats.lowest_active_offset() is None
    assert heartbeats.calculate_next_broker_state(broker(), S, 0, lambda: False).next is SHUTDOWN_NOW


def test_every_broker_state_has_a_transition_for_every_heartbeat() -> None:
    states = {move.state for move in HEARTBEAT_TRANSITIONS}
    assert states == {FENCED, UNFENCED, CONTROLLED_SHUTDOWN}
    for state, requested in itertools.product(states, RequestedState):
        assert any(move.state is state and requested in move.requested_states for move in HEARTBEAT_TRANSITIONS)
    assert set(EXPIRY_TRANSITIONS) == {UNFENCED, CONTROLLED_SHUTDOWN}


def test_a_heartbeat_without_a_defined_state_transition_raises_and_leaves_the_session_unchanged(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("pykraft.core.controller.heartbeats.HEARTBEAT_TRANSITIONS", HEARTBEAT_TRANSITIONS[:2])
    heartbeats = manager(1)

    with pytest.raises(IllegalBrokerTransitionError, match="broker 1 in state UNFENCED cannot follow a heartbeat that"):
        heartbeats.calculate_next_broker_state(broker(), S, 101, lambda: True)

    assert heartbeats.has_valid_session(1, SESSION_MS)
    assert not heartbeats.is_shutting_down(1)


def test_the_controlled_shutdown_offset_is_set_once_and_cleared_by_fencing() -> None:
    heartbeats = manager(1, 2)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=0, shutdown_offset=5), 0)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=0, shutdown_offset=9), 0)
    heartbeats.apply(SessionRenewed(2, fenced=False, metadata_offset=5), 1)
    assert heartbeats.calculate_next_broker_state(broker(), S, 0, lambda: False).next is SHUTDOWN_NOW

    heartbeats.apply(SessionRenewed(1, fenced=True, metadata_offset=5), 1)

    assert not heartbeats.is_shutting_down(1)


def test_only_unfenced_brokers_have_a_session_and_the_oldest_ends_first() -> None:
    heartbeats = BrokerHeartbeatManager(SESSION_MS)
    assert heartbeats.next_expiry_ms() is None
    for at, broker_id in enumerate((1, 2, 3)):
        heartbeats.apply(SessionStarted(broker_id, fenced=broker_id == 3), at)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=7), 10)

    assert heartbeats.next_expiry_ms() == 1 + SESSION_MS + 1
    assert heartbeats.find_stale_broker(1 + SESSION_MS) is None
    assert heartbeats.find_stale_broker(2 + SESSION_MS) == 2
    assert heartbeats.has_valid_session(1, 10 + SESSION_MS)
    assert not heartbeats.has_valid_session(1, 11 + SESSION_MS)
    assert not heartbeats.has_valid_session(3, 2)

    heartbeats.apply(SessionExpired(2), 0)
    assert heartbeats.next_expiry_ms() == 10 + SESSION_MS + 1
    heartbeats.apply(SessionRemoved(1), 0)
    assert heartbeats.next_expiry_ms() is None
    assert heartbeats.session(1) is None


def test_a_new_registration_resets_the_session_state() -> None:
    heartbeats = manager(1)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=50), 1)
    heartbeats.apply(SessionRenewed(1, fenced=False, metadata_offset=0, shutdown_offset=60), 0)

    heartbeats.apply(SessionStarted(1, fenced=False), 2)

    assert heartbeats.lowest_active_offset() == -1
    assert not heartbeats.is_shutting_down(1)
