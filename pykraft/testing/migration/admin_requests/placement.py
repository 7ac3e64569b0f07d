"""Where ZooKeeper mode puts the replicas of new partitions. Source: AdminUtils.assignReplicasToBrokers (Kafka 3.9)."""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from itertools import chain, count, zip_longest

from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode


def place(
    racks: Mapping[int, str | None], numbers: range, replication_factor: int, start: int, shift: int
) -> dict[int, list[int]]:
    """Return the replicas of the partitions `numbers`. `racks` has each broker's rack. Raises ApiError.

    The brokers form a ring in which the racks alternate. The leaders go round it from the position `start`, and the
    followers keep a distance from their leader, which begins with `shift` and grows with each round.
    """
    if not numbers:
        raise ApiError(ErrorCode.INVALID_PARTITIONS, "Number of partitions must be larger than 0.")
    if not 0 < replication_factor <= len(racks):
        reason = f"The replication factor must be from 1 to the {len(racks)} available brokers: {replication_factor}"
        raise ApiError(ErrorCode.INVALID_REPLICATION_FACTOR, reason)
    check_racks(racks)
    by_rack = defaultdict(list)
    for broker_id in sorted(racks):
        by_rack[racks[broker_id] or ""].append(broker_id)
    rows = zip_longest(*(by_rack[rack] for rack in sorted(by_rack)))
    ring, placed = [each for each in chain.from_iterable(rows) if each is not None], {}
    for number in numbers:
        shift += number > 0 and number % len(ring) == 0
        replicas = placed[number] = [ring[first := (number + start) % len(ring)]]
        candidates = _others(ring, first, shift * len(by_rack))
        while len(replicas) < replication_factor:
            candidate, used = next(candidates), {racks[each] for each in replicas}
            if candidate not in replicas and (racks[candidate] not in used or len(used) == len(by_rack)):
                replicas.append(candidate)
    return placed


def _others(ring: list[int], first: int, distance: int) -> Iterator[int]:
    return (ring[(first + 1 + each % (len(ring) - 1)) % len(ring)] for each in count(distance))


def check_racks(racks: Mapping[int, str | None]) -> None:
    """Raise ApiError if only some brokers have a rack. KRaft mode takes the others for one more rack."""
    if len({rack is None for rack in racks.values()}) > 1:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "Not all brokers have rack information.")
