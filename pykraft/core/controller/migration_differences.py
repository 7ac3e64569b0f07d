"""The table of differences between pykraft and the controller of Kafka 3.9 during a migration.

Wherever the code deviates from Kafka, it passes the table entry to `DifferencePolicy`, which selects the behaviour. The
manual's list is generated from this table, and `tests/core/migration/stories` and `tests/core/migration/procedures`
compare both behaviours with Kafka.
"""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

from pykraft.core.controller.kafka_bugs import DEFAULT_VERSION, Bug, Version
from pykraft.errors import PykraftError


class Entry(NamedTuple):
    """Describes how Kafka's controller and pykraft each behave in one situation of a migration.

    `consequence` is the harm of Kafka's behaviour, if any; pykraft reports when it avoids it. `not_reproduced` says why
    `like_kafka` does not reproduce that behaviour, in which case it is reported in both modes. `is_guard` marks a
    protection against an operator's mistake. `is_ordinary` marks a problem that the ordinary steps of a migration
    cause, such as a restart or a rollback, or that depends on the timing of those steps.
    `bugs` are Kafka's reports of the problem.
    """

    kafka: str
    pykraft: str
    consequence: str = ""
    not_reproduced: str = ""
    is_guard: bool = False
    is_ordinary: bool = False
    bugs: tuple[Bug, ...] = ()

    @property
    def fails_a_test(self) -> bool:
        """Whether a test that does not state `like_kafka` fails if pykraft has spared it this problem."""
        return bool(self.consequence) and not (self.is_ordinary or self.not_reproduced)


_STALLED: Final = "the new controller never reaches dual write, so ZooKeeper-mode brokers get no more metadata"
_NO_CONTROLLER: Final = "the cluster has no working controller"
_UNTIL_FAILOVER: Final = "neither ZooKeeper nor the ZooKeeper-mode brokers get any change until the next failover"
_RACE: Final = "It depends on a race inside Kafka."


