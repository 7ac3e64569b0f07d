"""Writes the new data directory of a quorum that has lost its majority, as `decision` has planned it."""

import shutil
from pathlib import Path

import msgspec

from pykraft.common.address import HostPort
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.log.checkpoint import checkpoint_name
from pykraft.core.log.files import open_private, replace_file
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.core.log.new_directory import new_log_directory, require_new
from pykraft.core.log.partition_metadata import check_topic
from pykraft.core.log.quorum_state import write_quorum_state
from pykraft.core.log.segment import segment_name
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.log.checks.copies import Copy, log_directory
from pykraft.toolkit.log.files.locate import base_offset
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.recovery.cautions import Cautions, cautions
from pykraft.toolkit.log.recovery.commands import MARK_FILE, Host, NewLog, hosts, saved_mark
from pykraft.toolkit.log.recovery.data_directories import require_stopped
from pykraft.toolkit.log.recovery.decision import Content, Decision, Identity, decide_recovery
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.inputs import Inputs
from pykraft.toolkit.log.recovery.repairs import has_partitions
from pykraft.toolkit.log.recovery.report import Report


class Recovery(msgspec.Struct, frozen=True):
    """The result of `log recover`: the new data directory, and the log copy `source` that it was built from.

    `last_offset` and `timestamp_ms` belong to the last record of `source`. `endpoint` is the voter's address in the
    log, or None for a static quorum. `open_transaction` is the start offset of a transaction that `source` left open.
    `missing_brokers` are the registered brokers to which no input is known to belong. `combined_nodes` are both broker
    and controller. `lacking_topics` exist only in log copies that have, or may have, diverged. `saved_mark` is the tag
    in the names of the backup files that the commands in `hosts` create.
    """

    directory: str
    source: str
    cluster_id: str
    node_id: int
    directory_id: str
    kraft_version: int
    endpoint: str | None
    epoch: int
    last_offset: int
    timestamp_ms: int
    old_voters: list[int]
    is_migrating: bool
    copies: list[Copy]
    open_transaction: int | None
    migration_state: str
    missing_brokers: list[int]
    combined_nodes: list[int]
    lacking_topics: list[str]
    disks: Report
    saved_mark: str
    hosts: list[Host]
    cautions: Cautions


def recover(inputs: Inputs, target: Path, wanted: Identity, progress: Progress | None = None) -> Recovery:
    """Write the data directory `target` from the most advanced log. Raises RecoveryError, LogError, OSError."""
    require_new(target)
    _check_inputs(inputs, target)
    decision = decide_recovery(inputs, wanted, progress)
    return _result(decision, inputs, target, _write(decision, target))


def _write(decision: Decision, target: Path) -> NewLog:
    key, epoch = decision.key, decision.epoch
    with new_log_directory(target) as directory:
        _write_log(decision.log, decision.content, directory, decision.batches, decision.best.last_offset + 1, epoch)
        # Without voters, the file fits any controller.quorum.voters.
        write_quorum_state(directory, QuorumStateData(leader_epoch=epoch), 0 if decision.voter is None else 1)
    write_meta_properties(target, MetaProperties(decision.cluster_id, key.id, key.directory_id))
    size_bytes = sum(path.stat().st_size for path in (target / METADATA_DIRECTORY).iterdir())
    new_log = NewLog(str(target.absolute()), key.id, size_bytes, saved_mark(decision.batches, decision.plan))
    replace_file(target / f"{MARK_FILE}{new_log.saved_mark}", "")
    return new_log


def _result(decision: Decision, inputs: Inputs, target: Path, new_log: NewLog) -> Recovery:
    image, best, voter, disks, plan = decision.image, decision.best, decision.voter, decision.disks, decision.plan
    migration = image.zk_migration_state
    return Recovery(
        directory=str(target),
        source=best.log,
        cluster_id=decision.cluster_id,
        node_id=decision.key.id,
        directory_id=uuid_to_text(decision.key.directory_id),
        kraft_version=int(voter is not None),
        endpoint=None if voter is None else str(HostPort(*next(iter(voter.endpoints.values())))),
        epoch=decision.epoch,
        last_offset=best.last_offset,
        timestamp_ms=best.timestamp_ms,
        old_voters=sorted(decision.old_voters),
        is_migrating=migration in (ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION),
        copies=decision.copies,
        open_transaction=decision.open_transaction,
        migration_state=migration.name,
        missing_brokers=sorted(image.brokers.keys() - {each.node_id for each in decision.owners if each}),
        combined_nodes=sorted(image.brokers.keys() & {*decision.old_voters, *image.controllers, decision.key.id}),
        lacking_topics=decision.lacking_topics,
        disks=decision.report,
        saved_mark=new_log.saved_mark,
        hosts=hosts(image, disks, plan, new_log, inputs.lost_brokers) if has_partitions(image) else [],
        cautions=cautions(image, disks, plan),
    )


def _check_inputs(inputs: Inputs, target: Path) -> None:
    for log, name in zip(inputs.logs, inputs.names, strict=True):
        data = log_directory(log).resolve().parent
        _check_input(data if data == Path(name).resolve() else log.root.resolve(), data, name, target)
    for data, name in inputs.directories.items():
        _check_input(data, data, name, target)


def _check_input(unchanged: Path, data: Path, name: str, target: Path) -> None:
    """Raise RecoveryError if `target` is inside the input directory `unchanged`, or if a node is running on `data`."""
    if target.resolve().is_relative_to(unchanged):
        raise RecoveryError(f"{target} is inside {name}, which must not change: name another directory")
    require_stopped(data, name)


def _write_log(log: StoredLog, content: Content, directory: Path, added: bytes, offset: int, epoch: int) -> None:
    for end, path in content.checkpoints:
        _copy(path, directory / checkpoint_name(end))
    last, size = directory / segment_name(offset), 0
    if content.end is not None:
        for path in log.segments[: log.segments.index(content.end.path) + 1]:
            last = directory / segment_name(base_offset(path))
            _copy(path, last)
        size = content.end.position
    with open(last, "ab", opener=open_private) as file:
        file.truncate(size)  # An incomplete append may follow.
        file.write(added)
    content.epochs.assign(epoch, offset)
    content.epochs.write(directory)
    check_topic(directory)


def _copy(source: Path, target: Path) -> None:
    with source.open("rb") as old, open(target, "xb", opener=open_private) as new:
        shutil.copyfileobj(old, new)
