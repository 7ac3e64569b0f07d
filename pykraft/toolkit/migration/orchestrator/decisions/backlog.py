"""Tells replicas that catch up slowly from replicas that are stuck, which look the same in a single poll. Pure."""

import math
from collections import deque
from typing import Final

import msgspec

from pykraft.toolkit.migration.orchestrator.decisions.steps import Step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait

_COMPARED_S: Final = 60.0
"""The backlog has shrunk if it is smaller than in every poll of this period, so a dip while it grows is ignored."""
_RECENT_S: Final = 120.0
"""For this long after the backlog has shrunk, replicas count as catching up. A short timeout shortens it."""
_LOWS_KEPT: Final = 4
"""Replicas that keep leaving the ISR repeat the same few lows, which is no progress. A second catch-up has many."""


class BacklogTrend:
    """Follows the number of under-replicated partitions over the polls between two steps of a run."""

    def __init__(self, timeout_s: float) -> None:
        self._recent_s = min(_RECENT_S, timeout_s / 2)
        self._backlogs_by_time: dict[float, int] = {}
        self._shrunk_at_s = -math.inf
        self._lows: deque[int] = deque(maxlen=_LOWS_KEPT)

    def advised(self, step: Step, now_s: float) -> Step:
        """Record a step's backlog. Return the step, without the advice to restart a leader if the backlog shrinks."""
        if not step.backlog:
            return step
        is_low = step.backlog < min(self._backlogs_by_time.values(), default=0)
        if is_low and step.backlog not in self._lows:
            self._lows.append(step.backlog)
            self._shrunk_at_s = now_s
        kept = {at_s: backlog for at_s, backlog in self._backlogs_by_time.items() if now_s - at_s < _COMPARED_S}
        self._backlogs_by_time = kept | {now_s: step.backlog}
        if now_s - self._shrunk_at_s >= self._recent_s:
            return step
        advice = tuple(Wait.JOINING_ISR() if each.kind is Wait.STUCK_ISR else each for each in step.advice)
        return msgspec.structs.replace(step, advice=advice)