class Difference(Enum):
    """A difference between pykraft's and Kafka's migration. Its `label` names it in events and in the manual."""

    RECREATED_TOPIC = Entry(
        "A broker that is away when a topic is deleted keeps its replica, and rejects a new topic of that name.",
        "The broker gets the deletion when it returns.",
        "the replica stays out of sync because of a topic id mismatch, and writes that need it fail",
    )
    STRAY_REPLICA = Entry(
        "A broker that returns, or begins to shut down, gets an INCREMENTAL LeaderAndIsr of its partitions, and all"
        " brokers get an UpdateMetadata before and after that.",
        "Only a broker that returns gets all metadata: first a StopReplica for the replicas that it has lost, and then"
        " FULL requests, from which it finds other stray replicas.",
        "the broker keeps the replicas that were deleted or moved while it was away",
        is_ordinary=True,
    )
    FENCED_BROKER_LISTED = Entry(
        "UpdateMetadata lists every registered broker as live.",
        "A fenced broker that leads nothing is left out, and its replicas are offline until it is unfenced.",
        "ZooKeeper-mode brokers still give its address to clients, at times as the controller's",
        is_ordinary=True,
    )
    ZOOKEEPER_FIRST = Entry(
        "Each change is written to ZooKeeper by itself, and is sent to the brokers only afterwards.",
        "Only a change that adds a topic, a partition or a replica, or that replaces a working transaction coordinator,"
        " waits for ZooKeeper, and later changes wait behind it. Several changes can share a write. A new topic's"
        " config is written and announced with the topic, even if it is empty.",
        "ZooKeeper-mode brokers learn of no new leader or ISR until ZooKeeper is back",
        is_ordinary=True,
    )
    LOST_WRITE = Entry(
        "A change that ZooKeeper rejects is dropped, with its requests to the brokers.",
        "All of ZooKeeper is compared with the log again, until that succeeds. Meanwhile the brokers get the change,"
        " and other topics, configs and ACLs are written.",
        "neither ZooKeeper nor the ZooKeeper-mode brokers get the change before the next controller failover",
    )
    LOST_RESPONSE = Entry(
        "If ZooKeeper applies the claim or a write of `/migration` and the response is lost, each retry fails.",
        "The outcome is read back.",
        _UNTIL_FAILOVER,
        is_ordinary=True,
        bugs=(Bug.LOST_WRITE_RESPONSE, Bug.LOST_CLAIM_RESPONSE),
    )
    LAST_QUOTA = Entry(
        "Removing the last quota of a client id, of a user's client id or of an IP address is not written.",
        "The entity gets an empty config.",
        "the removed quota stays in ZooKeeper, and in force on ZooKeeper-mode brokers",
    )
    ESCAPED_ADDRESS = Entry(
        "An IPv6 address in `/config/ips` is escaped, as in `%3A%3A1`.",
        "The address is not escaped.",
        "ZooKeeper-mode brokers cannot resolve the escaped address, and do not apply its quota",
    )
    OTHER_SPELLING = Entry(
        "A user or a client id whose znode is spelled otherwise, as in `alice@example.com`, gets a second, escaped"
        " znode. Changes are written only to that one.",
        "A change is written to every spelling, and to the escaped znode.",
        "a ZooKeeper-mode broker that starts after a change of that entity can use the old password or quota. This also"
        " holds after a rollback or a handover from pykraft, since Kafka's tools change only the escaped znode",
    )
    TOKEN_NOT_ANNOUNCED = Entry(
        "A delegation token is written without a change notification.",
        "The notification is written with the token.",
        "ZooKeeper-mode brokers learn of the change only when they restart",
    )
    READABLE_SECRET = Entry(
        "With `zookeeper.set.acl`, a new config znode of a user or a broker is readable by everyone.",
        "Only its creator can read the znode.",
        "every ZooKeeper client can read the credentials in that znode",
    )
    NO_ACL_PATHS = Entry(
        "An ACL cannot be written if no broker's authorizer has created `/kafka-acl`.",
        "The missing parents are created.",
        f"the ACL does not reach ZooKeeper, and after a failover {_STALLED}",
    )
    ACL_WITH_SLASH = Entry(
        "A new controller fails on an ACL whose resource name no znode can have, such as one with a `/` or an emoji.",
        "The ACL stays in the log only.",
        _STALLED,
    )
    CLIENT_METRICS = Entry(
        "A new controller fails on a client metrics subscription, which ZooKeeper cannot hold.",
        "The subscription stays in the log only.",
        _STALLED,
    )
    MISSING_PARTITION = Entry(
        "A new controller does not create the znodes of partitions that its predecessor had not written.",
        "The znodes are created.",
        _STALLED,
        is_ordinary=True,
        bugs=(Bug.MISSING_PARTITION,),
    )
    TOPIC_LOST_IN_SYNC = Entry(
        "A new controller that finds an older topic of the same name in ZooKeeper deletes the znodes of both.",
        "The older topic is deleted first.",
        "the topic is missing from ZooKeeper until the next failover, and a rollback would lose it",
    )
    FORGOTTEN_DELETION = Entry(
        "A topic that was marked in `/admin/delete_topics` after it was copied only loses the mark.",
        "The topic is deleted.",
        "the topic stays, although a client was promised its deletion",
    )
    LATE_WRITE = Entry(
        "A write that ZooKeeper's controller has in flight at the claim can arrive after the copy has read its znode."
        " The sync then erases it.",
        "The first sync takes such a change into the metadata log.",
        "a config, quota, user or ACL that was acknowledged during the takeover is lost",
        is_ordinary=True,
    )
    CONTROLLER_EPOCH = Entry(
        "The claim raises `/controller_epoch` by one. Partition states get the quorum's epoch, which can be higher.",
        "The claim raises `/controller_epoch` above the quorum's epoch.",
        "partitions can get no new leader after a rollback, unless it raises /controller_epoch to the quorum's epoch",
        is_guard=True,
        is_ordinary=True,
        bugs=(Bug.PARTITION_EPOCH,),
    )
    LEFTOVER_MIGRATION = Entry(
        "With an empty disk and the `/migration` of an earlier attempt, it claims ZooKeeper and skips the copy.",
        "The migration waits until `/migration` is deleted.",
        f"{_NO_CONTROLLER}, and every topic, config and ACL is deleted from ZooKeeper once the new log passes the"
        " epoch and offset in /migration",
        is_guard=True,
    )
    LEFTOVER_CLAIM = Entry(
        "It cannot claim while `/controller` has its own id and epoch from an earlier attempt.",
        "It takes that claim for its own.",
        f"{_NO_CONTROLLER} until /controller is deleted or the quorum elects again",
        is_guard=True,
        bugs=(Bug.LOST_CLAIM_RESPONSE,),
    )
    ROLLED_BACK = Entry(
        "With its old disk and `/migration`, it resumes dual write although a broker has been the controller since.",
        "The migration waits before the claim.",
        "every change since the rollback is undone in ZooKeeper, and the topics created since are deleted",
        is_guard=True,
    )
    OLDER_LOG = Entry(
        "With a log that is older than `/migration`, as from a backup, it claims ZooKeeper and then waits for the log.",
        "The migration waits before the claim if the log lacks the record or the epoch that `/migration` names, or if"
        " another log has claimed ZooKeeper. The refusal outlasts restarts and elections.",
        f"{_NO_CONTROLLER} until the log passes the epoch and offset in /migration, and then the newer changes are"
        " undone in ZooKeeper",
        is_guard=True,
    )
    EARLY_FINALIZATION = Entry(
        "A leader without the migration settings finalizes, even if brokers are registered in ZooKeeper mode.",
        "The controller exits, and names these brokers.",
        "the migration is finalized for good, and a ZooKeeper-mode broker that still runs gets no more metadata",
        is_guard=True,
        bugs=(Bug.EARLY_FINALIZATION,),
    )
    CHANGED_MIGRATION = Entry(
        "Every write fails once another client has written or deleted `/migration`.",
        "`/migration` is written again.",
        _UNTIL_FAILOVER,
        is_guard=True,
    )
    EMPTY_MIGRATION = Entry(
        "It cannot read a `/migration` without data.",
        "The znode gets its initial content.",
        "the copy does not begin until the znode is deleted",
        is_guard=True,
        bugs=(Bug.EMPTY_MIGRATION,),
    )
    LEFTOVER_CONFIG = Entry(
        "If it creates a topic in ZooKeeper whose config znode exists, it loses track of the version of `/migration`.",
        "The config znode is overwritten, or deleted while it has no topic.",
        f"once that topic is written to ZooKeeper, {_UNTIL_FAILOVER}",
        is_guard=True,
    )
    TOPIC_WITHOUT_ID = Entry(
        "A new controller fails on a topic's znode without a topic id, as an old tool writes it during dual write.",
        "The znode is written from the log, or deleted.",
        _STALLED,
        is_guard=True,
    )
    UNREADABLE_ZNODE = Entry(
        "A new controller fails on a quota, a credential, a secret or an ACL in ZooKeeper that it cannot decode.",
        "The znode is written from the log.",
        _STALLED,
        is_guard=True,
    )
    FAILED_COPY = Entry(
        "It meets a znode that cannot be copied, such as a secret that it cannot decrypt, only after the claim.",
        "The migration waits before the claim, and names the znode.",
        f"each elected controller exits, and {_NO_CONTROLLER}",
        is_guard=True,
    )
    MALFORMED_ZNODE = Entry(
        "The copy skips a config, an ACL, a token or a partition's state whose znode is not JSON. It takes an ACL's"
        " misspelled operation or permission as UNKNOWN, which `like_kafka` does not reproduce.",
        "The migration waits before the claim, and names the znode.",
        "the migration succeeds without the content of that znode",
        is_guard=True,
    )
    AMBIGUOUS_ENTITY = Entry(
        "If two spellings of a user's or a client id's znode have different values, the copy takes either.",
        "The migration waits before the claim, and names both znodes.",
        "the migration can succeed with the outdated password or quota",
        is_guard=True,
    )
    UNSUPPORTED_RECORD = Entry(
        "It copies SCRAM credentials and delegation tokens even if metadata.version has no record for them.",
        "The migration waits before the claim.",
        "the log has records that no snapshot can hold",
        is_guard=True,
    )
    UNREACHABLE_BROKER = Entry(
        "It claims ZooKeeper although its inter-broker listener has another security protocol than the brokers'.",
        "The migration waits before the claim.",
        "the ZooKeeper-mode brokers get no more metadata",
        is_guard=True,
    )
    OTHER_CLUSTER = Entry(
        "It does not compare its cluster id with `/cluster/id` in ZooKeeper.",
        "The controller exits.",
        "the controller runs, and takes over that ZooKeeper if brokers with the same ids register",
        is_guard=True,
    )
    START_WITHOUT_ZOOKEEPER = Entry(
        "At its start it waits for ZooKeeper only for `zookeeper.connection.timeout.ms`.",
        "The controller keeps trying.",
        "the controller exits",
        is_guard=True,
    )
    SILENT_LEADER = Entry(
        "A broker that is still fenced when it is copied as a leader, and then dies, stays the leader.",
        "Its partitions get new leaders after `broker.session.timeout.ms`.",
        "these partitions are unavailable until the broker returns",
        is_guard=True,
        is_ordinary=True,
    )
    PRE_MIGRATION = Entry(
        "Before the copy it fences no broker whose session has expired, and DeleteTopics finds no topic. Restarted"
        " then without the migration settings, it still rejects changes.",
        "Such a broker is fenced, DeleteTopics gets NOT_CONTROLLER, and a controller without the migration settings"
        " accepts changes.",
    )
    DELETED_MIGRATION = Entry(
        "A new leader whose log has the copy becomes INACTIVE if `/migration` was deleted. If it has read an offset"
        " there since its start, it restores the znode instead, and resumes.",
        "The migration waits in WAIT_FOR_CONTROLLER_QUORUM.",
    )
    LOST_CLAIM = Entry(
        "When a broker has become the controller in ZooKeeper, it stays in DUAL_WRITE and drops every change.",
        "The migration becomes INACTIVE.",
    )
    FULL_REQUESTS = Entry(
        "A new controller sends UpdateMetadata of type UNKNOWN, then a FULL LeaderAndIsr and a FULL UpdateMetadata, of"
        " which it leaves out those without partitions.",
        "It sends a FULL UpdateMetadata, the same as INCREMENTAL, and a FULL LeaderAndIsr, also an empty one. A FULL"
        " LeaderAndIsr that gets UNKNOWN_SERVER_ERROR is sent once more, as INCREMENTAL.",
    )
    DELETION_REQUESTS = Entry(
        "For a deleted topic, UpdateMetadata comes before StopReplica, has no topic id, and lists the registered"
        " replicas as offline.",
        "StopReplica comes first, and UpdateMetadata has the topic id and the offline replicas.",
    )
    REWRITES = Entry(
        "Znodes are written and announced again although their content is right: for a record that changes nothing in"
        " them, and by a new controller. A new controller leaves empty configs in place.",
        "Only znodes whose meaning differs are written, and those of what changes during a reconciliation.",
    )
    STATE_VERSION = Entry(
        "A partition's state is written once for several changes, so its znode version can fall behind the partition"
        " epoch, which a rollback has to repair.",
        "The state is written once for each partition epoch.",
    )
    MERGED_CHANGES = Entry(
        "If a topic's deletion and its creation are handled as one change, the new replicas are deleted. A failed"
        " write also loses the changes that were merged with it.",
        "StopReplica comes first, and the deletion has its own UpdateMetadata.",
        "the brokers can delete the replicas of the new topic",
        not_reproduced=_RACE,
    )
    REPLAYED_LOG = Entry(
        "A restarted controller reads the log after its snapshot as one change. It can then write the configs of a"
        " deleted topic to ZooKeeper again, and remove other users' SCRAM credentials from ZooKeeper if one was"
        " deleted. Creating that topic again can stop dual write. A broker that starts in KRaft mode has the same bug,"
        " under any controller.",
        "A restart of the controller does not change the metadata.",
        "a restart before the next snapshot can remove valid SCRAM credentials from ZooKeeper, and can write a deleted"
        " topic's config there again",
        not_reproduced="It depends on Kafka's last snapshot, and on a race at its start.",
    )
    CHANGES_DURING_SYNC = Entry(
        "A change that is committed while a new controller compares ZooKeeper with the log may not be written.",
        "The change is written afterwards.",
        "the change can be missing from ZooKeeper until the next failover",
        not_reproduced=_RACE,
    )
    INTERRUPTED_WRITE = Entry(
        "A crash in the middle of the claim, the copy or a write can stop dual write, as can the half-written topic"
        " that it leaves.",
        "Every step can be repeated.",
        "dual write can stop, so that ZooKeeper-mode brokers get no more metadata",
        not_reproduced=_RACE,
    )
    WRITE_ORDER = Entry(
        "Copied entities of one kind, the znodes of one change and the keys in a znode are in the order of hash tables."
        " Each znode has its own transaction, and `/migration` is also written while nothing changes. So a"
        " change that ZooKeeper rejects can be written in part.",
        "They are sorted, and many znodes share a transaction.",
        not_reproduced="No broker depends on it.",
    )
    FIXED_BUGS = Entry(
        "Controllers before 3.9 have further bugs in the copy and in dual write.",
        "With an older `release`, the copy and dual write are still those of 3.9.",
        not_reproduced="They were fixed before 3.9.",
    )

    @property
    def label(self) -> str:
        return self.name.lower().replace("_", "-")


