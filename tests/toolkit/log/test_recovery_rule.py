"""Checks the guarantees of `log recover` for every message of randomly generated model clusters.

The disks get random damage, future replicas and stray replicas. The printed commands run in a shell, and the model's
brokers then load the disks. Afterwards:

- No command has deleted or changed a file.
- Each message in the inputs is backed up or readable from every replica, unless the cluster had deleted it.
- If only crashes have damaged a partition, all its acknowledged messages that are on some disk are readable.
- If a partition's replicas have not diverged and one has all acknowledged messages, these messages are readable.
- Retention never makes the newest messages unreadable. It causes no replica to be moved away either, provided that
  `log survey` was given the broker's own properties file.
- If only Kafka has removed messages, by any means and under any earlier settings, the newest messages are readable,
  even if a crash interrupted the removal.
- Detectable damage is not mistaken for a removal by Kafka, under any cleanup policy.

The simulated operator declares brokers as lost only when the command requests it. A seed determines the whole run.
With -s, the test prints how often the command refused to recover.
"""

import json
import random
import re
import shutil
from collections import Counter, defaultdict
from copy import deepcopy
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path

import pytest

import pykraft
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.toolkit.log.recovery import repairs
from tests.core.controller.cluster import CLUSTER_ID, SESSION_MS, directory_of
from tests.support.profile import sampled_seeds, seeds
from tests.toolkit.log.disks import FUTURE, STRAY, write_metadata, write_offsets, write_replica, write_segment
from tests.toolkit.log.logs import config
from tests.toolkit.log.model_cluster import Broker, ModelCluster, is_old
from tests.toolkit.log.model_disks import (
    apply_retention,
    batch_of,
    compact,
    compact_in_groups,
    damage,
    damage_visibly,
    delete_records,
    expire_in_steps,
    hides_who_removed_its_beginning,
    key_of,
    load,
    messages_in,
    partial_copy,
    remove_local_segments,
    remove_old_segments,
    timestamp_of,
)
from tests.toolkit.log.recovery_operator import host_commands, in_shell, log_command

BROKERS = 1, 2, 3, 4
UNCLEAN = "unclean.leader.election.enable"
WITHOUT_EFFECT = "Stop all", "Never start", "Copy ", "For more contr", "Set the configs", "Some brokers were not"
"""The prefixes of printed steps that the model skips. The tests with real Kafka carry them out."""


class RefusedByTheCheckError(AssertionError):
    pass


