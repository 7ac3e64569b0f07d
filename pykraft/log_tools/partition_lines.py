"""Turns PartitionChangeRecords straight into the lines of a history, without a state object for each record.

Nearly all lines of a real log are changes of an ISR or elections from it. They need only the old and the new leader and
ISR, so those are kept aside here with their texts. The lines are those of `line_of` and `partition_change`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.common.terminal import one_line
from pykraft.image.fast_forward import CHANGE_HEAD, FastForward, PartitionStep, Row
from pykraft.image.model import NO_LEADER, NO_LEADER_CHANGE, PartitionRegistration
from pykraft.image.partition_merge import SHARED_MAX
from pykraft.log.no_ops import NO_OP_VALUE
from pykraft.log_tools.changes import IDS, changes_of, line_of
from pykraft.log_tools.formatting import clock
from pykraft.protocol.errors import ProtocolError

_IDS_IN_HEAD: Final = slice(3, CHANGE_HEAD.size)
_MILLISECONDS: Final = [f".{number:03} " for number in range(1000)]


class _Partition(msgspec.Struct, gc=False):
    label: str
    leader: int
    isr: tuple[int, ...]
    isr_text: str
    states: dict[int, PartitionRegistration]
    number: int

    def store(self) -> None:
        self.states[self.number] = replace(self.states[self.number], leader=self.leader, isr=self.isr)


class PartitionLines:
    """The leaders and ISRs of the image are up to date only after `flush`. Its epochs, which no line has, go stale."""

    def __init__(self, fast: FastForward) -> None:
        self._fast = fast
        self._by_ids: dict[bytes, _Partition] = {}
        self._by_head: dict[bytes, _Partition] = {}
        self._changes: dict[bytes, tuple[tuple[int, ...], str, int]] = {}
        """The new ISR, its text and the new leader, by the bytes after the head. No text stands for the same ISR."""

    def change(self, rows: Iterator[Row], lines: list[str]) -> Row | None:
        """Add a line for each PartitionChangeRecord; rows have times. Returns as `FastForward.change` does."""
        by_head, known, size = self._by_head.get, self._changes.get, CHANGE_HEAD.size
        shown_ms, shown_s, when, second = None, None, "", ""
        for offset, time_ms, value in rows:
            partition = by_head(value[:size])
            if partition is None:
                if value == NO_OP_VALUE:
                    continue
                if (partition := self._partition(value)) is None:
                    return offset, time_ms, value
            if time_ms != shown_ms:
                shown_ms = time_ms
                if time_ms // 1000 != shown_s:
                    shown_s, second = time_ms // 1000, clock(time_ms, with_day=True)
                when = second + _MILLISECONDS[time_ms % 1000]
            isr, text, leader = known(value[size:]) or self._change(value)
            was = partition.isr_text
            if leader == NO_LEADER_CHANGE and text and text != was:
                lines.append(f"{when}{str(offset).rjust(8)}{partition.label}in sync {was} → {text}\n")
                partition.isr, partition.isr_text = isr, text
            elif leader not in (NO_LEADER_CHANGE, partition.leader) and (
                leader in partition.isr or leader == NO_LEADER
            ):
                head = f"{when}{str(offset).rjust(8)}{partition.label}leader {IDS[partition.leader]} → {IDS[leader]}"
                partition.leader = leader
                if text and text != was:
                    lines.append(f"{head}, in sync {was} → {text}\n")
                    partition.isr, partition.isr_text = isr, text
                else:
                    lines.append(f"{head}\n")
            elif not self._replay(partition, (offset, time_ms, value), lines):
                return offset, time_ms, value
        return None

    def flush(self) -> None:
        """Give the image the leaders and ISRs. This must precede each record that reads or changes a partition."""
        for partition in self._by_ids.values():
            partition.store()
        self._by_ids.clear()
        self._by_head.clear()

    def _replay(self, partition: _Partition, row: Row, lines: list[str]) -> bool:
        """Add the line of any other change from its whole states. Return whether the record fits."""
        partition.store()
        steps: list[PartitionStep] = []
        if self._fast.change(iter([row]), steps) is not None:
            return False
        after = partition.states[partition.number]
        partition.leader, partition.isr, partition.isr_text = after.leader, after.isr, IDS[after.isr]
        lines += map(line_of, changes_of(steps))
        return True

    def _partition(self, value: bytes) -> _Partition | None:
        place = self._fast.place(value)
        if place is None:
            return None
        topic, states, number = place
        state, label = states[number], f"  {one_line(topic.name)}-{number}: "
        new = _Partition(label, state.leader, state.isr, IDS[state.isr], states, number)
        # Each version of the record has another head.
        found = self._by_head[value[: CHANGE_HEAD.size]] = self._by_ids.setdefault(value[_IDS_IN_HEAD], new)
        return found

    def _change(self, value: bytes) -> tuple[tuple[int, ...], str, int]:
        """Return an entry of `_changes`, or one without any change for a record that has other fields."""
        try:
            change = self._fast.decoded(value)
        except ProtocolError:
            change = None
        if not isinstance(change, tuple):
            return (), "", NO_LEADER_CHANGE
        if len(self._changes) >= SHARED_MAX:
            self._changes.clear()
        isr, leader = change
        found = self._changes[value[CHANGE_HEAD.size :]] = isr or (), "" if isr is None else IDS[isr], leader
        return found
