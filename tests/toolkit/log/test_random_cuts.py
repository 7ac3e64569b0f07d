"""Cuts generated logs as users do, and checks that a cut log with any sign of a problem gets no clean verdict."""

import shutil
from collections import Counter
from random import Random

import pytest

from pykraft import open_log
from pykraft.core.image.model import DIRECTORY_UNASSIGNED
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.support.in_process import run
from tests.support.profile import NIGHTLY, seeds
from tests.toolkit.log.cluster_with_disks import BROKERS, ClusterWithDisks
from tests.toolkit.log.logs import Log

pytestmark = pytest.mark.integration
CLEAN = "No problem found"
STORIES = 20
PAUSE_S = 2 * 3600
"""So long a time between episodes that no broker flaps."""


class Story:
    """A log of episodes, after each of which the cluster recovers. Only the last may leave a broker down.

    `signs` has the offsets of the records that show a loss of messages, or a step towards it. `assignments` has those
    that move a replica to another directory.
    """

    def __init__(self, path, draw):
        self.draw, self.log, self.model = draw, Log(path, ()), ClusterWithDisks(draw)
        self.segments, self.snapshots = [0], []
        for name in "abc":
            factor = draw.randint(1, 3)
            self.model.controller.create(name, *[draw.sample(BROKERS, factor) for _ in range(2)])
            self.model.publish()
        self.recover()
        for _ in range(draw.randint(2, 4)):
            self.episode()
        if draw.random() < 0.15:
            self.stop(draw.choice(BROKERS), is_clean=False)
        self.snapshots.append(self.log.snapshot(self.model.image))
        self.whole = open_log(path)
        self.problems = self.whole.diagnose()
        self.has_lasting_problem = any(each.kind not in ("empty-leader", "unclean-election") for each in self.problems)
        self.signs, self.assignments = set(), set()
        self._find_signs()

    def write(self):
        records = self.model.controller.log[self.log.offset + 1 :]
        creates = any(isinstance(message, TopicRecord) for message, _ in records)
        for batch in [records] if creates else [[each] for each in records]:
            if self.draw.random() < 0.15 and self.segments[-1] <= self.log.offset:
                self.segments.append(self.log.roll())
            self.log.add(*batch, after_s=0.1)
        if records and self.draw.random() < 0.2:
            self.snapshots.append(self.log.snapshot(self.model.image))

    def stop(self, node, *, is_clean):
        if is_clean:
            self.model.controller.heartbeat(node, shut_down=True)
        self.model.stop(node, is_clean=is_clean)
        self.model.expire(node)
        self.write()
        self.log.time_ms += 30_000

    def recover(self):
        for node in BROKERS:
            self.model.start(node)
            self.write()
            self.model.assign_replicas(node)
            self.write()
        for _ in range(2):
            self.model.hold_periodic_elections()
            self.model.replicate()
            self.write()
        self.log.time_ms += PAUSE_S * 1000

    def episode(self):
        draw, model = self.draw, self.model
        node, key = draw.choice(BROKERS), draw.choice([*model.partitions()])
        match draw.choice(["restart", "crash", "new disk", "new disk", "lag and crash", "reassign"]):
            case "restart" | "crash" as kind:
                self.stop(node, is_clean=kind == "restart")
            case "new disk":
                self.stop(node, is_clean=False)
                model.replace_disk(node)
            case "lag and crash":
                model.lag(key)
                self.stop(model.image.partition(*key).leader, is_clean=False)
                model.hold_periodic_elections()
            case "reassign":
                model.reassign(key, draw.sample(BROKERS, draw.randint(1, 3)))
        self.recover()

    def _find_signs(self):
        names = {topic.id: topic.name for topic in self.model.image.topics_by_id.values()}
        moves = {}
        for offset, *_, record in self.whole:
            if not isinstance(record, PartitionChangeRecord):
                continue
            if record.leader_recovery_state == 1:
                self.signs.add(offset)
            if record.directories and record.replicas is None:
                self.assignments.add(offset)
                before = self.whole.image(offset - 1).partition(record.topic_id, record.partition_id)
                for node, old, new in zip(before.replicas, before.directories, record.directories, strict=True):
                    if old not in (new, DIRECTORY_UNASSIGNED):
                        moves.setdefault((names[record.topic_id], record.partition_id, node), []).append(offset)
        for loss in (each for each in self.problems if each.kind == "empty-leader"):
            topic = self.model.image.topics_by_name[loss.topic]
            leader = self.whole.image(loss.offset).partition(topic.id, loss.partition).leader
            self.signs.add(max(each for each in moves[loss.topic, loss.partition, leader] if each <= loss.offset))

    def shows_problem(self, offsets):
        """Return whether the final state or a record at one of these offsets shows a problem, or a sign of one."""
        return self.has_lasting_problem or not self.signs.isdisjoint(offsets)


