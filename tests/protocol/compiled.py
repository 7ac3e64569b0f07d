"""The codec's compiled code, with runs or without."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from unittest import mock

from pykraft.protocol import record_frame
from pykraft.protocol.codec import cache, compiler

# Where the codec keeps what it has compiled, and what these tests have compiled there, with runs and without.
_KEPT: Final[tuple[dict[Any, Any], ...]] = (
    cache.decoders,
    cache.encoders,
    cache.prefix_decoders,
    record_frame._known,
)
_compiled: Final[dict[bool, list[dict[Any, Any]]]] = {}


@contextmanager
def compiled(*, runs: bool) -> Iterator[None]:
    """Inside, messages are read and written by code that was compiled with `compiler.RUNS` as told."""
    before = _exchange(_compiled.get(runs, [{} for _ in _KEPT]))
    try:
        with mock.patch.object(compiler, "RUNS", runs):
            yield
    finally:
        _compiled[runs] = _exchange(before)


def _exchange(contents: list[dict[Any, Any]]) -> list[dict[Any, Any]]:
    """Put other code into the codec's places; gives what was there."""
    before = [dict(kept) for kept in _KEPT]
    for kept, content in zip(_KEPT, contents, strict=True):
        kept.clear()
        kept.update(content)
    return before
