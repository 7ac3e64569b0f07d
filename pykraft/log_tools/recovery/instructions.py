"""What a recovery may have lost, and how the cluster is started on it, in words."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator

import msgspec

from pykraft.controller.partition_change import UNCLEAN_ELECTION_CONFIG
from pykraft.log_tools.formatting import brokers_text, clock, counted, listed, some
from pykraft.log_tools.recovery.new_log import Recovery
from pykraft.log_tools.recovery.repairs import NAMES_SHOWN_MAX, Report, SuspendedConfig


def losses(found: Recovery) -> Iterator[str]:
    """Yield what may be lost, what more inputs could save first."""
    when = clock(found.timestamp_ms, with_day=True)
    if missing := [each for each in found.missing_brokers if each not in found.disks.lost_brokers]:
        yield (
            f"Later changes in the copies of {brokers_text(missing)}: no input is known to be theirs."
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
    yield from _lost_messages(found.disks)
    if found.is_migrating:
        yield "The cluster is migrating, and ZooKeeper may have later changes, which the controller overwrites."


def _lost_messages(disks: Report) -> Iterator[str]:
    if disks.lost_brokers:
        yield f"Messages that only the lost data of {brokers_text(disks.lost_brokers)} had."
    if disks.lost_partitions:
        yield f"All messages of {_some(disks.lost_partitions)}: no replica is left."
    if disks.unchecked_partitions:
        brokers = sorted({broker for each in disks.unchecked_partitions for broker in each.brokers})
        yield (
            f"Acknowledged messages of {_some(disks.unchecked_partitions)}. No message of theirs was checked, because"
            f" no input has their replicas on {brokers_text(brokers)}. If a replica has left the ISR since or was"
            " damaged in a crash, and now becomes leader, the others truncate the messages that it lacks."
        )
    if disks.replaced_topics:
        yield f"The log's topics {_some(disks.replaced_topics)}: the disks only have other topics of these names."
    if stray := [f"{each} on broker {each.broker}" for each in disks.stray_replicas if not each.replicas]:
        yield f"Replicas of deleted topics or without a topic id, which their brokers set aside: {_some(stray)}."
    if disks.unnamed_brokers:
        yield (
            f"Partitions that were created on or moved to {brokers_text(disks.unnamed_brokers)} after that time."
            " Brokers delete or set aside what the log does not assign to them: name these log.dirs, or back them up."
        )


def repaired(disks: Report) -> Iterator[str]:
    """Say what was checked and repaired."""
    if disks.checked_replicas:
        yield f"Checked {counted(disks.checked_replicas, 'replica')}."
    else:
        yield "No message was checked: this recovery rests on copies of the metadata log alone."
    if disks.restored_partitions:
        yield f"Restored from the disks, since the log lacked them: {_some(disks.restored_partitions)}."
    if names := [f"{each} (broker {each.leader})" for each in disks.repaired_partitions]:
        partitions = counted(len(names), "partition")
        yield f"The most advanced replica is now the leader and the whole ISR of {partitions}: {_some(names)}."


def steps(found: Recovery) -> Iterator[str]:
    """Yield the steps that start the cluster on the recovered directory."""
    node, has_both_roles = found.node_id, found.node_id in found.combined_nodes
    yield "Stop all controllers and brokers."
    yield "Never start a controller on its old directory again: old controllers can elect a second leader."
    if found.is_migrating:
        yield from _migration_steps(found)
    if found.disks.damaged_replicas:
        yield (
            "Move these directories out of the log.dirs. A crash has left gaps in them, and their brokers will fetch"
            f" whole replicas: {shlex.join(found.disks.damaged_replicas)}"
        )
    if found.disks.surplus_replicas:
        yield (
            "Move these directories out of the log.dirs. Their brokers were moving a replica between two log.dirs, and"
            f" these copies are not needed: {shlex.join(found.disks.surplus_replicas)}"
        )
    if found.disks.future_replicas:
        yield (
            "Rename these directories to the part of their name before the last dot. Each is its broker's most advanced"
            f" copy of a replica that was being moved: {shlex.join(found.disks.future_replicas)}"
        )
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
    if found.disks.unchecked_partitions:
        yield (
            "If a broker has lost its data and was not declared lost, recover again with --lost-broker ID before any"
            " node starts. An empty broker in an ISR can become leader, and the others then delete their messages."
        )
    yield f"Set {setting} on the controller and on every broker."
    log_dirs = ", and its own log.dirs" if has_both_roles else " and log.dirs"
    yield (
        f"Start node {node} with {found.directory} as metadata.log.dir{log_dirs}. Then start the brokers that have"
        " their data, in any order."
    )
    yield from _steps_on_the_running_cluster(found.disks)
    yield last


def _steps_on_the_running_cluster(disks: Report) -> Iterator[str]:
    if disks.lost_brokers:
        yield (
            f"Start {brokers_text(disks.lost_brokers)} with empty log.dirs in place of the lost ones, or reassign the"
            " replicas. A partition below min.insync.replicas takes no writes, and can hide its newest messages."
        )
    if disks.deletions:
        yield (
            "Some replicas have missed a deletion of old messages. Repeat it with kafka-delete-records.sh and this"
            f" --offset-json-file: {msgspec.json.encode({'version': 1, 'partitions': disks.deletions}).decode()}"
        )
    if disks.restored_topics:
        yield (
            f"Set the configs of {_some(disks.restored_topics)} again, and check their numbers of partitions and"
            " replicas. These topics keep all messages until then. Delete those that you had deleted before."
        )
    if disks.suspended_configs:
        yield (
            "Hold no unclean election: it could choose a replica that lacks messages, so the recovered log turns them"
            " off. When no partition is under-replicated, undo that with `kafka-configs.sh --bootstrap-server HOST:PORT"
            f" --alter` and each of: {', '.join(map(_config_arguments, disks.suspended_configs))}."
        )


def _config_arguments(config: SuspendedConfig) -> str:
    entity = f"--entity-name {shlex.quote(config.entity_name)}" if config.entity_name else "--entity-default"
    change = f"--delete-config {UNCLEAN_ELECTION_CONFIG}"
    if config.value is not None:
        change = f"--add-config {UNCLEAN_ELECTION_CONFIG}={config.value}"
    return f"`--entity-type {config.entity_type} {entity} {change}`"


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
    if found.disks.checked_replicas:  # ZooKeeper's ISRs are not repaired, so its controller must not elect.
        yield (
            "Back up ZooKeeper, and keep the controller's ZooKeeper settings. If kraft_metadata_offset in the znode"
            f" /migration is above {found.last_offset}, the controller will undo later changes of configs, ACLs and"
            " quotas: repeat them from the backup after the last step."
        )
        return
    yield (
        "Back up ZooKeeper, and read kraft_metadata_offset in its znode /migration. If that is above"
        f" {found.last_offset}, ZooKeeper is the newer copy, and this controller would undo its changes: then"
        f" {rollback}. Otherwise go on, and keep the controller's ZooKeeper settings."
    )


def _some(names: Iterable[object]) -> str:
    found = [*map(str, names)]
    return some(found, NAMES_SHOWN_MAX) + " (--json lists all)" * (len(found) > NAMES_SHOWN_MAX)