def diagnosed(path):
    code, output = run("log", "diagnose", path)
    assert (code == 0) == output.startswith(CLEAN)
    return code, output.partition("\n")[0]


def anonymised(path):
    copy = path.with_name(f"{path.name}-anonymised")
    assert run("log", "edit", path, copy, "--anonymise").code == 0
    return copy


def check_trimmed(story, path, reached):
    draw, end = story.draw, story.log.offset + 1
    start = draw.choice(story.segments[1:])
    story.log.trimmed(path, start, draw.choice([each for each in story.snapshots if each + 1 >= start]))
    code, verdict = diagnosed(path)
    if story.shows_problem(range(start, end)):
        assert code != 0
        reached["a trimmed log in doubt"] += code == 2
    elif not story.whole.diagnose(start=start) and story.assignments.isdisjoint(range(start, end)):
        assert code == 0
        reached["a clean trimmed log of a cluster with a problem"] += bool(story.problems)
    assert code != 0 or f"offset {start} " in verdict or f"offset {start - 1} " in verdict
    assert diagnosed(anonymised(path)) == (code, verdict)


def check_renamed(story, path):
    shutil.copytree(story.log.path, path)
    segment = path / f"{story.draw.choice([story.segments[-1], story.draw.choice(story.segments)]):020}.log"
    segment.rename(segment.with_stem(f"{segment.stem} (1)"))
    assert run("log", "diagnose", path) == run("log", "diagnose", story.log.path)


def check_missing(story, path, reached):
    start = story.draw.choice([0, story.draw.choice(story.segments[:-1])])
    story.log.trimmed(path, start, story.snapshots[-1])
    bounds = [*(each for each in story.segments if each >= start), story.log.offset + 1]
    at = story.draw.randrange(1, len(bounds) - 1)
    (path / f"{bounds[at]:020}.log").unlink()
    if story.shows_problem({*range(start, bounds[at]), *range(bounds[at + 1], bounds[-1])}):
        reached["a missing segment"] += 1
        assert diagnosed(path)[0] != 0


def check_excerpt(story, path, reached):
    draw = story.draw
    lines = run("log", "dump", *sorted(story.log.path.glob("*.log"))).output.splitlines()
    first, word = draw.randrange(len(lines) // 4, len(lines) - 2), draw.choice(["PARTITION_CHANGE", "BROKER"])
    kept = draw.choice([lines[first:], lines[:20] + lines[first:], [each for each in lines if word in each]])
    path.write_text("\n".join(kept))
    code, verdict = diagnosed(path)
    if story.shows_problem(int(each.split()[2]) for each in kept if each.startswith("| offset:")):
        reached["an excerpt"] += 1
        assert code != 0
    assert diagnosed(anonymised(path)) == (code, verdict)


@pytest.mark.parametrize("seed", seeds(1, nightly=20))
def test_a_cut_log_with_a_sign_of_a_problem_is_never_clean(tmp_path, seed):
    reached = Counter()
    for number in range(STORIES):
        (folder := tmp_path / str(number)).mkdir()
        story = Story(folder / "whole", Random(f"{seed} {number}"))
        if len(story.segments) < 3:
            continue
        for cut in range(4):
            check_trimmed(story, folder / f"trimmed-{cut}", reached)
        check_renamed(story, folder / "renamed")
        check_missing(story, folder / "missing", reached)
        check_excerpt(story, folder / "excerpt", reached)
    assert NIGHTLY or len(+reached) == 4, reached
