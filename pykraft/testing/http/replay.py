"""The HTTP routes of `pykraft log serve` that advance the replay of a recorded metadata log."""

from typing import Annotated, Any, Final, TypedDict

import msgspec

from pykraft.testing.http.routes import Arguments, Int32, Routes, Seconds, about
from pykraft.testing.replays.replay_handle import WAIT_TIMEOUT_S, Replay
from pykraft.toolkit.log.timeline.changes import Change

REPLAY: Final = Routes("Replay of pykraft log serve")


class Position(TypedDict):
    """The replay's current offset and final offset."""

    offset: Annotated[int, about("the last offset that is released", 75)]
    last_offset: Annotated[int, about("the offset with which the replay ends", 434)]


class Progress(Position):
    """The replay's position, and the metadata changes that the request has made visible to brokers."""

    changes: Annotated[
        list[dict[str, Any]], about("as `log history --json` prints them", [{"kind": "broker-fenced", "offset": 75}])
    ]


class Subject(msgspec.Struct, forbid_unknown_fields=True):
    """Selects the metadata change at which to stop: the first that matches all given fields."""

    topic: str | None = None
    partition: Int32 | None = None
    broker: Int32 | None = None
    config: str | None = None
    kind: str | None = None


class Step(Arguments):
    wait_for: Annotated[Int32 | tuple[Int32, ...], about("the ids of brokers that must have applied the records")] = ()
    wait_s: Annotated[Seconds, about("wait this long for those brokers")] = WAIT_TIMEOUT_S


class Advance(Step):
    until: Annotated[
        int | str | Subject | None,
        about("an offset, a time, or an object that selects a change by topic, partition, broker, config and kind"),
    ] = None
    topic: Annotated[str | None, about("stop at the first change of this topic")] = None
    partition: Annotated[Int32 | None, about("stop at the first change of this partition of the topic")] = None
    broker: Annotated[Int32 | None, about("stop at the first change of this broker")] = None
    config: Annotated[str | None, about("stop at the first change of this config")] = None
    kind: Annotated[str | None, about("stop at the first change of this kind, such as `broker-fenced`")] = None
    pace: Annotated[float | None, about("a multiple of the recorded speed; default: at once")] = None


@REPLAY.add("GET /replay")
def describe_replay(replay: Replay, arguments: Arguments) -> Position:
    """Return the replay's position. `offset` is the last offset that brokers can fetch."""
    return {"offset": replay.offset, "last_offset": replay.last_offset}


@REPLAY.add("POST /replay/step")
def step_replay(replay: Replay, arguments: Step) -> Progress:
    """Advance the replay through the next batch or transaction that changes the metadata."""
    return _progress(replay, replay.step(wait_for=arguments.wait_for, timeout_s=arguments.wait_s))


@REPLAY.add("POST /replay/advance", example={"topic": "orders"})
def advance_replay(replay: Replay, arguments: Advance) -> Progress:
    """Advance the replay through `until` or the first change that matches the filters; by default to the end."""
    until = msgspec.structs.asdict(arguments.until) if isinstance(arguments.until, Subject) else arguments.until
    pace = float("inf") if arguments.pace is None else arguments.pace
    subject = {name: value for name in Subject.__struct_fields__ if (value := getattr(arguments, name)) is not None}
    changes = replay.play(pace, until, wait_for=arguments.wait_for, timeout_s=arguments.wait_s, **subject)
    return _progress(replay, changes)


def _progress(replay: Replay, changes: list[Change]) -> Progress:
    return {"offset": replay.offset, "last_offset": replay.last_offset, "changes": msgspec.to_builtins(changes)}
