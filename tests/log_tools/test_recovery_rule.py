"""The rule of `log recover`, message by message, on random clusters.

Every acknowledged message that Kafka would load from a named directory can be read after the printed steps, and so can
those of a broker that returns to such a partition. The operator knows which brokers are lost, and says so only when the
command tells them to. A seed fixes the whole run; with -s the test prints how often the command refused.
"""

import io
import json
import random
import re
import shutil
from collections import Counter
from contextlib import redirect_stderr, redirect_stdout
from itertools import pairwise

import pytest

import pykraft
from pykraft.cli.main import main
from pykraft.controller.heartbeats import BrokerHeartbeatManager
from pykraft.log.batch import encode_batch
from pykraft.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from tests.controller.cluster import CLUSTER_ID, SESSION_MS, directory_of
from tests.log_tools.disks import write_metadata, write_offsets, write_replica, write_segment
from tests.log_tools.logs import config
from tests.log_tools.model_cluster import Broker, ModelCluster
from tests.profile import seeds

BROKERS = 1, 2, 3, 4
UNCLEAN = "unclean.leader.election.enable"
WITHOUT_EFFECT = (
    "Stop all", "Never start", "Move each", "Node 1 has both", "On node", "Set controller.quorum", "For more contr",
    "Set the configs",
)  # fmt: skip
"""The steps about files and settings, which tests/kafka follows."""


