"""Reports running controllers that do not form one quorum: several leaders, or several cluster ids."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from pykraft.common.wording import inflected, listed
from pykraft.protocol.messages.describe_quorum_response import PartitionData
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Subject
from pykraft.toolkit.log.diagnosis.report import Diagnosis

_REPAIR: Final = (
    "If these controllers are meant to be one quorum, find out which of them have the cluster's brokers and topics:"
    " run `pykraft log image` on each one's data directory. Stop the others, and move their metadata directories"
    " aside. Keep those, because two logs cannot be merged, and a broker that has followed one can lose its topics"
    " under the other. Then format the stopped controllers with the cluster's id and without --standalone, and start"
    " them. In a dynamic quorum, format with --no-initial-controllers, and add each one with"
    " `kafka-metadata-quorum add-controller`. In a static quorum, start only as many as a majority needs until they"
    " have caught up, because empty voters can elect each other."
)


@dataclass
class ControllerView:
    """What the controller at `address` has said about its cluster and its quorum."""

    address: str
    cluster_id: str | None = None
    rejected_cluster_id: str | None = None
    """Another controller's cluster id, if this controller has rejected it and does not reveal its own."""
    quorum: PartitionData | None = None
    """The response to DescribeQuorum, if the controller says that it leads."""
    has_majority: bool = False
    """Whether a majority of its voters has fetched from this leader since another leader was seen."""
    failure: str | None = None


def leadership(quorum: PartitionData) -> tuple[int, int, frozenset[tuple[int, bytes]]]:
    """Return a quorum's leader, epoch and voters, which are equal for two addresses of the same controller."""
    voters = frozenset((voter.replica_id, voter.replica_directory_id) for voter in quorum.current_voters)
    return quorum.leader_id, quorum.leader_epoch, voters


def has_kept_majority(before: PartitionData, after: PartitionData) -> bool:
    """Return whether a majority of the voters has followed the same leader between two DescribeQuorum responses.

    A deposed leader may not know of its successor yet, but no majority fetches from it any more.
    """
    if leadership(before) != leadership(after):
        return False
    earlier_ms = {voter.replica_id: voter.last_fetch_timestamp for voter in before.current_voters}
    following = sum(
        voter.replica_id == after.leader_id or voter.last_fetch_timestamp > earlier_ms[voter.replica_id]
        for voter in after.current_voters
    )
    return 2 * following > len(after.current_voters)


def with_splits(diagnosis: Diagnosis, views: Sequence[ControllerView]) -> Diagnosis:
    """Add the controllers' disagreements to a diagnosis, and say what could not be compared."""
    splits = [*_mixed_cluster_ids(views)] or [*_several_leaders(views)]
    others = [_after_split(problem, splits[0]) for problem in diagnosis.problems] if splits else diagnosis.problems
    unchecked = [f"the quorum of {view.address} ({view.failure})" for view in views if view.failure]
    if views and not any(view.cluster_id for view in views):
        unchecked.append("the controllers' cluster ids, which need metadata.version 3.7 and the permission Alter")
    return diagnosis._replace(problems=[*splits, *others], unchecked="; ".join([*unchecked, diagnosis.unchecked]))


def _after_split(problem: Problem, split: Problem) -> Problem:
    """Correct the advice to start a voter, which may be running on the other side of the split."""
    explanation = problem.explanation
    if explanation.kind not in ("lost-voter", "no-quorum-leader", "unregistered-voter"):
        return problem
    repair = f"The cluster {split.explanation.predicate}, so repair that first. If this remains: {explanation.repair}"
    return problem._replace(explanation=explanation._replace(repair=repair))


def _mixed_cluster_ids(views: Sequence[ControllerView]) -> Iterator[Problem]:
    addresses: dict[str, list[str]] = {}
    for view in views:
        if view.cluster_id or view.rejected_cluster_id:
            addresses.setdefault(view.cluster_id or "another one (see meta.properties)", []).append(view.address)
    if len(addresses) > 1:
        cause = "; ".join(f"{cluster_id} at {listed(found)}" for cluster_id, found in addresses.items())
        yield Explanation("mixed-cluster-ids", "has several cluster ids", cause, _REPAIR).of(Subject(Mark(-1, 0)))


def _several_leaders(views: Sequence[ControllerView]) -> Iterator[Problem]:
    leaders = {leadership(view.quorum): view.address for view in views if view.quorum and view.has_majority}
    if len(leaders) > 1:
        cause = "; ".join(
            f"controller {leader_id} at {address} leads {inflected(len(voters), 'voter')}"
            f" {listed(sorted(voter_id for voter_id, _ in voters))} in epoch {epoch}"
            for (leader_id, epoch, voters), address in leaders.items()
        )
        yield Explanation("split-quorum", "has several active controllers", cause, _REPAIR).of(Subject(Mark(-1, 0)))
