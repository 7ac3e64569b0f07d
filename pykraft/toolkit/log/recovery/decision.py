"""Decides what the new metadata log of a quorum that has lost its majority holds. Writes nothing.

The most advanced copy is taken byte for byte, and the repairs are appended in a higher epoch. For a dynamic quorum a
control batch before them makes the new node the only voter. For a static quorum the batches are the same for every
node, so that directories that are recovered from one input can form a quorum together.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.wording import some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import Batch, ControlRecordType, encode_batches, encode_control_batch
from pykraft.core.log.checkpoint import iter_checkpoint, verify_checkpoint
from pykraft.core.log.epochs import LEADER_EPOCH_MAX, EpochCache
from pykraft.core.log.errors import CorruptLogError, LogStateError
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.messages.leader_change_message import Voter as ElectingVoter
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.uuids import Uuid, random_uuid
from pykraft.toolkit.log.checks.copies import Copy, compare_with_images, log_directory
from pykraft.toolkit.log.errors import DamagedLogError, RecordError, warn_once
from pykraft.toolkit.log.files.locate import Checkpoint, base_offset
from pykraft.toolkit.log.files.reader import BatchLocation, Progress, StoredLog
from pykraft.toolkit.log.recovery.check import violations
from pykraft.toolkit.log.recovery.data_directories import read_disks
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.inputs import Inputs, without_repetitions
from pykraft.toolkit.log.recovery.later_topics import known_topic_ids
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.repairs import decide, has_partitions, require_surveys
from pykraft.toolkit.log.recovery.report import NAMES_SHOWN_MAX, Report
from pykraft.toolkit.log.recovery.survey import Disk
from pykraft.toolkit.log.timeline.playback import election_of, voters_of

EPOCH_STEP: Final = 1000
"""How far a recovery raises the quorum epoch above the highest one found; lost controllers may have been ahead."""
_LEAVING_OUT: Final = f"on a broker, move {METADATA_DIRECTORY} out of the data directory, and survey or name that"


class ConflictError(RecoveryError):
    """The copies of the metadata log contradict each other. `copies` describes each of them."""

    def __init__(self, copies: list[Copy]) -> None:
        super().__init__(
            f"{'; '.join(f'{each.log} {each.text}' for each in copies if each.conflict)}. One of them was formatted"
            " again, or comes from another cluster or an earlier recovery: leave out each copy that lacks your topics"
            f" ({_LEAVING_OUT})"
        )
        self.copies = copies


class Identity(msgspec.Struct, frozen=True):
    """The identity of the new controller. Fields that are None are derived from the inputs."""

    node_id: int | None = None
    cluster_id: str | None = None
    endpoint: HostPort | None = None


class Content:
    """Scans a metadata log for its intact snapshots, voters, epochs and end. Raises LogError, OSError."""

    def __init__(self, log: StoredLog, progress: Progress | None) -> None:
        self.checkpoints = [each for each in reversed(log.starting_points()) if _is_intact(each)]
        self.voters: VoterSet | None = None
        self.voter_ids: Sequence[int] = ()
        self.epochs = EpochCache()
        self.end: BatchLocation | None = None
        """Where the last whole batch ends; None if a snapshot is the newest state."""
        if self.checkpoints:
            for batch in iter_checkpoint(self.checkpoints[-1].path):
                self._take_control(batch)
        if self.checkpoints and (not log.segments or log.gap_before(self.checkpoints[-1])):
            del self.checkpoints[:-1]
            return
        for logged in log.batches(progress, no_ops="last"):
            self.epochs.assign(logged.batch.header.leader_epoch, logged.begin.offset)
            self._take_control(logged.batch)
            self.end = logged.end

    def _take_control(self, batch: Batch) -> None:
        if (voters := voters_of(batch)) is not None:
            self.voters, self.voter_ids = voters, voters.ids
        elif self.voters is None and (election := election_of(batch)) is not None:
            self.voter_ids = [each.voter_id for each in election.voters]


class Decision(NamedTuple):
    """All that a recovery has decided before it writes anything.

    `batches` are to be appended to a copy of `log`, which `best` describes. `image` has their records already. `voter`
    is None for a static quorum. `owners` are the nodes that the copies of the log belong to, as far as they are known.
    """

    cluster_id: str
    key: ReplicaKey
    voter: VoterNode | None
    old_voters: Sequence[int]
    epoch: int
    log: StoredLog
    best: Copy
    content: Content
    batches: bytes
    image: MetadataImage
    open_transaction: int | None
    copies: list[Copy]
    owners: Sequence[MetaProperties | None]
    lacking_topics: list[str]
    disks: Sequence[Disk]
    plan: Plan
    report: Report


def decide_recovery(inputs: Inputs, wanted: Identity, progress: Progress | None) -> Decision:
    """Read the inputs, and decide on the new log and the repairs. Raises RecoveryError, LogError, OSError."""
    logs = inputs.logs
    metas = {data: meta for data in inputs.directories if (meta := read_meta_properties(data))}
    cluster_id = _cluster_id(_cluster_ids(metas, inputs.surveyed), wanted.cluster_id)
    copies, images, ranked, image, content = _most_advanced(inputs, progress)
    log, best = logs[ranked[0]], copies[ranked[0]]
    owners = [read_meta_properties(log_directory(logs[at]).parent) for at in ranked]
    voter_ids = content.voter_ids or sorted(image.controllers)
    node_id = _node_id(wanted.node_id, owners, voter_ids, image)
    key = ReplicaKey(node_id, random_uuid(random.SystemRandom()))
    voter = _voter(key, wanted.endpoint, content.voters)
    epoch = _new_epoch(logs, copies)
    open_transaction = image.transaction_start_offset
    values = _abort_transaction(image, best.last_offset + 1, epoch)
    disks = without_repetitions([*inputs.surveyed, *read_disks(metas, progress)])
    _warn_of_missing_logs(disks, owners)
    deleted = _deleted_topics(image, disks, logs, copies, progress)
    plan, report = decide(image, disks, inputs.lost_brokers, deleted)
    require_surveys(report, inputs.unchecked_brokers)
    if has_partitions(image):
        _apply_and_check(image, disks, plan, deleted)
    batches = b"".join(_new_batches(content, voter, values + plan.records, best, epoch))
    return Decision(
        cluster_id=cluster_id,
        key=key,
        voter=voter,
        old_voters=voter_ids,
        epoch=epoch,
        log=log,
        best=best,
        content=content,
        batches=batches,
        image=image,
        open_transaction=open_transaction,
        copies=copies,
        owners=owners,
        lacking_topics=_lacking_topics(image, copies, images),
        disks=disks,
        plan=plan,
        report=report,
    )


def _warn_of_missing_logs(disks: Sequence[Disk], owners: Sequence[MetaProperties | None]) -> None:
    """Name the nodes among the inputs that have contributed no copy, since every node has a metadata log."""
    if nodes := sorted({disk.node_id for disk in disks} - {each.node_id for each in owners if each}):
        warn_once(
            f"no {METADATA_DIRECTORY} of node(s) {', '.join(map(str, nodes))} is known to be among the inputs. If such"
            " a copy is packed, renamed or on another disk, and may have later changes, recover again with it"
        )


def _cluster_ids(metas: Mapping[Path, MetaProperties], surveyed: Sequence[Disk]) -> dict[str, str | None]:
    """Map the display name of each data directory and surveyed disk to its cluster id."""
    cluster_ids = {str(data): meta.cluster_id for data, meta in metas.items()}
    return cluster_ids | {f"{disk.path} of node {disk.node_id}": disk.cluster_id for disk in surveyed}


class _Compared(NamedTuple):
    """The result of comparing the copies of the metadata log.

    `ranked` has their indexes, the most advanced first. `image` and `content` belong to the most advanced copy.
    """

    copies: list[Copy]
    images: Sequence[MetadataImage | None]
    ranked: list[int]
    image: MetadataImage
    content: Content


def _most_advanced(inputs: Inputs, progress: Progress | None) -> _Compared:
    """Find the most advanced copy of the log. Raises RecoveryError if the copies conflict, are damaged or are empty."""
    logs, names = inputs.logs, inputs.names
    try:
        copies, images = compare_with_images(logs, names, progress)
        if any(each.conflict for each in copies):
            raise ConflictError(copies)
        if foreign := next((copy for copy in copies if copy.diverges_within_epoch), None):
            raise RecoveryError(f"{foreign.log} {foreign.text}: name the copies of one history")
        ranked = sorted(range(len(logs)), key=lambda at: (-copies[at].last_epoch, -copies[at].last_offset))
        log, best = logs[ranked[0]], copies[ranked[0]]
        image, content = images[ranked[0]] or log.image(), Content(log, progress)
    except (DamagedLogError, RecordError) as damage:
        raise RecoveryError(
            f"{damage.path} cannot be read at offset {damage.offset}: {damage.reason}; leave this copy out"
            f" ({_LEAVING_OUT}), or copy it and {_repair(logs, damage.path, damage.position)}"
        ) from damage
    if best.last_offset < 0 or not image.features:
        raise RecoveryError(f"{best.log} has no cluster to recover: name a whole __cluster_metadata-0 with records")
    return _Compared(copies, images, ranked, image, content)


def _new_epoch(logs: Sequence[StoredLog], copies: Sequence[Copy]) -> int:
    epoch = max(*(each.last_epoch for each in copies), *map(_stored_epoch, logs)) + EPOCH_STEP
    if epoch >= LEADER_EPOCH_MAX:
        raise RecoveryError(f"no epoch is left above {epoch - EPOCH_STEP}: leave out the quorum-state that has it")
    return epoch


def _abort_transaction(image: MetadataImage, offset: int, epoch: int) -> list[bytes]:
    """Abort the image's open transaction. Return a list with the encoded abort record, empty if none was open."""
    if image.transaction_start_offset is None:
        return []
    abort = AbortTransactionRecord(reason="the quorum was recovered")
    image.apply(abort, offset, epoch)
    return [encode_record(abort, 0)]


