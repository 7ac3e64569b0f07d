"""A generated migration gives the same records, znodes and requests under Kafka's controller and under pykraft."""

import pytest

from tests.migration.stories.comparison import compare
from tests.migration.stories.recording import record, repeat
from tests.profile import NIGHTLY, seeds


@pytest.mark.parametrize("seed", seeds(1, nightly=10))
def test_every_difference_is_in_the_table(lab, tmp_path, seed):
    steps = 500 if NIGHTLY else 120
    server = lab.zookeeper(extra={"forceSync": "no"}).address
    recording = record(tmp_path / "kafka", server, lab.version, seed, steps)

    like_kafka = compare(recording, repeat(recording, server, like_kafka=True), like_kafka=True)
    assert like_kafka.unlisted == []

    outcomes = repeat(recording, server)
    assert compare(recording, outcomes, like_kafka=False).unlisted == []
    assert len(compare(recording, outcomes, like_kafka=True).unlisted) > steps / 10
