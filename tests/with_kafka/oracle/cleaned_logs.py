"""Generates the history of a log: writes, cleanings and truncations. CleanerOracle.java runs the same steps."""

import json
import subprocess
from pathlib import Path
from random import Random

from pykraft.broker.storage.compaction import compact, compact_now, due_offset
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import Marker, encode_marker, records_of, split_batches, stamped, with_crc
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.broker.storage.retention import retained_offset, retained_offset_by_batch
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import DEFAULT_RELEASE
from pykraft.core.log.batch import HEADER_SIZE, LOG_APPEND_TIME_ATTRIBUTE, batch_crc, read_header
from pykraft.lab import jars
from tests.client_libraries.raw_records import keyed_batch
from tests.support.jvm import quick_java

SOURCE = Path(__file__).with_name("CleanerOracle.java")
TIMEOUT_S = 280
STEPS = 70
EXPIRATION_MS = 5_000
"""The value of producer.id.expiration.ms that CleanerOracle.java gives Kafka's log."""


def described(batch):
    """Return (header, records) of a batch for comparison with Kafka.

    The header's length and CRC are checked and then zeroed, because they depend on the compression library.
    """
    header = read_header(batch)
    assert (header.size, header.crc) == (len(batch), batch_crc(batch, 0, len(batch)))
    return header._replace(batch_length=0, crc=0), records_of(header, batch)


class Producer:
    def __init__(self, producer_id, is_transactional):
        self.id, self.is_transactional, self.epoch, self.sequence = producer_id, is_transactional, 0, 0


