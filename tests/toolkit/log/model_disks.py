"""Simulates damage, retention, compaction and Kafka's log loading on the model brokers' files.

It is independent of the code of `log recover`.
"""

import re
import shutil
import time
from functools import cache, partial
from pathlib import Path

from pykraft.core.log.batch import encode_batch
from pykraft.protocol.uuids import uuid_from_text
from tests.toolkit.log.disks import write_epochs, write_offsets, write_segment
from tests.toolkit.log.model_cluster import Replica, is_old

_VALUE = re.compile(rb"<(\d+) (\d+) (-?\d+)>")
_NOW_MS = int(time.time() * 1000)


def timestamp_of(message):
    return _NOW_MS - 8 * 86_400_000 * is_old(message)


@cache
def batch_of(offset, epoch, serial):
    value = b"<%d %d %d>" % (offset, epoch, serial)
    return encode_batch([value], base_offset=offset, leader_epoch=epoch, timestamp_ms=timestamp_of((epoch, serial)))


def _intact(data):
    found = (tuple(map(int, numbers)) for numbers in _VALUE.findall(data))
    return [numbers for numbers in found if batch_of(*numbers) in data]


def messages_in(files):
    """Map each intact message found anywhere in `files`, as (leader epoch, serial number), to its offset."""
    return {(epoch, serial): offset for file in files for offset, epoch, serial in _intact(file.read_bytes())}


def damage(draw, directory):
    """Damage a replica at random: delete, empty or truncate one of its files, or delete its first segments."""
    if not (files := sorted(directory.iterdir())):
        return
    file = draw.choice(files + sorted(directory.glob("*.log")))
    match draw.randrange(4):
        case 0:
            file.unlink()
        case 1:
            file.write_bytes(b"")
        case 2:
            file.write_bytes(file.read_bytes()[: draw.randrange(file.stat().st_size + 1)])
        case 3:
            _remove_segments_before(file)


def _remove_segments_before(file):
    for earlier in [*file.parent.iterdir()]:
        if earlier.stem.isdecimal() and earlier.stem < file.stem:
            earlier.unlink()


def remove_old_segments(directory, acknowledged, *, is_by_hand):
    """Remove a replica's first closed segments if their messages are all old and acknowledged.

    Return whether any were removed. With `is_by_hand`, the leader epoch checkpoint is not updated.
    """
    segments = sorted(directory.glob("*.log"))
    messages = load(directory).messages
    removable = {None, *filter(is_old, acknowledged)}
    starts = [file for file in segments[1:] if int(file.stem) <= len(messages)]
    starts = [file for file in starts if {*messages[: int(file.stem)]} <= removable]
    if not starts:
        return False
    _remove_segments_before(starts[-1])
    if not is_by_hand:
        _trim_epochs(directory, int(starts[-1].stem))
    return True


def _trim_epochs(directory, log_start):
    entries = map(str.split, (directory / "leader-epoch-checkpoint").read_text().splitlines()[2:])
    epoch_by_start = {max(int(start), log_start): epoch for epoch, start in entries}
    write_epochs(directory, [(epoch, start) for start, epoch in epoch_by_start.items()])


def _segment_with(directory, offset):
    return max(file for file in directory.glob("*.log") if int(file.stem) <= offset)


def remove_local_segments(directory, before):
    """Remove the segments that end before an offset, as tiered storage does. The log start offset stays."""
    _remove_segments_before(_segment_with(directory, before))


def apply_retention(directory, before):
    """Remove the segments that end before an offset, as a limit of time or size does."""
    delete_records(directory, int(_segment_with(directory, before).stem))


def delete_records(directory, before):
    """Simulate a DeleteRecords up to `before` that log-start-offset-checkpoint does not show yet."""
    remove_local_segments(directory, before)
    _trim_epochs(directory, before)


