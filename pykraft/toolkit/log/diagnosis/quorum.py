"""Reports the problems and risks of the controllers, from the log, a node's state files and DescribeQuorum."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from pykraft.common.path_checks import is_dir
from pykraft.common.wording import counted, inflected, listed
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.protocol.messages.describe_quorum_response import PartitionData, ReplicaState
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.toolkit.log.checks.copies import log_directory
from pykraft.toolkit.log.diagnosis.addresses import shared_voter_addresses, unreachable_voters
from pykraft.toolkit.log.diagnosis.health import Moment
from pykraft.toolkit.log.diagnosis.min_isr import highest_level
from pykraft.toolkit.log.diagnosis.problems import Explanation, Mark, Problem, Subject
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.formatting import duration
from pykraft.toolkit.log.timeline.points import End, end_of

VOTER_SILENCE_MS: Final = 5_000
"""A voter counts as lost if it has not caught up for this long. A healthy voter catches up twice a second."""
REGISTRATION_MS: Final = 60_000
"""The time that a voter gets to register."""
_START_VOTERS: Final = (
    "Start a majority of the controllers, and check the network between them. If a majority has lost its disks, use"
    " `pykraft log recover`."
)


class QuorumView(NamedTuple):
    """Quorum state from outside the log: a node's quorum-state and meta.properties, or a DescribeQuorum response.

    `end` is the last record of the log.
    """

    end: End = End(0, -1, 0)
    state: QuorumStateData | None = None
    meta: MetaProperties | None = None
    described: PartitionData | None = None

    @classmethod
    def beside(cls, log: StoredLog) -> QuorumView:
        """Read the quorum-state and meta.properties files that belong to a log. Raises LogError, OSError."""
        if not is_dir(log.root):
            return cls()
        try:
            # The state first: on a running node, the log may then be ahead of it, but not behind.
            state, meta = read_quorum_state(log.root), read_meta_properties(log_directory(log).parent)
        except (LogStateError, PermissionError) as error:
            warn_once(f"the node's files are not checked: {error}")
            return cls()
        return cls(end_of(log), state, meta)


def no_leader(reasons: str) -> Problem:
    """Return the problem to report when none of the contacted controllers is the leader."""
    repair = f"Name all controllers, in case another one leads. {_START_VOTERS}"
    return Explanation("no-quorum-leader", "has no active controller", reasons, repair).of(Subject(Mark(-1, 0)))


def silence_ms(described: PartitionData, voter: ReplicaState) -> int | None:
    """Return the time since a voter was last caught up, or None if it has never caught up with this leader."""
    now_ms = max(each.last_caught_up_timestamp for each in described.current_voters)
    return None if voter.last_caught_up_timestamp < 0 <= now_ms else now_ms - voter.last_caught_up_timestamp


def quorum_problems(moment: Moment, view: QuorumView) -> Iterator[Problem]:
    """Yield the problems and risks of the quorum."""
    yield from _node_problems(moment, view)
    if view.described is not None:
        yield from _lost_voters(moment, view.described)
    if (storm := moment.health.quorum.storm) is not None:
        elections, restarted = storm
        cause = (
            f"the quorum elected {elections.times} leaders in {elections.span}, last at"
            f" {elections.last.text(moment.now_ms)}"
        )
        repair = (
            "Look for GC pauses, slow disks and network faults at the controllers, and check"
            " controller.quorum.fetch.timeout.ms."
        )
        if restarted:
            cause += f", and {inflected(len(restarted), 'controller')} {listed(restarted)} restarted in that time"
            repair = "Find what restarts the controllers, such as a liveness probe or a memory limit."
        yield Explanation("election-storm", "had an election storm from {when} on", cause, repair).of(
            Subject(elections.first)
        )
    if (voter_set := moment.health.quorum.voter_set) is not None and (local := unreachable_voters(voter_set)):
        cause = f"the voter set has {', '.join(sorted({*local.values()}))}, so an election can fail"
        repair = "Give the controller listener a host in advertised.listeners, and restart one voter at a time."
        yield Explanation("loopback-address", "{is} not reachable for the other voters", cause, repair).of(
            *(Subject(moment.undated, controller=key) for key in local)
        )
    if voters := known_voters(moment, view):
        yield from _registration_problems(moment, voters, view.described)


def known_voters(moment: Moment, view: QuorumView) -> set[int]:
    """Return the voter ids, or an empty set if they are unknown, as in a static quorum's text dump before Kafka 4.1."""
    if view.described is not None:
        return {each.replica_id for each in view.described.current_voters}
    in_state_file = (view.state or QuorumStateData()).current_voters or ()
    return {*moment.health.quorum.voters} or {each.voter_id for each in in_state_file}


def former_controller_repair(image: MetadataImage) -> str:
    """Return advice for the operator on a controller that is still registered but may have been removed."""
    if image.metadata_version.is_controller_unregistration_supported:
        return "If it is gone for good, unregister it."
    return (
        "If it is gone for good, start a controller of the new release with that id once, so that it registers again."
    )


