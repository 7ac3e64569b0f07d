"""Records in the plan and the report whether each partition directory is kept, backed up or renamed; no IO."""

from collections.abc import Iterable, Mapping, Sequence

from pykraft.toolkit.log.recovery.differences import Lack, joined
from pykraft.toolkit.log.recovery.placement import Placement
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.report import Partition, RenamedReplica, Report, SavedReplica, StrayReplica
from pykraft.toolkit.log.recovery.survey import Replica, Run, Segment


class DiskChanges:
    """Adds each disk change to both the recovery plan and the report, so that none goes unreported."""

    def __init__(self, plan: Plan, report: Report) -> None:
        self._plan = plan
        self._report = report

    def add_placement(self, key: Partition, leader: Replica, placement: Placement, assigned: tuple[int, ...]) -> None:
        """Record which copies of a partition are kept and which are moved aside, given its chosen leader."""
        fetching = {*assigned} - placement.kept.keys()
        for copy, differences in placement.beyond_leader.items():
            lacked = [run for _, run, lack in differences if lack is not Lack.PERHAPS_COMPACTED]
            if placement.kept.get(copy.broker) is copy:
                self._keep(key, copy, placement.copied[copy], lacked)
                continue
            self._move(key, copy, lacked, is_fetched_again=copy.broker in fetching)
            if copy.broker in fetching:
                self._plan.fetched_bytes[copy] = leader.size_bytes
                fetching.remove(copy.broker)
            elif copy.broker not in assigned:
                self._list_as_stray(copy, assigned)

    def add_leaderless(self, key: Partition, copies: Iterable[Replica]) -> None:
        """Plan to move aside the future, stray and damaged replicas of a partition.

        This is used when no leader can be chosen from the surveyed disks, because their regular replicas are empty.
        """
        for copy in copies:
            if not copy.is_current or any(segment.has_wrong_index for segment in copy.segments):
                self._move(key, copy, copy.served)

    def add_unusable(self, replicas: Iterable[Replica], kept: Mapping[int, Replica]) -> None:
        """Move aside or report partition directories that have no segment, or no id of an existing topic.

        `kept` has, by broker, the retained copies of the partition with the same name.
        """
        for replica in replicas:
            key = Partition(replica.topic, replica.partition)
            # If the input was a partial copy, the directory on the broker has segments that nobody has compared.
            may_hide_segments = bool(kept) and not replica.segments
            is_in_the_way = replica.is_future or replica.broker in kept or may_hide_segments
            if replica.is_stray:
                self._list_as_stray(replica, ())
            elif replica.topic_id is None and replica.size_bytes:
                self._list_as_stray(replica, ())
                self._report.unidentified_replicas.append(replica.directory)
                self._move(key, replica, replica.served)
            elif is_in_the_way:
                self._move(key, replica, ())
            elif replica.topic_id is not None and replica.segments:
                self._list_as_stray(replica, ())

    def _keep(self, key: Partition, copy: Replica, copied: list[Segment], lacked: Iterable[Run]) -> None:
        if copied:
            self._plan.copied[copy] = copied
            self._list_as_saved(key, copy, copied, lacked)
        if damaged := [segment for segment in copy.segments if segment.has_wrong_index]:
            self._plan.reindexed[copy] = damaged
        if not copy.is_current:
            self._plan.renamed[copy] = str(key)
            self._report.future_replicas.append(copy.directory)
            self._report.renamed_replicas.append(
                RenamedReplica(key.topic, key.partition, copy.broker, copy.directory, _offsets(copy.served))
            )

    def _move(self, key: Partition, copy: Replica, lacked: Iterable[Run], *, is_fetched_again: bool = False) -> None:
        self._plan.moved.add(copy)
        listed = self._report.damaged_replicas if is_fetched_again else self._report.surplus_replicas
        listed.append(copy.directory)
        self._list_as_saved(key, copy, copy.segments, lacked)

    def _list_as_saved(self, key: Partition, copy: Replica, segments: Sequence[Segment], lacked: Iterable[Run]) -> None:
        saved = SavedReplica(
            key.topic,
            key.partition,
            copy.broker,
            copy.directory,
            is_moved=copy in self._plan.moved,
            segments=[segment.name for segment in segments],
            size_bytes=sum(segment.size_bytes for segment in segments),
            offsets=_offsets(lacked),
        )
        self._report.saved_replicas.append(saved)

    def _list_as_stray(self, copy: Replica, assigned: tuple[int, ...]) -> None:
        self._report.stray_replicas.append(
            StrayReplica(copy.topic, copy.partition, copy.broker, copy.directory, assigned)
        )


def _offsets(runs: Iterable[Run]) -> list[tuple[int, int]]:
    return [(first, end - 1) for first, end in joined((run.first, run.end) for run in runs)]
