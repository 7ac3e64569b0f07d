"""The message texts of all reasons why a migration waits or is refused, each with its remedy. Pure."""

from collections.abc import Iterable, Mapping
from enum import Enum
from typing import Final, Literal, NamedTuple, Self

from pykraft.common.wording import some
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.progress.links import Link
from pykraft.toolkit.migration.progress.next_steps import (
    AFTER_IDLE_STANDSTILL,
    BEFORE_BROKER_RESTART,
    BEFORE_FAILOVER,
    DURING_SYNC,
    FAILOVER,
    IF_WRITES_ARE_REJECTED,
)

_REPAIR_OR_ROLL_BACK: Final = (
    "read the error in the log of controller {controller}, and {check}\n"
    "    Restart no broker: the partitions that it leads may get no new leader\n"
    "    Either roll back with `pykraft migration rollback` (if a repair would need a broker restart), or repair:\n"
    "    1. Run `pykraft migration rollback --dry-run`. If it reports unreplicated-messages, follow its advice first:"
    " a repair would lose those messages too\n"
    f"    2. {BEFORE_FAILOVER}\n"
    "    3. Correct the network or the controller's settings, and restart controller {controller}\n"
    "    4. Set the values from step 2 that you still need again, through the Admin API"
)

ROLLBACK_OF_OLDER_LOG: Final = (
    ", unless it reports `older-log`: ZooKeeper is then newer than the log, so accept this finding to keep ZooKeeper's"
    " values"
)
"""Advice for when ZooKeeper is newer than the metadata log.

It is shown only in a rollback, since going forward would give the brokers the older log.
"""


def listed(node_ids: Iterable[int]) -> str:
    """Format node ids for a message: sorted, and shortened if there are many."""
    return some(sorted(node_ids))


class _Row(NamedTuple):
    """The message templates of one wait reason.

    If the wait normally `passes` by itself, the `remedy` is shown only after a while. `code` is the prefix of the ids
    with which an operator can accept the risk.
    """

    text: str
    remedy: str = ""
    passes: bool = False
    code: Code | Literal[""] = ""


class Reason(str):
    """A message that says why a migration waits or is refused.

    `advice` is shown if the wait takes unusually long. Adding `id` to the plan's `accept` list skips the check.
    `values` were filled into the message's template.
    """

    __slots__ = ("advice", "id", "kind", "values")

    kind: Wait
    advice: str
    id: str
    values: Mapping[str, object]

    def __new__(cls, text: str, kind: Wait, advice: str, id_: str, values: Mapping[str, object]) -> Self:
        reason = super().__new__(cls, text)
        reason.kind = kind
        reason.advice = advice
        reason.id = id_
        reason.values = values
        return reason


