"""Minimizes a request sequence while the response to its last request still differs from the expected one."""

from collections.abc import Callable, Iterator, Sequence

from msgspec.structs import replace

from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.generator.episodes import SentRequest
from pykraft.conformance.endpoint.messages import ApiStruct, FieldValue, fields_of
from pykraft.conformance.endpoint.playback import is_rejected
from pykraft.protocol.api import ApiKey


def shrunk(steps: Sequence[SentRequest], shows: Callable[[Sequence[SentRequest]], bool]) -> Sequence[SentRequest]:
    """Minimize a request sequence: remove requests and list entries for as long as `shows` stays true."""
    changing = [each for each in steps[:-1] if APIS[ApiKey(each.request.API_KEY)].changes and not is_rejected(each)]
    for before in [], steps[:1], changing:
        if len(before) < len(steps) - 1 and shows(shorter := [*before, steps[-1]]):
            steps = shorter
            break
    steps = _with_fewer_steps(steps, shows)
    for at in reversed(range(len(steps))):
        while True:
            requests = _smaller(steps[at].request, steps[at].version)
            trials = ([*steps[:at], steps[at]._replace(request=each), *steps[at + 1 :]] for each in requests)
            if (smaller := next(filter(shows, trials), None)) is None:
                break
            steps = smaller
    return _with_fewer_steps(steps, shows)


def _with_fewer_steps(
    steps: Sequence[SentRequest], shows: Callable[[Sequence[SentRequest]], bool]
) -> Sequence[SentRequest]:
    size = max(1, len(steps) // 2)
    while size:
        end, before = len(steps) - 1, len(steps)
        while end > 0:
            if shows(shorter := [*steps[: max(0, end - size)], *steps[end:]]):
                steps = shorter
            end -= size
        size = 1 if size == 1 and len(steps) < before else size // 2
    return steps


def _smaller[StructT: ApiStruct](struct: StructT, version: int) -> Iterator[StructT]:
    """Yield copies of a request, each with entries removed from one of its arrays.

    No array is emptied, except the configs of a new topic.
    """
    for field in (each for each in fields_of(struct.__class__, version) if each.is_array):
        entries = getattr(struct, field.attr) or []
        are_new_topics_configs = field.attr == "configs" and hasattr(struct, "num_partitions")
        lists: list[list[FieldValue]] = [[]] if are_new_topics_configs and entries else []
        lists += [[each] for each in entries] * (len(entries) > 1)
        lists += [[*entries[:at], *entries[at + 1 :]] for at in range(len(entries))] * (len(entries) > 2)
        if field.struct:
            for at, entry in enumerate(entries):
                lists += [[*entries[:at], each, *entries[at + 1 :]] for each in _smaller(entry, version)]
        yield from (replace(struct, **{field.attr: each}) for each in lists)
