"""Finds the metadata logs and the disks in the arguments of a recovery: surveys, directories and archives."""

from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from pykraft.common.path_checks import exists
from pykraft.core.image.model import DIRECTORY_UNASSIGNED
from pykraft.core.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.checks.copies import log_directory
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.locate import SURVEY_NAME, log_in
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.files.text.source import require_binary
from pykraft.toolkit.log.origins import shown_path
from pykraft.toolkit.log.recovery.arguments import parts_of
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.survey import Disk, Replica
from pykraft.toolkit.log.recovery.survey_file import read_survey


class Inputs(msgspec.Struct):
    """The inputs of a recovery: the surviving copies of the metadata log, their names, and the nodes' disks."""

    logs: list[StoredLog] = []
    names: list[str] = []
    directories: dict[Path, str] = {}
    """The data directories that are still to be surveyed, each with the name of the input that holds it."""
    surveyed: list[Disk] = []
    lost_brokers: Sequence[int] = ()
    """The brokers named with `--lost-broker`. Any of their data that is not among the inputs is treated as lost."""
    unchecked_brokers: Sequence[int] = ()
    """The brokers named with `--unchecked-broker`. The log's ISRs are trusted for partitions that only they have."""

    @classmethod
    def at(
        cls,
        paths: Sequence[Path],
        opened: Callable[[Path], StoredLog],
        lost_brokers: Sequence[int],
        unchecked_brokers: Sequence[int],
    ) -> Inputs:
        """Collect the metadata logs, survey files and data directories in `paths`.

        Not every path needs to have a metadata log. Raises PykraftError, OSError.
        """
        inputs = cls(lost_brokers=lost_brokers, unchecked_brokers=unchecked_brokers)
        for path in paths:
            name = str(shown_path(path))
            for part in parts_of(path):
                is_data = exists(part / META_PROPERTIES)
                if survey := read_survey(part):
                    inputs.surveyed += survey.disks
                elif is_data:
                    inputs.directories[part.resolve()] = name
                if log := log_in(part) if survey or is_data else part:
                    inputs._add_log(opened(log), name)
        if not inputs.logs:
            raise NotALogError(f"no input has a {METADATA_DIRECTORY}: also name a node's metadata.log.dir")
        return inputs

    def _add_log(self, log: StoredLog, name: str) -> None:
        require_binary(log.root, "a recovery")
        log.require_no_doubt("a recovery could lose records")
        self.logs.append(log)
        self.names.append(name)
        data = log_directory(log).parent
        if exists(data / META_PROPERTIES) and not exists(data / SURVEY_NAME):
            self.directories[data.resolve()] = name


def without_repetitions(disks: Sequence[Disk]) -> list[Disk]:
    """Deduplicate disks and replicas that appear in several inputs. Raises RecoveryError if their states differ."""
    seen: dict[tuple[int, str, Uuid | None], Replica] = {}

    def is_new(replica: Replica) -> bool:
        if not replica.segments:
            return True
        first = seen.setdefault((replica.broker, replica.name, replica.topic_id), replica)
        if first is not replica and (first.served, first.end_offset) != (replica.served, replica.end_offset):
            raise RecoveryError(
                f"{first.directory} and {replica.directory} are different states of broker {replica.broker}'s"
                " replica: name only the directories that the broker will start with, or their latest survey"
            )
        if len({first.directory_id, replica.directory_id} - {DIRECTORY_UNASSIGNED}) > 1:
            raise RecoveryError(
                f"broker {replica.broker} has {first.directory} and {replica.directory} on two disks: move one of them"
                " out of the log.dirs, and survey again"
            )
        return first is replica

    by_path: dict[tuple[int, str], Disk] = {}
    for disk in disks:
        other = by_path.get((disk.node_id, disk.path), disk)
        if _state(other) != _state(disk):
            raise RecoveryError(
                f"the inputs have different states of {disk.path} on node {disk.node_id}: name only its latest survey"
            )
        by_path[disk.node_id, disk.path] = disk
    return [replace(disk, replicas=tuple(filter(is_new, disk.replicas))) for disk in by_path.values()]


def _state(disk: Disk) -> list[tuple[object, ...]]:
    return [(replica.name, replica.topic_id, replica.served, replica.end_offset) for replica in disk.replicas]