class History:
    """A seeded random sequence of operations on a partition log, such as writes, cleanings and truncations.

    `lines` has the operations as commands for CleanerOracle.java, and `states` has pykraft's resulting log states. With
    `is_on_request`, pykraft uses its on-demand cleaning, which ignores segment boundaries. Kafka then rolls a segment
    after each batch to get the same result.
    """

    def __init__(self, seed):
        self.seed, self.lines, self.states = seed, [], []
        self.rng = rng = Random(seed)
        self.now_ms, self.leader_epoch = 1_700_000_000_000, 0
        self.is_on_request = rng.random() < 0.3
        self.is_compressed = rng.random() < 0.3
        self.deletes_records = not self.is_compressed and rng.random() < 0.15
        self.has_append_time = rng.random() < 0.15
        self.lacks_timestamps = not self.is_on_request and rng.random() < 0.15
        self.keys = [b"k%d" % each for each in range(rng.choice((2, 5, 20)))]
        self.producers = [Producer(each, rng.random() < 0.7) for each in range(rng.choice((0, 2, 4)))]
        configs = self._configs()
        defaults = {each.name: each.default for each in topic_configs(DEFAULT_RELEASE).values()}
        self.config = LogConfig.of(defaults | configs)
        self.lines += [f"time {self.now_ms}", " ".join(["open", *(f"{key} {each}" for key, each in configs.items())])]
        self.log = self._new_log()
        steps = {
            self._write: 12,
            self._end_transaction: 4,
            self._commit: 5,
            self._wait: 5,
            self._clean: 4,
            self._expire: 0.5,
            self._truncate: rng.choice((0, 1)),
            self._copy: rng.choice((0, 0.4)),
            self._delete: self.deletes_records,
        }
        for step in rng.choices(list(steps), list(steps.values()), k=STEPS):
            step()

    def _configs(self):
        rng = self.rng
        policy = rng.choice(["compact", "compact", "delete", "compact" if self.is_on_request else "compact,delete"])
        # Sizes differ for compressed batches, and Kafka also counts deleted records while their segment exists.
        by_size = not (self.is_compressed or self.deletes_records)
        configs = {
            "cleanup.policy": "compact" if self.deletes_records else policy,
            "segment.bytes": rng.choice((300, 600, 2000, 1 << 20)) if by_size else 1 << 20,
            "segment.ms": rng.choice((300, 1500, 10**6) if by_size else (300, 1500)),
            "retention.ms": rng.choice((-1, 1000, 4000)),
            "retention.bytes": rng.choice((-1, -1, 0, 500, 1500)) if by_size else -1,
            "delete.retention.ms": rng.choice((0, 500, 3000, 2**63 - 1)),
            "min.compaction.lag.ms": 0 if self.deletes_records else rng.choice((0, 0, 700)),
            "max.compaction.lag.ms": rng.choice((2**63 - 1, 2**63 - 1, 1000)) if by_size else 2**63 - 1,
            "min.cleanable.dirty.ratio": rng.choice((0, 0.3, 0.5, 0.9)) if by_size else 0,
        }
        return {key: str(value) for key, value in configs.items()}

    def _new_log(self):
        log = SimulatedLog(Storage(wall_time_ms=lambda: self.now_ms))
        log.segments.bytes_max, log.segments.span_ms = self.config.segment_bytes, self.config.segment_ms
        return log

    # -- steps ---------------------------------------------------------------------------------------------------

    def _append(self, batch):
        self.log.append(batch)
        self.lines += [f"append {batch.hex()}", *["roll"] * self.is_on_request]

    def _write(self):
        rng, producer = self.rng, self.rng.choice([None, *self.producers, *self.producers])
        segments = self.log.segments.all
        has_time = not (self.lacks_timestamps and segments and segments[-1].size_bytes and rng.random() < 0.5)
        records = [
            (
                None if rng.random() < 0.03 else rng.choice(self.keys),
                None if rng.random() < 0.2 else rng.randbytes(rng.randint(0, 12)),
                self.now_ms - rng.choice((0, 0, rng.randint(-200, 900))) if has_time else -1,
                [("h", rng.choice((None, b"x")))] * (rng.random() < 0.2),
            )
            for _ in range(rng.choice((1, 1, 2, 5)))
        ]
        batch = keyed_batch(
            records,
            producer=(producer.id, producer.epoch, producer.sequence) if producer else (-1, -1, -1),
            codec=rng.randrange(5) if self.is_compressed else 0,
            is_transactional=bool(producer and producer.is_transactional),
        )
        if producer:
            producer.sequence += len(records)
        if self.has_append_time:
            header = read_header(batch)
            attributes = header.attributes | LOG_APPEND_TIME_ATTRIBUTE
            batch = with_crc(header._replace(attributes=attributes, max_timestamp_ms=self.now_ms), batch[HEADER_SIZE:])
        self._append(stamped(batch, self.log.end_offset, self.leader_epoch))

    def _end_transaction(self):
        if producers := [each for each in self.producers if each.is_transactional]:
            producer = self.rng.choice(producers)
            if self.rng.random() < 0.3:
                producer.epoch, producer.sequence = producer.epoch + 1, 0
            marker = Marker(producer.id, producer.epoch, self.rng.random() < 0.5, self.leader_epoch)
            batch = encode_marker(marker, self.now_ms, is_append_time=self.has_append_time)
            self._append(stamped(batch, self.log.end_offset, self.leader_epoch))

    def _boundaries(self, offset, end_offset):
        return [offset, *(each.next_offset for each in self.log.headers(offset, end_offset))]

    def _commit(self):
        log = self.log
        offsets = self._boundaries(log.high_watermark, log.end_offset)
        log.high_watermark = offsets[-1] if self.rng.random() < 0.7 else self.rng.choice(offsets)
        self.lines.append(f"commit {log.high_watermark}")

    def _wait(self):
        self.now_ms += self.rng.choice((100, 500, 500, 1000, 3000))
        self.lines.append(f"time {self.now_ms}")

    def _clean(self):
        log, config, now_ms, suffix = self.log, self.config, self.now_ms, "_now" * self.is_on_request
        if config.is_compacted:
            self.lines.append(f"compact{suffix}")
            if self.is_on_request:
                list(compact_now(log, config, now_ms))
            elif (end_offset := due_offset(log, config, now_ms)) is not None:
                list(compact(log, config, end_offset, now_ms))
        if not self.deletes_records:
            self.lines.append(f"retain{suffix}")
            log.delete_before(
                (retained_offset_by_batch if self.is_on_request else retained_offset)(log, config, now_ms)
            )
        self._show()

    def _expire(self):
        self.log.producers.expire(self.now_ms - EXPIRATION_MS)
        self.lines.append("expire")
        self._show()

    def _truncate(self):
        """Truncate the log at a random batch boundary at or above the high watermark, if the log still starts at 0.

        After a truncation, Kafka reloads its producer state from a snapshot. That revives expired producers, and loses
        transactions that are unreplicated or began in a deleted segment. To keep the results comparable, the remaining
        batches are committed and producers are expired again.
        """
        log = self.log
        ends = [
            each.next_offset for each in log.headers(0, log.end_offset - 1) if each.next_offset >= log.high_watermark
        ]
        if ends and not log.start_offset:
            log.truncate(offset := self.rng.choice(ends))
            log.high_watermark = offset
            self.lines += [f"truncate {offset}", f"commit {offset}"]
            self.leader_epoch += 1
            self._expire()

    def _delete(self):
        """Advance the log start offset at random, unless that deletes aborted records or part of a transaction.

        Kafka would differ from pykraft in those cases. Its cleaner still sees the deleted records while their segment
        exists, treats them as committed, and keeps the transaction marker.
        """
        log, ended = self.log, self.log.producers.transactions._ended
        offset = self.rng.choice(self._boundaries(log.start_offset, log.last_stable_offset))
        if any(each.first_offset < offset and (each.is_aborted or offset <= each.marker_offset) for each in ended):
            return
        log.delete_before(offset)
        self.lines.append(f"delete {offset}")
        self._show()

    def _copy(self):
        """Replace the log with the copy that a new follower would fetch.

        Histories with on-demand cleaning or missing timestamps skip this step.
        """
        if self.is_on_request or self.lacks_timestamps:
            return
        old, self.log = self.log, self._new_log()
        self.log.restart_at(old.start_offset)
        for batch in split_batches(old.read(old.start_offset, old.end_offset, 1 << 30, has_one_batch=True)):
            self.log.append(batch)
        self.log.high_watermark = old.high_watermark
        self.lines.append("copy")
        self._show()

    # -- states --------------------------------------------------------------------------------------------------

    def _show(self):
        log, time_ms = self.log, self.now_ms - self.rng.randint(0, 6000)
        batches = list(log.batches(log.start_offset, log.end_offset))
        assert log.size_bytes == sum(map(len, batches))
        aborted = log.producers.transactions.aborted(log.start_offset, log.end_offset)
        self.lines.append(f"show {time_ms}")
        self.states.append(
            self.state(
                [log.start_offset, log.last_stable_offset, log.end_offset],
                [each.hex() for each in batches],
                [[each.producer_id, each.first_offset, each.marker_offset] for each in aborted],
                [
                    [producer_id, each.epoch, each.batches[-1].next_offset - 1 if each.batches else -1]
                    for producer_id, each in log.producers.by_id.items()
                ],
                [
                    -1 if each is None else each.offset
                    for each in (log.find_timestamp(time_ms), log.find_max_timestamp())
                ],
            )
        )

    def state(self, offsets, batches, aborted, producers, found):
        return {
            "start, stable and end offset": offsets,
            "batches": [described(bytes.fromhex(each)) for each in batches],
            "aborted transactions": aborted,
            "producers": sorted(producers),
            "offset of a time": found[0],
            "offset of the largest timestamp": found[1],
        }

    def difference(self, results):
        """Describe the first difference between pykraft's log states and Kafka's `results`, or return None."""
        for number, (ours, result) in enumerate(zip(self.states, results, strict=True)):
            for key, theirs in self.state(*result).items():
                # Kafka searches one segment only, which may have no record left, or deleted ones.
                is_missed = key.startswith("offset of") and theirs < result[0][0] and self.config.is_compacted
                if (own := ours[key]) != theirs and not is_missed:
                    if key == "batches":
                        own, theirs = sorted({*own} - {*theirs}), sorted({*theirs} - {*own})
                    return f"seed {self.seed}, state {number}, {key}: pykraft has {own}, Kafka {theirs}"
        return None


def kafkas_results(version, histories, directory):
    """Run each `History` of log operations in CleanerOracle.java, and return Kafka's log states for each."""
    done = subprocess.run(
        [*quick_java(), "-cp", jars.ensure(version), str(SOURCE), str(directory)],
        input="".join(f"{line}\n" for each in histories for line in each.lines),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-3000:]
    results = (
        json.loads(line.removeprefix("result ")) for line in done.stdout.split("\n") if line.startswith("result ")
    )
    return [[next(results) for _ in each.states] for each in histories]