def _lacking_topics(image: MetadataImage, copies: Sequence[Copy], images: Sequence[MetadataImage | None]) -> list[str]:
    """Return the names of topics that `image` lacks, but that a diverged or possibly diverged log copy has."""
    unsure = [each for each, copy in zip(images, copies, strict=True) if each and copy.state in ("diverged", "unknown")]
    return sorted({name for each in unsure for name in each.topics_by_name} - image.topics_by_name.keys())


def _apply_and_check(image: MetadataImage, disks: Sequence[Disk], plan: Plan, deleted: set[Uuid]) -> None:
    """Apply the plan's records to the image, and raise RecoveryError if the plan could lose messages."""
    for value in plan.records:
        image.apply(decode_record(value).message, image.offset + 1, image.epoch)
    if found := [*violations(image, disks, plan, deleted)]:
        raise RecoveryError(
            f"the planned recovery could lose messages, so nothing was written: {some(found, NAMES_SHOWN_MAX)}. This is"
            " a bug in pykraft: please report it. To go on, move these replicas out of the log.dirs, and keep them"
        )


def _deleted_topics(
    image: MetadataImage,
    disks: Sequence[Disk],
    logs: Sequence[StoredLog],
    copies: Sequence[Copy],
    progress: Progress | None,
) -> set[Uuid]:
    """Return the ids of deleted topics that still have replicas on the disks.

    A topic counts as deleted if it is not in `image`, but appears in a copy of the log before any divergence.
    """
    on_disks = {replica.topic_id for disk in disks for replica in disk.replicas if replica.topic_id}
    unknown = on_disks - image.topics_by_id.keys()
    found = set[Uuid]()
    for log, copy in zip(logs, copies, strict=True):
        if found != unknown:
            found |= unknown.intersection(known_topic_ids(log, copy.diverges_at, progress))
    return found


