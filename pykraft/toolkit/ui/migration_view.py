"""Renders the migration tab: the stages and the next step, ZooKeeper's lag, and its differences from the log."""

from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.common.wording import counted
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.migration.progress.status import StageName, StageState, StageStatus, StatusFacts, stages, verdict
from pykraft.toolkit.ui.elements import Element, Node, e, shortened, with_code
from pykraft.toolkit.ui.live_state import Lag
from pykraft.toolkit.ui.live_status import COMPARED_MAX, Compared, Status
from pykraft.toolkit.ui.tracks import Election

DATA_MAX: Final = 400
"""The maximum number of characters shown of a znode's data."""
ZNODES_MAX: Final = 100
CURRENT_S: Final = 15
"""The age from which a status no longer counts as the present one."""
EXPLANATION_MAX: Final = 1_000
CHART_WIDTH: Final = 600
CHART_HEIGHT: Final = 60
_VERDICTS: Final = {
    "complete": "The migration is complete",
    "blocked": "The migration is blocked",
    "on track": "The migration is on track",
    "unknown": "The migration's status is unknown",
}
_TONES: Final = {StageState.BLOCKED: "bad", StageState.WAITING: "warn", StageState.UNKNOWN: "quiet"}


def recorded_migration(image: MetadataImage, elections: Sequence[Election]) -> Iterator[Node]:
    """Render the stages as far as the log alone shows them, for an earlier offset or a stored log."""
    message = elections[-1].message if elections else None
    voters = {} if message is None else {voter.voter_id: 0 for voter in message.voters}
    facts = StatusFacts(image=image, leader_id=-1 if message is None else message.leader_id, voters=voters)
    found = [stage for stage in stages(facts) if stage.stage is not StageName.QUORUM]  # The log has no voter's lag.
    result = verdict(found)
    yield e("p", _VERDICTS["unknown" if result == "on track" else result], class_="verdict")
    yield e("p", "This is from the metadata log alone, without the quorum and ZooKeeper.", class_="quiet")
    yield e("ol", *map(_stage, found), class_="stages")


def no_status(reason: str) -> Iterator[Node]:
    """Render the migration tab of a running controller whose status is not known."""
    yield e("p", _VERDICTS["unknown"], class_="verdict")
    yield e("p", e("bdi", reason), class_="quiet")


def live_migration(status: Status, lags: Sequence[Lag], now_ms: int, progress: str) -> Iterator[Node]:
    """Render the latest status of a running controller. `progress` is a notice of the read that is under way."""
    if status.problem:
        yield from no_status(f"It cannot be read: {shortened(status.problem, EXPLANATION_MAX)}")
        return
    if now_ms - status.time_ms > CURRENT_S * 1000:
        next_read = progress or "the next read is due soon"
        yield from no_status(f"The stages below are from {clock(status.time_ms)} UTC; {next_read}.")
    else:
        yield e("p", _VERDICTS[verdict(status.stages)], class_="verdict")
    yield e("ol", *map(_stage, status.stages), class_="stages")
    if len(lags) > 1 and status.compared is not None:
        yield e("h3", "ZooKeeper's lag behind the log, in records")
        yield _curve(lags)
    yield from _compared(status.compared)


def _stage(stage: StageStatus) -> Element:
    lines = [
        e("li", e("code", text.strip(), class_="setting")) if text.startswith(" ") else e("li", *with_code(text))
        for text in stage.steps
    ]
    steps = e("ul", *lines) if lines else None
    state = e("span", stage.state, class_=_TONES.get(stage.state))
    return e("li", e("b", stage.stage), state, e("div", e("p", e("bdi", *with_code(stage.detail))), steps))


def _curve(lags: Sequence[Lag]) -> Element:
    """Draw a chart of how far ZooKeeper has recently lagged behind the metadata log."""
    begun_ms, highest = lags[0].time_ms, max(lag.records for lag in lags)
    length_ms = max(1, lags[-1].time_ms - begun_ms)
    points = " ".join(
        f"{(lag.time_ms - begun_ms) * CHART_WIDTH / length_ms:.1f},"
        f"{CHART_HEIGHT * (1 - lag.records / max(1, highest)):.1f}"
        for lag in lags
    )
    drawn = e(
        "svg",
        e("path", d=f"M{points}"),
        viewBox=f"0 -2 {CHART_WIDTH} {CHART_HEIGHT + 4}",
        preserveAspectRatio="none",
        role="img",
        aria_label=f"now {lags[-1].records:,}, at most {highest:,}",
    )
    now = e("b", f"now {lags[-1].records:,}")
    times = e("small", f"{clock(begun_ms)} to {clock(lags[-1].time_ms)} UTC")
    return e(
        "figure",
        drawn if highest else None,
        e("figcaption", now, e("small", f"at most {highest:,}"), times),
        class_="curve",
    )


def _compared(view: Compared | None) -> Iterator[Node]:
    count = e("small", f"{view.differences:,}") if view is not None and view.differences else None
    yield e("h3", "ZooKeeper compared with the log ", count)
    if view is None:
        yield e("p", "Nothing was compared: ZooKeeper follows the log only during dual write.", class_="quiet")
        return
    if not view.differences:
        yield e("p", "No differences.", class_="quiet")
        return
    for explanation in view.explanations:
        yield e("p", e("bdi", shortened(explanation, EXPLANATION_MAX)), class_="bad")
    if view.znodes:
        head = e("thead", e("tr", *(e("th", title, scope="col") for title in ("Znode", "In ZooKeeper", "In the log"))))
        rows = [e("tr", _cell(each.path), _cell(each.stored), _cell(each.wanted)) for each in view.znodes[:ZNODES_MAX]]
        yield e("div", e("table", head, e("tbody", *rows), class_="list znodes"), class_="wide")
    left = {"znode": len(view.znodes) - ZNODES_MAX, "difference": view.differences - COMPARED_MAX}
    if texts := [counted(count, f"more {noun}") for noun, count in left.items() if count > 0]:
        yield e("p", f"Not shown: {' and '.join(texts)}.", *with_code("`pykraft zk diff` prints all."), class_="more")


def _cell(text: str | None) -> Element:
    return e("td", "none" if text is None else e("bdi", shortened(text, DATA_MAX)))
