"""Voter sets in the log, and how a leader's state follows their changes."""

from pykraft.core.raft.states import LeaderState
from pykraft.core.raft.voter_set import KRAFT_VOTERS, RecordedVoters, ReplicaKey, VoterHistory, VoterNode, VoterSet

ONE, TWO, THREE = (VoterNode(ReplicaKey(each, bytes([each]) * 16), {"C": ("host", each)}) for each in range(1, 4))


def test_a_voter_set_round_trips_through_its_control_record() -> None:
    voters = VoterSet([ONE, TWO])
    ((_, _), (kind, value)) = voters.control_records()
    assert kind == KRAFT_VOTERS
    assert VoterSet.decode(value) == voters


def test_a_configured_voter_is_known_by_its_node_id_alone() -> None:
    assert VoterSet([VoterNode(ReplicaKey(1))]).has(ONE.key)
    assert VoterSet([ONE]).has(ONE.key)
    assert not VoterSet([ONE]).has(ReplicaKey(1, b"another disk id!"))


def test_the_latest_voter_set_applies_until_it_is_truncated() -> None:
    first, second = RecordedVoters(-1, VoterSet([ONE])), RecordedVoters(7, VoterSet([ONE, TWO]))
    history = VoterHistory([first])
    history.written(8, [second])
    assert history.latest == second
    assert history.before(7) == first.voters
    assert history.before(8) == second.voters
    history.written(7, [])
    assert history.latest == first


def test_a_leader_writes_a_voters_record_only_if_it_is_missing_or_outdated() -> None:
    moved = VoterNode(ONE.key, {"C": ("another", 1)})
    begun, written = (
        VoterHistory([RecordedVoters(-1, VoterSet([ONE]))]),
        VoterHistory([RecordedVoters(2, VoterSet([ONE]))]),
    )
    assert begun.missing_records(ONE) == VoterSet([ONE]).control_records()
    assert begun.missing_records(moved) == VoterSet([moved]).control_records()
    assert written.missing_records(ONE) == ()
    assert written.missing_records(moved) == VoterSet([moved]).control_records()[1:]
    assert written.missing_records(TWO) == (), "it leads only until its removal is committed"


def leads(*voters: VoterNode) -> LeaderState:
    leadership = LeaderState(1, [each.key for each in voters], 5, 10)
    leadership.flushed(20)
    return leadership


def test_the_record_that_adds_a_second_voter_commits_only_once_that_voter_has_it() -> None:
    alone = leads(ONE)
    alone.fetched(TWO.key, 20, 20, 0)
    alone.set_voters([ONE.key, TWO.key])
    alone.flushed(21)
    assert alone.high_watermark == 20
    assert alone.fetched(TWO.key, 21, 21, 0)
    assert alone.high_watermark == 21


def test_a_removed_leader_does_not_count_towards_the_high_watermark() -> None:
    leadership = leads(ONE, TWO, THREE)
    leadership.fetched(TWO.key, 20, 20, 0)
    leadership.set_voters([TWO.key, THREE.key])
    leadership.flushed(21)
    leadership.fetched(TWO.key, 21, 21, 0)
    assert leadership.high_watermark == 20
    leadership.fetched(THREE.key, 21, 21, 0)
    assert leadership.high_watermark == 21
    assert [each.id for each in leadership.successors()] == [2, 3]


def test_a_voter_with_a_new_directory_id_is_tracked_as_a_new_replica() -> None:
    leadership = leads(ONE, TWO)
    leadership.fetched(TWO.key, 20, 20, 0)
    other = ReplicaKey(2, b"another disk id!")
    leadership.set_voters([ONE.key, other])
    assert {each.key: each.end_offset for each in leadership.voters} == {ONE.key: 20, other: -1}
    assert [each.key for each in leadership.observers(0)] == [TWO.key]


def test_the_order_of_voters_matters_neither_for_equality_nor_for_the_hash() -> None:
    assert len({VoterSet([ONE, TWO]), VoterSet([TWO, ONE]), VoterSet([ONE, THREE])}) == 2
