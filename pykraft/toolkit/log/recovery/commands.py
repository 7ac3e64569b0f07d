"""Turns a recovery plan into POSIX shell commands for each host; no IO.

Backups are plain files at the top of their log directory. That keeps them on the same file system even if the directory
is a mount point, and Kafka ignores files there (LogManager.loadLogs). The alternatives are unsafe: Kafka refuses to
start if a subdirectory has an unknown name, loads and may truncate `-stray` directories, removes `-delete` directories,
and would modify a hard-linked backup.

`orders-0/00000000000000000020.log` becomes `00000000000000000020.orders-0.saved-1a2b3c4d.log`, because
kafka-dump-log.sh needs the offset at the start of the name and the suffix at its end.
"""

import shlex
import zlib
from collections.abc import Collection, Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from pykraft.common.terminal import one_line
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.toolkit.log.files.locate import PARTITION_DIRECTORY, SAVED_MARK
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.survey import Disk, Replica

MARK_FILE: Final = "recovery"
"""The name prefix of an empty marker file that ties a recovered directory to its generated shell commands."""
_LABEL_CHARACTERS: Final = 180
"""The length to which a partition directory's name is cut in a backup file's name, which is limited to 255 bytes."""
_PARTITION_DIRECTORY: Final = PARTITION_DIRECTORY.pattern.replace("(?:", "(")

_FUNCTIONS: Final = {
    "fail": 'echo "Stopped: $*" >&2; exit 1',
    # Hosts often have equal paths, so commands that are pasted on the wrong one must not run.
    "enter": 'cd "$1"; grep -Eq "^(node|broker).id *= *$NODE[[:space:]]*$" meta.properties'
    ' || fail "$1 is not of node $NODE"',
    # The list of finished commands makes it harmless to paste them again.
    "once": 'if ! grep -qsxF "$*" "steps$MARK"; then "$@"; echo "$*" >>"steps$MARK"; fi',
    # The new ISRs are at the end of the log, and a node starts on a log that lacks its end.
    "check_size": f'[ $(cat "$RECOVERED/{METADATA_DIRECTORY}"/* | wc -c) -ge "$1" ]'
    ' || fail "$RECOVERED is incomplete or unreadable: copy it again"',
    # Kafka does not start beside a foreign directory, or takes it for a partition and removes it.
    "check_recovered": 'case $(cd "$RECOVERED"; pwd -P)/ in "$(pwd -P)"/*) fail "move $RECOVERED out of $PWD";; esac',
    "list_replicas": f"ls -ApL | grep -vx {METADATA_DIRECTORY}/ | grep -Ex '{_PARTITION_DIRECTORY}/'",
    # A replica that the input did not show was not compared, and must not rejoin.
    "count": '[ "$( list_replicas | grep -c /)" = "$1" ]'
    ' || fail "$PWD has other partitions than the input: repeat the survey and the recovery"',
    # Computes survey.ends_checksum. The environment could change the order and the units of `ls`.
    # The awk of BusyBox takes a number with a leading zero for octal, so a 1 is put in front and subtracted.
    "sum_ends": 'list_replicas | xargs env -i PATH="$PATH" ls -lnL -- | awk \'/^total|:$/ { n++ }'
    ' $5 > 0 && length($NF) == 24 && $NF ~ /^[0-9]+[.]log$/ { ends[n] = ("1" substr($NF, 12, 9)) - 1000000000 + $5 }'
    ' END { for (n in ends) sum += ends[n]; printf "%.0f", sum }\'',
    # Kafka would truncate the messages that a follower has got since its survey.
    "check_ends": '[ "$( sum_ends )" = "$1" ]'
    ' || fail "$PWD has other messages than the input: repeat the survey and the recovery"',
    "unused": 'if [ -e "$1" ] || [ -L "$1" ]; then fail "$1 is in the way in $PWD: if the node has run since its'
    ' survey, repeat the survey and the recovery; otherwise move it elsewhere"; fi',
    "move": 'unused "$2"; mv "$1" "$2"',
    "target": 'name=${1##*/}; stem=${name%%.*}; to=./$stem.$2$MARK${name#"$stem"}',
    "save_copy": 'target "$@"; cp -p "$1" "./partial$MARK"; move "./partial$MARK" "$to"',
    "save_file": 'target "$@"; if [ -f "$1" ]; then move "$1" "$to"; fi',
    "save_all": 'for file in "$1"/* "$1"/.[!.]*; do save_file "$file" "$2"; done;'
    ' [ ! -e "$1" ] || rmdir "$1" || fail "the files of $1 are saved: move the rest of it out of $PWD"',
    "save_log": f"[ ! -e {METADATA_DIRECTORY} ] || save_all {METADATA_DIRECTORY} {METADATA_DIRECTORY}",
    # Kafka itself has written the checkpoint, whereas root may have formatted the directory.
    "give": 'own=recovery-point-offset-checkpoint; [ -e $own ] || own=meta.properties; set -- "$1" $(ls -lnL $own);'
    ' chown -R "$4:$5" "$1"',
    "add_log": f'cp -R "$RECOVERED/{METADATA_DIRECTORY}" .; give {METADATA_DIRECTORY}',
}
"""The shell functions for recovery scripts, as name to body. A function may call only those listed before it."""


