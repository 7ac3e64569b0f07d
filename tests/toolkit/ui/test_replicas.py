"""Tests the UI table in which a quorum leader shows the progress of the metadata log's replicas."""

from pykraft.protocol.messages.describe_quorum_response import PartitionData, ReplicaState
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.replicas import replicas


def test_the_replica_table_renders_when_the_leader_is_not_a_voter() -> None:
    """A removed leader keeps leading until the other voters have committed its removal."""
    voters = [ReplicaState(replica_id=number, log_end_offset=100 - number) for number in (2, 3)]
    found = to_html(replicas(PartitionData(leader_id=1, high_watermark=98, current_voters=voters)))
    assert "<td>2</td><td>voter</td><td>98</td><td>0</td>" in found
    assert '<td>3</td><td>voter</td><td>97</td><td class="warn">1</td>' in found


def test_a_silent_voter_of_an_idle_log_has_not_caught_up_now() -> None:
    times = {1: 60_000, 2: 59_500, 3: 54_000}
    voters = [ReplicaState(replica_id=key, log_end_offset=16, last_caught_up_timestamp=ms) for key, ms in times.items()]
    found = to_html(replicas(PartitionData(leader_id=1, high_watermark=16, current_voters=voters)))
    assert "<td>2</td><td>voter</td><td>16</td><td>0</td><td>now</td>" in found
    assert '<td>3</td><td>voter</td><td>16</td><td>0</td><td class="warn">6.0 s ago</td>' in found
