#!/bin/sh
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