class NewLog(NamedTuple):
    """The recovered data directory. `saved_mark` is the tag in the names of this recovery's backup files."""

    directory: str
    node_id: int
    size_bytes: int
    saved_mark: str


class DiskSpace(msgspec.Struct, frozen=True):
    """The free space that a recovery needs in a directory for backups, the new metadata log and re-replication."""

    directory: str
    needed_bytes: int


class Host(msgspec.Struct, frozen=True):
    """The recovery commands to run on one node's host.

    `unknown_variables` names the shell variables whose values the operator must check first.
    """

    node_id: int
    host: str | None
    disks: list[DiskSpace]
    unknown_variables: list[str]
    commands: list[str]


def saved_mark(batches: bytes, plan: Plan) -> str:
    """Return a file name tag that distinguishes this recovery's backup files from those of any other."""
    # The commands skip what was done under their mark, so a copy that has changed since needs another one.
    directories = sorted(
        (copy.broker, copy.name, [(segment.name, segment.size_bytes) for segment in copy.segments])
        for copy in (*plan.moved, *plan.copied, *plan.reindexed, *plan.renamed)
    )
    return f"{SAVED_MARK}{zlib.crc32(batches + msgspec.json.encode(directories)):08x}"


def hosts(image: MetadataImage, disks: Sequence[Disk], plan: Plan, log: NewLog, lost: Collection[int]) -> list[Host]:
    """Return the commands for the new controller and for each broker that has data, by node id."""
    surveyed = {disk.node_id for disk in disks}
    brokers = {broker for broker in image.brokers if broker in surveyed or broker not in lost}
    brokers |= {disk.node_id for disk in disks if disk.replicas}
    in_zookeeper_mode = {broker.id for broker in image.brokers.values() if broker.is_migrating_zk_broker}
    found = []
    for node_id in sorted({*brokers, log.node_id}):
        own = [disk for disk in disks if disk.node_id == node_id]
        found.append(_host(node_id, own, plan, log, is_kraft_broker=node_id in brokers - in_zookeeper_mode))
    return found


