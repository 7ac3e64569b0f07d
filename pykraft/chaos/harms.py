"""The types with which a fault declares how it impairs brokers, how it can harm clients, and why it had no effect."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Flag, StrEnum, auto
from typing import Final

from pykraft.broker.network.conditions import HEALTHY, Conditions


@dataclass(frozen=True, slots=True, eq=False)
class Impairment:
    """What one fault does to one running broker."""

    listener: Conditions = HEALTHY
    is_cut_off: bool = False
    is_replication_paused: bool = False
    is_metadata_stale: bool = False


type Impaired = Sequence[tuple[int, Impairment]]
"""Pairs of a broker id and the effect that a fault has on that broker."""


class Harm(Flag):
    """The effects that a fault can have on clients.

    A finding is attributed only to a fault whose effects explain it.
    """

    NONE = 0
    DISTURBS_CONSUMERS = auto()
    DISTURBS_PRODUCERS = auto()
    FAILS_WRITES = auto()
    ENDS_LEADERS = auto()
    DROPS_RECORDS = auto()
    """A replica loses records that it had."""
    DELETES_RECORDS = auto()
    MOVES_PARTITIONS = auto()
    """Partitions move from one member of a consumer group to another."""
    ENDS_APPLICATION = auto()


DISTURBANCE: Final = Harm.DISTURBS_CONSUMERS | Harm.DISTURBS_PRODUCERS
NEW_ASSIGNMENT: Final = Harm.MOVES_PARTITIONS | Harm.ENDS_APPLICATION
FAILED_WRITES: Final = DISTURBANCE | Harm.FAILS_WRITES
LOST_LEADERS: Final = FAILED_WRITES | Harm.ENDS_LEADERS
LOST_RECORDS: Final = LOST_LEADERS | Harm.DROPS_RECORDS


class NoEffect(StrEnum):
    """The reasons why an injected fault had no effect, as shown in the report."""

    NO_MATCH = "no request matched"
    NO_COMMIT = "no transaction committed"
    NO_MOVE = "that broker was the leader already"
    NO_CONSUMER = "no consumer fetched"
    NO_METADATA_REQUEST = "no client requested metadata from that broker"
    NO_METADATA_CHANGE = "the metadata did not change"
    NOT_IN_USE = "that broker was down, or had no replica and no client"
    NO_FOLLOWER = "that broker followed no partition"
    NO_REPLICATION = "that broker had no replicated partition"
    NO_RECORDS = "there was no record to delete"
    NO_REBALANCE = "no member had to give up a partition"