class ReproducedError(PykraftError):
    """A migration step fails on purpose, to reproduce a known failure of Kafka's controller."""

    def __init__(self, difference: Difference, subject: str) -> None:
        super().__init__(f"{subject} fails as under Kafka's controller ({difference.label}): {difference.value.kafka}")


@dataclass(frozen=True, slots=True)
class DifferencePolicy:
    """Chooses between Kafka's and pykraft's behaviour where their migrations differ.

    `on_avoided` is called with each Kafka problem that was avoided, and with the entity that it would have affected.
    `version` is the release of Kafka that is meant.
    """

    like_kafka: bool = False
    on_avoided: Callable[[Difference, str], None] = lambda difference, subject: None
    version: Version = DEFAULT_VERSION

    def as_kafka(self, difference: Difference, subject: str | None = None) -> bool:
        """Return whether to behave as Kafka's controller does in the situation that `difference` describes.

        If Kafka's behaviour would cause a problem now, pass the affected entity as `subject`, such as `topic orders`.
        Unless `like_kafka` is set, the problem is then reported to `on_avoided`.
        """
        if (bugs := difference.value.bugs) and not any(bug.value.affects(self.version) for bug in bugs):
            return False
        if subject is not None and not self.like_kafka:
            self.on_avoided(difference, subject)
        return self.like_kafka and not difference.value.not_reproduced

    def fail_as_kafka(self, difference: Difference, subject: str) -> None:
        """Raise ReproducedError if this failure of Kafka's controller is to be reproduced."""
        if self.as_kafka(difference, subject):
            raise ReproducedError(difference, subject)


OWN_WAY: Final = DifferencePolicy()
"""The default policy: use pykraft's migration behaviour, and do not report the Kafka problems that it avoids."""
