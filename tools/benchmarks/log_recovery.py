"""Benchmarks `log survey` and `log recover` on generated data.

`log survey` reads the data directory of a cleanly stopped broker. `log recover` reads the survey files of three such
brokers.
"""

import argparse
import struct
from pathlib import Path
from statistics import median
from typing import Final

from pykraft.core.log.batch import encode_batch, encode_batches
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab.cluster import new_cluster_id
from pykraft.protocol.message import Message
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import uuid_to_text
from tools.benchmarks.compare import Figure, progress, work_folder
from tools.benchmarks.log_commands import Cost, run_command

REPLICAS: Final = 4000
SEGMENTS: Final = 5
BATCHES: Final = 1000
"""The number of batches, of about 1 kB each, in a segment of the smaller sample."""
SURVEY_SECONDS_MAX: Final = 30.0
SURVEY_MB_MAX: Final = 200.0
SURVEY_GROWTH_MAX: Final = 1.5
"""The factor by which the time and memory of `log survey` may grow when segments are ten times as large."""
DECISION_GROWTH_MAX: Final = 12.0
"""The factor by which the run time of `log recover` may grow with ten times as many partitions."""
_BROKERS: Final = [1, 2, 3]
_TOPIC_ID: Final = b"t" * 16
_TIME_MS: Final = 1_700_000_000_000
_BATCHES_PER_INDEX_ENTRY: Final = 4


def measure_recovery(args: argparse.Namespace) -> tuple[list[Figure], dict[str, str], bool]:
    """Benchmark `log survey` and `log recover`, unless only Kafka is measured.

    Return (figures, notes, whether the goals are met). The results are text in `notes`, so `figures` is empty.
    """
    if args.only == "kafka":
        return [], {}, True
    survey, recovery = _measure(REPLICAS, BATCHES, args)
    large_survey, _ = _measure(REPLICAS, 10 * BATCHES, args)
    _, large_recovery = _measure(10 * REPLICAS, BATCHES, args)
    survey_growth = max(large_survey.seconds / survey.seconds, large_survey.memory_mb / survey.memory_mb)
    growth = large_recovery.seconds / recovery.seconds
    notes = {
        f"survey of {REPLICAS} replicas": f"{_text(survey)}, goal {SURVEY_SECONDS_MAX:g} s and {SURVEY_MB_MAX:g} MB",
        "with segments ten times as large": f"{_text(large_survey)}, goal {SURVEY_GROWTH_MAX:g} times as much",
        f"recovery of {REPLICAS} partitions": _text(recovery),
        "of ten times as many": f"{_text(large_recovery)}, {growth:.1f} times as long, goal {DECISION_GROWTH_MAX:g}",
    }
    is_cheap = survey.seconds <= SURVEY_SECONDS_MAX and survey.memory_mb <= SURVEY_MB_MAX
    return [], notes, is_cheap and survey_growth <= SURVEY_GROWTH_MAX and growth <= DECISION_GROWTH_MAX


def _text(cost: Cost) -> str:
    return f"{cost.seconds:.1f} s, {cost.memory_mb:.0f} MB"


def _measure(partitions: int, batches: int, args: argparse.Namespace) -> tuple[Cost, Cost]:
    """Return the median time and memory of `log survey` and of `log recover` on generated broker data."""

    def median_of(costs: list[Cost]) -> Cost:
        found = Cost(*map(median, zip(*costs, strict=True)))
        return found._replace(seconds=found.cpu_seconds) if args.cpu else found

    progress(f"{partitions} replicas with {SEGMENTS} segments of {batches} batches")
    with work_folder() as work:
        data = work / "data"
        write_broker(data, partitions, batches)
        cluster_id = new_cluster_id()
        files = {broker: work / f"{broker}.survey" for broker in _BROKERS}
        surveys = []
        for broker, file in files.items():
            write_meta_properties(data, MetaProperties(cluster_id, broker))
            surveys.append(run_command("survey", data, f"--to={file}"))
        first, *others = files.values()
        recoveries = [
            run_command("recover", first, *map(str, others), "--node-id=9", f"--to={work}/new-{run}")
            for run in range(args.runs)
        ]
    return median_of(surveys), median_of(recoveries)


def write_broker(data: Path, partitions: int, batches: int) -> None:
    """Write a broker's data directory. The partitions share their files through hard links, to save disk space."""
    (data / METADATA_DIRECTORY).mkdir(parents=True)
    (data / ".kafka_cleanshutdown").touch()
    records: list[Message] = [FeatureLevelRecord("metadata.version", 21), TopicRecord("orders", _TOPIC_ID)]
    records += [
        PartitionRecord(number, _TOPIC_ID, _BROKERS, _BROKERS, leader=1, leader_epoch=SEGMENTS, partition_epoch=0)
        for number in range(partitions)
    ]
    values = [encode_record(record, 0) for record in records]
    log = encode_batches(values, base_offset=0, leader_epoch=1, timestamp_ms=_TIME_MS)
    (data / METADATA_DIRECTORY / f"{0:020}.log").write_bytes(b"".join(log))
    _write_replica(data / "orders-0", batches)
    files = [*(data / "orders-0").iterdir()]
    for number in range(1, partitions):
        (directory := data / f"orders-{number}").mkdir()
        for file in files:
            (directory / file.name).hardlink_to(file)


def _write_replica(directory: Path, batches: int) -> None:
    """Write a replica in which a new leader epoch begins in the middle of each segment."""
    directory.mkdir()
    (directory / "partition.metadata").write_text(f"version: 0\ntopic_id: {uuid_to_text(_TOPIC_ID)}")
    epochs = [f"{epoch} {max(0, epoch * batches - batches // 2)}\n" for epoch in range(SEGMENTS + 1)]
    (directory / "leader-epoch-checkpoint").write_text(f"0\n{len(epochs)}\n{''.join(epochs)}")
    for base in range(0, SEGMENTS * batches, batches):
        path = directory / f"{base:020}.log"
        path.with_suffix(".timeindex").write_bytes(struct.pack(">qI", _TIME_MS, 0))
        with path.open("wb") as log, path.with_suffix(".index").open("wb") as index:
            for offset in range(base, base + batches):
                if offset > base and offset % _BATCHES_PER_INDEX_ENTRY == 0:
                    index.write(struct.pack(">II", offset - base, log.tell()))
                epoch = (offset + batches // 2) // batches
                log.write(encode_batch([bytes(1000)], base_offset=offset, leader_epoch=epoch, timestamp_ms=_TIME_MS))