def compact(directory, before, is_superseded):
    """Compact the segments that end before the offset `before`, keeping their last batch as Kafka's cleaner does."""
    first_dirty = int(_segment_with(directory, before).stem)
    for file in sorted(directory.glob("*.log")):
        if int(file.stem) < first_dirty:
            batches = _intact(file.read_bytes())
            kept = [batch for batch in batches if batch[0] == first_dirty - 1 or not is_superseded(batch[0])]
            write_segment(directory, int(file.stem), [batch_of(*batch) for batch in kept])
            file.with_suffix(".index").write_bytes(b"")  # The segment is too small for an index entry.
    _checkpoint_cleaning(directory, first_dirty)


def _checkpoint_cleaning(directory, first_dirty):
    checkpoint = directory.parent / "cleaner-offset-checkpoint"
    rows = map(str.split, checkpoint.read_text().splitlines()[2:]) if checkpoint.exists() else []
    offsets = {(topic, number): offset for topic, number, offset in rows}
    write_offsets(checkpoint, offsets | {tuple(directory.name.split("-")): first_dirty})


def _renames(directory, base, old, new):
    """Return the steps that rename a segment's files, in Kafka's order."""
    files = [directory / f"{base:020}.{kind}" for kind in ("log", "index", "timeindex")]
    return [partial(_rename, Path(f"{file}{old}"), Path(f"{file}{new}")) for file in files]


def _rename(file, target):
    if file.exists():
        file.rename(target)


def _write_cleaned(directory, base, data):
    (directory / f"{base:020}.log.cleaned").write_bytes(data)
    (directory / f"{base:020}.index.cleaned").write_bytes(b"")


def _take_some(draw, steps, *, may_crash):
    for step in steps[: draw.randint(0, len(steps))] if may_crash else steps:
        step()


def compact_in_groups(draw, directory, before, is_superseded, *, may_crash):
    """Compact and merge the segments that end before the offset `before`, with the file operations of Kafka's cleaner.

    With `may_crash`, the operations may stop at a random point.
    """
    first_dirty = int(_segment_with(directory, before).stem)
    files = [file for file in sorted(directory.glob("*.log")) if int(file.stem) < first_dirty]
    steps = []
    while files:
        size = draw.choice((1, 1, 2))
        group, files = files[:size], files[size:]
        batches = [batch for file in group for batch in _intact(file.read_bytes())]
        kept = b"".join(batch_of(*each) for each in batches if each[0] == first_dirty - 1 or not is_superseded(each[0]))
        base = int(group[0].stem)
        steps += [partial(_write_cleaned, directory, base, data) for data in (kept[:30], kept)]
        steps += _renames(directory, base, ".cleaned", ".swap")
        steps += [step for file in group for step in _renames(directory, int(file.stem), "", ".deleted")]
        steps += _renames(directory, base, ".swap", "")
    _take_some(draw, [*steps, partial(_checkpoint_cleaning, directory, first_dirty)], may_crash=may_crash)
    if not may_crash:
        _remove_renamed(directory)


def expire_in_steps(draw, directory, before, *, may_crash):
    """Remove the segments that end before the offset `before`, with the file operations of Kafka's retention.

    With `may_crash`, the operations may stop at a random point.
    """
    start = int(_segment_with(directory, before).stem)
    bases = [int(file.stem) for file in sorted(directory.glob("*.log")) if int(file.stem) < start]
    steps = [step for base in bases for step in _renames(directory, base, "", ".deleted")]
    steps += [partial(_trim_epochs, directory, start), partial(_remove_renamed, directory)]
    _take_some(draw, steps, may_crash=may_crash)


def _remove_renamed(directory):
    for file in directory.glob("*.deleted"):
        file.unlink()


