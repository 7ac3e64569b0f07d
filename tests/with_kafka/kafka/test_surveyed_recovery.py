"""Recovers Apache Kafka's nodes using only the files from `log survey` and the commands that `log recover` prints."""

import json
import re
import shutil
import subprocess
import time

import pytest

import pykraft
from pykraft.broker.storage.record_batch import encode_batch, stamped
from pykraft.lab import tools
from tests.toolkit.log.disks import FUTURE, STRAY, write_epochs
from tests.toolkit.log.plain_client import until
from tests.toolkit.log.recovery_operator import output_of, paste, saved_segments
from tests.with_kafka.kafka.quorum_cluster import facts_when
from tests.with_kafka.kafka.recovery_nodes import NODES, recovery_nodes, run_printed

LARGE = [b"%100000d" % number for number in range(45)]
SMALL = [b"%d" % number for number in range(20)]
SEGMENTS = {"segment.bytes": 1 << 20}
MOVED = {"future": [0] * 7, "torn": [0, 0], "diverged": [0, 0, 0, 1, 1]}
"""Maps three conflicting copies of partition `moved-0` to the leader epoch of each of their messages.

The first five messages of epoch 0 count as acknowledged.
"""


def moved_values(epochs):
    return [b"%d in epoch %d" % message for message in enumerate(epochs)]


EXPECTED = {
    **dict.fromkeys(("copied", "freed", "table"), LARGE),
    **dict.fromkeys(("only-stray", "stray-ahead"), SMALL),
    "moved": moved_values(MOVED["future"]),
    "cut": LARGE[:9] + LARGE[10:],
    "lost": [],
}


def keep_last_segment(replica):
    for segment in sorted(replica.glob("*.log"))[:-1]:
        for file in replica.glob(f"{segment.stem}.*"):
            file.unlink()


def rewrite(replica, epochs, checkpoint):
    now_ms = int(time.time() * 1000)
    batches = [encode_batch([(b"key", value)], now_ms) for value in moved_values(epochs)]
    (replica / f"{0:020}.log").write_bytes(b"".join(map(stamped, batches, range(len(epochs)), epochs, strict=False)))
    write_epochs(replica, checkpoint)


def fill_topics(nodes):
    never_cleaned = {"cleanup.policy": "compact", "min.compaction.lag.ms": 10**9}
    for topic, configs in (("copied", SEGMENTS), ("freed", SEGMENTS), ("table", SEGMENTS | never_cleaned)):
        nodes.client.create(1, topic, [1, 2], min_isr=2, configs=configs)
    for topic, replicas in {"only-stray": [1], "stray-ahead": [1, 2], "moved": [1, 2], "cut": [2], "lost": [3]}.items():
        nodes.client.create(1, topic, replicas, configs=SEGMENTS)
    for topic, messages in (EXPECTED | {"stray-ahead": SMALL[:5], "moved": [b"x"], "cut": LARGE}).items():
        for value in messages:
            nodes.write(topic, value)
    nodes.stop(2)
    for value in SMALL[5:]:
        nodes.write("stray-ahead", value)


def damage_disks(nodes):
    keep_last_segment(nodes.replica(1, "freed"))
    (nodes.replica(1, "table") / f"{30:020}.log").write_bytes(b"")
    (nodes.replica(1, "table").parent / "recovery-point-offset-checkpoint").write_text("0\n0\n")
    cut = nodes.replica(2, "cut") / f"{0:020}.log"
    cut.write_bytes(cut.read_bytes()[:-5])
    for topic in ("only-stray", "stray-ahead"):
        nodes.replica(1, topic).rename(f"{nodes.replica(1, topic)}{STRAY}")
    torn = nodes.replica(1, "moved")
    [other_disk] = {*nodes.disks[1]} - {torn.parent}
    rewrite(shutil.copytree(torn, other_disk / f"moved-0{FUTURE}"), MOVED["future"], [(0, 0)])
    rewrite(torn, MOVED["torn"], [(0, 0), (2, 5)])
    rewrite(nodes.replica(2, "moved"), MOVED["diverged"], [(0, 0), (1, 3)])
    nodes.give_to_kafka(1)
    for disk in nodes.disks[3]:
        shutil.rmtree(disk)


def surveys_that_miss_segments(nodes):
    """Return disk surveys of nodes 1 and 2, taken while node 1 has only the last segment of the topic `copied`."""
    replica = nodes.replica(1, "copied")
    whole = replica.rename(nodes.work / "whole")
    keep_last_segment(shutil.copytree(whole, replica))
    surveys = [nodes.survey(1), nodes.survey(2)]
    shutil.rmtree(replica)
    whole.rename(replica)
    return surveys


def require_all_messages(nodes):
    for topic, expected in EXPECTED.items():
        for served in nodes.read_from_each_replica(topic):
            assert [value.strip() for value in served] == [value.strip() for value in expected], topic
    saved = [file for node in (1, 2) for disk in nodes.disks[node] for file in saved_segments(disk, "moved-0")]
    dump = tools.run(tools.DUMP_LOG, "--print-data-log", "--files", ",".join(map(str, saved)), version=nodes.version)
    assert all(value.decode() in dump for value in moved_values(MOVED["diverged"]))


