"""Decides what to do with the files in a log's directory that have records, but not the names that Kafka gave them."""

from collections.abc import Iterable, Mapping
from pathlib import Path

from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.files.seek import first_batch, last_batch


def with_renamed(named: Mapping[int, Path], renamed: Iterable[Path]) -> tuple[dict[int, Path], list[Path]]:
    """Return the segments by base offset, and the renamed files that may have records which those segments lack.

    A renamed segment is read if it fills a gap or continues the log at either end. One that is only a second copy, or
    a backup of records that the log has replaced or deleted since, is left out with a warning. Raises OSError.
    """
    segments, unfit, spans = dict(named), list[Path](), dict[Path, range]()
    for path in renamed:
        if (first := first_batch(path)) is None:
            unfit.append(path)
        else:
            spans[path] = range(first.base_offset, _end(path)[1])
    start = min(named, default=0)
    # From the first named segment outwards, since an older one must end where the next begins. Longer copies first.
    for path, span in sorted(spans.items(), key=lambda pair: (abs(pair[1].start - start), -len(pair[1]))):
        base = span.start
        before = max((each for each in segments if each <= base), default=None)
        if before is None:
            is_read = not segments or span.stop == min(segments)
        else:
            is_read = before < base and _end(segments[before])[1] <= base
        if is_read:
            segments[base] = path
        elif _end(path) > max(map(_end, segments.values())):
            unfit.append(path)
        else:
            warn_once(f"{path} is left out, as a copy or a backup of a segment")
    return segments, unfit


def _end(segment: Path) -> tuple[int, int]:
    """Return the leader epoch of a segment's last intact batch, and the offset after that batch."""
    found = last_batch(segment)
    return (0, 0) if found is None else (found[1].leader_epoch, found[1].next_offset)