def damage_visibly(draw, directory):
    """Damage a replica in a detectable way that neither Kafka nor a crash could cause.

    Return the kind of damage, or None if no segment is suitable or a compaction or deletion is unfinished.
    """
    *closed, _ = sorted(directory.glob("*.log"))
    is_clean = (directory.parent / ".kafka_cleanshutdown").exists()
    unflushed = max(int(file.stem) for file in directory.glob("*.log") if int(file.stem) <= _recovery_point(directory))
    filled = [file for file in closed if file.stat().st_size and (is_clean or int(file.stem) < unflushed)]
    if not filled or any(file.suffix in (".swap", ".cleaned", ".deleted") for file in directory.iterdir()):
        return None
    file = draw.choice(filled)
    kind = draw.choice(("cut", "removed", "no epochs"))
    if kind == "cut":
        batches = [batch_of(*each) for each in _intact(file.read_bytes())]
        at = draw.randrange(len(batches))
        file.write_bytes(b"".join(batches[:at]) + batches[at][: draw.randrange(1, len(batches[at]))])
    elif kind == "removed":
        file.unlink()
    else:
        _remove_segments_before(file.with_stem(f"{int(file.stem) + 1:020}"))
        (directory / "leader-epoch-checkpoint").unlink()
    return kind


def _recovery_point(directory):
    """Return a replica's checkpointed recovery point or, as in Kafka, its first segment's base offset if higher."""
    return max(_checkpoint(directory, "recovery-point"), int(min(directory.glob("*.log")).stem))


def partial_copy(draw, data, target):
    """Copy a data directory, leaving some replicas incomplete. Return the names of the incomplete replicas."""
    shutil.copytree(data, target)
    if draw.random() < 0.4:  # As if only the files that were written last had been copied.
        last = {file.parent.name: file for file in sorted(target.glob("?-*/*.log")) if file.stat().st_size}
        for file in last.values():
            _remove_segments_before(file)
        return {name for name, file in last.items() if int(file.stem)}
    incomplete = [directory for directory in sorted(target.glob("?-*")) if draw.random() < 0.4]
    for directory in incomplete:
        if draw.random() < 0.15:
            shutil.rmtree(directory)
        else:
            damage(draw, directory)
    return {directory.name for directory in incomplete}


def _checkpoint(directory, kind):
    topic, number = directory.name.partition(".")[0].split("-")
    found = re.search(rf"\n{topic} {number} (\d+)", (directory.parent / f"{kind}-offset-checkpoint").read_text())
    return int(found[1]) if found else 0


def hides_who_removed_its_beginning(directory):
    epochs = directory / "leader-epoch-checkpoint"
    return not (directory / f"{0:020}.log").exists() and not (epochs.exists() and epochs.read_bytes())


def key_of(directory):
    """Return (topic id, partition number) for a partition directory, or None if it records no topic id."""
    file = directory / "partition.metadata"
    found = file.exists() and re.search(r"topic_id: (\S{22})", file.read_text())
    return (uuid_from_text(found[1]), int(directory.name[2])) if found else None


def _with_swaps_completed(directory):
    """Return the segment files by base offset, as Kafka would load them after an interrupted compaction.

    A `.swap` file replaces the segments that it covers, unless a `.cleaned` file remains.
    """
    segments = {int(file.stem): file for file in directory.glob("*.log")}
    for swap in [] if any(directory.glob("*.cleaned")) else directory.glob("*.log.swap"):
        base = int(swap.name[:20])
        end = max([base, *(offset + 1 for offset, _, _ in _intact(swap.read_bytes()))])
        segments = {other: file for other, file in segments.items() if not base <= other < end} | {base: swap}
    return dict(sorted(segments.items()))


def load(directory):
    """Load a replica from its directory as Kafka would at startup, with None for each missing message."""
    is_clean = (directory.parent / ".kafka_cleanshutdown").exists()
    segments = _with_swaps_completed(directory)
    unflushed = max((base for base in segments if base <= _checkpoint(directory, "recovery-point")), default=0)
    messages = []
    for base, file in segments.items():
        messages += [None] * (base - len(messages))
        data = file.read_bytes()
        for offset, epoch, serial in _intact(data):
            if data.startswith(batch := batch_of(offset, epoch, serial)):
                messages += [*[None] * (offset - len(messages)), (epoch, serial)]
                data = data.removeprefix(batch)
        if data and not is_clean and base >= unflushed and file.with_suffix(".index").exists():
            break
    start = max(_checkpoint(directory, "log-start"), min(segments, default=0))
    return Replica(directory.name[0], [None] * start + messages[start:], start)
