"""Builds the text that `log recover` prints: possible losses, repairs, and the steps to restart the cluster."""

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from pykraft.common.user_files import MIB, size_text
from pykraft.common.wording import counted, listed, some
from pykraft.core.controller.partition_change import UNCLEAN_ELECTION_CONFIG
from pykraft.toolkit.log.records.formatting import brokers_text, clock
from pykraft.toolkit.log.recovery.commands import Host
from pykraft.toolkit.log.recovery.new_log import Recovery
from pykraft.toolkit.log.recovery.report import NAMES_SHOWN_MAX, Report, SuspendedConfig

_BROKER_ONLY: Final = (
    "set process.roles=broker, remove the controller listener from listeners and advertised.listeners, and remove"
    " controller.quorum.auto.join.enable if it is set"
)


class Instruction(NamedTuple):
    """One thing to do, and the lines to paste into a shell for it."""

    text: str
    commands: Sequence[str] = ()


_ABORT_INTERVAL: Final = "transaction.abort.timed.out.transaction.cleanup.interval.ms"
_BEFORE_TRANSACTIONS_END: Final = Instruction(
    f"Stop all transactional producers, and set {_ABORT_INTERVAL}=1800000 on every broker, or more if starting them"
    " all can take 30 minutes. If a transaction ends while one of its partitions has no leader, this Kafka release"
    " writes no marker there, and consumers can then read aborted messages (KAFKA-20734)."
)
_BEFORE_PRODUCERS_START: Final = Instruction(
    "Start the transactional producers only when the first command below lists no partition, and the second lists no"
    " transaction for any broker ID. BROKER is the HOST:PORT of a broker. A transaction that was just ending at the"
    " crash can still be listed. Look up its producer id with `kafka-transactions.sh list`: if its state is"
    " CompleteAbort, end it with `kafka-transactions.sh abort`. If it is CompleteCommit, an abort hides committed"
    f" messages, so first read them with read_uncommitted. Then undo the change of {_ABORT_INTERVAL}, which takes a"
    " rolling restart. Until then, an abandoned transaction can hold up read_committed consumers for that long.",
    [
        'kafka-topics.sh --bootstrap-server "$BROKER" --describe --unavailable-partitions',
        'kafka-transactions.sh --bootstrap-server "$BROKER" find-hanging --broker-id "$ID" --max-transaction-timeout 0',
    ],
)


def outcome(found: Recovery) -> str:
    """Return a sentence that describes the recovered data directory: its source, node id and epoch."""
    kind = "dynamic" if found.kraft_version else "static"
    return (
        f"Wrote {found.directory} from {found.source}: a data directory for controller {found.node_id}, as the only"
        f" voter of a {kind} quorum in Raft epoch {found.epoch}."
    )


def losses(found: Recovery) -> Iterator[str]:
    """Yield a sentence for each possible loss, starting with those that more inputs could prevent."""
    when = clock(found.timestamp_ms, with_day=True)
    if missing := [each for each in found.missing_brokers if each not in found.disks.lost_brokers]:
        yield (
            f"Later changes in the copies of {brokers_text(missing)}: no input is known to be theirs."
            " If their data directories exist, recover again with a `pykraft log survey` of each."
        )
    yield (
        f"Metadata changes, such as new configs or ACLs, after offset {found.last_offset} of the metadata log"
        f" ({when} UTC), if a node that is not among the inputs had any."
    )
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
    if brokers := found.cautions.assumed_retention:
        yield (
            f"Old messages that some replicas on {brokers_text(brokers)} lack, and another replica still has. They may"
            " simply have expired, but the retention settings there are not known for sure, so the steps keep a copy."
            " If you ran `pykraft log survey` without the broker's own properties file as --config, repeat it with that"
            " file and recover again: that can change the leaders, and fewer replicas may have to be fetched again."
        )
    if found.is_migrating:
        yield "The cluster is migrating, and ZooKeeper may have later changes, which the controller overwrites."


