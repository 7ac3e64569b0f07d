"""Shows the progress of a migration run: as plain lines, or as a dashboard on a terminal."""

import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Protocol, TextIO

from pykraft.common import real_time
from pykraft.errors import MissingExtraError, require_extra
from pykraft.lab.nodes import Mode
from pykraft.rehearsal.lab_migrate.report import Report
from pykraft.rehearsal.lab_migrate.watch import Status
lazy from pykraft.rehearsal.lab_migrate.dashboard import Dashboard


class View(Protocol):
    """Displays the progress of a lab migration. The methods may be called from any thread."""

    def start(self, report: Report) -> None:
        """Show that a migration is starting. The caller keeps updating `report` afterwards."""

    def begin(self, stage: str) -> None:
        """Show that a stage begins."""

    def end(self, stage: str, seconds: float, detail: str) -> None:
        """Show that a stage has finished."""

    def node(self, name: str, mode: Mode) -> None:
        """Show the new mode of a node, such as broker-1 or zookeeper."""

    def note(self, text: str) -> None:
        """Show an event."""

    def messages(self, counts: Mapping[str, Any]) -> None:
        """Show the message counts so far. `counts` is a progress event from `lab.clients.Workload`."""

    def update(self, status: Status) -> None:
        """Show the current migration status."""

    def finish(self) -> None:
        """Show the completed report."""

    def close(self) -> None:
        """Stop updating the display, whether or not the final report was shown."""


class PlainView:
    """Prints a line for each event, with the elapsed seconds, and a status line every few seconds."""

    STATUS_INTERVAL_S = 5.0

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream
        self._begun = self._last_status = real_time.monotonic()
        self._counts: Mapping[str, Any] = {}
        self._report: Report

    def start(self, report: Report) -> None:
        """Print a one-line description of the migration, and start measuring the elapsed time."""
        self._report, self._begun = report, real_time.monotonic()
        self._print(report.headline)

    def _print(self, text: str) -> None:
        print(f"{real_time.monotonic() - self._begun:6.1f} s  {text}", file=self._stream, flush=True)

    def begin(self, stage: str) -> None:
        """Print the name of the migration stage that is starting."""
        self._print(f"── {stage}")

    def end(self, stage: str, seconds: float, detail: str) -> None:
        """Print the `detail` text of a finished migration stage, unless it is empty."""
        if detail:
            self._print(f"   {detail}")

    def node(self, name: str, mode: Mode) -> None:
        """Print the node's mode."""
        self._print(f"   {name}: {mode}")

    def note(self, text: str) -> None:
        """Print the text."""
        self._print(f"   {text}")

    def messages(self, counts: Mapping[str, Any]) -> None:
        """Store the workload's latest message counts, to print them in the next status line."""
        self._counts = counts

    def update(self, status: Status) -> None:
        """Print a status line, unless the last one is recent."""
        if real_time.monotonic() - self._last_status >= self.STATUS_INTERVAL_S:
            self._last_status = real_time.monotonic()
            self._print("   " + status_line(status, self._counts))

    def finish(self) -> None:
        """Print the report."""
        print(f"\n{self._report.to_text()}", file=self._stream, flush=True)

    def close(self) -> None:
        """Do nothing."""


def status_line(status: Status, counts: Mapping[str, Any]) -> str:
    """Format the migration's status and the workload's message counts as one line."""
    parts = [f"state {status.state}", f"{len(status.registered)} registered"]
    if status.copied_records is not None:
        parts.append(f"{status.copied_records} records copied")
    if status.lag is not None:
        parts.append(f"{status.zookeeper_writes} ZooKeeper writes, lag {status.lag}")
    if counts:
        parts.append(f"{counts['acked']} messages acknowledged, {counts['received']} received")
    return ", ".join(parts)


def make_view(*, json: bool, svg: Path | None) -> View:
    """Return a migration's progress view: a live dashboard on a terminal, and otherwise plain lines.

    With `json`, the view writes to stderr. With `svg`, the dashboard is always used, and its final screen is saved to
    that path. The dashboard needs the package rich. If that is missing, `svg` raises MissingExtraError, and a terminal
    falls back to plain lines with a hint.
    """
    stream = sys.stderr if json else sys.stdout
    if svg is None and not stream.isatty():
        return PlainView(stream)
    try:
        require_extra("rich", "lab", "the live dashboard" if svg is None else "--svg")
    except MissingExtraError as error:
        if svg is not None:
            raise
        print(f"Printing plain lines, because {error}", file=stream)
        return PlainView(stream)
    return Dashboard(stream, svg=svg)
