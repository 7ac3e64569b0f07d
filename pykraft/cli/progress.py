"""A progress bar for commands that take long."""

from __future__ import annotations

import sys
from typing import Final, Self

from pykraft.common import real_time
from pykraft.common.terminal import show_status

BAR_AFTER_S: Final = 2.0
BAR_INTERVAL_S: Final = 0.2
BAR_WIDTH: Final = 40


class Bar:
    """A progress bar on a terminal's stderr, shown after `BAR_AFTER_S`. Call it with (done, total)."""

    def __init__(self, label: str) -> None:
        self._label = label
        self._begun = self._shown = real_time.monotonic()
        self._live = sys.stderr.isatty()
        self._visible = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._visible:
            show_status(sys.stderr, "")

    def __call__(self, done: int, total: int) -> None:
        if not self._live:
            return
        now = real_time.monotonic()
        if now - self._begun < BAR_AFTER_S or now - self._shown < BAR_INTERVAL_S:
            return
        self._shown, self._visible = now, True
        share = done / total if total else 1.0
        filled = int(share * BAR_WIDTH)
        left_s = (now - self._begun) * (1 - share) / share if share else 0.0
        bar = "#" * filled + "." * (BAR_WIDTH - filled)
        show_status(sys.stderr, f"{self._label} [{bar}] {share:4.0%}, {left_s:.0f} s left")
