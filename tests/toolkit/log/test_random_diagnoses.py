"""Injects random faults while producers write, and checks `log diagnose` against the faults and the writes.

One seed runs in every build, and 25 with PYKRAFT_PROFILE=nightly. No assertion depends on how fast the cluster is.
"""

import random
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count
from typing import NamedTuple

import pytest

import pykraft
from pykraft.chaos.seeded import seeded_schedule
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.testing import cluster
from tests.client_libraries.raw_records import batch, produce_request
from tests.support.profile import MANY_EXAMPLES, seeds
from tests.support.waiting import until
from tests.toolkit.log.plain_client import DEADLINE_S, STEADY_QUORUM, PlainClient

pytestmark = pytest.mark.integration
SEEDS = seeds(1, nightly=25)
TOPICS = {"safe": ([1, 2, 3], 2), "tight": ([2, 3, 1], 3), "single": ([3], 2)}
"""Each topic's replicas and min.insync.replicas."""
OUTAGES = {"offline-partition", "under-min-isr"}
LOSSES = {"empty-leader", "unclean-election"}
SILENCING = {"kill", "power_off", "freeze", "cut_off", "isolate"}


class Write(NamedTuple):
    """An acknowledged write. `known_offset` is the metadata offset that the broker had applied before the write."""

    topic: str
    value: bytes
    known_offset: int
    ended_ms: int


