"""In a generated migration, pykraft's records, znodes and requests match Kafka's, apart from known differences."""

import pytest

from tests.core.migration.procedures import recording as procedures
from tests.core.migration.procedures.controllers import start_host
from tests.core.migration.procedures.generator import draw_story
from tests.core.migration.procedures.mistakes import MISTAKES, ending
from tests.core.migration.stories.comparison import compare
from tests.core.migration.stories.recording import record, repeat
from tests.support.profile import MANY_EXAMPLES, fixed_nightly_seeds, seeds

RESTARTS_AFTER_A_DELETION = 60342676
"""A seed with which a broker restarts, and has missed the deletion of a topic."""


@pytest.mark.nightly
@pytest.mark.parametrize("seed", [*seeds(1, nightly=10), *fixed_nightly_seeds([RESTARTS_AFTER_A_DELETION])])
def test_a_generated_migration_matches_kafkas_apart_from_known_differences(lab, tmp_path, seed):
    steps = 500 if MANY_EXAMPLES else 120
    server = lab.zookeeper(extra={"forceSync": "no"}).address
    recording = record(tmp_path / "kafka", server, lab.version, seed, steps)

    like_kafka = compare(recording, repeat(recording, server, like_kafka=True), like_kafka=True)
    assert like_kafka.unlisted == []

    outcomes = repeat(recording, server)
    assert compare(recording, outcomes, like_kafka=False).unlisted == []
    assert len(compare(recording, outcomes, like_kafka=True).unlisted) > steps / 10


@pytest.fixture
def record_procedure(lab):
    host = start_host(lab)
    server = lab.zookeeper(extra={"forceSync": "no"}).address
    return lambda story: procedures.record(story, host, server, lab.version)


@pytest.mark.parametrize("seed", seeds(1, nightly=40))
def test_a_migration_with_operator_mistakes_matches_kafkas_apart_from_known_differences(record_procedure, seed):
    recording = record_procedure(draw_story(seed))
    assert procedures.compare(recording, like_kafka=True).unlisted is None
    assert procedures.compare(recording, like_kafka=False).unlisted is None


@pytest.mark.nightly
def test_each_operator_mistake_has_the_expected_outcome_under_kafkas_controller(record_procedure):
    endings = {name: ending(record_procedure(mistake.story)["outcomes"][-1]) for name, mistake in MISTAKES.items()}
    assert endings == {name: mistake.kafka for name, mistake in MISTAKES.items()}