def _node_problems(moment: Moment, view: QuorumView) -> Iterator[Problem]:
    end, state, meta, _ = view
    node = "this node" if meta is None or meta.node_id is None else f"node {meta.node_id}"
    if state is not None and state.leader_epoch > end.epoch:
        since = Subject(Mark(end.offset, end.timestamp_ms))
        epochs = f"its quorum-state has epoch {state.leader_epoch}, and its log ends in epoch {end.epoch}"
        if state.leader_id < 0:
            cause = f"{node} knew no leader when the copy was made; {epochs}"
            yield Explanation("no-quorum-leader", "lost its active controller after {when}", cause, _START_VOTERS).of(
                since
            )
        else:
            cause = f"{node} knew that controller {state.leader_id} leads; {epochs}"
            repair = "Diagnose the log of that controller."
            yield Explanation("outdated-copy", "went on after {when}, where this copy ends", cause, repair).of(since)
    voters = moment.health.quorum.voter_set
    if voters is not None and meta is not None and meta.node_id is not None and meta.directory_id is not None:
        voter = voters.get(meta.node_id)
        if voter is not None and voter.key.directory_id not in (meta.directory_id, ZERO_UUID, None):
            yield _replaced_voter().of(Subject(moment.undated, controller=meta.node_id))


def _replaced_voter() -> Explanation:
    cause = "it has another directory id than the voter set, as after its disk was replaced"
    repair = "Remove the old voter with `kafka-metadata-quorum remove-controller`, and then add it again."
    return Explanation("lost-voter", "no longer votes", cause, repair)


def _lost_voters(moment: Moment, described: PartitionData) -> Iterator[Problem]:
    voters = described.current_voters
    lost = [each for each in voters if (silence := silence_ms(described, each)) is None or silence > VOTER_SILENCE_MS]
    spare = max(0, len(voters) - len(lost) - (len(voters) // 2 + 1))
    margin = f"the quorum survives {counted(spare, 'more failure') if spare else 'no further failure'}"
    for voter in lost:
        key, silence, since = voter.replica_id, silence_ms(described, voter), moment.undated
        predicate, cause = "has not caught up in this epoch", "the leader does not know how much of the log it has"
        if voter.log_end_offset >= 0:
            lag = max(0, max(each.log_end_offset for each in voters) - voter.log_end_offset)
            cause = f"it is {counted(lag, 'record')} behind"
        if silence is not None:
            predicate = f"has not caught up for {duration(silence)}, since {{when}}"
            since = Mark(max(voter.log_end_offset - 1, -1), voter.last_caught_up_timestamp)
        repair = "Start it, or check its link to the leader."
        if max(each.last_fetch_timestamp for each in voters) - voter.last_fetch_timestamp <= VOTER_SILENCE_MS:
            repair = "It still fetches: check its disk and its network."
        explanation = Explanation("lost-voter", predicate, f"{cause}, and {margin}", repair)
        if any(
            each.replica_id == key and each.replica_directory_id != voter.replica_directory_id != ZERO_UUID
            for each in described.observers
        ):
            explanation = _replaced_voter()
        yield explanation.of(Subject(since, controller=key))


def _non_voters(moment: Moment, voters: set[int], described: PartitionData | None) -> Iterator[Problem]:
    """Yield the registered controllers that were removed from the voters, or never added."""
    image = moment.image
    levels = [*map(highest_level, image.brokers.values()), *map(highest_level, map(image.controllers.get, voters))]
    supported = min(filter(None, levels), default=None)
    running = set() if described is None else _fetching_observers(described)
    may_grow = moment.health.quorum.voter_set is not None
    for key in sorted(image.controllers.keys() - voters):
        cause, level = "it cannot take over from the active controller", highest_level(image.controllers[key])
        if key not in running:
            cause += ", and if it no longer runs, it will hold metadata.version back once the other nodes are upgraded"
        if level is not None and supported is not None and level < supported:
            cause = f"it holds metadata.version back at {level.text}, although the other nodes support {supported.text}"
        repair = "If it is meant to vote, add it with `kafka-metadata-quorum add-controller`"
        repair += "." if may_grow else ", which needs a dynamic quorum."
        if key not in running:
            repair += f" {former_controller_repair(image)}"
        yield Explanation("stale-controller", "is registered, but is no voter", cause, repair).of(
            Subject(moment.undated, controller=key)
        )


def _fetching_observers(described: PartitionData) -> set[int]:
    now_ms = max(each.last_fetch_timestamp for each in described.current_voters)
    return {each.replica_id for each in described.observers if now_ms - each.last_fetch_timestamp <= VOTER_SILENCE_MS}


def _registration_problems(moment: Moment, voters: set[int], described: PartitionData | None) -> Iterator[Problem]:
    image = moment.image
    yield from _non_voters(moment, voters, described)
    is_due = moment.now_ms - moment.health.quorum.changed_ms > REGISTRATION_MS
    if (
        is_due
        and image.metadata_version.is_controller_registration_supported
        and (unknown := voters - image.controllers.keys())
    ):
        cause = "a voter that has never registered has probably never run, and it blocks every upgrade of a feature"
        explanation = Explanation(
            "unregistered-voter", "{is} among the voters, but not registered", cause, "Start every voter."
        )
        yield explanation.of(*(Subject(moment.undated, controller=key) for key in unknown))
    for address, keys in shared_voter_addresses(image, voters, moment.health.quorum.voter_set).items():
        cause = f"whoever connects to {address} reaches only one of the controllers {listed(keys)}"
        repair = "Give each controller its own address in listeners and advertised.listeners."
        explanation = Explanation("shared-voter-address", "{has} the address of another voter", cause, repair)
        yield explanation.of(*(Subject(moment.undated, controller=key) for key in keys))
    if len(voters) == 2:
        cause = f"controllers {listed(sorted(voters))} are both needed for a majority"
        yield Explanation("two-voters", "survives no failure of a controller", cause, "Add a third voter.").of(
            Subject(moment.undated)
        )
