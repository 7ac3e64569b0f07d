"""Keeps the changes that `pykraft log history` prints for a broker, a topic or a partition, by timeline step."""

import threading
from contextlib import suppress
from itertools import groupby

from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.log.timeline.history import Selection, SubjectError, history
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.ui.change_index import Line, line_of


class SubjectHistory:
    """Caches the history of the subject that was last asked for, and extends it as the log grows."""

    def __init__(self, steps: History) -> None:
        self._steps = steps
        self._lock = threading.Lock()
        self._selection: Selection | None = None
        self._next_offset = 0
        self._found: list[list[Line]] = []

    def of(self, selection: Selection, size: int) -> list[list[Line]]:
        """Return the selected changes in the first `size` steps, as one list per step. Raises LogError, OSError."""
        last = self._steps.offset(size - 1)
        with self._lock:
            if selection != self._selection:
                self._selection, self._next_offset, self._found = selection, 0, []
            if self._next_offset <= last:
                early: list[Line] = []
                lines: list[Line] = []
                with suppress(SubjectError):  # The subject may exist only in another part of the log.
                    changes = history(self._steps.log, selection, Window(self._next_offset, last))
                    for each in changes:
                        line = line_of(self._steps.number_at(each.offset), each)
                        if each.offset <= self._steps.first_image.offset and each.timestamp_ms:
                            # All changes before the snapshot share its row, which has no time.
                            line.text = f"{clock(each.timestamp_ms, with_day=True, with_ms=True)} {line.text}"
                            early.append(line)
                        else:
                            lines.append(line)
                # A cause, such as a broker's fencing, comes before the partitions that its batch has changed.
                lines = early + sorted(lines, key=lambda line: (line.number, line.partition is not None))
                self._found += ([*own] for _, own in groupby(lines, lambda line: line.number))
                self._next_offset = last + 1
            return [each for each in self._found if each[0].number < size]