@contextmanager
def producing(c):
    """Write to every topic at every broker, leader or not, and yield the acknowledged writes."""
    writes, numbers, ended = [], count(), threading.Event()

    def produce(key):
        broker = c.broker(key)
        while not ended.wait(0.1):
            for topic in TOPICS:
                value, known = b"%d" % next(numbers), broker.fetched_offset - 1
                request = produce_request(topic, batch(value), timeout_ms=500)
                with suppress(OSError):
                    response = PlainClient({key: broker.port}, 1).send(key, request, 9)
                    if not response.responses[0].partition_responses[0].error_code:
                        writes.append(Write(topic, value, known, time.time_ns() // 1_000_000))

    with ThreadPoolExecutor() as threads:
        tasks = [threads.submit(produce, key) for key in c.brokers]
        try:
            yield writes
        finally:
            ended.set()
            for task in tasks:
                task.result()


def create_topics(c, names):
    for name in names:
        replicas, min_isr = TOPICS[name]
        c.create_topic(name, assignments=[replicas], configs={"min.insync.replicas": min_isr})


def wait_in_sync(c):
    def are_in_sync(image):
        states = [state for topic in image.topics_by_id.values() for state in topic.partitions.values()]
        is_whole = all(each.leader > 0 and {*each.isr} == {*each.replicas} for each in states)
        return is_whole and not any(each.fenced for each in image.brokers.values())

    until(
        lambda: c.read(are_in_sync),
        "all are in sync",
        lambda: str(pykraft.open_log(c.leader.data_directory).diagnose()),
        deadline_s=DEADLINE_S,
    )


def leader_of_single(image):
    return image.topics_by_name["single"].partitions[0].leader


def saved_log(c, tmp_path):
    """Copy and open the active controller's segments, without quorum-state and other files."""
    source, target = c.leader.data_directory / "__cluster_metadata-0", tmp_path / "log"
    return pykraft.open_log(
        shutil.copytree(source, target, ignore=lambda _, names: [each for each in names if not each.endswith(".log")])
    )


def named(findings, *kinds):
    return {each.broker for each in findings if each.kind in kinds}


def check_traces(faults, records, diagnoses):
    """Assert that `log diagnose` names the right broker for each fault that shows in the metadata log.

    This covers fenced brokers, failed directories, and paused followers that leave an ISR. A broker that was killed,
    frozen or cut off must not be diagnosed as having had a controlled shutdown.
    """
    for record in records:
        change, findings = record.message, diagnoses[record.offset]
        during = [each for each in faults if each.began_ms <= record.timestamp_ms <= (each.ended_ms or 0)]
        if isinstance(change, PartitionChangeRecord):
            continue
        causes = {each.name for each in during if change.broker_id in each.brokers and not each.note}
        if change.log_dirs:
            assert named(findings, "failed-directory") == {change.broker_id}
        if change.fenced == 1:
            [fenced] = [each for each in findings if each.kind == "fenced-broker" and each.broker == change.broker_id]
            assert fenced.offset == record.offset
            if "shut_down" not in causes and causes & SILENCING:
                assert "controlled" not in fenced.text
    for fault in faults:
        for record in records if fault.name == "pause_replication" else ():
            change = record.message
            if (
                isinstance(change, PartitionChangeRecord)
                and change.isr
                and len(change.isr) == 2
                and change.leader != -1
            ):
                missing = {1, 2, 3} - {*change.isr}
                if missing == {*fault.brokers} and fault.began_ms <= record.timestamp_ms <= fault.ended_ms:
                    assert any(
                        f"broker {fault.brokers[0]} is" in each.text for each in diagnoses[record.offset] if each.topic
                    )


def check_outages(writes, records, diagnoses):
    """Assert that no write was acknowledged while `log diagnose` reports an outage of its topic.

    A write is exempt if its broker had not yet applied the metadata record that began the outage.
    """
    for write in writes:
        then = [each for each in records if each.timestamp_ms <= write.ended_ms + 1]
        for finding in diagnoses[then[-1].offset] if then else ():
            assert not (
                finding.kind in OUTAGES and finding.topic == write.topic and finding.offset <= write.known_offset
            )


@pytest.mark.parametrize("seed", SEEDS)
def test_the_diagnosis_matches_a_random_fault_schedule(seed, tmp_path):
    schedule = seeded_schedule(seed, 12 if MANY_EXAMPLES else 5, controllers=3, log_dirs=2, session_timeout_s=1.5)
    with cluster(
        3, controllers=3, log_dirs=2, broker_session_timeout_ms=1500, replica_lag_time_max_ms=1000, **STEADY_QUORUM
    ) as c:
        create_topics(c, TOPICS)
        client = PlainClient({key: each.port for key, each in c.brokers.items()})
        client.write(1, "single", b"first")
        with producing(c) as writes:
            c.run_schedule(schedule)
            if seed % 2 == 0:  # Beyond what Kafka promises to survive.
                key = c.read(lambda image: image.topics_by_name["single"].partitions[0].replicas[0])
                with c.inject("kill", broker=key, empty_disk=True):
                    c.wait(lambda image: image.brokers[key].fenced, DEADLINE_S)
                # As in Kafka, nothing elects a replica whose new directory is assigned after its broker is unfenced.
                until(
                    lambda: client.elect(key, "single") or c.read(leader_of_single) == key,
                    "a leader",
                    deadline_s=DEADLINE_S,
                    retried=(OSError,),
                )
            wait_in_sync(c)
        acknowledged = {topic: {each.value for each in writes if each.topic == topic} for topic in TOPICS}
        acknowledged["single"].add(b"first")
        for topic in TOPICS:
            client.write(1, topic, b"last")
        lost = {topic for topic in TOPICS if acknowledged[topic] - client.read(1, topic)}
        faults, log = [each for each in c.faults if not each.skipped], saved_log(c, tmp_path)
    records = [each for each in log if isinstance(each.message, BrokerRegistrationChangeRecord | PartitionChangeRecord)]
    diagnoses = {each.offset: log.diagnose(until=each.offset, risks=True) for each in records}
    check_traces(faults, records, diagnoses)
    check_outages(writes, records, diagnoses)
    last = log.diagnose(risks=True)
    assert {each.topic for each in last if each.kind in LOSSES} == lost
    emptied = {key for each in faults if each.options.get("empty_disk") and not each.note for key in each.brokers}
    assert named(last, "replaced-directory") == emptied
    assert named(last, "past-directory-failure") <= {
        key for each in faults if each.name == "fail_log_dir" for key in each.brokers
    }


@pytest.mark.parametrize("seed", SEEDS)
def test_rolling_restarts_reassignments_and_failovers_are_not_diagnosed_as_problems(seed, tmp_path):
    draw = random.Random(seed)
    with cluster(
        4,
        controllers=3,
        release="3.8",
        broker_session_timeout_ms=120_000,
        replica_lag_time_max_ms=120_000,
        **STEADY_QUORUM,
    ) as c:
        create_topics(c, ["safe"])

        def fail_over():
            old = c.kill_leader()
            c.wait_leader(other_than=old, timeout_s=DEADLINE_S)
            old.start()

        work = [
            lambda: c.inject("rolling_restart"),
            lambda: c.inject("rolling_restart", release="3.9"),
            lambda: c.reassign("safe", 0, draw.sample([*c.brokers], 3)),
            lambda: c.inject("move_leader"),
            fail_over,
        ]
        for each in draw.sample(work, len(work)):
            each()
            wait_in_sync(c)
        log = saved_log(c, tmp_path)
    # The controllers of a test cluster keep their release.
    assert {each.kind for each in log.diagnose(risks=True)} == {"mixed-releases"}
