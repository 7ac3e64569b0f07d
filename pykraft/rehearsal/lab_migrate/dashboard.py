"""The live terminal view of a run: the cluster, a timeline of the stages, and the message rate. Needs rich."""

import io
import math
import re
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from statistics import median
from typing import Any, TextIO

from rich.console import Console, Group, RenderableType
from rich.live import Live
from rich.padding import Padding
from rich.table import Table
from rich.terminal_theme import TerminalTheme
from rich.text import Text

from pykraft.common import real_time
from pykraft.common.terminal import escaped, one_line, unguarded
from pykraft.lab.nodes import Mode
from pykraft.rehearsal.lab_migrate.report import Check, Report
from pykraft.rehearsal.lab_migrate.watch import Status

WIDTH_MAX = 98
MARGIN = 2
NAME_WIDTH = 31
SECONDS_WIDTH = 7
ARROW_WIDTH = 3
NOTES_SHOWN_MAX = 5
DUAL_WRITE = "DUAL_WRITE"
RATE_BARS = " ▁▂▃▄▅▆▇█"

MODE_STYLES = {
    Mode.ZOOKEEPER: "yellow",
    Mode.MIGRATION: "cyan",
    Mode.KRAFT: "green",
    Mode.RESTARTING: "dim",
    Mode.KILLED: "bold red",
    Mode.STOPPED: "dim",
}

# The SVG loads no web font, and uses one that is installed on the viewer's machine.
SVG_FONTS = "ui-monospace, SFMono-Regular, Menlo, Consolas, 'DejaVu Sans Mono', monospace"
SVG_THEME = TerminalTheme(
    (22, 27, 34),
    (201, 209, 217),
    [
        (72, 79, 88),
        (255, 123, 114),
        (86, 211, 100),
        (227, 179, 65),
        (121, 192, 255),
        (210, 168, 255),
        (86, 212, 221),
        (201, 209, 217),
    ],
)


@dataclass(slots=True)
class _Stage:
    name: str
    begun_s: float
    ended_s: float | None = None
    detail: str = ""
    has_failure: bool = False