class Story:
    """A seeded scenario in which a model cluster runs, loses its controller quorum, and is recovered."""

    def __init__(self, seed, path):
        draw = self.draw = random.Random(seed)
        self.path, self.refusals = path, []
        self.c = ModelCluster(draw, BROKERS, has_elr=draw.random() < 0.4, is_unclean=draw.random() < 0.3)
        self.node_id = draw.choice((1, 3000))  # Node 1 has both roles.
        if draw.random() < 0.2:
            self.c.append(config(4, draw.choice(("", "3000")) * (self.node_id != 1), UNCLEAN, "true"))
        self.ends, self.copies = [], {}
        self.earlier = {}  # A former state of each replica, by broker and partition.
        self.keys = {}  # The partition of each directory, by broker and name.
        self.damaged = set()
        self.partly_hidden = set()
        self.inputs = {}

    def create_topic(self):
        c, draw = self.c, self.draw
        name, size = draw.choice("abcdef"), draw.choice((1, 2, 2, 3, 3))
        assignment = [draw.sample(BROKERS, size) for _ in range(draw.choice((1, 2)))]
        if name not in c.image.topics_by_name and all(c.brokers[each[0]].runs for each in assignment):
            configs = draw.choice(({}, {}, {UNCLEAN: "true"}, {"min.insync.replicas": "2"}))
            c.controller.create(name, *assignment, configs=configs)
            for key, value in self.retention_configs(name).items():
                c.append(config(2, name, key, value))
            c.publish()

    def retention_configs(self, name):
        return {}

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
            node = draw.choice(BROKERS)
            self.earlier |= {(node, key): deepcopy(replica) for key, replica in c.brokers[node].replicas.items()}
        self.stop_brokers()

    def stop_brokers(self):
        for node in BROKERS:
            self.c.stop(node, is_clean=self.draw.random() < 0.3)

    def save_metadata(self, node, end):
        start = self.draw.choice([0, self.draw.choice([0, *(each for each in self.ends if each <= end)])])
        write_metadata(self.path / str(node) / METADATA_DIRECTORY, self.c.controller.log[:end], start)
        self.copies[node] = range(start, end)

    def save_replica(self, data, key, replica, may_tear, suffix=""):
        """Write a model replica into the data directory `data` as segment files, and return its recovery point.

        With `may_tear`, a batch at or after the recovery point is sometimes written incompletely.
        """
        draw, size = self.draw, len(replica.messages)
        starts = {epoch: offset for offset, (epoch, _) in reversed([*enumerate(replica.messages)])}
        epochs = sorted((starts | dict([replica.led] if replica.led else [])).items())
        directory = write_replica(data, f"{replica.topic}-{key[1]}{suffix}", key[0], [], epochs)
        self.keys[int(data.name), directory.name] = key
        batches = [batch_of(offset, *message) for offset, message in enumerate(replica.messages)]
        rolled_by_time = sum(map(is_old, replica.messages))
        bases = sorted({0, rolled_by_time, *draw.choices(range(size + 1), k=draw.randrange(4))})
        flushed = draw.choice([0, *bases])
        if may_tear and max(flushed, replica.start) < size and draw.random() < 0.3:
            torn = draw.randrange(max(flushed, replica.start), size)
            batches[torn] = batches[torn][: draw.choice((0, 14, 62))].ljust(len(batches[torn]), b"\0")
        for base, end in pairwise([*bases, size]):
            write_segment(directory, base, batches[base:end])
            if base < end <= rolled_by_time:
                entry = timestamp_of(replica.messages[base]).to_bytes(8) + bytes(4)
                (directory / f"{base:020}.timeindex").write_bytes(entry)
        return flushed

    def lose_the_quorum(self):
        c, draw = self.c, self.draw
        others = [each for each in BROKERS if each != self.node_id]
        self.lost = draw.sample(others, draw.choice((0, 0, 1, 1, 2)))
        self.declared = {*self.lost} if draw.random() < 0.5 else set()
        self.named = {each for each in others if each not in self.lost and draw.random() < 0.85} | {self.node_id}
        has_copies, is_power_failure = draw.random() < 0.5, draw.random() < 0.6
        for node in sorted({*BROKERS, self.node_id} - {*self.lost}):
            (data := self.path / str(node)).mkdir(parents=True)
            self.inputs[node] = data
            write_meta_properties(data, MetaProperties(CLUSTER_ID, node, directory_of(node % 100)))
            if node == self.node_id:
                self.save_metadata(node, draw.choice([c.image.offset + 1, draw.choice(self.ends)]))
            elif has_copies:
                self.save_metadata(node, c.brokers[node].metadata_end)
            if broker := c.brokers.get(node):
                points, starts, watermarks = {}, {}, {}
                for key, each in broker.replicas.items():
                    may_tear = is_power_failure and not broker.is_clean
                    points[each.topic, key[1]] = self.save_replica(data, key, each, may_tear)
                    starts[each.topic, key[1]] = each.start
                    acknowledged = [
                        end for end, message in enumerate(each.messages, 1) if message in c.acknowledged[key]
                    ]
                    watermarks[each.topic, key[1]] = draw.choice([0, *acknowledged][-3:])
                write_offsets(data / "replication-offset-checkpoint", watermarks)
                write_offsets(data / "recovery-point-offset-checkpoint", points)
                write_offsets(data / "log-start-offset-checkpoint", starts)
                if broker.is_clean:
                    (data / ".kafka_cleanshutdown").touch()
        c.brokers |= {node: Broker() for node in self.lost}

    def damage_the_disks(self):
        draw = self.draw
        chance = draw.choice((0, 0.1, 0.3))
        for (node, key), replica in self.earlier.items():
            data, name, suffix = self.path / str(node), f"{replica.topic}-{key[1]}", draw.choice((FUTURE, STRAY))
            if node not in self.named or (node, name + suffix) in self.keys or draw.random() >= chance:
                continue
            self.damaged.add(key)
            if self.keys.get((node, name)) == key and draw.random() < 0.5:
                (data / name).rename(data / (name + suffix))
                self.keys[node, name + suffix] = self.keys.pop((node, name))
            else:
                self.save_replica(data, key, replica, may_tear=False, suffix=suffix)
        for (node, name), key in self.keys.items():
            while node in self.named and draw.random() < chance:
                damage(draw, self.path / str(node) / name)
                self.damaged.add(key)
        for node in sorted(self.named):
            if draw.random() < chance / 2:
                self.inputs[node] = self.path / f"copy-of-{node}"
                names = partial_copy(draw, self.path / str(node), self.inputs[node])
                self.partly_hidden |= {self.keys[node, name] for name in names}

    def input_of(self, node):
        """Return a node's input for `log recover`: its directory or, at random, a `log survey` file made from it."""
        (survey := self.path / f"{node}.survey").unlink(missing_ok=True)
        is_surveyed = self.draw.random() < 0.3 and not log_command("survey", self.inputs[node], "--to", survey)[0]
        return survey if is_surveyed else self.inputs[node]

    def recover(self):
        """Run `log recover`, following the advice in its errors, until it gives a usable plan. Return its JSON
        output.
        """
        for _ in range(12):
            shutil.rmtree(self.path / "new", ignore_errors=True)
            words = [self.input_of(node) for node in self.draw.sample(sorted(self.named), len(self.named))]
            words += [f"--lost-broker={node}" for node in self.declared]
            words += ["--to", self.path / "new", "--node-id", self.node_id, "--json"]
            code, printed, error = log_command("recover", *words)
            if not code:
                found = json.loads(printed)
                if self.declared == {*self.lost} or not any("--lost-broker" in each for each in found["steps"]):
                    return found
                self.declared = {*self.lost}
                continue
            assert not (self.path / "new").exists()
            if "could lose messages" in error:
                raise RefusedByTheCheckError(error)
            assert re.search(r"\b[a-f]-[01]\b", error), error
            if wanted := re.search(r"all log.dirs of brokers? ([0-9, and]+)", error):
                self.refusals.append("a broker is neither named nor declared lost")
                for node in map(int, re.findall("[0-9]+", wanted[1])):
                    # Of a broker that is surveyed already, --lost-broker confirms that it has no further disk.
                    (self.declared if node in self.lost or node in self.named else self.named).add(node)
                for checkpoint in re.findall(r"(\S+) lists partitions that are not there", error):
                    (self.path / checkpoint).write_text("")
            elif unreadable := re.search(r"a replica cannot be read: (\S+):", error):
                self.refusals.append("a file is malformed")
                Path(unreadable[1]).unlink()
            else:
                assert "Move the directories of the deleted" in error
                self.refusals.append("two topics have one name")
                self.remove_deleted_topics()
        pytest.fail(f"the operator does not get past: {error}")

    def remove_deleted_topics(self):
        for (node, name), key in self.keys.items():
            for data in {self.path / str(node), self.inputs[node]} if key[0] in self.c.deleted_at else ():
                shutil.rmtree(data / name, ignore_errors=True)

    def load_disks(self):
        for node, broker in self.c.brokers.items():
            directories = self.path.glob(f"{node}/?-?")
            broker.replicas = {key: load(directory) for directory in directories if (key := key_of(directory))}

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
        """Carry out one printed recovery step, and return whether the later steps may run."""
        c = self.c
        if step.startswith("On node"):
            if int(re.match("On node ([0-9]+)", step)[1]) in self.named:
                done = in_shell(*host_commands(step.replace("/copy-of-", "/")))
                assert not done.returncode or ("/copy-of-" in step and "than the input" in done.stderr), done.stderr
                return not done.returncode
        elif step.startswith("Start node"):
            self.load_disks()
            self.start_in_any_order([each for each in BROKERS if each not in self.lost])
        elif "with empty log.dirs" in step:
            self.start_in_any_order(self.lost)
        elif "kafka-configs" in step:
            c.replicate()
            pattern = r"--entity-type (\w+) --entity-(?:name (\S+)|default) --\w+-config ([a-z.]+enable)(?:=(\w+))?"
            for kind, name, key, value in re.findall(pattern, step):
                c.append(config(2 if kind == "topics" else 4, name, key, value or None))
        else:
            assert step.startswith(WITHOUT_EFFECT), step
        return True

    def directories(self, key, nodes):
        """Return the directories of the partition `key` in the recovery inputs of `nodes`."""
        found = (self.inputs[node] / name for (node, name), own in self.keys.items() if own == key and node in nodes)
        return [directory for directory in found if directory.exists()]

    def shown(self, key, image):
        """Return a partition's messages in the recovery inputs, except unacknowledged ones below
        the log start offset.
        """
        c = self.c
        start = max([0, *(broker.replicas[key].start for broker in c.brokers.values() if key in broker.replicas)])
        found = messages_in(
            file
            for directory in self.directories(key, self.named)
            if not directory.name.endswith(STRAY) or (key_of(directory) and key[0] in image.topics_by_id)
            for file in directory.glob("*.log")
        )
        return {message for message, offset in found.items() if offset >= start or message in c.acknowledged[key]}

    def to_be_readable(self, key, image):
        """Return the messages that must be readable after the recovery, and not only saved in files."""
        state = image.partition(*key)
        acknowledged = self.c.acknowledged[key]
        copies = [load(directory) for directory in self.directories(key, self.named) if key_of(directory)]
        if key in self.partly_hidden or not any(copy.readable for copy in copies):
            return set()
        if key not in self.damaged:
            copies += map(load, self.directories(key, state.replicas if state else ()))
            return acknowledged & {message for copy in copies for message in copy.readable}
        if state is None or any(message not in self.c.history[key] for copy in copies for message in copy.readable):
            return set()
        if any(map(hides_who_removed_its_beginning, self.directories(key, self.named))):
            return set()  # Such a copy leads if it is the newest, and its beginning is saved.
        return {*acknowledged} if any(acknowledged <= copy.readable for copy in copies) else set()

    def file_contents(self):
        return Counter(
            (node, file.read_bytes()) for node in BROKERS for file in self.path.glob(f"{node}/**/*") if file.is_file()
        )

    def check(self, *, is_leader_random=False):
        """Run the recovery and verify it. Return the counts of readable messages and of those only backed up."""
        c, found = self.c, self.recover()
        log = pykraft.open_log(self.path / "new")
        image, before = log.image(), log.image(found["last_offset"])
        shown = {key: self.shown(key, image) - c.deleted for key in c.partitions()}
        wanted = {key: set() if is_leader_random else self.to_be_readable(key, image) for key in c.partitions()}
        deleted = defaultdict(set)
        for key, last in c.partitions().items():
            leader = c.brokers[last.leader].replicas.get(key) if last.leader in self.named else None
            is_plain = key not in self.damaged | self.partly_hidden and not is_leader_random
            if is_plain and leader and leader.led and leader.led[0] == last.leader_epoch:
                deleted[key] = {*leader.messages[: leader.start]}
        for topic_id, offset in c.deleted_at.items():
            if any(offset in self.copies.get(each, ()) for each in self.named):
                assert topic_id not in image.topics_by_id, "a deleted topic is back"
        c.controller.image, c.controller.heartbeats = image, BrokerHeartbeatManager(SESSION_MS)
        contents = self.file_contents()
        is_followed = all(map(self.follow, found["steps"]))
        assert contents <= self.file_contents(), "a step has deleted or changed a file"
        if not is_followed:
            return Counter(["a hidden directory or end stops the commands"])
        self.start_in_any_order(BROKERS)
        for _ in range(2):
            c.replicate()
            c.hold_periodic_elections()
        saved = messages_in(file for node in BROKERS for file in self.path.glob(f"{node}/*.log")).keys()
        announced = {(deletion["topic"], deletion["partition"]): deletion["offset"] for deletion in found["deletions"]}
        counts = Counter()
        for key, messages in wanted.items():
            state = image.partition(*key)
            replicas = [c.brokers[node].replicas[key] for node in state.replicas] if state else []
            assert state is None or {*state.isr} == {*state.replicas}, "an ISR does not fill"
            readable = set.intersection(*[replica.readable for replica in replicas] or [set()])
            assert shown[key] <= readable | saved, f"{len(shown[key] - readable - saved)} messages are destroyed"
            assert messages <= readable, f"{len(messages & readable)} of {len(messages)} messages are readable"
            for replica in replicas:
                start = max(replica.start, announced.get((replica.topic, key[1]), 0))
                assert deleted[key].isdisjoint(replica.messages[start:]), "deleted messages are back unannounced"
            counts += Counter(readable=len(messages), only_saved=len(shown[key] - readable))
        for resource in {*before.configs, *image.configs}:
            topics = [each.topics_by_name.get(resource.name) for each in (before, image)]
            if len({each and each.id for each in topics}) == 1:
                assert image.configs.get(resource) == before.configs.get(resource)
        return counts