def _lost_messages(disks: Report) -> Iterator[str]:
    if disks.lost_brokers:
        yield f"Messages that only the lost data of {brokers_text(disks.lost_brokers)} had."
    if disks.lost_partitions:
        yield f"All messages of {_some(disks.lost_partitions)}: no replica is left."
    if disks.damaged_partitions:
        yield f"Some messages of {_some(disks.damaged_partitions)}: even the best replica is torn or has a hole."
    if disks.unchecked_partitions:
        brokers = sorted({broker for each in disks.unchecked_partitions for broker in each.brokers})
        yield (
            f"Acknowledged messages of {_some(disks.unchecked_partitions)}. No message of theirs was checked, because"
            f" no input has their replicas on {brokers_text(brokers)}. If a replica has left the ISR since or was"
            " damaged in a crash, and now becomes leader, the others truncate the messages that it lacks."
        )
    if disks.replaced_topics:
        yield f"The log's topics {_some(disks.replaced_topics)}: the disks only have other topics of these names."
    if beyond := [f"{copy} (on broker {copy.broker})" for copy in disks.saved_replicas if copy.offsets]:
        yield (
            f"Messages that the leader lacks and another replica has: {_some(beyond)}. Consumers will not see them."
            " The steps save them in files."
        )
    if disks.unidentified_replicas:
        yield (
            f"Replicas without a topic id cannot lead: {_some(disks.unidentified_replicas)}. To use one, give it the"
            " partition.metadata of another replica of its topic, and begin again."
        )
    unidentified = {*disks.unidentified_replicas}
    unknown = [copy for copy in disks.stray_replicas if not copy.replicas and copy.directory not in unidentified]
    if names := [f"{copy.directory} on broker {copy.broker}" for copy in unknown]:
        yield f"Replicas of deleted or unknown topics, which are left to their brokers: {_some(names)}."
    if disks.unnamed_brokers:
        yield (
            f"Partitions that were created on or moved to {brokers_text(disks.unnamed_brokers)} after that time."
            " Brokers delete or set aside what the log does not assign to them: survey these log.dirs too."
        )


def repaired(disks: Report) -> Iterator[str]:
    """Yield sentences that report which replicas the recovery checked and which partitions it repaired."""
    if disks.checked_replicas:
        yield f"Checked {counted(disks.checked_replicas, 'replica')} of your topics for missing messages."
    else:
        yield "No message was checked: this recovery rests on copies of the metadata log alone."
    if disks.restored_partitions:
        yield f"Restored from the disks, since the log lacked them: {_some(disks.restored_partitions)}."
    if names := [f"{each} (broker {each.leader})" for each in disks.repaired_partitions]:
        partitions = counted(len(names), "partition")
        yield (
            f"In {partitions}, the recovered log makes the replica with the best copy of the messages the leader and"
            f" the only member of the ISR: {_some(names)}."
        )
    for copy in disks.renamed_replicas:
        yield f"Broker {copy.broker} gets {copy} from {copy.directory}, which has {_offsets_text(copy.offsets)}."
    if deletions := [f"{deletion} before offset {deletion.offset}" for deletion in disks.deletions]:
        yield f"Deleted messages may be visible again, since a replica has missed their deletion: {_some(deletions)}."


def saved(disks: Report) -> Iterator[str]:
    """Yield a line for each replica that the recovery backs up in whole or in part, ordered by broker."""
    for copy in sorted(disks.saved_replicas, key=lambda copy: copy.broker):
        what = (
            "all messages, by moving its files"
            if copy.is_moved
            else f"the messages of {counted(len(copy.segments), 'segment')}, by copying"
        )
        why = (
            f"The leader lacks {_offsets_text(copy.offsets)}"
            if copy.offsets
            else "The leader is not known to lack any of them"
        )
        yield f"Broker {copy.broker}, {copy.directory}: {what} ({_size_text(copy.size_bytes)}). {why}."


