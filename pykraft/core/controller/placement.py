"""Where new replicas go: striped over racks and brokers.

Source: metadata/.../metadata/placement/StripedReplicaPlacer.java (Kafka 3.4 to 4.4).
"""

from collections.abc import Iterable, Sequence
from random import Random
from typing import NamedTuple

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode


class UsableBroker(NamedTuple):
    """A broker on which new replicas may be placed. A fenced one can get followers, but no leaders."""

    id: int
    rack: str | None
    fenced: bool


def usable_brokers(ctx: OperationContext) -> list[UsableBroker]:
    """Every registered broker that is not in controlled shutdown and has a directory that takes new replicas."""
    return [
        UsableBroker(broker.id, broker.rack, broker.fenced)
        for broker in ctx.image.brokers.values()
        if broker.has_uncordoned_directory
        and (broker.fenced or not (broker.in_controlled_shutdown or ctx.heartbeats.is_shutting_down(broker.id)))
    ]


def check_manual_assignment(image: MetadataImage, replicas: Sequence[int], replication_factor: int | None) -> None:
    """Check the replicas of a manual assignment; all partitions of a topic have the same number.

    Raises ApiError INVALID_REPLICA_ASSIGNMENT (ReplicationControlManager.validateManualPartitionAssignment).
    """
    reason = _assignment_problem(image, replicas, replication_factor)
    if reason is not None:
        raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"The manual partition assignment includes {reason}")


def _assignment_problem(image: MetadataImage, replicas: Sequence[int], replication_factor: int | None) -> str | None:
    if not replicas:
        return "an empty replica list."
    previous = None
    for broker_id in sorted(replicas):
        broker = image.brokers.get(broker_id)
        if broker is None:
            return f"broker {broker_id}, but no such broker is registered."
        if not broker.has_uncordoned_directory:
            return f"broker {broker_id}, but all its log directories are cordoned."
        if broker_id == previous:
            return f"the broker {broker_id} more than once."
        previous = broker_id
    if replication_factor is not None and len(replicas) != replication_factor:
        return (
            f"a partition with {len(replicas)} replica(s), but this is not consistent with previous partitions, which"
            f" have {replication_factor} replica(s)."
        )
    return None


class _BrokerRing:
    """Iterates round-robin over one rack's fenced or unfenced brokers. Each round (epoch) starts one broker later."""

    __slots__ = ("_epoch", "_index", "_offset", "brokers")

    def __init__(self) -> None:
        self.brokers: list[int] = []
        self._epoch = 0
        self._index = 0
        self._offset = 0

    def start(self, rng: Random) -> None:
        if self.brokers:
            self.brokers.sort()
            self._epoch = self._index = 0
            self._offset = rng.randrange(len(self.brokers))

    def shuffle(self, rng: Random) -> None:
        rng.shuffle(self.brokers)
        self._epoch = -1

    def next(self, epoch: int) -> int | None:
        size = len(self.brokers)
        if not size:
            return None
        if self._epoch != epoch:
            self._epoch = epoch
            self._index = 0
            self._offset = (self._offset + 1) % size
        if self._index >= size:
            return None
        broker = self.brokers[(self._index + self._offset) % size]
        self._index += 1
        return broker


class _Rack:
    __slots__ = ("fenced", "unfenced")

    def __init__(self) -> None:
        self.fenced = _BrokerRing()
        self.unfenced = _BrokerRing()

    def next(self, epoch: int) -> int | None:
        broker = self.unfenced.next(epoch)
        return self.fenced.next(epoch) if broker is None else broker


class StripedReplicaPlacer:
    """Places replicas as Kafka does. Rack diversity outranks balance, and each rack's unfenced brokers come first."""

    def __init__(self, rng: Random, brokers: Iterable[UsableBroker]) -> None:
        self._rng = rng
        racks: dict[str | None, _Rack] = {}
        self._broker_count = 0
        self._unfenced_count = 0
        for broker in brokers:
            rack = racks.setdefault(broker.rack, _Rack())
            (rack.fenced if broker.fenced else rack.unfenced).brokers.append(broker.id)
            self._broker_count += 1
            self._unfenced_count += not broker.fenced
        self._by_name = [racks[name] for name in sorted(racks, key=lambda name: (name is not None, name or ""))]
        self._racks: list[_Rack] = []
        self._epoch = self._offset = 0

    def _start(self) -> None:
        """Pick random starting racks and brokers for a new topic, independently of earlier placements."""
        rng = self._rng
        self._racks = self._by_name.copy()
        for rack in self._racks:
            rack.fenced.start(rng)
            rack.unfenced.start(rng)
        self._epoch = 0
        self._offset = rng.randrange(len(self._racks)) if self._racks else 0

    def place(self, partitions: int, replication_factor: int) -> list[tuple[int, ...]]:
        """Return the replicas for each new partition of a topic, with the preferred leader first.

        Raises ApiError INVALID_REPLICATION_FACTOR when there are not enough brokers.
        """
        self._start()
        if replication_factor <= 0:
            raise _refusal(f"Invalid replication factor {replication_factor}: the replication factor must be positive.")
        if not self._unfenced_count:
            raise _refusal(
                "All brokers are currently fenced. Start one, or let one have a log directory that is not cordoned."
            )
        if replication_factor > self._broker_count:
            raise _refusal(
                f"The target replication factor of {replication_factor} cannot be reached because only"
                f" {self._broker_count} broker(s) are registered."
            )
        return [self._place_one(replication_factor) for _ in range(partitions)]

    def _place_one(self, replication_factor: int) -> tuple[int, ...]:
        racks = self._racks
        if self._epoch == self._unfenced_count > 1:
            # There are as many assignments as possible leaders: mix them, so that they do not repeat.
            self._shuffle()
            self._epoch = 0
        if self._offset == len(racks):
            self._offset = 0
        epoch = self._epoch
        leader_rack = self._offset
        while (leader := racks[leader_rack].unfenced.next(epoch)) is None:
            leader_rack = (leader_rack + 1) % len(racks)
        replicas = [leader]
        rack = self._offset
        skip: int | None = leader_rack
        while len(replicas) < replication_factor:
            if rack == skip:
                skip = None
            else:
                replica = racks[rack].next(epoch)
                if replica is not None:
                    replicas.append(replica)
            rack = (rack + 1) % len(racks)
        self._epoch += 1
        self._offset += 1
        return tuple(replicas)

    def _shuffle(self) -> None:
        self._rng.shuffle(self._racks)
        for rack in self._racks:
            rack.fenced.shuffle(self._rng)
            rack.unfenced.shuffle(self._rng)


def _refusal(reason: str) -> ApiError:
    return ApiError(ErrorCode.INVALID_REPLICATION_FACTOR, reason)