class RetentionStory(Story):
    """A recovery scenario with time-based retention, in which the first messages are eight days old.

    Some brokers outlive the quorum, accept writes and delete expired segments. If the retention is longer than a week,
    the operator removes old segments by hand. `log survey` is given the broker's properties file, a wrong file or none.
    """

    def __init__(self, seed, path):
        super().__init__(seed, path)
        self.c.is_last_week = True
        self.retention_hours = self.draw.choice((None, None, 168, 720, -1))
        self.has_expiry = self.retention_hours in (None, 168)
        kinds = "own", "own", "mounted elsewhere", "none", "another id", "stock with this id"
        self.files = {node: self.draw.choice(kinds) for node in BROKERS}
        self.newest = defaultdict(set)  # They were acknowledged with acks=1, beyond the high watermark.
        self.late_brokers = set()
        self.freed = defaultdict(set)  # The brokers on which segments were removed by hand, by partition.

    def act(self, key, node):
        self.c.is_last_week &= self.draw.random() < 0.8
        super().act(key, node)

    def stop_brokers(self):
        c, draw = self.c, self.draw
        c.is_last_week = False
        for node in draw.sample(BROKERS, len(BROKERS)):
            c.stop(node, is_clean=draw.random() < 0.3)
            self.late_brokers |= {node for node in BROKERS if c.brokers[node].runs}
            for key in c.partitions():
                if (leader := c.leader(key)) and draw.random() < 0.5:
                    c.produce(key, 0.8)
                    self.newest[key].add(leader.messages[-1])

    def damage_the_disks(self):
        for (node, name), key in self.keys.items():
            directory = self.path / str(node) / name
            if self.has_expiry:
                if node in self.late_brokers and self.draw.random() < 0.8:
                    remove_old_segments(directory, self.c.acknowledged[key], is_by_hand=False)
            elif self.draw.random() < 0.3 and remove_old_segments(directory, self.c.acknowledged[key], is_by_hand=True):
                self.freed[key].add(node)
        if self.draw.random() < 0.3:
            super().damage_the_disks()

    def input_of(self, node):
        own = "" if self.retention_hours is None else f"log.retention.hours={self.retention_hours}\n"
        stock = "log.dirs=kraft-combined-logs\nlog.retention.hours=168\n"
        text = {
            "own": f"node.id={node}\nlog.dirs={self.path / str(node)}\n{own}",
            "mounted elsewhere": f"node.id={node}\nlog.dirs={self.path / 'unmounted'}\n{own}",
            "another id": f"node.id=77\n{stock}",
            "stock with this id": f"node.id={node}\n{stock}",
        }.get(self.files.get(node))
        if text is None:
            return super().input_of(node)
        (file := self.path / "server.properties").write_text(text)
        (survey := self.path / f"{node}.survey").unlink(missing_ok=True)
        code, _, _ = log_command("survey", self.inputs[node], "--config", file, "--to", survey)
        return self.inputs[node] if code else survey

    def recover(self):
        found = super().recover()
        for directory in map(Path, found["damaged_replicas"]):
            node = int(directory.parent.name.removeprefix("copy-of-"))
            key = self.keys[node, directory.name]
            replica = load(directory)
            is_sound = key not in self.damaged | self.partly_hidden and replica.readable <= self.c.history[key]
            has_own_file = self.files[node] in ("own", "mounted elsewhere")
            if self.has_expiry and is_sound and has_own_file and replica.topic not in found["restored_topics"]:
                assert self.c.brokers[node].replicas[key].start, "a sound replica is moved away"
        return found

    def shown(self, key, image):
        is_expiry_stated = self.retention_hours == 168 and "own" in self.files.values()
        return {message for message in super().shown(key, image) if not (is_expiry_stated and is_old(message))}

    def to_be_readable(self, key, image):
        if key in self.damaged | self.partly_hidden:
            return set()
        copies = [load(directory).readable for directory in self.directories(key, self.named)]
        held = set().union(*copies)
        wanted = super().to_be_readable(key, image) | (self.newest[key] & held)
        if self.freed[key] and held not in copies:
            return set()
        is_misled = any(self.files[node] == "stock with this id" for node in self.freed[key])
        return {message for message in wanted if not (is_old(message) and (self.has_expiry or is_misled))}


