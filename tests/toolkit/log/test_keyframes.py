"""Tests that `History` can rebuild the metadata image after any change in a log, with random access."""

import itertools
import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from pykraft.core.image.delta import KEYED, MetadataDelta
from pykraft.core.log.segment import segment_name
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.timeline import keyframes as history
from pykraft.toolkit.log.timeline.keyframes import History
from pykraft.toolkit.log.timeline.playback import Step
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA, recorded


def whole(found: History, log: StoredLog) -> Iterator[Step]:
    """Return an iterator that reads `log` into the history `found` step by step, and stops at the log's current end."""
    return itertools.takewhile(lambda step: step is not None, found.read(log))  # type: ignore[arg-type]


@pytest.mark.parametrize("release", ["3.4.1", "4.4.0"])
@pytest.mark.parametrize("kept_max", [10, 2_000_000])
def test_the_image_at_each_history_step_equals_a_replay_up_to_its_offset(
    release: str, kept_max: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(history, "KEYFRAME_RECORDS", 3)
    monkeypatch.setattr(history, "KEPT_PARTITIONS_MAX", kept_max)
    log = StoredLog.at(DATA / "replay" / release)
    found = History()
    expected = [image_to_json(step.image) for step in whole(found, log)]
    numbers = [*range(len(found))]
    random.Random(1).shuffle(numbers)
    for number in numbers:
        [step] = found.steps(number, number)
        assert step.number == number == found.number_at(step.offset)
        from_the_start = StoredLog.at(log.segments[0]).image(step.offset)
        assert image_to_json(step.image) == expected[number] == image_to_json(from_the_start)


def test_a_transaction_is_a_single_history_step_and_no_op_records_are_skipped() -> None:
    steps = [*whole(History(), StoredLog.at(CONTROLLER_DATA))]
    assert steps[0].election is not None
    assert steps[0].election.leader_id == 3000
    assert steps[8].offset == 113, "the copy of ZooKeeper's metadata is one transaction"
    assert all(step.election is not None or not step.delta.is_empty for step in steps), "NoOpRecords are no steps"


@pytest.mark.parametrize("release", ["3.9.1", "4.4.0"])
def test_the_delta_between_two_points_in_a_logs_history_has_only_the_net_changes(release: str) -> None:
    found = History()
    size = len([*whole(found, StoredLog.at(DATA / "replay" / release))])
    for first, last in itertools.combinations(range(0, size, 5), 2):
        _, between = found.between(first, last)
        changed = MetadataDelta()
        for step in found.steps(first + 1, last):
            changed.merge(step.delta)
            image = step.image
        assert image_to_json(between.image) == image_to_json(image)
        [before] = found.steps(first, first)
        for name in KEYED:
            old, new = (vars(each).get(name, each.topics_by_id) for each in (before.image, between.image))
            wanted = {key for key in getattr(changed, name) if old.get(key) != new.get(key)}
            assert getattr(between.delta, name).keys() == wanted, name


def test_the_history_of_a_log_that_begins_with_a_checkpoint_starts_with_the_checkpoints_image(tmp_path: Path) -> None:
    segment, checkpoint = recorded("4.4.0")
    rest = next(each for each in StoredLog.at(segment).batches() if each.batch.header.base_offset >= 96)
    (tmp_path / segment_name(rest.batch.header.base_offset)).write_bytes(segment.read_bytes()[rest.position :])
    (tmp_path / checkpoint.name).write_bytes(checkpoint.read_bytes())
    found = History()
    first = next(whole(found, StoredLog.at(tmp_path)))
    expected = image_to_json(StoredLog.at(checkpoint).image())
    assert image_to_json(first.image) == expected
    [again] = found.steps(0, 0)
    assert image_to_json(again.image) == expected


def test_reading_a_growing_logs_history_continues_into_a_new_segment(tmp_path: Path) -> None:
    data = recorded("4.4.0")[0].read_bytes()
    places = [(each.position, each.batch.header.base_offset) for each in StoredLog.at(recorded("4.4.0")[0]).batches()]
    (cut, _), (position, offset) = places[10], places[30]
    first = tmp_path / segment_name(0)
    first.write_bytes(data[: cut + 30])  # in the middle of a batch
    found = History()
    steps = found.read(StoredLog.at(tmp_path))
    seen = [*itertools.takewhile(lambda step: step is not None, steps)]
    first.write_bytes(data[:position])
    (tmp_path / segment_name(offset)).write_bytes(data[position:])
    seen += itertools.takewhile(lambda step: step is not None, steps)
    assert len(seen) == len([*whole(History(), StoredLog.at(recorded("4.4.0")[0]))])
    assert next(steps) is None
    [last] = found.steps(len(seen) - 1, len(seen) - 1)
    assert image_to_json(last.image) == image_to_json(StoredLog.at(recorded("4.4.0")[0]).image(last.offset))


def test_reading_a_logs_history_raises_if_records_already_read_are_truncated(tmp_path: Path) -> None:
    path = tmp_path / segment_name(0)
    path.write_bytes(recorded("4.4.0")[0].read_bytes())
    steps = History().read(StoredLog.at(tmp_path))
    assert [*itertools.takewhile(lambda step: step is not None, steps)]
    path.write_bytes(path.read_bytes()[:-500])
    with pytest.raises(NotALogError, match="was cut off before offset 100: open it again"):
        next(steps)
