"""The table of differences between pykraft and the controller of Kafka 3.9 during a migration.

Code that differs from Kafka's names its entry and asks `Differences` which way to take. The manual's list is generated
from this table, and `tests/migration/stories` compares both ways with Kafka.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum
from typing import Final, NamedTuple

from pykraft.errors import PykraftError


class Entry(NamedTuple):
    """What each controller does. An entry with a `consequence` is a problem, which pykraft reports when it avoids it.

    `not_reproduced` is the reason why `like_kafka` leaves the difference as it is.
    """

    kafka: str
    pykraft: str
    consequence: str = ""
    not_reproduced: str = ""


_STALLED: Final = "the new controller never reaches dual write, so ZooKeeper-mode brokers get no more metadata"
_RACE: Final = "It depends on a race inside Kafka."


class Difference(Enum):
    """One difference. Its `label` is the name in events and in the manual."""

    RECREATED_TOPIC = Entry(
        "A broker that is away when a topic is deleted keeps its replica, and rejects a new topic of that name.",
        "The broker gets the deletion when it returns.",
        "the replica stays out of sync because of a topic id mismatch, and writes that need it fail",
    )
    STRAY_REPLICA = Entry(
        "A broker that returns, or begins to shut down, gets an INCREMENTAL LeaderAndIsr of its partitions, and all"
        " brokers get an UpdateMetadata before and after that.",
        "Only a broker that returns gets all metadata, in FULL requests, from which it finds its stray replicas.",
        "the broker keeps the replicas that were deleted or moved while it was away",
    )
    FENCED_BROKER_LISTED = Entry(
        "UpdateMetadata lists every registered broker as live.",
        "A fenced broker that leads nothing is left out, and its replicas are offline.",
        "ZooKeeper-mode brokers still give its address to clients, at times as the controller's",
    )
    ZOOKEEPER_FIRST = Entry(
        "Each change is written to ZooKeeper by itself, and is sent to the brokers only afterwards.",
        "Brokers get a change at once. Changes that wait for ZooKeeper are merged.",
        "ZooKeeper-mode brokers learn of no new leader or topic until ZooKeeper is back",
    )
    LOST_WRITE = Entry(
        "A change that ZooKeeper rejects is dropped, with its requests to the brokers.",
        "All of ZooKeeper is compared with the log again, until that succeeds.",
        "neither ZooKeeper nor the ZooKeeper-mode brokers get the change before the next controller failover",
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
        "A new controller fails on an ACL whose resource name has a `/`, which no znode can have.",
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
    FULL_REQUESTS = Entry(
        "A new controller sends UpdateMetadata of type UNKNOWN, then a FULL LeaderAndIsr and a FULL UpdateMetadata, of"
        " which it leaves out those without partitions.",
        "It sends a FULL UpdateMetadata and then a FULL LeaderAndIsr, also empty ones.",
    )
    DELETION_REQUESTS = Entry(
        "For a deleted topic, UpdateMetadata comes before StopReplica, has no topic id, and lists the registered"
        " replicas as offline.",
        "StopReplica comes first, and UpdateMetadata has the topic id and the offline replicas.",
    )
    REWRITES = Entry(
        "Znodes are written and announced again although their content is right: for a record that changes nothing in"
        " them, and by a new controller. A new controller leaves empty configs in place.",
        "Only znodes whose meaning differs are written.",
    )
    STATE_VERSION = Entry(
        "A partition's state is written once for several changes, so its znode version can fall behind the partition"
        " epoch, which a rollback has to repair.",
        "The state is written once for each partition epoch.",
    )
    MERGED_CHANGES = Entry(
        "If a topic's deletion and its creation are handled as one change, the new replicas are deleted. A failed"
        " write also loses the changes that were merged with it.",
        "StopReplica comes first.",
        not_reproduced=_RACE,
    )
    REPLAYED_LOG = Entry(
        "A restarted controller reads the log after its snapshot as one change. It can then write the configs of a"
        " deleted topic to ZooKeeper again, and remove other users' SCRAM credentials from ZooKeeper if one was"
        " deleted. Creating that topic again can stop dual write.",
        "A restart does not change the metadata.",
        not_reproduced="It depends on when Kafka took its last snapshot.",
    )
    CHANGES_DURING_SYNC = Entry(
        "A change that is committed while a new controller compares ZooKeeper with the log may not be written.",
        "The change is written afterwards.",
        not_reproduced=_RACE,
    )
    INTERRUPTED_WRITE = Entry(
        "A crash or a lost response in the middle of the claim, the copy or a write can stop dual write, as can the"
        " half-written topic that it leaves.",
        "Every step can be repeated.",
        not_reproduced=_RACE,
    )
    FAILED_COPY = Entry(
        "A znode that cannot be copied, or a `/migration` of an earlier attempt, is met after the claim.",
        "The migration waits before the claim, and names the znode.",
        not_reproduced="The migration does not succeed under either controller.",
    )
    WRITE_ORDER = Entry(
        "Copied entities of one kind, the znodes of one change and the keys in a znode are in the order of hash tables."
        " Each znode has its own transaction, and `/migration` is also written while nothing changes.",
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
    """A write fails on purpose, because it fails under Kafka's controller."""

    def __init__(self, difference: Difference, subject: str) -> None:
        super().__init__(f"{subject} fails as under Kafka's controller ({difference.label}): {difference.value.kafka}")


@dataclass(frozen=True, slots=True)
class Differences:
    """Which way a controller takes. `on_avoided` gets each problem that the cluster is spared, and its subject."""

    like_kafka: bool = False
    on_avoided: Callable[[Difference, str], None] = lambda difference, subject: None

    def as_kafka(self, difference: Difference, subject: str | None = None) -> bool:
        """Return whether to take Kafka's way. A `subject`, such as `topic orders`, has a problem that way now."""
        if subject is not None and not self.like_kafka:
            self.on_avoided(difference, subject)
        return self.like_kafka and not difference.value.not_reproduced

    def fail_as_kafka(self, difference: Difference, subject: str) -> None:
        """Raise ReproducedError where Kafka's way is to fail."""
        if self.as_kafka(difference, subject):
            raise ReproducedError(difference, subject)


OWN_WAY: Final = Differences()
"""pykraft's way, without reports."""