class RemovalStory(RetentionStory):
    """A recovery scenario in which retention, compaction, DeleteRecords or tiered storage has removed messages.

    The removal ends at a different offset on each broker. The topic configs that caused it may have changed before the
    recovery.
    """

    KEEPS_ALL = (("retention.ms", "-1"), ("cleanup.policy", "delete"))
    LATEST_CONFIGS = (
        KEEPS_ALL,
        KEEPS_ALL,
        (),
        (("retention.bytes", "300"),),
        (("cleanup.policy", "compact"),),
        (("cleanup.policy", "compact,delete"), ("retention.ms", "86400000")),
    )
    TIERED_TOPIC = "a"

    def __init__(self, seed, path):
        super().__init__(seed, path)
        self.configs = {name: self.draw.choice(self.LATEST_CONFIGS) for name in "abcdef"}
        self.configs[self.TIERED_TOPIC] = (("remote.storage.enable", "true"), *self.KEEPS_ALL)
        self.removed = set()
        self.superseded = set()  # A survey does not see the cleaner's gaps inside a segment.

    def retention_configs(self, name):
        return dict(self.configs[name])

    def clean(self, directory, before):
        readable = load(directory).readable
        compact(directory, before, is_superseded=lambda offset: offset % 3 != 1)
        self.superseded |= readable - load(directory).readable

    def removals_for(self, topic):
        if topic == self.TIERED_TOPIC:
            return self.draw.choice(([remove_local_segments], [delete_records, remove_local_segments]))
        clean = self.clean
        return self.draw.choice(
            ([apply_retention], [delete_records], [clean], [clean, apply_retention], [delete_records, clean])
        )

    def damage_the_disks(self):
        removals = {topic: self.removals_for(topic) for topic in self.configs}
        for (node, name), key in self.keys.items():
            directory = self.path / str(node) / name
            replica = load(directory)
            committed = {None, *self.c.acknowledged[key]} - self.newest[key]
            limit = len([*takewhile(committed.__contains__, replica.messages)])
            for remove in removals[replica.topic]:
                if self.draw.random() < (0.8 if node in self.late_brokers else 0.2):
                    remove(directory, self.draw.choice((limit, self.draw.randint(load(directory).start, limit))))
            self.removed |= replica.readable - load(directory).readable

    def recover(self):
        found = Story.recover(self)
        self.restored = found["restored_topics"]
        return found

    def shown(self, key, image):
        """Return the messages of the partition `key` that must survive the recovery.

        Messages that a broker has compacted away are exempt. So are all other removed messages, unless the topic is
        configured to keep everything.
        """
        keeps_all = self.configs[self.c.image.topics_by_id[key[0]].name][-2:] == self.KEEPS_ALL
        return Story.shown(self, key, image) - (self.superseded if keeps_all else self.removed)

    def to_be_readable(self, key, image):
        name = self.c.image.topics_by_id[key[0]].name
        if name == self.TIERED_TOPIC and name in self.restored:  # No input shows that this cluster has tiered storage.
            return set()
        held = set().union(*(load(directory).readable for directory in self.directories(key, self.named)))
        return (Story.to_be_readable(self, key, image) - self.removed) | (self.newest[key] & held)