class Story:
    """A cluster's life, the loss of its quorum, and its recovery."""

    def __init__(self, seed, path):
        draw = self.draw = random.Random(seed)
        self.path, self.refusals = path, []
        self.c = ModelCluster(draw, BROKERS, has_elr=draw.random() < 0.4, is_unclean=draw.random() < 0.3)
        self.node_id = draw.choice((1, 3000))  # Node 1 has both roles.
        if draw.random() < 0.2:
            self.c.append(config(4, draw.choice(("", "3000")) * (self.node_id != 1), UNCLEAN, "true"))
        self.ends, self.copies = [], {}

    def create_topic(self):
        c, draw = self.c, self.draw
        name, size = draw.choice("abcdef"), draw.choice((1, 2, 2, 3, 3))
        assignment = [draw.sample(BROKERS, size) for _ in range(draw.choice((1, 2)))]
        if name not in c.image.topics_by_name and all(c.brokers[each[0]].runs for each in assignment):
            configs = draw.choice(({}, {}, {UNCLEAN: "true"}, {"min.insync.replicas": "2"}))
            c.controller.create(name, *assignment, configs=configs)
            c.publish()

    def act(self, key, node):
        c, draw = self.c, self.draw
        match draw.randrange(16):
            case 0 | 1:
                c.stop(node, is_clean=draw.random() < 0.5)
                if draw.random() < 0.8:
                    c.expire(node)
            case 2 | 3 | 4:
                c.start(node)
            case 5 | 6:
                c.lag(key)
            case 7 | 8:
                c.reassign(key, draw.sample(BROKERS, draw.choice((2, 3))))
            case 9:
                c.fetch(key, node, draw.randrange(1, 4))
            case 10 | 11:
                c.replicate()
            case 12:
                c.hold_periodic_elections()
            case 13:
                self.create_topic()
            case 14 if len(c.image.topics_by_id) > 1:
                c.delete_topic(key[0])
                self.create_topic()
            case 15 if leader := c.leader(key):
                c.delete_records(key, leader.start + len(c.acknowledged[key]) // draw.choice((1, 2)))

    def live(self):
        c, draw = self.c, self.draw
        for _ in range(3):
            self.create_topic()
        for _ in range(draw.randrange(3, 30)):
            self.ends.append(c.image.offset + 1)
            self.act(draw.choice([*c.partitions()]), draw.choice(BROKERS))
            for key in c.partitions():
                for _ in range(draw.randrange(3)):
                    c.produce(key, 0.8)
        for node in BROKERS:
            c.stop(node, is_clean=draw.random() < 0.3)

    def save_metadata(self, node, end):
        start = self.draw.choice([0, self.draw.choice([0, *(each for each in self.ends if each <= end)])])
        write_metadata(self.path / str(node) / METADATA_DIRECTORY, self.c.controller.log[:end], start)
        self.copies[node] = range(start, end)

    def save_replica(self, data, key, replica, may_tear):
        """Write a replica and return its recovery point. The model keeps what Kafka would load."""
        draw, size = self.draw, len(replica.messages)
        starts = {epoch: offset for offset, (epoch, _) in reversed([*enumerate(replica.messages)])}
        epochs = sorted((starts | dict([replica.led] if replica.led else [])).items())
        directory = write_replica(data, f"{replica.topic}-{key[1]}", key[0], [], epochs)
        batches = [
            encode_batch([b"%d" % serial], base_offset=offset, leader_epoch=epoch, timestamp_ms=0)
            for offset, (epoch, serial) in enumerate(replica.messages)
        ]
        bases = sorted({0, *draw.choices(range(size + 1), k=draw.randrange(3))})
        flushed = draw.choice([0, *bases])
        if may_tear and max(flushed, replica.start) < size and draw.random() < 0.3:
            torn = draw.randrange(max(flushed, replica.start), size)
            batches[torn] = batches[torn][: draw.choice((0, 14, 62))].ljust(len(batches[torn]), b"\0")
            del replica.messages[torn:]
        for base, end in pairwise([*bases, size]):
            write_segment(directory, base, batches[base:end])
        return flushed

    def lose_the_quorum(self):
        c, draw = self.c, self.draw
        others = [each for each in BROKERS if each != self.node_id]
        self.lost = draw.sample(others, draw.choice((0, 0, 1, 1, 2)))
        self.declared = {*self.lost} if draw.random() < 0.5 and "--lost-broker" in command("--help")[1] else set()
        self.named = {each for each in others if each not in self.lost and draw.random() < 0.85} | {self.node_id}
        has_copies, is_power_failure = draw.random() < 0.5, draw.random() < 0.6
        for node in sorted({*BROKERS, self.node_id} - {*self.lost}):
            (data := self.path / str(node)).mkdir(parents=True)
            write_meta_properties(data, MetaProperties(CLUSTER_ID, node, directory_of(node % 100)))
            if node == self.node_id:
                self.save_metadata(node, draw.choice([c.image.offset + 1, draw.choice(self.ends)]))
            elif has_copies:
                self.save_metadata(node, c.brokers[node].metadata_end)
            if broker := c.brokers.get(node):
                points, starts = {}, {}
                for key, each in broker.replicas.items():
                    may_tear = is_power_failure and not broker.is_clean
                    points[each.topic, key[1]] = self.save_replica(data, key, each, may_tear)
                    starts[each.topic, key[1]] = each.start
                write_offsets(data / "recovery-point-offset-checkpoint", points)
                write_offsets(data / "log-start-offset-checkpoint", starts)
                if broker.is_clean:
                    (data / ".kafka_cleanshutdown").touch()
        c.brokers |= {node: Broker() for node in self.lost}

    def recover(self):
        """Run the command, and do what it says until it prints steps that apply."""
        for _ in range(5):
            shutil.rmtree(self.path / "new", ignore_errors=True)
            words = [self.path / str(each) for each in self.draw.sample(sorted(self.named), len(self.named))]
            words += [f"--lost-broker={each}" for each in self.declared]
            code, printed, error = command(*words, "--to", self.path / "new", "--node-id", self.node_id, "--json")
            if not code:
                found = json.loads(printed)
                if self.declared == {*self.lost} or not any("--lost-broker" in each for each in found["steps"]):
                    return found
                self.declared = {*self.lost}
                continue
            assert re.search(r"\b[a-f]-[01]\b", error), error
            if wanted := re.search(r"all log.dirs of brokers? ([0-9, and]+)", error):
                self.refusals.append("a broker is neither named nor declared lost")
                for node in map(int, re.findall("[0-9]+", wanted[1])):
                    (self.declared if node in self.lost else self.named).add(node)
                for checkpoint in re.findall(r"(\S+) lists partitions that are not there", error):
                    (self.path / checkpoint).write_text("")
            else:
                assert "Move the directories of the deleted" in error
                self.refusals.append("two topics have one name")
                self.remove_deleted_topics()
        pytest.fail(f"the operator does not get past: {error}")

    def remove_deleted_topics(self):
        for node, broker in self.c.brokers.items():
            for key in [each for each in broker.replicas if each[0] in self.c.deleted_at]:
                shutil.rmtree(self.path / str(node) / f"{broker.replicas.pop(key).topic}-{key[1]}")

    def start_in_any_order(self, nodes):
        c, draw = self.c, self.draw
        events = [*((c.start, each) for each in nodes), *((c.expire, each) for each in BROKERS)]
        for event, node in draw.sample(events, len(events)):
            event(node)
            if draw.random() < 0.5:
                c.hold_periodic_elections()
            if draw.random() < 0.5:
                c.replicate()

    def follow(self, step):
        c = self.c
        if step.startswith("Start node"):
            self.start_in_any_order([each for each in BROKERS if each not in self.lost])
        elif "--election-type unclean" in step:
            c.elect_unclean()
        elif "with empty log.dirs" in step:
            self.start_in_any_order(self.lost)
        elif "kafka-delete-records" in step:
            for each in json.loads(step[step.index("{") :])["partitions"]:
                c.delete_records((c.image.topics_by_name[each["topic"]].id, each["partition"]), each["offset"])
        elif "kafka-configs" in step:
            c.replicate()
            pattern = r"--entity-type (\w+) --entity-(?:name (\S+)|default) --\w+-config ([a-z.]+enable)(?:=(\w+))?"
            for kind, name, key, value in re.findall(pattern, step):
                c.append(config(2 if kind == "topics" else 4, name, key, value or None))
        else:
            assert step.startswith(WITHOUT_EFFECT) or "--lost-broker" in step, step

    def held(self, key, nodes):
        replicas = [self.c.brokers[each].replicas.get(key) for each in nodes if each in BROKERS]
        return {message for each in replicas if each for message in each.readable}

    def check(self):
        """Recover, and return the number of messages that had to survive."""
        c, found = self.c, self.recover()
        log = pykraft.open_log(self.path / "new")
        image, before, wanted, deleted = log.image(), log.image(found["last_offset"]), {}, {}
        for key, last in c.partitions().items():
            state = image.partition(*key)
            returning = state.replicas if state and self.held(key, self.named) else ()
            wanted[key] = c.acknowledged[key] & self.held(key, {*self.named, *returning})
            leader = c.brokers[last.leader].replicas.get(key) if last.leader in self.named else None
            if leader and leader.led and leader.led[0] == last.leader_epoch:
                deleted[key] = {*leader.messages[: leader.start]}
        for topic_id, offset in c.deleted_at.items():
            if any(offset in self.copies.get(each, ()) for each in self.named):
                assert topic_id not in image.topics_by_id, "a deleted topic is back"
        c.controller.image, c.controller.heartbeats = image, BrokerHeartbeatManager(SESSION_MS)
        for step in found["steps"]:
            self.follow(step)
        self.start_in_any_order(BROKERS)
        for _ in range(2):
            c.replicate()
            c.hold_periodic_elections()
        for key, messages in wanted.items():
            readable = c.leader(key).readable if image.partition(*key) else set()
            assert messages <= readable, f"{len(messages & readable)} of {len(messages)} messages are left"
            assert readable.isdisjoint(deleted.get(key, ())), "deleted messages are back"
        for resource in {*before.configs, *image.configs}:
            topics = [each.topics_by_name.get(resource.name) for each in (before, image)]
            if len({each and each.id for each in topics}) == 1:
                assert image.configs.get(resource) == before.configs.get(resource)
        return sum(map(len, wanted.values()))


def command(*words):
    with redirect_stdout(io.StringIO()) as printed, redirect_stderr(io.StringIO()) as errors:
        try:
            code = main(["log", "recover", *map(str, words)])
        except SystemExit as end:
            code = end.code
    return code, printed.getvalue(), errors.getvalue()


def run(seed, path):
    story = Story(seed, path)
    story.live()
    story.lose_the_quorum()
    return Counter(messages=story.check()) + Counter({*story.refusals}) + Counter(refused=len(story.refusals[:1]))


@pytest.mark.integration
def test_every_acknowledged_message_that_an_input_holds_survives(tmp_path):
    counts, failures = Counter(), {}
    for seed in seeds(200, nightly=2000):
        try:
            counts += run(seed, tmp_path / str(seed))
        except AssertionError as error:
            failures[seed] = str(error).splitlines()[0]
        else:
            shutil.rmtree(tmp_path / str(seed))
    print(dict(counts))  # noqa: T201
    assert not failures
    assert counts["messages"] > 2000