def steps(found: Recovery) -> Iterator[Instruction]:
    """Yield the operator's instructions for restarting the cluster with the recovered data directory."""
    yield Instruction(
        "Stop all controllers and brokers, and keep them stopped. If a node has run since you surveyed or copied its"
        " directories, do not go on: run `pykraft log survey` on it again, and repeat the recovery."
    )
    yield Instruction("Never start a controller on its old directory again: old controllers can elect a second leader.")
    if found.is_migrating:
        yield from map(Instruction, _migration_steps(found))
    if found.migration_state == "PRE_MIGRATION":
        return
    if found.disks.unchecked_partitions:
        yield Instruction(
            "Some brokers were not surveyed. If you can, recover again with a `pykraft log survey` of each. If one has"
            " lost its data, you must recover again with --lost-broker ID before any node starts: an empty broker in an"
            " ISR can become leader, and the others then delete their messages."
        )
    yield Instruction(
        f"Copy {found.directory} to the host of each node below, outside its log.dirs. Paste the node's commands there,"
        " as root or as the user that runs Kafka. Correct the paths in their first lines if they differ on that host."
        " The commands delete and overwrite nothing. After an error, remove its cause and paste them again. If you"
        " have to repeat the recovery, also survey again each node on which you have pasted commands."
    )
    for host in found.hosts:
        yield Instruction(" ".join(_host_sentences(found, host)), host.commands)
    if found.cautions.may_drop_markers:
        yield _BEFORE_TRANSACTIONS_END
    order = "all at the same time" if found.cautions.may_drop_markers else "in any order"
    yield Instruction(
        f"Start node {found.node_id}, without formatting it, once the commands have succeeded on every host. Then start"
        f" the brokers that have not lost their data, {order}."
    )
    yield from _steps_on_the_running_cluster(found)
    yield _more_voters(found)


def _host_sentences(found: Recovery, host: Host) -> Iterator[str]:
    where = f"On node {host.node_id} (host {host.host})" if host.host else f"On node {host.node_id}"
    yield f"{where}, set {_quorum_setting(found)}."
    if not found.kraft_version:
        yield f"HOST:PORT is the controller listener of node {found.node_id}."
    has_both_roles = host.node_id in found.combined_nodes
    if host.node_id == found.node_id and has_both_roles:
        yield f"Set metadata.log.dir to its copy of {found.directory}, and keep its log.dirs."
    elif host.node_id == found.node_id:
        yield f"Set metadata.log.dir and log.dirs to its copy of {found.directory}."
    elif has_both_roles:
        yield f"Also {_BROKER_ONLY}."
    for disk in host.disks:
        if disk.needed_bytes:
            yield f"{disk.directory} needs {_size_text(disk.needed_bytes)} of free space."
    if host.disks and host.host is None:
        yield "If the input was a copy or an archive, replace its paths with those of the node's own directories."
    for name in host.unknown_variables:
        yield f"Check or fill in {name} in the commands below: pykraft could not find out its value."
    is_lost = host.node_id in found.disks.lost_brokers and host.node_id != found.node_id
    if is_lost and "METADATA_LOG_DIR" in host.unknown_variables:
        yield "If the metadata.log.dir was on the lost disk, first format its replacement as a later step describes."


def _quorum_setting(found: Recovery) -> str:
    if found.kraft_version:
        return (
            f"controller.quorum.bootstrap.servers={found.endpoint},… with the addresses of all future controllers, and"
            " remove controller.quorum.voters if it is set"
        )
    return f"controller.quorum.voters={found.node_id}@HOST:PORT"


def _format_command(found: Recovery) -> str:
    return f'kafka-storage.sh format --cluster-id={shlex.quote(found.cluster_id)} --config "$PROPERTIES"'


def _steps_on_the_running_cluster(found: Recovery) -> Iterator[Instruction]:
    disks = found.disks
    if disks.lost_brokers:
        former_voters = [node for node in disks.lost_brokers if node in found.combined_nodes and node != found.node_id]
        roles = f" On {brokers_text(former_voters)}, {_BROKER_ONLY}." if former_voters else ""
        mode = " (not in ZooKeeper mode)" if found.is_migrating else ""
        yield Instruction(
            f"Start {brokers_text(disks.lost_brokers)} with empty log.dirs in place of the lost ones, or reassign the"
            " replicas. A partition below min.insync.replicas takes no writes, and can hide its newest messages."
            f"{roles} Before the start, set {_quorum_setting(found)}, and format the new directories{mode} as the"
            " user that runs Kafka. PROPERTIES is the node's properties file.",
            [f"{_format_command(found)} --ignore-formatted"],
        )
    if found.cautions.may_drop_markers:
        yield _BEFORE_PRODUCERS_START
    if disks.restored_topics:
        yield Instruction(
            f"Set the configs of {_some(disks.restored_topics)} again, and check their numbers of partitions and"
            " replicas. These topics keep all messages until then. They may include topics that you had deleted."
        )
    if disks.suspended_configs:
        yield Instruction(
            "Wait until no partition is under-replicated, and trigger no unclean leader election meanwhile: it could"
            f" choose a replica that lacks messages. The recovered log sets {UNCLEAN_ELECTION_CONFIG}=false for that"
            " time. Then restore your own setting as shown below. BROKER is the HOST:PORT of a broker.",
            [*map(_config_command, disks.suspended_configs)],
        )