def _host(node_id: int, disks: Sequence[Disk], plan: Plan, log: NewLog, *, is_kraft_broker: bool) -> Host:
    variables = {"RECOVERED": one_line(log.directory)}
    unknown = []
    needed_bytes = dict.fromkeys((disk.path for disk in disks), 0)
    checks = [
        f'[ -r "$RECOVERED/{MARK_FILE}$MARK" ] || fail "$RECOVERED is missing, unreadable or of another recovery"',
        f"check_size {log.size_bytes}",
    ]
    changes = []
    for number, disk in enumerate(disks, 1):
        lines = [*_replica_commands(disk, plan)]
        enter = f'enter "$LOG_DIR_{number}"'
        if lines or disk.shows_replicas:
            variables[f"LOG_DIR_{number}"] = disk.path
            checks += [enter, "check_recovered"]
            checks += [f"once count {disk.partition_directories}", f"once check_ends {disk.ends_checksum}"]
        if lines:
            changes += [enter, *lines]
            needed_bytes[disk.path] += sum(_needed_bytes(replica, plan) for replica in disk.replicas)
    is_controller = node_id == log.node_id
    if is_kraft_broker or (is_controller and disks):
        with_log = [*dict.fromkeys(disk.path for disk in disks if disk.has_metadata_log)]
        variables["METADATA_LOG_DIR"] = next(iter([*with_log, *needed_bytes]), "")
        if len(with_log) != 1:
            unknown.append("METADATA_LOG_DIR")
        checks.append('enter "${METADATA_LOG_DIR:?}"')
        if changes:
            changes.append(checks[-1])
        if is_kraft_broker:  # A node with both roles gets no copy, because Kafka does not start with two logs.
            changes.append("once save_log")
        changes.append('give "$RECOVERED"' if is_controller else "once add_log")
        if disks and not is_controller:
            needed_bytes[variables["METADATA_LOG_DIR"]] += log.size_bytes
    elif is_controller:
        variables["KAFKA_USER"] = "kafka"
        unknown.append("KAFKA_USER")
        changes.append('chown -R "$KAFKA_USER" "$RECOVERED"')
    variables |= {"NODE": str(node_id), "MARK": log.saved_mark}
    return Host(
        node_id,
        host=next((disk.host for disk in disks if disk.host), None),
        disks=[DiskSpace(*space) for space in needed_bytes.items()],
        unknown_variables=unknown,
        commands=_script(variables, [*checks, *changes]) if changes or disks else [],
    )


def _replica_commands(disk: Disk, plan: Plan) -> Iterator[str]:
    for replica in disk.replicas:
        directory = f"./{replica.name}"  # A topic's name may begin with a dash.
        label = _label(replica.name)
        if replica in plan.moved:
            yield shlex.join(["once", "save_all", directory, label])
        for segment in plan.copied.get(replica, ()):
            yield shlex.join(["once", "save_copy", f"{directory}/{segment.name}", label])
        for segment in plan.reindexed.get(replica, ()):
            yield shlex.join(["once", "save_file", f"{directory}/{segment.base_offset:020}.index", label])
    for replica in disk.replicas:  # Only now is each new name free.
        if replica in plan.renamed:
            yield shlex.join(["once", "move", f"./{replica.name}", f"./{plan.renamed[replica]}"])


def _label(name: str) -> str:
    if len(name) <= _LABEL_CHARACTERS:
        return name
    return f"{name[:_LABEL_CHARACTERS]}-{zlib.crc32(name.encode()):08x}"


def _needed_bytes(replica: Replica, plan: Plan) -> int:
    return plan.fetched_bytes.get(replica, 0) + sum(segment.size_bytes for segment in plan.copied.get(replica, ()))


def _script(variables: dict[str, str], lines: list[str]) -> list[str]:
    """Wrap commands in a `sh -eu` script, with the variables and the shell functions that they use."""
    words = {word for line in lines for word in line.split()}
    functions: list[str] = []
    for name, body in reversed(_FUNCTIONS.items()):
        if name in words:
            functions.insert(0, f"{name}() {{ {body}; }}")
            words.update(body.split())
    assignments = [f"{name}={shlex.quote(value)}" for name, value in variables.items()]
    return ["sh -eu <<'END'", *assignments, *functions, *lines, "sync", 'echo "Node $NODE is ready."', "END"]
