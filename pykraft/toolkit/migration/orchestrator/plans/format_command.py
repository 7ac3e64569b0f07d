"""Generates the plan's `format` command, and detects which files the commands of a plan delete. Pure."""

import random
import re
from typing import Final

from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError
from pykraft.toolkit.migration.settings.protocol_versions import parse_version

LAST_RELEASE: Final = "3.9"
"""The last release of Kafka that can migrate."""
CONTROLLER_CONFIG: Final = "/etc/kafka-controller/server.properties"
SCRIPT_FILE: Final = "nodes/prepare-directory.sh"
SCRIPT: Final = r"""#!/bin/sh
# Prepares the data directory of a KRaft controller for `kafka-storage.sh format`. It deletes nothing.
#
#     sh prepare-directory.sh DIRECTORY CLUSTER_ID NODE_ID
#
# The directory may be missing or empty. The files of an earlier attempt of the same controller are moved to
# DIRECTORY/earlier-attempts, since the directory may be a mount point. Anything else ends the script with exit code 1.

refuse() {
    printf '%s\n' "$directory is not formatted for controller $node_id: $1" >&2
    exit 1
}

# Sets $real to the directory without links, or to its closest ancestor that exists.
resolve() {
    real=$directory
    while [ ! -e "$real" ]; do
        [ ! -L "$real" ] || refuse "$real is a link to nothing. Create its target"
        real=$(dirname "$real")
    done
    real=$(cd -P "$real" && pwd -P) || refuse "$real cannot be entered"
}

require_outside_of_other_nodes() {
    outer=$real
    [ ! -e "$directory" ] || outer=$(dirname "$outer")
    while [ ! -e "$outer/meta.properties" ]; do
        [ "$outer" != / ] || return 0
        outer=$(dirname "$outer")
    done
    refuse "it is inside $outer, the data directory of a Kafka node. Choose another directory"
}

# Kafka's lock is not one that flock(1) sees.
require_unlocked() {
    [ -e .lock ] || return 0
    [ -r /proc/locks ] || refuse "its .lock may be held. Stop the node that uses it, and remove that file"
    inode=$(ls -iLd .lock | awk '{ print $1 }')
    ! grep -q ":$inode " /proc/locks || refuse "a running process holds its .lock. Stop it, if it is this controller"
}

is_earlier_attempt() {
    [ -f meta.properties ] &&
        grep -qxF "cluster.id=$cluster_id" meta.properties &&
        grep -qxF "node.id=$node_id" meta.properties
}

require_own_files() {
    [ -r . ] || refuse "it cannot be listed"
    for name in * .[!.]* ..?*; do
        [ -e "$name" ] || [ -L "$name" ] || continue
        [ ! -L "$name" ] || refuse "it has the link $name. Choose an empty directory"
        case $name in
        lost+found) ;;
        earlier-attempts) [ -d "$name" ] && [ ! -e "$name/meta.properties" ] || refuse "$name is not this script's" ;;
        meta.properties | bootstrap.checkpoint | .lock | __cluster_metadata-0)
            is_earlier_attempt || refuse "it has $name of another node or cluster. Choose an empty directory"
            inner=$(find "./$name" -path '*/*/meta.properties') || refuse "$name cannot be listed"
            [ -z "$inner" ] || refuse "it contains the data directory of a Kafka node. Choose an empty directory"
            ;;
        *) refuse "it has $name, which no controller has written. Choose an empty directory" ;;
        esac
    done
}

# meta.properties goes last, so that the next call continues an interrupted one.
move_aside() {
    mkdir -p earlier-attempts
    aside=$(mktemp -d "earlier-attempts/$(date -u +%Y%m%dT%H%M%SZ).XXXXXX")
    for name in __cluster_metadata-0 bootstrap.checkpoint .lock meta.properties; do
        [ ! -e "$name" ] || mv "$name" "$aside/"
    done
    printf '%s\n' "the files of an earlier attempt are now in $real/$aside" >&2
}

main() {
    set -eu
    directory=$1 cluster_id=$2 node_id=$3
    resolve
    require_outside_of_other_nodes
    [ -e "$directory" ] || return 0
    cd "$real"
    require_unlocked
    require_own_files
    [ ! -e meta.properties ] || move_aside
}

main "$@"
"""

_WORD: Final = re.compile(r"[\w.-]+", re.ASCII)
_DIRECTORY: Final = re.compile(r"(/(?!\.+(?:/|\Z))([\w.+=@-]|\{id\})+){2,}", re.ASCII)
_PREPARED: Final = re.compile(rf"\bsh -es -- (/\S+) \S+ \S+ < \S*{re.escape(SCRIPT_FILE.rpartition('/')[2])}")
_REMOVAL: Final = re.compile(
    r"(?<![\w.-])(?:(?:rm|rmdir|unlink|shred|wipefs|mkfs(?:\.\w+)?)\s(?P<arguments>[^;&|\n]*)"
    r"|find\s(?P<found>[^;&|\n]*?)\s-(?:delete\b|exec\s+rm\b))"
)
_ABSOLUTE_PATH: Final = re.compile(r"""(?<![^\s'"])/[^\s'"*?]*""")


def format_command(cluster_id: str, release: str, quorum: Quorum) -> str:
    """Return the shell command that formats a controller's storage.

    A local and a remote shell both parse the command, so a value that would need quoting raises PlanError.
    """
    if not _WORD.fullmatch(cluster_id):
        raise PlanError(f"/cluster/id in ZooKeeper has {cluster_id!r}, which is no cluster id: check --zookeeper")
    if not _WORD.fullmatch(release) or parse_version(release) is None:
        raise PlanError(f"{release!r} is no version of Kafka: give one such as {LAST_RELEASE}")
    if not _DIRECTORY.fullmatch(quorum.log_directory):
        raise PlanError(
            f"`format` cannot use the directory {quorum.log_directory!r}: give an absolute path of at least two levels,"
            " with only letters, digits and . _ -"
        )
    options = f"--cluster-id={cluster_id} --release-version {release} --config {CONTROLLER_CONFIG}"
    if quorum.is_dynamic:
        rng = random.SystemRandom()
        voters = (f"{id_}@{each}:{uuid_to_text(random_uuid(rng))}" for id_, each in sorted(quorum.addresses.items()))
        options += " --standalone" if len(quorum.addresses) == 1 else f' --initial-controllers "{",".join(voters)}"'
    return (
        f"ssh {{host}} sudo sh -es -- {quorum.log_directory} {cluster_id} {{id}} < {SCRIPT_FILE} &&"
        f" {install_command()} && ssh {{host}} 'sudo -u kafka kafka-storage.sh format {options}'"
    )


def install_command() -> str:
    """Return the ssh command that installs a controller's server.properties with mode 600.

    The file has secrets, and with scp it would belong to the ssh user.
    """
    return f"ssh {{host}} sudo install -o kafka -m 600 /dev/stdin {CONTROLLER_CONFIG} < {{properties}}"


def prepared_directory(command: str) -> str | None:
    """Return the directory that a `format` command passes to the generated helper script, or None."""
    found = _PREPARED.search(command)
    return None if found is None else found[1]


def deletes(command: str) -> bool:
    """Return whether the text of a shell command deletes files. Scripts that it calls are not inspected."""
    return _REMOVAL.search(command) is not None


def deleted_paths(command: str) -> list[str]:
    """Return the absolute paths that a shell command's text deletes or empties, each cut at its first wildcard."""
    arguments = (found["arguments"] or found["found"] or "" for found in _REMOVAL.finditer(command))
    return [path for text in arguments for path in _ABSOLUTE_PATH.findall(text)]