def _repair(logs: Sequence[StoredLog], damaged: Path, position: int) -> str:
    """Return advice on how to repair a damaged log while losing the fewest records."""
    log = next((each for each in logs if damaged in each.segments[:-1]), None)
    if log is None:
        return f"cut that file off at byte {position}"
    following = base_offset(log.segments[log.segments.index(damaged) + 1])
    if any(each.end.offset >= following for each in log.checkpoints):
        return "remove that segment and all earlier ones, whose changes a snapshot has"
    return f"cut that file off at byte {position} and remove the later segments, whose changes are then lost"


def _cluster_id(by_directory: Mapping[str, str | None], given: str | None) -> str:
    found = {cluster_id: name for name, cluster_id in by_directory.items() if cluster_id}
    if given is not None:
        found.setdefault(given, "--cluster-id")
    if len(found) > 1:
        listed = ", ".join(f"{name} has {cluster_id}" for cluster_id, name in found.items())
        raise RecoveryError(f"the cluster ids differ: {listed}; name the copies of one cluster")
    if not found:
        raise RecoveryError("no input has a cluster.id: give --cluster-id, as in the brokers' meta.properties")
    return next(iter(found))


def _node_id(
    given: int | None, metas: Sequence[MetaProperties | None], voter_ids: Sequence[int], image: MetadataImage
) -> int:
    """Return the new controller's node id: `given`, or else the id of the former voter with the most advanced log.

    Raises RecoveryError.
    """
    were = f"; the voters were {', '.join(map(str, sorted(voter_ids)))}" if voter_ids else ""
    if given is None:
        given = next((meta.node_id for meta in metas if meta and meta.node_id in voter_ids), None)
    if given is None:
        raise RecoveryError(f"no input is known to be a controller's: give the new controller's --node-id{were}")
    if voter_ids and given in image.brokers and given not in (*voter_ids, *image.controllers):
        raise RecoveryError(f"{given} is the id of a broker: give another --node-id{were}")
    return given


