"""Computes the log start offset under retention.ms and retention.bytes; no IO. Source: UnifiedLog.deleteOldSegments."""

from collections.abc import Iterator, Sequence

from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.broker.storage.segments import Segment


def retained_offset(log: SimulatedLog, config: LogConfig, now_ms: int) -> int:
    """Return the log start offset that results from applying the topic's retention at `now_ms`."""
    return _retained_offset(log, log.segments.all, config, now_ms)


def retained_offset_by_batch(log: SimulatedLog, config: LogConfig, now_ms: int) -> int:
    """Return the start offset after retention, treating each batch as a segment: the most that Kafka could delete."""
    return _retained_offset(log, list(batch_segments(log, log.start_offset, log.end_offset)), config, now_ms)


def batch_segments(log: SimulatedLog, offset: int, end_offset: int) -> Iterator[Segment]:
    """Yield a `Segment` for each batch from `offset` to `end_offset`, as if the log had rolled after every batch."""
    for each in log.headers(offset, end_offset):
        yield Segment.of(each.base_offset, [each], log.segments.all[log.segments.index(each.base_offset)])


def _retained_offset(log: SimulatedLog, segments: Sequence[Segment], config: LogConfig, now_ms: int) -> int:
    """Return the log start offset that results from applying retention.bytes and retention.ms to `segments`.

    Only whole segments below the high watermark are deleted. That can include the active segment.
    """
    ends = [*(each.base_offset for each in segments[1:]), log.end_offset]
    committed = sum(end <= log.high_watermark for end in ends) if segments else 0
    deleted = 0
    if config.retention_bytes >= 0:
        excess_bytes = sum(each.size_bytes for each in segments) - config.retention_bytes
        while deleted < committed and segments[deleted].size_bytes <= excess_bytes:
            excess_bytes -= segments[deleted].size_bytes
            deleted += 1
    if config.retention_ms >= 0:
        while deleted < committed and now_ms - segments[deleted].latest_ms > config.retention_ms:
            deleted += 1
    return max(log.start_offset, ends[deleted - 1]) if deleted else log.start_offset
