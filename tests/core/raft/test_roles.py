"""Tests which transitions between Raft roles are allowed."""

import pytest

from pykraft.core.raft.roles import TRANSITIONS, IllegalTransitionError, Role, check_transition


def test_a_role_transition_is_allowed_only_if_it_is_in_the_table() -> None:
    assert TRANSITIONS.keys() == set(Role)
    for current in Role:
        for wanted in Role:
            if wanted in TRANSITIONS[current]:
                check_transition(current, wanted, 7)
            else:
                with pytest.raises(IllegalTransitionError, match=f"{wanted.value} from {current.value} in epoch 7"):
                    check_transition(current, wanted, 7)


@pytest.mark.parametrize(
    ("current", "wanted"),
    [
        (Role.UNATTACHED, Role.LEADER),
        (Role.VOTED, Role.LEADER),
        (Role.FOLLOWER, Role.LEADER),
        (Role.RESIGNED, Role.LEADER),
        (Role.LEADER, Role.LEADER),
        (Role.LEADER, Role.CANDIDATE),
        (Role.LEADER, Role.VOTED),
        (Role.CANDIDATE, Role.VOTED),
        (Role.FOLLOWER, Role.VOTED),
        (Role.CANDIDATE, Role.RESIGNED),
        (Role.PROSPECTIVE, Role.LEADER),
        (Role.LEADER, Role.PROSPECTIVE),
    ],
)
def test_unsafe_role_transitions_are_illegal(current: Role, wanted: Role) -> None:
    """Only a candidate becomes leader. No node leads an epoch twice, or votes after being its candidate or leader."""
    with pytest.raises(IllegalTransitionError) as caught:
        check_transition(current, wanted, 1)
    assert (caught.value.current, caught.value.wanted, caught.value.epoch) == (current, wanted, 1)
