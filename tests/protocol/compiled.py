"""Switches the codec's optimization for runs (consecutive array elements of equal shape) on or off."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final
from unittest import mock

from pykraft.protocol import record_frame
from pykraft.protocol.codec import cache, compiler

# The codec's caches of compiled functions. `_compiled` saves their contents for each value of `runs`.
_KEPT: Final[tuple[dict[Any, Any], ...]] = (
    cache.decoders,
    cache.encoders,
    cache.prefix_decoders,
    record_frame._known,
)
_compiled: Final[dict[bool, list[dict[Any, Any]]]] = {}


@contextmanager
def compiled(*, runs: bool) -> Iterator[None]:
    """Within the block, use codec functions compiled with `compiler.RUNS` set to `runs`."""
    before = _exchange(_compiled.get(runs, [{} for _ in _KEPT]))
    try:
        with mock.patch.object(compiler, "RUNS", runs):
            yield
    finally:
        _compiled[runs] = _exchange(before)


def _exchange(contents: list[dict[Any, Any]]) -> list[dict[Any, Any]]:
    """Replace the contents of the codec's caches, and return their previous contents."""
    before = [dict(kept) for kept in _KEPT]
    for kept, content in zip(_KEPT, contents, strict=True):
        kept.clear()
        kept.update(content)
    return before
