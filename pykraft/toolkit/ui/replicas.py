"""Renders the table of the metadata log's voters and observers, with their replication lag."""

from collections.abc import Iterator
from typing import Final

from pykraft.protocol.messages.describe_quorum_response import PartitionData, ReplicaState
from pykraft.toolkit.ui.elements import Element, e

COLUMNS: Final = ("Node", "Part", "Log ends at", "Behind", "Last caught up")
LATE_MS_MAX: Final = 2_000
"""How long a replica with all records may go without a Fetch and still count as current. It fetches twice a second."""


def replicas(quorum: PartitionData | None) -> Iterator[Element]:
    """Render the quorum's replicas from a DescribeQuorum response.

    `quorum` is None if this controller is not the leader.
    """
    if quorum is None:
        yield e("p", "Only the active controller's page shows the lag of the replicas.", class_="more")
        return
    known = [(each, "voter") for each in quorum.current_voters] + [(each, "observer") for each in quorum.observers]
    head = e("thead", e("tr", *(e("th", title, scope="col") for title in COLUMNS)))
    body = e("tbody", *(_replica(each, part, quorum) for each, part in known))
    yield e("h3", "Replicas of the log ", e("small", f"high watermark {quorum.high_watermark:,}"))
    yield e("div", e("table", head, body, class_="list replicas"), class_="wide")
    yield e("h3", "Elections")


def _replica(replica: ReplicaState, part: str, quorum: PartitionData) -> Element:
    # A leader that was removed from the voters still leads briefly. Then use the voter with the longest log.
    leader = max(quorum.current_voters, key=lambda each: (each.replica_id == quorum.leader_id, each.log_end_offset))
    behind = max(0, leader.log_end_offset - replica.log_end_offset)
    late_ms = leader.last_caught_up_timestamp - replica.last_caught_up_timestamp
    is_silent = late_ms > LATE_MS_MAX  # While the log stands still, a dead replica is not behind.
    caught_up = f"{late_ms / 1000:.1f} s ago" if behind or is_silent else "now"
    return e(
        "tr",
        e("td", str(replica.replica_id)),
        e("td", "leader" if replica.replica_id == quorum.leader_id else part),
        e("td", f"{replica.log_end_offset:,}"),
        e("td", f"{behind:,}", class_="warn" if behind else None),
        e("td", "never" if replica.last_caught_up_timestamp < 0 else caught_up, class_="warn" if is_silent else None),
    )
