"""The server-side assignors `uniform` and `range`. Sources: UniformAssignor.java, RangeAssignor.java.

The results equal Kafka's if the members and topics are in the same order. Kafka orders them by the hashes of their ids.
"""

import heapq
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from pykraft.core.image.model import TopicPartition
from pykraft.protocol.uuids import Uuid

BALANCE_PASSES_MAX: Final = 16


class Subscriber(NamedTuple):
    """A member as an assignor sees it: the topics that it subscribes to, and its share in the last assignment."""

    member_id: str
    instance_id: str | None
    topics: frozenset[Uuid]
    share: Collection[TopicPartition]


type Shares = dict[str, list[TopicPartition]]
"""An assignment: maps each member id to the partitions assigned to that member."""
type Assignor = Callable[[Sequence[Subscriber], Mapping[Uuid, int]], Shares]
"""An assignment function. It takes the members and the partition count of each subscribed topic."""


def assign_ranges(members: Sequence[Subscriber], sizes: Mapping[Uuid, int]) -> Shares:
    """Assign each topic in contiguous ranges, so that a member gets the same partitions of equally sized topics."""
    ordered = sorted(members, key=lambda each: (each.instance_id is None, each.instance_id or each.member_id))
    shares: Shares = {each.member_id: [] for each in members}
    for topic, size in sizes.items():
        readers = [each.member_id for each in ordered if topic in each.topics]
        quota, spare = divmod(size, len(readers))
        partitions = (TopicPartition(topic, index) for index in range(size))
        for position, member_id in enumerate(readers):
            shares[member_id] += islice(partitions, quota + (position < spare))
    return shares


def assign_uniformly(members: Sequence[Subscriber], sizes: Mapping[Uuid, int]) -> Shares:
    """Give each member about the same number of partitions, moving as few partitions as possible."""
    shares: Shares = {
        member.member_id: sorted(each for each in member.share if each[0] in member.topics and each[1] < sizes[each[0]])
        for member in members
    }
    taken = set[TopicPartition]().union(*shares.values())
    free = [
        partition
        for topic, size in sizes.items()
        for index in range(size)
        if (partition := TopicPartition(topic, index)) not in taken
    ]
    if len({each.topics for each in members}) == 1:
        _fill_quotas(shares, free)
        return shares
    return _Balancer(members, sizes, shares).balance(free)


def _fill_quotas(shares: Shares, free: list[TopicPartition]) -> None:
    """Balance, in place, the assignments of members with identical subscriptions, adding the `free` partitions.

    If they do not divide evenly, members that already have an extra partition are the first to keep one.
    """
    quota, spare = divmod(sum(map(len, shares.values())) + len(free), len(shares))
    quotas = []
    for position, share in enumerate(shares.values()):
        has_spare = spare > 0 and (len(share) > quota or len(shares) - position <= spare)
        spare -= has_spare
        quotas.append(quota + has_spare)
        free += share[quotas[-1] :]
        del share[quotas[-1] :]
    remaining = iter(free)
    for share, size in zip(shares.values(), quotas, strict=True):
        share.extend(islice(remaining, size - len(share)))


class _Balancer:
    """Balances the assignments of members with different subscriptions, one topic at a time."""

    def __init__(self, members: Sequence[Subscriber], sizes: Mapping[Uuid, int], shares: Shares) -> None:
        self._members = members
        self._readers = {topic: [each.member_id for each in members if topic in each.topics] for topic in sizes}
        self._topics = sorted(
            sizes, key=lambda topic: (-sizes[topic] / len(self._readers[topic]), len(self._readers[topic]), topic)
        )
        """The topic ids, sorted by partitions per subscriber in descending order."""
        self._owners: dict[Uuid, dict[int, str]] = {topic: {} for topic in sizes}
        self._loads = Counter[str]()
        for member_id, share in shares.items():
            for topic, index in share:
                self._give(topic, index, member_id)

    def balance(self, free: Sequence[TopicPartition]) -> Shares:
        """Hand out the `free` partitions, then move partitions until a pass over all topics has moved none.

        It stops after BALANCE_PASSES_MAX passes at the latest.
        """
        indexes: dict[Uuid, list[int]] = {topic: [] for topic in self._topics}
        for topic, index in free:
            indexes[topic].append(index)
        for topic in self._topics:
            for index, taker in zip(indexes[topic], self._takers(self._by_load(topic)), strict=False):
                self._give(topic, index, taker)
        for _ in range(BALANCE_PASSES_MAX):
            if not sum(map(self._move, self._topics)):
                break
        shares: Shares = {each.member_id: [] for each in self._members}
        for topic, owners in self._owners.items():
            for index, member_id in owners.items():
                shares[member_id].append(TopicPartition(topic, index))
        return shares

    def _give(self, topic: Uuid, index: int, member_id: str) -> None:
        self._owners[topic][index] = member_id
        self._loads[member_id] += 1

    def _by_load(self, topic: Uuid) -> list[str]:
        return sorted(self._readers[topic], key=lambda each: self._loads[each])

    def _move(self, topic: Uuid) -> int:
        """Move a topic's partitions from the most to the least loaded subscribers, and return how many moved."""
        readers, moved = self._by_load(topic), 0
        owned: dict[str, list[int]] = {each: [] for each in readers}
        for index, member_id in sorted(self._owners[topic].items()):
            owned[member_id].append(index)
        for giver, taker in zip(self._givers(readers, owned), self._takers(readers), strict=False):
            if self._loads[giver] - self._loads[taker] <= 1:
                break
            self._loads[giver] -= 1
            self._give(topic, owned[giver].pop(), taker)
            moved += 1
        return moved

    def _takers(self, readers: Sequence[str]) -> Iterator[str]:
        """Repeatedly yield the least loaded member of `readers`. The caller must assign it one partition each time."""
        heap = [(self._loads[each], rank) for rank, each in enumerate(readers)]
        while True:
            load, rank = heap[0]
            yield readers[rank]
            heapq.heapreplace(heap, (load + 1, rank))

    def _givers(self, readers: Sequence[str], owned: Mapping[str, Sequence[int]]) -> Iterator[str]:
        """Repeatedly yield the most loaded member of `readers` that still has partitions in `owned`.

        The caller must remove one partition from each yielded member.
        """
        waiting, fullest = list(readers), list[str]()
        while waiting or fullest:
            load = self._loads[fullest[0] if fullest else waiting[-1]]
            while waiting and self._loads[waiting[-1]] == load:
                fullest.insert(0, waiting.pop())
            for position in reversed(range(len(fullest))):
                if owned[fullest[position]]:
                    yield fullest[position]
                else:
                    fullest[position] = fullest[-1]
                    fullest.pop()


ASSIGNORS: Final[Mapping[str, Assignor]] = {"uniform": assign_uniformly, "range": assign_ranges}
