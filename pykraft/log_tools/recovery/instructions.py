"""What a recovery may have lost, and how the cluster is started on it, in words."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.log_tools.formatting import brokers_text, clock, counted, listed, some
from pykraft.log_tools.recovery.new_log import Recovery

NAMES_SHOWN_MAX: Final = 20


def losses(found: Recovery) -> Iterator[str]:
    """Yield what may be lost, what more inputs could save first."""
    when = clock(found.timestamp_ms, with_day=True)
    if found.missing_brokers:
        yield (
            f"Later changes in the copies of {brokers_text(found.missing_brokers)}: no input is known to be theirs."
            " If their data directories exist, recover again with them."
        )
    yield f"Changes after offset {found.last_offset} ({when} UTC) that only other nodes had."
    if found.open_transaction is not None:
        yield f"The unfinished transaction from offset {found.open_transaction} on, which is aborted."
    for copy in found.copies:
        if copy.state == "diverged":
            yield f"The records of {copy.log} from offset {copy.diverges_at} on, which a later leader replaced."
        elif copy.state == "unknown":
            yield f"Records of {copy.log}, which {copy.text}."
    if found.lacking_topics:
        yield f"Topics that those copies have and the recovered log lacks: {_some(found.lacking_topics)}."
    if found.unchecked_partitions:
        brokers = sorted({broker for each in found.unchecked_partitions for broker in each.brokers})
        names = _some(f"{each.topic}-{each.partition}" for each in found.unchecked_partitions)
        yield (
            f"Acknowledged messages of {names}."
            f" No input has their replicas on {brokers_text(brokers)}, so their ISRs stay as they were at that offset."
            " If a replica left an ISR later and now becomes leader, the others truncate the messages that it lacks."
        )
    for is_known, reason in ((False, "lacks"), (True, "assigns to other brokers")):
        if stray := [each for each in found.stray_replicas if bool(each.replicas) == is_known]:
            names = _some(f"{each.topic}-{each.partition} on broker {each.broker}" for each in stray)
            yield f"The messages of partitions that the recovered log {reason}: {names}. Back up these directories."
    yield (
        "Brokers delete or set aside the partitions that the recovered log does not assign to them. Back up the"
        " log.dirs that are not among the inputs if topics were created or reassigned after that time."
    )
    if found.is_migrating:
        yield "The cluster is migrating, and ZooKeeper may have later changes, which the controller overwrites."


def repaired(found: Recovery) -> str | None:
    """Say which ISRs were repaired, if any."""
    names = [f"{each.topic}-{each.partition} (broker {each.leader})" for each in found.repaired_partitions]
    if not names:
        return None
    partitions = counted(len(names), "partition")
    return f"The most advanced replica is now the leader and the whole ISR of {partitions}: {_some(names)}."


def steps(found: Recovery) -> Iterator[str]:
    """Yield the steps that start the cluster on the recovered directory."""
    node, has_both_roles = found.node_id, found.node_id in found.combined_nodes
    yield "Stop all controllers and brokers."
    yield "Never start a controller on its old directory again: old controllers can elect a second leader."
    if found.is_migrating:
        yield from _migration_steps(found)
    whose = "each KRaft-mode broker's" if found.is_migrating else "each broker's"
    yield (
        f"Move {whose} __cluster_metadata-0 out of its data directory, and copy that of {found.directory} there"
        f"{f', except on node {node}' * has_both_roles}."
        " A broker without a copy can start on an old snapshot, and then sets the partitions of newer topics aside."
    )
    if has_both_roles:
        yield (
            f"Node {node} has both roles: move its __cluster_metadata-0 out of its log.dirs, and put no copy there."
            " Kafka does not start with a second metadata log."
        )
    if others := [each for each in found.combined_nodes if each != node]:
        yield (
            f"On node{'s' * (len(others) > 1)} {listed(others)}, set process.roles=broker, and remove the controller"
            " listener from listeners and advertised.listeners. Only a voter may have the role controller."
        )
    if found.kraft_version:
        setting = f"controller.quorum.bootstrap.servers={found.endpoint},… with the addresses of all future controllers"
        last = "Format new controllers with --no-initial-controllers, and add each with kafka-metadata-quorum.sh."
    else:
        setting = f"controller.quorum.voters={node}@HOST:PORT"
        last = (
            "For more controllers, stop this one and recover each, itself included, from its directory with --node-id."
            " Never add empty ones: two of them can elect each other."
        )
    yield f"Set {setting} on the controller and on every broker."
    log_dirs = ", and its own log.dirs" if has_both_roles else " and log.dirs"
    yield (
        f"Start node {node} with {found.directory} as metadata.log.dir{log_dirs}. Then start the brokers that have"
        " their data."
    )
    if found.unchecked_partitions:
        yield (
            "Start a broker that has lost its data only when `pykraft log diagnose` shows no offline partition; elect"
            " their leaders with `kafka-leader-election --election-type unclean`. As the last member of an ISR, an"
            " empty broker would become leader, and the other replicas would delete their messages."
        )
    yield last


def _migration_steps(found: Recovery) -> Iterator[str]:
    # ZooKeeper-mode controllers do not elect a leader for a partition that has a higher epoch (KAFKA-20488).
    rollback = (
        f"delete the znodes /controller and /migration, add {found.epoch} to the number in /controller_epoch, remove"
        " each broker's __cluster_metadata-0, start all brokers in ZooKeeper mode, and migrate again with new"
        " controllers"
    )
    if found.migration_state == "PRE_MIGRATION":
        yield (
            f"Do not start a controller on {found.directory}: it lacks ZooKeeper's metadata, and could overwrite it."
            f" Instead, {rollback}. The further steps do not apply."
        )
        return
    yield (
        "Back up ZooKeeper, and read kraft_metadata_offset in its znode /migration. If that is above"
        f" {found.last_offset}, ZooKeeper is the newer copy, and this controller would undo its changes: then"
        f" {rollback}. Otherwise go on, and keep the controller's ZooKeeper settings."
    )


def _some(names: Iterable[str]) -> str:
    found = [*names]
    return some(found, NAMES_SHOWN_MAX) + " (--json lists all)" * (len(found) > NAMES_SHOWN_MAX)
