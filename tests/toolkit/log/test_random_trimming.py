"""Trims generated logs as Kafka does, and compares `diagnose` and `history` with their results on the whole log."""

from collections import Counter
from random import Random

import pytest

from pykraft import open_log
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.timeline.points import Window
from tests.support.profile import NIGHTLY, seeds
from tests.toolkit.log.cluster_with_disks import BROKERS, ClusterWithDisks
from tests.toolkit.log.logs import Log, config

pytestmark = pytest.mark.integration
LOSSES = {"unclean-election", "empty-leader"}
LOST_SESSIONS = {"past-fencing", "flapping-broker"}
MASS_FENCINGS = {"past-mass-fencing", "mass-fencing"}


class Story:
    """Writes the records of random faults and admin requests to a log, with segments and snapshots at random points."""

    def __init__(self, path, draw):
        self.draw, self.log = draw, Log(path, ())
        self.model = ClusterWithDisks(draw)
        self.controller = self.model.controller
        self.segments, self.snapshots = [], []
        for name in "abc":
            self.replace_topic(name)
        while len(self.snapshots) < 4:
            for _ in range(draw.randint(3, 25)):
                self.act()
            self.write()
            if self.segments and draw.random() < 0.5:
                self.snapshots.append(self.log.snapshot(self.model.image))
            else:
                self.segments.append(self.log.roll())
        for _ in range(draw.randint(0, 10)):
            self.act()
        self.replace_topic("last")
        self.write()

    def write(self):
        if records := self.controller.log[self.log.offset + 1 :]:
            self.log.add(*records, after_s=self.draw.choice([11, 60, 900]))

    def replace_topic(self, name):
        if name in self.model.image.topics_by_name:
            self.model.delete_topic(self.model.image.topics_by_name[name].id)
        running = [key for key, broker in self.model.brokers.items() if broker.runs]
        self.model.start(first := self.draw.choice(running or BROKERS))
        others, count = [each for each in BROKERS if each != first], self.draw.randint(0, 2)
        self.controller.create(name, *[[first, *self.draw.sample(others, count)] for _ in range(2)])
        self.model.publish()
        self.write()

    def act(self):
        draw, model = self.draw, self.model
        node, key = draw.choice(BROKERS), draw.choice([*model.partitions()])
        running = [each for each in BROKERS if model.brokers[each].runs]
        actions = {"start": 6, "crash": 2, "pause": 1, "shut down": 1, "replicate": 3, "lag": 2, "elect": 2}
        actions |= {"reassign": 1, "configure": 1, "replace": 0.2, "pause all": 0.2, "new disk": 2, "assign": 3}
        match draw.choices([*actions], [*actions.values()])[0]:
            case "start":
                model.start(node)
            case "crash" if node in running:
                model.stop(node, is_clean=False)
                model.expire(node)
            case "new disk" if node not in running:
                model.replace_disk(node)
            case "assign" if node in running:
                model.assign_replicas(node)
            case "pause" | "pause all" as action if node in running:
                paused = [node] if action == "pause" else running
                self.controller.expire(*paused)
                self.write()
                for each in paused:
                    self.controller.heartbeat(each)
            case "shut down" if node in running:
                self.controller.heartbeat(node, shut_down=True)
                self.write()
                model.stop(node, is_clean=True)
                if not model.image.brokers[node].fenced:
                    model.expire(node)
            case "replicate":
                model.replicate()
            case "lag":
                model.lag(key)
            case "elect":
                model.hold_periodic_elections()
            case "reassign":
                model.reassign(key, draw.sample(BROKERS, draw.randint(1, 3)))
            case "configure":
                model.append(config(2, draw.choice("abc"), "min.insync.replicas", draw.choice(["1", "2", None])))
            case "replace":
                self.replace_topic(draw.choice("abc"))
        model.publish()
        self.write()


def subject(finding):
    return finding.kind, finding.topic, finding.partition, finding.broker


def is_event(finding):
    return finding.level == "past" or finding.kind in {*LOSSES, *LOST_SESSIONS, *MASS_FENCINGS}


def check_states(found, whole):
    states = {subject(each): each for each in whole if not is_event(each)}
    # Without the registration, a replica that stays in a replaced directory looks like one in a failed directory.
    replaced = {each.broker for each in whole if each.kind == "replaced-directory"}
    found = [each for each in found if not (each.broker in replaced and "failed or was replaced" in each.text)]
    assert Counter(subject(each) for each in found if not is_event(each)) == Counter(
        subject(each) for each in whole if not is_event(each)
    )
    for finding in (each for each in found if not is_event(each)):
        began = states[subject(finding)].offset
        assert finding.offset == began if finding.timestamp_ms else finding.offset >= began, finding