def _voter(key: ReplicaKey, endpoint: HostPort | None, voters: VoterSet | None) -> VoterNode | None:
    """Return the only voter of a dynamic quorum, or None for a static quorum."""
    if voters is None:
        if endpoint is not None:
            raise RecoveryError("the quorum is static, so controller.quorum.voters has the address: omit --endpoint")
        return None
    old = voters.get(key.id)
    if endpoint is not None:
        listener = next((name for each in (old, *voters) if each for name in each.endpoints), "CONTROLLER")
        return VoterNode(key, {listener: endpoint})
    if old is None or not old.endpoints:
        raise RecoveryError(f"the log has no address of node {key.id}: give --endpoint HOST:PORT")
    return VoterNode(key, old.endpoints, old.kraft_versions)


def _stored_epoch(log: StoredLog) -> int:
    try:
        state = read_quorum_state(log_directory(log))
    except LogStateError as error:
        warn_once(f"{error.path} cannot be used, so only the epochs of the records count")
        return 0
    return 0 if state is None else state.leader_epoch


def _is_intact(checkpoint: Checkpoint) -> bool:
    try:
        verify_checkpoint(checkpoint.path)
    except CorruptLogError as damage:
        warn_once(f"{checkpoint.path} is left out: at byte {damage.position}: {damage.reason}")
        return False
    return True


def _new_batches(
    content: Content, voter: VoterNode | None, values: Sequence[bytes], best: Copy, epoch: int
) -> Iterator[bytes]:
    offset, time_ms = best.last_offset + 1, best.timestamp_ms
    if voter is not None and content.voters is not None:
        alone = [ElectingVoter(voter_id=voter.key.id)]
        election = LeaderChangeMessage(version=0, leader_id=voter.key.id, voters=alone, granting_voters=alone)
        records = [(ControlRecordType.LEADER_CHANGE.value, election.encode(0))]
        records += [each.control_records()[-1] for each in _voter_sets(content.voters, voter)]
        yield encode_control_batch(records, base_offset=offset, leader_epoch=epoch, timestamp_ms=time_ms)
        offset += len(records)
    yield from encode_batches(values, base_offset=offset, leader_epoch=epoch, timestamp_ms=time_ms)


def _voter_sets(voters: VoterSet, only: VoterNode) -> Iterator[VoterSet]:
    """Yield the voter sets that lead from `voters` to the single voter `only`.

    Each step removes at most one voter and adds at most one, as Kafka's VoterSetHistory expects.
    """
    for node_id in voters.ids[1:]:
        voters = voters.minus(node_id)
        yield voters
    yield VoterSet([only])
