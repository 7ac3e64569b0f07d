"""Feeds pykraft's requests for ZooKeeper-mode brokers to Kafka's own broker code, in random dual-write runs.

The checks are in the package `zk_brokers`, where each describes the problems that it tolerates:

* `zookeeper_order.py`: a new replica is sent only after ZooKeeper has stored its topic's config and has responded.
* `cache.py`: after every request, a broker lists the topics that a client can expect. This runs on several releases.
* `broker.py`: a broker never deletes a log that it should keep, and ends with its assigned replicas and no stray log.
* `at_rest.py`: no two unfenced brokers lead one partition, and ZooKeeper lacks only the topics that it has rejected.
"""

import shutil
from contextlib import ExitStack
from random import Random

import pytest
import trio
import trio.testing

from pykraft.core.migration import propagator
from pykraft.core.migration.held_changes import HeldChanges
from pykraft.core.migration.missed_deletions import MissedDeletions
from pykraft.core.migration.rejected_entities import RejectedEntities
from pykraft.server.migration import broker_channels
from pykraft.server.migration.request_batches import Queued
from tests.support.profile import chosen, seeds
from tests.support.situations import reached
from tests.with_kafka.oracle.zk_brokers.process import java_program
from tests.with_kafka.oracle.zk_brokers.story import Story

RELEASES = chosen("3.9.1", "3.6.1", nightly=("3.4.1", "3.5.2", "3.6.2", "3.7.2", "3.8.1"))


@pytest.fixture(scope="module")
def java(tmp_path_factory):
    with java_program("ZkBrokers.java", "3.9.1", tmp_path_factory.mktemp("java")) as run:
        yield run


@pytest.fixture(scope="module")
def caches(tmp_path_factory):
    with ExitStack() as stack:
        yield {
            release: stack.enter_context(java_program("ZkCaches.java", release, tmp_path_factory.mktemp("cache")))
            for release in RELEASES
        }


@pytest.fixture
def run_story(java, caches, tmp_path, monkeypatch, caplog):
    caplog.set_level("INFO", broker_channels.__name__)

    def run(seed, **options):
        caplog.clear()
        directory = tmp_path / str(seed)
        story = Story(seed, java, caches, directory, lambda: caplog.records, **options)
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
    "ZooKeeper rejects a write",
    "a replica is added while ZooKeeper is away",
    "a restarted broker lists an old topic",
    "leaders are compared while a returned broker's full metadata waits",
    "ZooKeeper is compared while it lacks a rejected topic",
    "a log is deleted",
    "a replica returns to a broker",
    "a broker is killed while it creates logs",
    "a broker returns with a log without an id",
    "a broker returns with a future replica",
    "Kafka rejects a FULL request",
)
def test_zookeeper_mode_brokers_stay_consistent_after_each_request_and_converge_to_the_log(run_story, tmp_path):
    found = [f"seed {seed}: {line}" for seed in seeds(30, nightly=200) for line in run_story(seed)[:3]]
    assert not found, "\n".join([*found, f"The stories are in {tmp_path}."])


def test_in_like_kafka_mode_zookeeper_is_written_before_brokers_learn_of_a_new_replica(run_story):
    """The test has no failover, since Kafka's controller may then notify brokers before it has synced ZooKeeper."""
    found = [line for seed in seeds(3, nightly=30) for line in run_story(seed, like_kafka=True)]
    assert [line for line in found if "unwritten config" in line or "no response from ZooKeeper" in line] == []


MISTAKES = {
    "no requests are kept": (broker_channels.BrokerChannels, "_keep_requests", lambda *_: None, "two leaders"),
    "a rejection ends the job": (RejectedEntities, "owner_of", lambda *_: None, "missing topic"),
    "no change waits for its config": (HeldChanges, "_note_configs", lambda *_: None, "unwritten config"),
    "no change waits for ZooKeeper": (HeldChanges, "first_offset", None, "no response from ZooKeeper"),
    "no INCREMENTAL request follows a rejection": (broker_channels, "is_rejected_full", lambda *_: False, "replica"),
    "a FULL UpdateMetadata is not repeated": (Queued, "sequel", None, "topic id"),
    "lost replicas are forgotten": (MissedDeletions, "replicas_to_stop", lambda *_: [], "old log"),
    "no request settles a loss": (MissedDeletions, "_forget", lambda *_: None, "deleted log"),
    "a deletion is sent as it is": (propagator, "_for_any_cache", lambda deleted: deleted, "topic id"),
}


@pytest.mark.nightly
@pytest.mark.parametrize("name", MISTAKES)
def test_the_checks_detect_a_bug_injected_into_the_broker_channels(run_story, monkeypatch, name):
    *change, kind = MISTAKES[name]
    monkeypatch.setattr(*change)
    assert any(f": {kind}: " in line for seed in range(200) for line in run_story(seed))
