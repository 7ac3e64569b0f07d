"""The lines that an operator sees during a run: the step, what it waits for, and for how long."""

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final

import trio

SIGN_OF_LIFE_S: Final = 30.0
"""The interval between progress lines during a wait. For long waits it grows to a tenth of the time waited."""
_FURTHER_FINDINGS: Final = re.compile(r"[\d,]+ further findings?")
_CATCH_UP: Final = re.compile(r"(?<=partitions: )(?s:.*)|\d+(?= (partitions|records))|[\d,]+ changes?\b")

type Reporter = Callable[[str], None]
"""Receives progress messages."""


class Progress:
    """Reports a migration's progress to the operator.

    A wait is reported when its reasons change, and periodically while the `tick` task runs.
    """

    def __init__(self, reporter: Reporter) -> None:
        self.number = self.total = 0
        self.phase = ""
        self._reporter = reporter
        self._reasons: Sequence[str] = ()
        self._warned: set[str] = set()
        self._since_s = self._reported_s = trio.current_time()

    def report(self, text: str) -> None:
        """Report a message, prefixed with the current step number and phase."""
        step = f"step {max(self.number, 1)} of {self.total}, " if self.total else ""
        self._reporter(f"{step}{self.phase}: {text}")
        self._reported_s = trio.current_time()

    def warn(self, warnings: Iterable[str]) -> None:
        """Report each warning once. A line that counts further findings is not repeated for another count."""
        for text in warnings:
            if (kind := _FURTHER_FINDINGS.sub("", text)) not in self._warned:
                self._warned.add(kind)
                self._reporter(as_warning(text))

    def begin(self, *reasons: str) -> None:
        """Start timing a new wait. Its `reasons`, if any, are reported only if the wait takes long."""
        self._reasons, self._since_s = reasons, trio.current_time()

    @contextmanager
    def meanwhile(self, reason: str) -> Iterator[None]:
        """Replace the reasons of the current wait with `reason` until the end of the block."""
        former, self._reasons = self._reasons, (reason,)
        try:
            yield
        finally:
            self._reasons = former

    def wait(self, reasons: Sequence[str]) -> None:
        """Update the reasons for the current wait, and report them if they changed.

        Changed counts alone are ignored.
        """
        is_new = _kinds(reasons) != _kinds(self._reasons)
        self._reasons = reasons
        if is_new:
            self._report_wait()

    async def tick(self) -> None:
        """Report the current wait now and then, until cancelled."""
        while True:
            pause_s = max(SIGN_OF_LIFE_S, (self._reported_s - self._since_s) / 10)
            if trio.current_time() >= self._reported_s + pause_s:
                self._report_wait()
            await trio.sleep(SIGN_OF_LIFE_S / 10)

    def _report_wait(self) -> None:
        waited = duration(trio.current_time() - self._since_s)
        for reason in self._reasons:
            self.report(f"waiting ({waited}): {reason}")


def as_warning(text: str) -> str:
    """Prefix a text with `WARNING:`, unless it already starts with a severity."""
    return text if text.startswith(("WARNING", "ACCEPTED")) else f"WARNING: {text}"


def duration(seconds: float) -> str:
    """Return a duration as H:MM:SS, or M:SS below an hour."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes}:{rest:02}" if minutes < 60 else f"{minutes // 60}:{minutes % 60:02}:{rest:02}"


def _kinds(reasons: Sequence[str]) -> list[str]:
    """Strip counts and partition lists from wait reasons, since these change at every poll during a catch-up."""
    return [_CATCH_UP.sub("", _FURTHER_FINDINGS.sub("", reason)) for reason in reasons]