class DamageStory(RemovalStory):
    """A recovery scenario that mixes normal log cleaning, which a crash may interrupt, with disk damage.

    The cleanup policy may have changed since the cleaning. In half of the partitions, one replica gets damage that
    Kafka never causes.
    """

    LATEST_CONFIGS = (
        RemovalStory.KEEPS_ALL,
        (("retention.ms", "-1"), ("cleanup.policy", "compact")),
        (("retention.ms", "-1"), ("cleanup.policy", "compact,delete")),
        (("cleanup.policy", "compact,delete"), ("retention.ms", "86400000")),
        (),
    )
    TIERED_TOPIC = "none"

    def __init__(self, seed, path):
        super().__init__(seed, path)
        self.c.is_last_week = False
        self.victims = {}  # The damaged directory, by partition.
        self.situations = Counter()

    def act(self, key, node):
        super().act(key, node)
        self.c.replicate()

    def save_replica(self, data, key, replica, may_tear, suffix=""):
        """Write a replica and return its recovery point. As after most crashes, only the last segment may be torn."""
        flushed = super().save_replica(data, key, replica, may_tear=False)
        last = max((data / f"{replica.topic}-{key[1]}").glob("*.log"))
        if may_tear and self.draw.random() < 0.5:
            last.write_bytes(last.read_bytes() + batch_of(len(replica.messages), 0, 0)[:40])
        return self.draw.choice((flushed, int(last.stem), int(last.stem)))

    def clean_as_kafka(self, directory, key, policy):
        draw, replica = self.draw, load(directory)
        committed = {None, *self.c.acknowledged[key]} - self.newest[key]
        limit = len([*takewhile(committed.__contains__, replica.messages)])
        may_crash = not (directory.parent / ".kafka_cleanshutdown").exists()
        if "delete" in policy and draw.random() < 0.4:
            expire_in_steps(draw, directory, draw.randint(0, limit), may_crash=may_crash and "compact" not in policy)
        expired = replica.readable - load(directory).readable
        if "compact" in policy and draw.random() < 0.8:
            crashes = may_crash and draw.random() < 0.7
            compact_in_groups(draw, directory, limit, lambda offset: offset % 3 != 1, may_crash=crashes)
        self.removed |= (removed := replica.readable - load(directory).readable)
        self.superseded |= removed - expired
        self.situations.update({file.suffix for file in directory.iterdir()} & {".cleaned", ".swap", ".deleted"})

    def damage_the_disks(self):
        draw = self.draw
        policies = {topic: draw.choice(("delete", "compact", "compact", "compact,delete")) for topic in self.configs}
        for (node, name), key in self.keys.items():
            self.clean_as_kafka(self.path / str(node) / name, key, policies[name[0]])
        for key, state in self.c.partitions().items():
            directories = self.directories(key, self.named & {state.leader}) or self.directories(key, self.named)
            if directories and draw.random() < 0.5 and (kind := damage_visibly(draw, directories[0])):
                self.victims[key] = directories[0]
                self.damaged.add(key)
                self.situations[kind] += 1

    def to_be_readable(self, key, image):
        if key not in self.victims:
            return super().to_be_readable(key, image)
        directories = self.directories(key, self.named)
        copies = {directory: load(directory).readable for directory in directories}
        if image.partition(*key) is None or not set().union(*copies.values()) <= self.c.history[key]:
            return set()
        wanted = self.c.acknowledged[key] - self.removed
        has_whole_copy = any(wanted <= copy for directory, copy in copies.items() if directory != self.victims[key])
        self.situations["a whole copy beside a damaged one"] += (
            has_whole_copy and not wanted <= copies[self.victims[key]]
        )
        return wanted if has_whole_copy else set()

    def check(self):
        return super().check() + self.situations