class Wait(Enum):
    """The reasons why a migration waits or is refused. Call a member with its template values to get a `Reason`."""

    # -- the normal course of a run --------------------------------------------------------------------------------

    LOCKED = _Row(
        "another orchestrator is running: {owner}",
        "the lock is free 15 s after that process has ended: end it if it is left over",
        passes=True,
    )
    WINDOW = _Row("the rollback window is open until {until} (`reversible_days` in the plan)", passes=True)
    SETTLING = _Row("the cluster is ready and has to stay so for {seconds:g} s", passes=True)
    STARTING = _Row("{node} is starting in {mode} mode", passes=True)
    STOPPING = _Row("{node} is stopping", passes=True)
    CATCHING_UP = _Row("broker {broker} is catching up: {count} partitions are under-replicated", passes=True)
    STAGE = _Row(
        "{stage} waiting: {detail}",
        "if the stage {stage} does not go on, the active controller's log says why",
        passes=True,
    )
    LINK = _Row("{sign}", "if that lasts, {check}", passes=True)
    """A hint that names the connection between nodes whose failure would explain the wait."""
    NO_ZOOKEEPER_CONTROLLER = _Row(
        "/controller does not exist: no broker has been elected controller yet",
        "if no broker becomes the controller, check the brokers' logs for errors of ZooKeeper. Restart none: without a"
        " controller, no other broker takes over its partitions",
        passes=True,
    )

    # -- nodes -----------------------------------------------------------------------------------------------------

    NOT_RUNNING = _Row(
        "{node} is not running: its `check` command fails{error}",
        "start it. If it runs, correct `check`; if it is gone for good, replace it or remove it from the plan",
    )
    DIED = _Row(
        "{node} is not running after its restart in {mode} mode{error}",
        "its log says why, unless `check` fails while a node starts. Remove the cause and run again, or roll back",
    )
    REJECTED_FILE = _Row(
        "{node} would not start in {mode} mode with its new file: {finding}",
        "correct {where}, and run again. If the node gets the setting from --override, add the id to `accept` at the"
        " top of the plan",
    )
    OLD_MODE = _Row(
        "{node} still runs in {mode} mode: its `restart` command has not given it the new file",
        "correct that command, and run again",
    )
    OLD_EPOCH = _Row(
        "{node} still has its old broker epoch: its `restart` command has not restarted it",
        "that command must restart a broker even if its file is unchanged. Correct the command or restart the broker by"
        " hand, and run again",
    )
    NOT_STOPPED = _Row(
        "{node} still runs: its `stop` command has not stopped it", "correct that command, and run again"
    )
    WRONG_USERS = _Row(
        "{node} has started in KRaft mode with other SCRAM credentials than the metadata log has for {users}, so it"
        " needs another restart",
        "first repair each finding about a deleted credential. If a restart does not help, the broker has a snapshot"
        " without these users: set their passwords again with `kafka-configs --bootstrap-server`",
        code=Code.REPLAYED_LOG,
    )
    TRIED_ENOUGH = _Row("{reason}", "The next run repeats the change")
    NOT_RESTARTED = _Row(
        "{node} has not restarted: its registration in ZooKeeper is the one from before",
        "correct its `restart` command, and run again",
    )
    NOT_IN_ZOOKEEPER = _Row(
        "{node} is not registered in ZooKeeper: check its log",
        f"if it has given up, restart it, but {BEFORE_BROKER_RESTART}",
    )
    NOT_WITH_CONTROLLERS = _Row(
        "{node} is not registered with the controllers in {mode} mode: check its log",
        "the active controller's log says why it rejects a registration",
    )
    CONTROLLER_NOT_REGISTERED = _Row(
        "{node} has not registered since its restart: check its log",
        "if it has not got its new file, correct its `restart` command, and run again",
    )
    OUTDATED_COPY = _Row(
        "{node} has left ZooKeeper mode, but the local copy of its server.properties has not", "update the copy"
    )
    STILL_MIGRATING = _Row(
        "{node} still runs in migration mode", f"restart it with its ZooKeeper-mode file, but {BEFORE_BROKER_RESTART}"
    )
    NOT_IN_PLAN = _Row(
        "broker {brokers} is registered but not in the plan: add or stop it",
        "to add it, list it in [brokers.hosts]. Stop it only if it has no replicas",
    )

    # -- partitions ------------------------------------------------------------------------------------------------

    UNDER_REPLICATED = _Row(
        "under-replicated or offline partitions: {partitions}",
        "start the brokers of their replicas, or reassign the partitions",
        code=Code.UNDER_REPLICATED,
    )
    JOINING_ISR = _Row(
        "the brokers of these replicas run, and replicas are still joining the ISR",
        "wait for them. If the run times out, repeat it with a longer timeout",
    )
    STUCK_ISR = _Row(
        "the brokers of these replicas run, but the leaders do not add them to the ISR",
        "if kafka-log-dirs shows no lag, restart the leader, broker {leaders}, by hand, one at a time: its partitions"
        " have enough other replicas in sync. A leader expands no ISR once it has logged"
        " 'alter-partition-channel-manager]: Error due to', nor after a rejected AlterPartition until the partition"
        " changes",
    )
    """A leader does not add running replicas to the ISR.

    The message names two causes: an error in the alter-partition channel manager, seen with Kafka 3.9.1 after a
    controller change, and a rejected AlterPartition (see Partition.scala).
    """
    NEEDED_LEADER = _Row(
        "the brokers of these replicas run, but are not in the ISR yet",
        "keep broker {leaders} running: other replicas may not be able to take over its partitions. kafka-log-dirs"
        " shows whether the followers catch up, and the logs of leader and followers say why not. Only a leader"
        " that has logged 'alter-partition-channel-manager]: Error due to' has to be restarted: first turn off"
        " unclean.leader.election.enable, and expect its partitions to take no writes until it is back",
    )
    NO_SPARE_REPLICA = _Row(
        "a broker's restart would take {partitions} below min.insync.replicas, which stops producers with acks=all, and"
        " with one replica all clients",
        "add a replica",
        code=Code.NO_SPARE_REPLICA,
    )
    NO_METADATA = _Row(
        "broker {brokers} has not received metadata from the ZooKeeper-mode controller yet",
        "if that lasts and /controller still names a broker, delete that znode, so that a new controller sends its"
        " metadata to all brokers",
        passes=True,
        code=Code.NO_METADATA,
    )

    # -- brokers that do not follow the KRaft controller -----------------------------------------------------------

    LAGGING = _Row(
        "the latest metadata of controller {controller} has not reached broker {brokers} yet",
        f"{{symptom}}. If that lasts, {_REPAIR_OR_ROLL_BACK}",
        passes=True,
        code=Code.NOT_FOLLOWING,
    )
    NOT_FOLLOWING = _Row(
        "the metadata of controller {controller} does not reach broker {brokers}: {symptom}",
        _REPAIR_OR_ROLL_BACK,
        code=Code.NOT_FOLLOWING,
    )
    UNPROVEN = _Row(
        "nothing shows that broker {brokers} follows controller {controller}, so {node} is not restarted: {gap}",
        "give the plan a `broker_command_config` with which this host may describe all topics at every broker. If it"
        " has one, create a topic with a new name and no configs",
        code=Code.NOT_COMPARED,
    )
    NOT_CLAIMED = _Row(
        "controller {controller} has not taken over in ZooKeeper since its election",
        f"if that lasts, {Link.CONTROLLER_TO_ZOOKEEPER.advice}",
        passes=True,
        code=Code.NOT_FOLLOWING,
    )
    STUCK_CLAIM = _Row(
        "controller {controller} is stuck on its own claim of /controller, so the brokers have no working controller",
        f"only an election repairs that, and the run causes one where it safely can. If it stays stuck: {FAILOVER}",
    )
    BEFORE_OUTAGE = _Row(
        "broker {brokers} lags behind the controller, and gets a minute to catch up before {node} stops", passes=True
    )
    UNREPLICATED = _Row(
        "broker {brokers} leads {partitions}, and may have acknowledged messages that the next leader lacks",
        "if unclean.leader.election.enable is on for these topics, turn it off. If this reason stays, that broker will"
        " truncate the messages as soon as it learns of the next leader, also after a repair: stop the producers, and"
        " copy these partitions' directories on that broker, which kafka-dump-log can read",
        code=Code.UNREPLICATED_MESSAGES,
    )
    LEADERS_UNKNOWN = _Row(
        "not all brokers follow the controller, and broker {brokers} may have acknowledged messages that the leaders in"
        " ZooKeeper lack: {gap}",
        "give the plan a `broker_command_config` with which this host may describe all topics at every broker",
        code=Code.UNREPLICATED_MESSAGES,
    )

    # -- the quorum and ZooKeeper ----------------------------------------------------------------------------------

    NO_LEADER = _Row(
        "{error}", "start a majority of the controllers; if they run, check their addresses and `command_config`"
    )
    NO_MAJORITY = _Row(
        "the quorum would have no majority without {node}: controller {lacking} is down or has not caught up",
        "start it, or check its log for fetch errors",
    )
    NEEDS_CONTROLLERS = _Row(
        "{node} is in KRaft mode and needs the controllers", "roll back again, which restarts it in migration mode"
    )
    UNSEEN_CONTROLLER = _Row(
        "{sign}, but `check` finds no controller", "stop every controller by hand, or correct `stop` and `check`"
    )
    BLOCKED_STAGE = _Row("{stage} {state}: {detail}", "`pykraft migration status` shows the next steps")
    WRONG_LOG = _Row("{stage} {state}: {detail}", "no node is changed until that is resolved")
    DUAL_WRITE_STOPPED = _Row(
        "/migration does not move, although controller {controller} writes it even when idle",
        f"to test dual write, {AFTER_IDLE_STANDSTILL}",
        code=Code.DUAL_WRITE_STOPPED,
    )
    SYNCING = _Row(
        "controller {controller} has not moved /migration since it took over, so it may still be in its sync",
        f"{DURING_SYNC}{{repairs}}",
        code=Code.DUAL_WRITE_STOPPED,
    )
    ZOOKEEPER_LACKS = _Row(
        "ZooKeeper lacks {changes} from the metadata log, which a rollback would lose, or another program has"
        " written these znodes, or a broker cannot read them: {subjects}{values}",
        "to keep a value that is in ZooKeeper, first repeat that change through the Admin API. Set missing SCRAM"
        f" credentials again in the same way. {IF_WRITES_ARE_REJECTED}{{repairs}}. For what is left, a newly elected"
        f" controller writes the log's values{{if_older}}. {FAILOVER}",
        code=Code.ZOOKEEPER_LACKS,
    )
    LOG_UNREADABLE = _Row(
        "the metadata log cannot be read, so a rollback may lose changes that ZooKeeper lacks, and the messages of"
        " leaders that it does not know: {error}",
        "start a majority of the controllers; if they run, check their addresses and `command_config`",
        code=Code.LOG_UNREADABLE,
    )
    FINDING = _Row("{finding}")
    """A check has found a blocker. The finding's text already includes its remedy and id."""
    ERROR = _Row(
        "{error}",
        "the run tries again until its timeout: check that this host reaches the nodes, with the plan's logins",
        passes=True,
    )

    # -- refusals --------------------------------------------------------------------------------------------------

    FINALIZING = _Row(
        "the migration is finalized in the log and cannot be rolled back",
        "complete it with `pykraft migration run --until finalized`",
    )
    FINALIZED = _Row("the migration is finalized and cannot be rolled back", "no step is left")
    NO_BACKUP = _Row(
        "there are no ZooKeeper-mode settings of broker {brokers} to return to",
        "save them under the name of its file plus .before-migration",
    )
    FORMATTED_FOR_KRAFT = _Row(
        "broker {broker} has a log directory that was formatted for KRaft, with which it would not start in ZooKeeper"
        " mode",
        "in each of its meta.properties, change version=1 to version=0 and node.id= to broker.id=; the broker can keep"
        " running, and keeps its data",
        code=Code.FORMATTED_FOR_KRAFT,
    )
    REMOVED_WITH_REPLICAS = _Row(
        "broker {broker} is not in the plan and not running, but has replicas of {partitions}",
        "reassign them to other brokers, or put the broker back into the plan",
    )
    ADDED_TOO_LATE = _Row(
        "{node} has a ZooKeeper-mode file, and finalizing has begun",
        "give it a file like the other brokers', format its directories with kafka-storage, and start it",
    )
    NOT_A_VOTER = _Row(
        "{node} is no voter of the quorum, which has {voters}",
        "a static quorum cannot grow, so remove it from the plan. For a dynamic one, format it with"
        " --no-initial-controllers, start it, and add it with `kafka-metadata-quorum add-controller`",
    )
    VOTER_NOT_IN_PLAN = _Row(
        "controller {controller} is a voter of the quorum, but not in the plan",
        "put it back into the plan. Only a dynamic quorum can shrink, with `kafka-metadata-quorum remove-controller`",
    )
    VOTER_NOT_STOPPED = _Row(
        "controller {controller} is not in the plan, so the rollback would leave it running",
        "put it back into the plan, or stop it for good",
        code=Code.VOTER_NOT_IN_PLAN,
    )

    def __call__(self, *, id_: str = "", **values: object) -> Reason:
        """Build the message from these template values. A reason that a plan can accept needs its finding id, `id_`."""
        row = self.value
        assert id_.partition(":")[0] == row.code
        return self.worded(row.text, row.remedy, 'write accept = ["{}"] at the top of the plan', id_, values)

    def worded(self, text: str, remedy: str, how_to_accept: str, id_: str, values: Mapping[str, object]) -> Reason:
        """Build a Reason of this kind from custom templates. `how_to_accept` has one placeholder, for the id."""
        way_out = [remedy.format(**values)] if remedy else []
        if id_:
            way_out.append(f"to skip this check and take the risk, {how_to_accept.format(id_)}")
        if self.value.passes:
            return Reason(text.format(**values), self, "; ".join(way_out), id_, values)
        return Reason("\n    ".join([text.format(**values), *way_out]), self, "", id_, values)
