"""The offsets of a group coordinator's partition: transactions, deletions and retention."""

from hypothesis import given
from hypothesis import strategies as st

from pykraft.broker.groups.offsets import NO_PRODUCER, Commit, Marker, Offsets
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

T0, T1, U0 = ("t", 0), ("t", 1), ("u", 0)


def commit(position, name, producer_id=NO_PRODUCER, **fields):
    return Commit(position, "g", name, OffsetCommitValue(position, **fields), producer_id)


def following(entries):
    offsets = Offsets()
    for each in entries:
        offsets.add(each)
    offsets.advance(max((each.position for each in entries), default=0) + 1)
    return offsets


def committed(offsets):
    return {name: value.offset for name, value in offsets.committed("g").items()}


def test_a_committed_offset_is_visible_once_it_and_its_transaction_marker_are_replicated():
    offsets = Offsets()
    for each in commit(0, T0), commit(1, T1, 7), Marker(2, 7, True):
        offsets.add(each)
    seen = []
    for high_watermark in range(4):
        offsets.advance(high_watermark)
        seen.append((committed(offsets), offsets.pending("g"), offsets.in_transactions("g")))
    assert seen == [
        ({}, {T0, T1}, {T1}),
        ({T0: 0}, {T1}, {T1}),
        ({T0: 0}, {T1}, {T1}),
        ({T0: 0, T1: 1}, set(), set()),
    ]


EVENTS = st.lists(
    st.tuples(st.sampled_from([T0, T1]), st.sampled_from([NO_PRODUCER, 1, 2]))
    | st.tuples(st.sampled_from([1, 2]), st.booleans())
)


@given(EVENTS)
def test_the_committed_offset_is_the_last_one_outside_aborted_and_open_transactions(events):
    """Compaction also keeps that last commit, so a coordinator that loads a compacted log gets the same offsets."""
    entries = [
        (Marker if isinstance(entry[0], int) else commit)(position, *entry) for position, entry in enumerate(events)
    ]
    expected = {}
    for entry in entries:
        if isinstance(entry, Commit):
            later = (end for end in entries[entry.position :] if isinstance(end, Marker))
            ends = (end.is_commit for end in later if end.producer_id == entry.producer_id)
            if entry.producer_id == NO_PRODUCER or next(ends, False):
                expected[entry.name] = entry.position
    assert committed(following(entries)) == expected


def test_a_deleted_offset_does_not_return_when_its_transaction_commits():
    offsets = following([commit(0, T0, 7), commit(1, T1, 7)])
    offsets.forget("g", [T0])
    offsets.add(Marker(3, 7, True))
    offsets.advance(4)
    assert committed(offsets) == {T1: 1}


def test_offset_retention_is_measured_from_the_commit_or_from_when_the_group_became_empty():
    offsets = following([commit(0, T0, commit_timestamp=100), commit(1, U0, commit_timestamp=200)])
    assert [offsets.expired("g", now_ms, 50, None, ()) for now_ms in (149, 150, 250)] == [set(), {T0}, {T0, U0}]
    assert [offsets.expired("g", now_ms, 50, 300, ()) for now_ms in (349, 350)] == [set(), {T0, U0}]
    assert offsets.expired("g", 250, 50, None, {"t"}) == {U0}


def test_an_offset_outlives_retention_if_it_has_a_later_expiry_time_or_a_pending_txn_commit():
    offsets = following([commit(0, T0, expire_timestamp=900), commit(1, T1), commit(2, T1, 7)])
    assert [offsets.expired("g", now_ms, 50, None, ()) for now_ms in (899, 900)] == [set(), {T0}]