def run(seed, path, kind=Story, **options):
    story = kind(seed, path)
    story.live()
    story.lose_the_quorum()
    story.damage_the_disks()
    return story.check(**options) + Counter({*story.refusals})


def run_all(all_seeds, tmp_path, run_one):
    counts, failures = Counter(), {}
    for seed in all_seeds:
        try:
            counts += run_one(seed, tmp_path / str(seed))
        except AssertionError as error:
            failures[seed] = str(error).splitlines()[0]
        else:
            shutil.rmtree(tmp_path / str(seed))
    print(dict(counts))  # noqa: T201
    assert not failures, "\n".join(f"seed {seed}: {text}" for seed, text in failures.items())
    return counts


@pytest.mark.integration
@pytest.mark.timeout(1800)
def test_random_recoveries_leave_every_surviving_message_readable_or_backed_up(tmp_path):
    counts = run_all(seeds(75, nightly=2000), tmp_path, run)
    assert counts["readable"] > 1000
    assert counts["only_saved"] > 50


@pytest.mark.integration
@pytest.mark.timeout(1800)
def test_recovery_keeps_the_newest_messages_readable_for_any_retention_and_server_properties(tmp_path):
    counts = run_all(sampled_seeds(15, fixed=40, nightly=500), tmp_path, partial(run, kind=RetentionStory))
    assert counts["readable"] > 400


