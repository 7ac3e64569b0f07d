"""The recovery planner and its independent safety check agree on random disks with retention and compaction."""

import random
from collections import Counter
from itertools import pairwise

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.toolkit.log.recovery.check import violations
from pykraft.toolkit.log.recovery.repairs import decide
from pykraft.toolkit.log.recovery.survey import ConfigFile, Disk, Replica, Run, Segment
from tests.support.profile import sampled_seeds
from tests.toolkit.log.disks import FUTURE, STRAY
from tests.toolkit.log.logs import change, config, topic, topic_id

BROKERS = 1, 2, 3
END = 12
"""The highest end offset of a generated replica.

It also serves as the current time, since each message's timestamp equals its offset.
"""


def random_replica(draw, broker, suffix):
    def sometimes(usual):
        return draw.randrange(END) if draw.random() < 0.25 else usual

    second_epoch_at = sometimes(6)
    edges = sorted({sometimes(0), *draw.sample(range(END), 2), sometimes(END)})
    first_epoch_at = draw.choice((0, min(edges[0], second_epoch_at)))
    segments = []
    for base, end in pairwise(edges):
        first, end = max(base, sometimes(0)), min(end, sometimes(END))
        runs = Run(first, min(end, second_epoch_at), 0), Run(max(first, second_epoch_at, sometimes(0)), end, 1)
        runs = tuple(run for run in runs if run.first < run.end)
        flags = {"has_unread_bytes": draw.random() < 0.05, "is_loaded": draw.random() < 0.95}
        segments.append(Segment(f"{base}.log", base, 1 + len(runs), runs, first, draw.choice((end, None)), **flags))
    return Replica(
        broker=broker,
        log_dir="/data",
        directory_id=bytes(16),
        name=f"a-0{suffix}",
        topic="a",
        partition=0,
        topic_id=topic_id("a"),
        segments=tuple(segments),
        checkpointed_epochs=((0, first_epoch_at), (1, second_epoch_at))[: sometimes(2)],
        log_start_offset=sometimes(0),
        cleaner_offset=draw.choice((0, sometimes(END))),
        high_watermark=sometimes(None),
        is_damaged=draw.random() < 0.1,
    )


def random_cluster(draw):
    assigned = draw.sample(BROKERS, draw.choice((2, 3)))
    configs = {
        "cleanup.policy": draw.choice(("delete", "compact", "compact,delete")),
        "retention.ms": str(draw.randrange(END)),
        "retention.bytes": str(draw.randrange(END)),
    }
    records = [FeatureLevelRecord("metadata.version", 25), *topic("a", assigned), change("a", 0, isr=assigned[:2])]
    records += [config(2, "a", key, value) for key, value in configs.items() if draw.random() < 0.5]
    image = MetadataImage()
    for offset, record in enumerate(records):
        image.apply(record, offset, 1)
    disks = []
    for broker in BROKERS:
        suffixes = [suffix for suffix, chance in (("", 0.9), (FUTURE, 0.2), (STRAY, 0.2)) if draw.random() < chance]
        replicas = tuple(random_replica(draw, broker, suffix) for suffix in suffixes)
        settings = {f"log.{key}": value for key, value in configs.items() if draw.random() < 0.3}
        file = draw.choice((None, *ConfigFile))
        disks.append(
            Disk("/data", None, END, None, broker, bytes(16), False, 0, len(replicas), 0, settings, replicas, file)
        )
    return image, disks


@pytest.mark.integration
@pytest.mark.timeout(1800)
def test_recovery_plan_validation_fails_if_a_required_segment_is_left_out_of_the_backup():
    is_needed = Counter()
    for seed in (*sampled_seeds(1000, fixed=3000, nightly=50_000), 36525, 41420):
        image, disks = random_cluster(random.Random(seed))
        plan, _ = decide(image, disks, BROKERS, ())
        for value in plan.records:
            image.apply(decode_record(value).message, image.offset + 1, 2)
        assert [*violations(image, disks, plan, ())] == [], seed
        for copy, segments in plan.copied.items():
            for omitted in segments:
                plan.copied[copy] = [segment for segment in segments if segment is not omitted]
                is_needed[any(violations(image, disks, plan, ()))] += 1
            plan.copied[copy] = segments
    # A plan may save a segment that it could do without, which costs only space. That is rare: seed 36525 does it.
    assert is_needed[False] <= 2 + is_needed[True] // 10_000
    assert is_needed[True] > 900
