"""The migration bugs that Kafka has found since 3.9.0, each with its first fixed release.

The preflight, `like_kafka` and the manual's table of safe releases take these releases from here. The bugs that were
fixed up to 3.9.0 are properties of `Release`. Source: the history of Kafka's branch 3.9, up to the tag 3.9.3-rc3.
"""

import re
from enum import Enum
from typing import Final, NamedTuple

type Version = tuple[int, int, int]

DEFAULT_VERSION: Final[Version] = 3, 9, 1
"""The release whose migration `like_kafka` imitates, unless a later patch release is named."""


class BugReport(NamedTuple):
    """A bug, what an operator can do about it, and the first release that has both the fix and a migration.

    A fix that is only in a release `candidate` counts as not released.
    """

    issue: str
    effect: str
    remedy: str
    fixed_in: Version | None = None
    candidate: str = ""

    def __str__(self) -> str:
        return f"{self.issue}, {self.fix}"

    @property
    def fix(self) -> str:
        """The first fixed release, in words."""
        if self.fixed_in is not None:
            return f"fixed in {'.'.join(map(str, self.fixed_in))}"
        return f"fixed only in release candidates of {self.candidate}" if self.candidate else "not fixed in 3.9"

    def affects(self, version: Version) -> bool:
        """Return whether a release of Kafka has this bug."""
        return self.fixed_in is None or version < self.fixed_in


class Bug(Enum):
    """The known bugs of a migration under Kafka 3.9."""

    EMPTY_MIGRATION = BugReport(
        "KAFKA-19480",
        "The copy never begins if `/migration` has no data, as `zookeeper-security-migration` leaves it.",
        "The preflight reports `null-migration`.",
        fixed_in=(3, 9, 2),
    )
    POLICY_ARGUMENTS = BugReport(
        "KAFKA-19026",
        "An alter config policy gets other arguments under KRaft for APPEND, SUBTRACT and DELETE.",
        "Try the policy beforehand with `alter.config.policy.kraft.compatibility.enable=true` on the brokers.",
        fixed_in=(3, 9, 2),
    )
    PARTITION_EPOCH = BugReport(
        "KAFKA-20488",
        "Partition states get the quorum's epoch, so a ZooKeeper controller may elect no leaders after a rollback.",
        "Roll back with `migration rollback`. The preflight reports `later-controller-epoch`.",
        candidate="3.9.3",
    )
    LOST_WRITE_RESPONSE = BugReport(
        "KAFKA-21062",
        "Dual write stops if the response to a write of `/migration` is lost.",
        "The status and `run` report it. Cause a failover.",
        candidate="3.9.3",
    )
    LOST_CLAIM_RESPONSE = BugReport(
        "KAFKA-21693",
        "A controller takes its own claim of `/controller` for another's, and the cluster has no working controller.",
        "The status reports it, and `run` causes an election.",
        candidate="3.9.3",
    )
    MISSING_PARTITION = BugReport(
        "KAFKA-21142",
        "A new controller never ends its sync if ZooKeeper lacks a new partition.",
        "Make the writes that `zk diff` lists.",
        candidate="3.9.3",
    )
    EARLY_FINALIZATION = BugReport(
        "KAFKA-20960",
        "A controller finalizes although brokers are registered in ZooKeeper mode.",
        "Finalize with `run`, or check with `migration finalize` first.",
        candidate="3.9.3",
    )
    LOST_REGISTRATION = BugReport(
        "KAFKA-20247",
        "A controller does not repeat a registration that has timed out, so the copy never begins.",
        "Restart the controller that the status names.",
    )
    FAILED_DIRECTORY = BugReport(
        "KAFKA-16431",
        "A broker in migration mode exits when any one of its log directories fails.",
        "Repair the directory before that broker moves to KRaft mode.",
    )


def imitated_version(release_name: str) -> Version:
    """Return the release whose migration bugs a controller has with `like_kafka`, if it was given this release."""
    named = re.fullmatch(r"3\.9\.(\d{1,4})", release_name)
    return DEFAULT_VERSION if named is None else (3, 9, int(named[1]))