@pytest.mark.integration
@pytest.mark.timeout(1800)
def test_recovery_keeps_the_newest_messages_readable_after_kafka_has_removed_older_ones(tmp_path):
    counts = run_all(sampled_seeds(28, fixed=50, nightly=500), tmp_path, partial(run, kind=RemovalStory))
    assert counts["readable"] > 500


@pytest.mark.integration
@pytest.mark.timeout(1800)
def test_random_recoveries_distinguish_disk_damage_from_log_cleaning_interrupted_by_a_crash(tmp_path):
    counts = run_all(seeds(15, nightly=500), tmp_path, partial(run, kind=DamageStory))
    situations = "cut", "removed", "no epochs", ".cleaned", ".swap", ".deleted", "a whole copy beside a damaged one"
    assert all(counts[each] for each in situations)


def spoil(draw, placement):
    """Inject a random mistake into a partition's recovery plan, `placement`, and return the plan.

    One replica is marked as complete, left out of the backup, or kept on its broker.
    """
    copy = draw.choice([*placement.beyond_leader])
    match draw.randrange(3):
        case 0:
            placement.complete.add(copy.broker)
        case 1:
            placement.copied[copy] = []
        case 2:
            placement.kept[copy.broker] = copy
            placement.copied.setdefault(copy, [])
    placement.complete.intersection_update(placement.kept)
    return placement


@pytest.mark.sample("True")
@pytest.mark.integration
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("is_placement_random", [False, True])
def test_a_randomized_recovery_plan_loses_no_message_if_it_passes_validation(
    is_placement_random, tmp_path, monkeypatch
):
    draw = random.Random()
    place = repairs.place
    monkeypatch.setattr(repairs, "choose_leader", lambda state, copies, retentions: draw.choice(copies))
    if is_placement_random:
        monkeypatch.setattr(repairs, "place", lambda *arguments: spoil(draw, place(*arguments)))

    def run_one(seed, path):
        draw.seed(seed)
        try:
            return run(seed, path, is_leader_random=True) + Counter(passed=1)
        except RefusedByTheCheckError:
            return Counter(refused=1)

    counts = run_all(seeds(20, nightly=500), tmp_path, run_one)
    assert counts["passed"] > 5
    assert bool(counts["refused"]) == is_placement_random
