"""Kafka's own broker code gets the requests of the channels to ZooKeeper-mode brokers, in generated stories.

In the end each broker must have the log's topic ids, leaders and replicas, and no old log. At no moment may it delete
a log that it should keep. `tests/oracle/zk_brokers/broker.py` has these checks, and the one problem that is excused.
"""

import shutil
from random import Random

import pytest
import trio
import trio.testing

from pykraft.migration import propagator
from pykraft.migration.missed_deletions import MissedDeletions
from pykraft.server.migration import broker_channels
from pykraft.server.migration.request_batches import Queued
from tests.oracle.zk_brokers.process import kafkas_brokers
from tests.oracle.zk_brokers.story import Story
from tests.profile import seeds
from tests.situations import reached


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    with kafkas_brokers(tmp_path_factory.mktemp("java")) as run:
        yield run


@pytest.fixture
def run_story(java, tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO", broker_channels.__name__)

    def run(seed):
        caplog.clear()
        directory = tmp_path / str(seed)
        story = Story(seed, java, directory, lambda: [each.message for each in caplog.records if each.levelno > 20])
        with monkeypatch.context() as patch:
            for name, value in story.limits.items():
                patch.setattr(broker_channels, name, value)
            patch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
            patch.setattr(trio._core._run, "_r", Random(seed))
            trio.run(story.run, clock=trio.testing.MockClock(autojump_threshold=0))
        reached("a queue overflows", "too far behind" in caplog.text)
        shutil.rmtree(directory, ignore_errors=True)
        (tmp_path / f"{seed}.txt").write_text("\n".join([*story.lines, *story.findings]))
        return story.findings

    return run


@pytest.mark.reaches(
    "a request is lost",
    "a response is lost",
    "a request is rejected",
    "a queue overflows",
    "a failover",
    "ZooKeeper is away",
    "a log is deleted",
    "a replica returns to a broker",
    "a broker is killed while it creates logs",
    "a broker returns with a log without an id",
    "a broker returns with a future replica",
    "Kafka rejects a FULL request",
)
def test_every_broker_ends_with_the_replicas_and_the_metadata_of_the_log(run_story, tmp_path):
    found = [f"seed {seed}: {line}" for seed in seeds(30, nightly=200) for line in run_story(seed)[:3]]
    assert not found, "\n".join([*found, f"The stories are in {tmp_path}."])


MISTAKES = {
    "no INCREMENTAL request follows a rejection": (broker_channels, "is_rejected_full", lambda *_: False, "replica"),
    "no topic ids follow": (Queued, "sequel", None, "topic id"),
    "lost replicas are forgotten": (MissedDeletions, "replicas_to_stop", lambda *_: [], "old log"),
    "no request settles a loss": (MissedDeletions, "_forget", lambda *_: None, "deleted log"),
    "a deletion is sent as it is": (propagator, "_for_any_cache", lambda deleted: deleted, "topic id"),
}


@pytest.mark.nightly
@pytest.mark.parametrize("name", MISTAKES)
def test_a_mistake_is_found(run_story, monkeypatch, name):
    *change, kind = MISTAKES[name]
    monkeypatch.setattr(*change)
    assert any(f": {kind}: " in line for seed in range(200) for line in run_story(seed))