def _more_voters(found: Recovery) -> Instruction:
    roles = ""
    if former := [node for node in found.combined_nodes if node != found.node_id]:
        roles = (
            f" A node that had both roles ({listed(former)}) is not formatted: it keeps its directories, and gets the"
            " controller's role and listener back."
        )
    if found.endpoint is not None:
        tool = f"kafka-metadata-quorum.sh --bootstrap-controller {shlex.quote(found.endpoint)}"
        return Instruction(
            f"For more controllers, format each new one with `{_format_command(found)} --no-initial-controllers`."
            f"{roles} Start one at a time, and add it when it has caught up. PROPERTIES is its properties file.",
            [f'{tool} --command-config "$PROPERTIES" add-controller'],
        )
    return Instruction(
        f"For more controllers, now or later, stop all nodes, and node {found.node_id} last. Format each new controller"
        f" with `{_format_command(found)}`, where PROPERTIES is its properties file. Copy the __cluster_metadata-0 of"
        f" node {found.node_id} into its directory, or else the new controllers could elect a leader with an empty"
        f" log.{roles} On every node, put all voters in controller.quorum.voters,"
        f" and run the command below in its metadata.log.dir. Start node {found.node_id} and just enough voters for a"
        " majority. Start the other nodes when these have elected a leader and caught up.",
        [f"mv -n __cluster_metadata-0/quorum-state quorum-state{found.saved_mark}"],
    )


def _offsets_text(ranges: Sequence[tuple[int, int]]) -> str:
    return f"the offsets {_some(f'{first} to {last}' for first, last in ranges)}" if ranges else "no message"


def _size_text(size_bytes: int) -> str:
    """Return a size that is rounded up to whole KiB or MiB."""
    unit = MIB if size_bytes > MIB else 1024
    return size_text(size_bytes + -size_bytes % unit)


def _config_command(config: SuspendedConfig) -> str:
    entity = f"--entity-name {shlex.quote(config.entity_name)}" if config.entity_name else "--entity-default"
    change = f"--delete-config {UNCLEAN_ELECTION_CONFIG}"
    if config.value is not None:
        change = f"--add-config {UNCLEAN_ELECTION_CONFIG}={config.value}"
    return f'kafka-configs.sh --bootstrap-server "$BROKER" --alter --entity-type {config.entity_type} {entity} {change}'


def _migration_steps(found: Recovery) -> Iterator[str]:
    # ZooKeeper-mode controllers do not elect a leader for a partition that has a higher epoch (KAFKA-20488).
    rollback = (
        f"delete the znodes /controller and /migration, add {found.epoch} to the number in /controller_epoch, move"
        " each broker's __cluster_metadata-0 out of its log.dirs, start all brokers in ZooKeeper mode, and migrate"
        " again with new controllers"
    )
    if found.migration_state == "PRE_MIGRATION":
        yield (
            f"Do not start a controller on {found.directory}: it lacks ZooKeeper's metadata, and could overwrite it."
            f" Instead, {rollback}."
        )
        return
    if found.disks.checked_replicas:  # ZooKeeper's ISRs are not repaired, so its controller must not elect.
        yield (
            "Back up ZooKeeper, and keep the controller's ZooKeeper settings. If kraft_metadata_offset in the znode"
            f" /migration is above {found.last_offset}, the controller will undo later changes of configs, ACLs and"
            " quotas: repeat them from the backup after the last step. pykraft's controller then waits until you set"
            " kraft_metadata_epoch to 0 in /migration. It also waits if the log lacks the epoch of the last leader"
            " that wrote to ZooKeeper."
        )
        return
    yield (
        "Back up ZooKeeper, and read kraft_metadata_offset in its znode /migration. If that is above"
        f" {found.last_offset}, ZooKeeper is the newer copy, and this controller would undo its changes: then"
        f" {rollback}. Otherwise go on, and keep the controller's ZooKeeper settings. If pykraft's controller then"
        " reports older-log, ZooKeeper may be the newer copy all the same: stop it, and take the steps for that case."
    )


def _some(names: Iterable[object]) -> str:
    found = [*map(str, names)]
    hint = " (--json lists all)" if len(found) > NAMES_SHOWN_MAX else ""
    return some(found, NAMES_SHOWN_MAX) + hint