class Dashboard:
    """A `View` that is redrawn as the run proceeds, and stays on the screen afterwards."""

    def __init__(
        self, stream: TextIO, *, svg: Path | None = None, clock: Callable[[], float] = real_time.monotonic
    ) -> None:
        """Create a dashboard that draws on `stream`. If `svg` is given, the final screen is saved to that path."""
        self._svg, self._clock = svg, clock
        self._begun = clock()
        self._report: Report
        self._is_finished = False
        self._stages: list[_Stage] = []
        self._modes: dict[str, Mode] = {}
        self._notes: deque[str] = deque(maxlen=NOTES_SHOWN_MAX)
        self._status = Status()
        self._counts: Mapping[str, Any] = {}
        self._received: list[tuple[float, int]] = []
        self._console = Console(file=unguarded(stream))
        self._live: Live | None = None

    @property
    def _elapsed_s(self) -> float:
        return self._clock() - self._begun

    def start(self, report: Report) -> None:
        """Start drawing."""
        self._report, self._begun = report, self._clock()
        self._live = Live(
            get_renderable=lambda: self._draw(self._console.width), console=self._console, refresh_per_second=4
        )
        self._live.start()

    def begin(self, stage: str) -> None:
        """Add a row for the stage to the timeline."""
        self._stages.append(_Stage(stage, self._elapsed_s))

    def end(self, stage: str, seconds: float, detail: str) -> None:
        """Mark the latest stage in the timeline as finished."""
        self._stages[-1].ended_s, self._stages[-1].detail = self._elapsed_s, detail

    def node(self, name: str, mode: Mode) -> None:
        """Show a node's new mode. If the node was killed, the current stage turns red."""
        self._modes[name] = mode
        self._stages[-1].has_failure |= mode is Mode.KILLED

    def note(self, text: str) -> None:
        """Add a note to the list of recent events."""
        self._notes.append(f"{self._elapsed_s:6.1f} s  {one_line(text)}")

    def messages(self, counts: Mapping[str, Any]) -> None:
        """Record the latest message counts for the throughput chart."""
        self._counts = counts
        self._received.append((self._elapsed_s, counts["received"]))

    def update(self, status: Status) -> None:
        """Show the current migration status."""
        self._status = status

    def finish(self) -> None:
        """Draw the final dashboard with the checks, print the results below it, and save the SVG if requested."""
        self._is_finished = True
        self.close()
        report = self._report
        below = "\n".join(report.figures()) if report.passed else report.to_text()
        self._console.print(
            escaped(below.encode(errors="replace")).decode(), markup=False, highlight=False, soft_wrap=True
        )
        if self._svg is not None:
            self._svg.write_text(self.to_svg())

    def close(self) -> None:
        """Draw the dashboard a last time, and stop refreshing it."""
        if self._live is not None:
            self._live.stop()

    def to_svg(self) -> str:
        """Return the current dashboard as a self-contained SVG picture."""
        console = Console(
            file=io.StringIO(), record=True, width=WIDTH_MAX, force_terminal=True, color_system="truecolor"
        )
        console.print(self._draw(WIDTH_MAX))
        svg = console.export_svg(title="", theme=SVG_THEME)
        svg = re.sub(r"@font-face {.*?}\s*", "", svg, flags=re.DOTALL).replace("Fira Code, monospace", SVG_FONTS)
        # Fonts differ in width: each piece of text is stretched to its place, so that bars have no gaps.
        return svg.replace("textLength=", 'lengthAdjust="spacingAndGlyphs" textLength=')

    def _draw(self, width: int) -> RenderableType:
        inner = min(width, WIDTH_MAX) - 2 * MARGIN
        report = self._report
        parts: list[RenderableType] = [Text(report.headline, "bold")]
        parts += [Text(f"without {what}: {reason}", "dim") for what, reason in report.left_out.items()]
        parts += [
            Text(),
            self._draw_cluster(inner),
            Text(),
            self._draw_timeline(max(1, inner - NAME_WIDTH - SECONDS_WIDTH - 2)),
            Text(),
        ]
        if self._is_finished:
            parts += [_draw_check(check) for check in report.checks]
            parts += [Text(), Text("passed", "bold green") if report.passed else Text("NOT passed", "bold red")]
        else:
            parts += [Text(note, "dim", no_wrap=True, overflow="ellipsis") for note in self._notes]
        return Padding(Group(*parts), (0, MARGIN))

    def _draw_cluster(self, width: int) -> RenderableType:
        """Draw ZooKeeper, the controller and the brokers, with arrows for the flow of metadata."""
        has_zookeeper = self._modes.get("zookeeper") is not Mode.STOPPED
        leads = self._status.state == DUAL_WRITE
        if not has_zookeeper:
            zookeeper, zookeeper_style = "stopped", "dim"
        elif leads:
            zookeeper = f"receives every change\n{self._status.zookeeper_writes} writes, lag {self._status.lag}"
            zookeeper_style = "yellow"
        else:
            zookeeper, zookeeper_style = "holds the metadata", "green"
        # The migration state is not polled after ZooKeeper has stopped.
        controller = f"{'leads the cluster' if leads else 'waits'}\n{self._status.state if has_zookeeper else ''}"
        grid = Table.grid(padding=(0, 1))
        box_width = (width - 2 * ARROW_WIDTH - 4) // 3
        for column_width in (box_width, ARROW_WIDTH, box_width, ARROW_WIDTH, box_width):
            grid.add_column(width=column_width)
        grid.add_row(
            _box(box_width, "ZooKeeper", Text(zookeeper), zookeeper_style),
            Text("\n◄──" if leads and has_zookeeper else "", "green"),
            _box(box_width, self._report.controller_name, Text(controller), "green" if leads else "dim"),
            Text("\n──►" if leads else "", "green"),
            _box(box_width, "Kafka brokers", self._draw_brokers(), "blue"),
        )
        return grid

    def _draw_brokers(self) -> Text:
        """Return a line for each broker mode, with the ids of the brokers in that mode."""
        by_mode: dict[Mode, list[str]] = {}
        for name, mode in self._modes.items():
            kind, _, number = name.partition("-")
            if kind == "broker":
                by_mode.setdefault(mode, []).append(number)
        lines = [Text(f"{' '.join(numbers)}  {mode}", MODE_STYLES[mode]) for mode, numbers in by_mode.items()]
        return Text("\n").join(lines)

    def _draw_timeline(self, width: int) -> RenderableType:
        """Draw the stages as bars, and the message throughput below them. The run so far spans `width` columns."""
        now_s = self._elapsed_s
        column_s = max(now_s, 1.0) / width
        grid = Table.grid(padding=(0, 1))
        grid.add_column(width=NAME_WIDTH)
        grid.add_column(width=width)
        grid.add_column(width=SECONDS_WIDTH, justify="right")
        for stage in self._stages:
            ended_s = now_s if stage.ended_s is None else stage.ended_s
            mark, style = "✓ ", "green"
            if stage.ended_s is None:
                mark, style = ("✗ ", "red") if self._is_finished else ("▸ ", "yellow")
            first = min(int(stage.begun_s / column_s), width - 1)
            last = max(first + 1, round(ended_s / column_s))
            grid.add_row(
                Text.assemble((mark, style), stage.name),
                _bar(first, last, width, "red" if stage.has_failure else style, stage.detail),
                Text(f"{ended_s - stage.begun_s:.1f} s", "dim"),
            )
        if self._received:
            until = [self._received_until(column * column_s) for column in range(width + 1)]
            counts = [after - before for before, after in pairwise(until)]
            usual = median([count for count in counts if count] or [1])
            bars = "".join(RATE_BARS[min(8, math.ceil(8 * count / usual))] for count in counts)
            grid.add_row(Text("  messages received"), Text(bars, "blue"), Text(f"{self._counts['received']:,}", "dim"))
        return grid

    def _received_until(self, moment_s: float) -> float:
        """Return the number of messages received by a given time, interpolated between two samples."""
        after = bisect_left(self._received, (moment_s, 0))
        if after == 0:
            return 0
        if after == len(self._received):
            return self._received[-1][1]
        (from_s, low), (to_s, high) = self._received[after - 1 : after + 1]
        return low + (high - low) * (moment_s - from_s) / (to_s - from_s)


def _box(width: int, title: str, content: Text, style: str) -> RenderableType:
    """Draw a cluster component as its title, a horizontal line in the colour `style`, and its content."""
    return Group(Text(title, "bold"), Text("━" * width, style), content)


def _bar(first: int, last: int, width: int, style: str, detail: str) -> Text:
    """Draw a bar from column `first` to `last`, with the detail text on whichever side has room."""
    line = Text("━" * (last - first), style)
    if len(detail) < width - last:
        return Text.assemble(" " * first, line, " ", (detail, "dim"))
    if len(detail) < first:
        return Text.assemble((f"{detail:>{first - 1}} ", "dim"), line)
    return Text.assemble(" " * first, line)


def _draw_check(check: Check) -> Text:
    mark = Text("✓ ", "green") if check.passed else Text("✗ ", "bold red")
    return Text.assemble(mark, check.name, (f"  {one_line(check.detail)}", "dim"))