def check_events(found, whole, start):
    """A finding sums up repetitions, so the whole log is asked again from the event's offset on."""
    events = [*filter(is_event, found)]
    assert len({*map(subject, events)}) == len(events)
    for event in events:
        kinds = next((each for each in (LOST_SESSIONS, MASS_FENCINGS) if event.kind in each), {event.kind})
        if event.kind == "unclean-election":  # The whole log may also show that the winner's disk was empty.
            kinds = LOSSES
        assert any(
            other.kind in kinds and subject(other)[1:] == subject(event)[1:] and other.offset == event.offset
            for bounds in windows(event, start, whole)
            for other in whole.diagnose(risks=True, **bounds)
        ), event


def windows(event, start, whole):
    yield {"start": start}
    yield {"start": event.offset}
    # The trimmed log may not prove a later repetition, which hides this one in the whole log.
    later = whole.history(start=event.offset, topic=event.topic, partition=event.partition, broker=event.broker)
    yield from ({"start": start, "until": change.offset} for change in later)


def conclusive_changes(trimmed):
    """Yield the offsets of the changes of present partitions that show whether an election in them is unclean.

    If a partition is still recovering and its ELR is unknown, an unclean election looks like one from the ELR.
    """
    topics, has_known_elr = trimmed.image().topics_by_id, set()
    snapshot = trimmed.reader.checkpoints[0].end.offset
    for offset, *_, record in trimmed:
        if isinstance(record, PartitionChangeRecord | PartitionRecord) and record.topic_id in topics:
            key = record.topic_id, record.partition_id
            sets_elr = isinstance(record, PartitionRecord) or record.eligible_leader_replicas is not None
            if offset >= snapshot or not sets_elr or key in has_known_elr or record.leader_recovery_state == 1:
                yield offset
            if sets_elr:
                has_known_elr.add(key)


def check_unclean_elections(found, trimmed, whole, start):
    kept = {*conclusive_changes(trimmed)}
    elections = [each for each in whole.history(start=start) if each.kind == "unclean-election" and each.offset in kept]
    reported = {(each.topic, each.partition): each for each in found if each.kind == "unclean-election"}
    for emptied in (each for each in found if each.kind == "empty-leader"):
        # This finding stands for any of the partition's unclean elections up to its offset.
        key = emptied.topic, emptied.partition
        last = max(emptied.offset, reported.pop(key, emptied).offset)
        elections = [each for each in elections if (each.topic, each.partition) != key or each.offset > last]
    counts = Counter((each.topic, each.partition) for each in elections)
    assert {key: each.offset for key, each in reported.items()} == {
        (each.topic, each.partition): each.offset for each in elections
    }
    assert all(f"had {counts[key]} unclean" in each.text for key, each in reported.items() if counts[key] > 1)
    return [each.offset for each in elections]


def check_history(trimmed, whole, start):
    def by_place(changes):
        return {(each.offset, each.partition, each.broker, each.config): each for each in changes}

    changes, expected = [*trimmed.history()], by_place(whole.history(start=start))
    assert len(by_place(changes)) == len(changes)
    assert by_place(changes).keys() >= expected.keys()
    for place, change in by_place(changes).items():
        if change.kind != "first-seen":
            true = expected[place]
            assert (change.kind, change.old, change.new) == (true.kind, true.old, true.new)
        elif change.partition is not None:
            assert change.old is None
            assert change.new.items() >= expected[place].new.items()


@pytest.mark.parametrize("seed", seeds(1, nightly=30))
def test_a_trimmed_log_has_the_states_of_the_whole_log_and_only_true_events(tmp_path, seed, caplog):
    early_elections = early_empty_leaders = 0
    for number in range(30):
        draw = Random(f"{seed} {number}")
        story = Story(tmp_path / f"whole-{number}", draw)
        whole = open_log(story.log.path)
        for snapshot in draw.sample(story.snapshots, 2):
            start = draw.choice([each for each in story.segments if each <= snapshot + 1])
            trimmed = open_log(story.log.trimmed(tmp_path / f"trimmed-{draw.random()}", start, snapshot))
            found = diagnose(trimmed.reader, Window(), None, 1).findings(with_risks=True)  # Also if it cannot tell.
            check_states(found, whole.diagnose(risks=True))
            check_events(found, whole, start)
            early_elections += sum(each <= snapshot for each in check_unclean_elections(found, trimmed, whole, start))
            early_empty_leaders += sum(each.kind == "empty-leader" and each.offset <= snapshot for each in found)
            check_history(trimmed, whole, start)
    assert early_elections
    assert early_empty_leaders or NIGHTLY, "the fixed seed no longer has an empty leader before a snapshot"
    assert "left out" not in caplog.text
