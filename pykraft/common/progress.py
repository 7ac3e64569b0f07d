"""A progress bar for work that takes long."""

import math
import sys
from typing import Any, Final, Self

lazy from tqdm import tqdm

from pykraft.common import real_time
from pykraft.common.terminal import one_line, unguarded

BAR_AFTER_S: Final = 2.0


class Bar:
    """A progress bar on a terminal's stderr, shown after `BAR_AFTER_S`. Call it with (done, total).

    The label must be short, because a line that wraps cannot be replaced.
    """

    def __init__(self, label: str) -> None:
        self._label = one_line(label)
        self._due_s = real_time.monotonic() + BAR_AFTER_S if sys.stderr.isatty() else math.inf
        self._meter: Any = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._meter is not None:
            self._meter.close()

    def __call__(self, done: int, total: int) -> None:
        if self._meter is not None:
            self._meter.total = total
            self._meter.update(done - self._meter.n)
        elif real_time.monotonic() >= self._due_s:
            layout = "{l_bar}{bar}| {remaining} left"
            stream = unguarded(sys.stderr)
            self._meter = tqdm(desc=self._label, total=total, initial=done, file=stream, bar_format=layout, leave=False)