def return_to_three_voters(nodes, printed):
    nodes.stop(3, 2, 1)
    nodes.voters = NODES
    if nodes.is_dynamic:
        nodes.start(*NODES)
        for node in (2, 3):
            nodes.wait_started(node)
            run_printed(printed, "kafka-metadata-quorum.sh", nodes.version, PROPERTIES=nodes.properties(node))
    else:
        [command] = re.findall("^mv .*quorum-state.*", printed, re.MULTILINE)
        for directory in nodes.metadata_dirs.values():
            subprocess.run(command, shell=True, cwd=directory, check=True)
        nodes.start(1, 2)
        nodes.wait_started(1, 2)
        nodes.start(3)
    nodes.wait_started(*NODES)
    facts_when([*nodes.controllers.values()], "all three vote", lambda facts: len(facts.voters) == 3)


@pytest.mark.nightly
@pytest.mark.parametrize(("version", "quorum"), [("3.9.1", "static"), ("4.4.0", "dynamic")])
def test_combined_nodes_with_damaged_disks_are_recovered_from_survey_files(version, quorum, tmp_path, kafka_class_path):
    with recovery_nodes(tmp_path, version, is_dynamic=quorum == "dynamic") as nodes:
        fill_topics(nodes)
        nodes.kill(*NODES)
        damage_disks(nodes)

        recovered = nodes.work / "recovered"
        surveys = surveys_that_miss_segments(nodes)
        printed = output_of("recover", *surveys, "--lost-broker", 3, "--node-id", 1, "--to", recovered)
        (tmp_path / "printed.txt").write_text(printed)
        assert pykraft.open_log(recovered).image().is_elr_enabled == (version == "4.4.0")
        paste(printed)
        nodes.voters = [1]
        nodes.metadata_dirs[1] = recovered
        nodes.start(1, 2)
        run_printed(printed, "kafka-storage.sh", version, PROPERTIES=nodes.properties(3))
        nodes.give_to_kafka(3)
        nodes.start(3)
        nodes.wait_started(*NODES)
        require_all_messages(nodes)
        run_printed(printed, "kafka-configs.sh", version, BROKER=f"127.0.0.1:{nodes.client.ports[1]}")
        findings = pykraft.open_log(shutil.copytree(recovered, tmp_path / "diagnosed")).diagnose()
        assert {found.topic for found in findings if found.kind in ("unclean-election", "empty-leader")} <= {"lost"}

        return_to_three_voters(nodes, printed)
        nodes.kill(1, 2)
        nodes.start(2)
        nodes.wait_started(2)  # Nodes 2 and 3 are a majority.
        nodes.start(1)
        nodes.wait_started(1)
        require_all_messages(nodes)


@pytest.mark.nightly
def test_recovery_reports_no_lost_messages_for_a_healthy_cluster_with_retention_and_compaction(
    tmp_path, kafka_class_path
):
    """With `pytest -s`, the test prints how many bytes of replica data the recovery backs up."""
    settings = {
        "log.retention.ms": 5000,
        "log.retention.check.interval.ms": 1500,
        "log.initial.task.delay.ms": 100,
        "log.cleaner.backoff.ms": 500,
        "log.cleaner.min.cleanable.ratio": 0.1,
        "log.segment.bytes": 20_000,
        "controlled.shutdown.enable": "false",  # The last node has no quorum left to grant it.
    }
    topics = {
        "by-default": {},
        "by-time": {"retention.ms": 3000, "segment.ms": 700, "segment.jitter.ms": 500},
        "by-size": {"retention.ms": -1, "retention.bytes": 60_000, "segment.ms": 700, "segment.jitter.ms": 500},
        "table": {"cleanup.policy": "compact", "segment.ms": 700, "segment.jitter.ms": 500},
        "both": {"cleanup.policy": "compact,delete", "retention.ms": 8000},
    }
    with recovery_nodes(tmp_path, "3.9.1", settings=settings) as nodes:
        for topic, configs in topics.items():
            nodes.client.create(1, topic, [*NODES], configs=configs)
        for number in range(600):
            for topic in topics:
                nodes.write(topic, b"%1000d" % number, key=b"%d" % (number % 7 if number % 5 else number))
                if number == 300:
                    nodes.read_from_each_replica(topic)
        for topic in ("by-default", "by-time", "by-size", "table"):
            until(lambda topic=topic: len(nodes.read(topic, nodes.leader(topic))) < 600, f"{topic} has shrunk")
        nodes.stop(*NODES)
        assert all((disk / ".kafka_cleanshutdown").exists() for node in NODES for disk in nodes.disks[node])
        surveys = [shutil.copy(nodes.survey(node), tmp_path) for node in NODES]
        total = sum(file.stat().st_size for topic in topics for file in nodes.work.glob(f"*/*/{topic}-0/*.log"))
    found = json.loads(output_of("recover", *surveys, "--to", tmp_path / "recovered", "--json"))
    print(f"saved {sum(copy['size_bytes'] for copy in found['saved_replicas'])} of {total} bytes")  # noqa: T201
    assert [copy for copy in found["saved_replicas"] if copy["offsets"] or copy["is_moved"]] == []
    assert found["repaired_partitions"] == found["lost_partitions"] == []
    assert len(found["losses"]) == 1  # It always says that lost nodes may have had later metadata.
