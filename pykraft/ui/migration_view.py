"""Renders the migration tab: the stages and the next step, ZooKeeper's lag, and its differences from the log."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.image.metadata_image import MetadataImage
from pykraft.log_tools.formatting import clock
from pykraft.migration_tools.status import StageName, StageState, StageStatus, StatusFacts, stages, verdict
from pykraft.ui.elements import Element, Node, e, shortened, with_code
from pykraft.ui.live_state import Lag, LiveState, ZooKeeperView
from pykraft.ui.tracks import Election

DATA_MAX: Final = 400
"""The maximum number of characters shown of a znode's data."""
EXPLANATION_MAX: Final = 1_000
CHART_WIDTH: Final = 600
CHART_HEIGHT: Final = 60
_VERDICTS: Final = {
    "complete": "The migration is complete",
    "blocked": "The migration is blocked",
    "on track": "The migration is on track",
    "unknown": "ZooKeeper's state is unknown",
}
_TONES: Final = {StageState.BLOCKED: "bad", StageState.WAITING: "warn", StageState.UNKNOWN: "quiet"}


def migration(image: MetadataImage, elections: Sequence[Election], present: LiveState | None) -> Iterator[Node]:
    """Render the migration tab. `present` is the controller's live state; None for a past offset or a stored log."""
    found = _stages(image, elections, present)
    yield e("p", _VERDICTS[verdict(found)], class_="verdict")
    yield e("ol", *map(_stage, found), class_="stages")
    if present is None:
        return
    if len(present.lags) > 1:
        yield e("h3", "ZooKeeper's lag behind the log, in records")
        yield _curve(present.lags)
    if present.zookeeper is not None:
        yield from _compared(present.zookeeper)


def _stages(image: MetadataImage, elections: Sequence[Election], present: LiveState | None) -> list[StageStatus]:
    quorum = None if present is None else present.quorum
    zookeeper = None if present is None or present.zookeeper is None else present.zookeeper.facts
    if quorum is not None:
        voters = {
            each.replica_id: max(0, quorum.high_watermark - each.log_end_offset) for each in quorum.current_voters
        }
        unwritten = present.lags[-1].records if present is not None and present.lags else 0
        return stages(
            StatusFacts(
                image=image,
                leader_id=quorum.leader_id,
                leader_epoch=quorum.leader_epoch,
                voters=voters,
                zookeeper=zookeeper,
                unwritten=unwritten,
            )
        )
    # The log lists the voters, but not their lag.
    message = elections[-1].message if elections else None
    voters = {} if message is None else {voter.voter_id: 0 for voter in message.voters}
    facts = StatusFacts(image=image, leader_id=-1 if message is None else message.leader_id, voters=voters)
    return [stage for stage in stages(facts) if stage.stage is not StageName.QUORUM]


def _stage(stage: StageStatus) -> Element:
    lines = [
        e("li", e("code", text.strip())) if text.startswith(" ") else e("li", *with_code(text)) for text in stage.steps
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


def _compared(view: ZooKeeperView) -> Iterator[Node]:
    yield e("h3", "ZooKeeper compared with the log ", e("small", f"{view.differences:,}") if view.differences else None)
    if view.problem:
        yield e("p", view.problem, class_="bad")
        return
    if not view.differences:
        yield e("p", "No differences.", class_="quiet")
        return
    for explanation in view.explanations:
        yield e("p", e("bdi", shortened(explanation, EXPLANATION_MAX)), class_="bad")
    if view.znodes:
        head = e("thead", e("tr", *(e("th", title, scope="col") for title in ("Znode", "In ZooKeeper", "In the log"))))
        rows = [e("tr", _cell(each.path), _cell(each.stored), _cell(each.wanted)) for each in view.znodes]
        yield e("div", e("table", head, e("tbody", *rows), class_="list znodes"), class_="wide")
    if view.differences > len(view.znodes) + len(view.explanations):
        yield e("p", "Only the first differences are shown; `pykraft zk diff` prints all.", class_="more")


def _cell(text: str | None) -> Element:
    return e("td", "none" if text is None else e("bdi", shortened(text, DATA_MAX)))
