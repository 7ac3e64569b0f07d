"""The diagnosis of a replaced disk in a trimmed log that lacks the broker's earlier registration."""

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.core.image.model import DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from tests.toolkit.log.logs import Log, broker, change, config, register, topic

OLD, NEW, SPARE, PEER = (letter * 16 for letter in (b"o", b"n", b"s", b"p"))
KEEP_DISKS = "Start or restart broker 1 only with the old disks"


class Incident:
    """Writes a log in which broker 1 is the last in-sync replica of partitions that broker 2 also holds."""

    def __init__(self, folder, directories=(OLD,)):
        self.log, self._folder, self._epoch = Log(folder / "whole", (2,)), folder, 1
        self.log.add(FeatureLevelRecord("metadata.version", 21), register(1, epoch=1, log_dirs=[*directories]))

    def create(self, name, directory):
        creation, partition = topic(name, [1, 2])
        partition.isr, partition.directories = [1], [directory, PEER]
        self.log.add(creation, (partition, 1))

    def fail(self, *names):
        self.log.add(*(change(name, 0, leader=-1) for name in names), broker(1, self._epoch, fenced=1))

    def register(self, *directories, **more_fields):
        self._epoch += 1
        incarnation = bytes([self._epoch]) * 16
        fields = {"epoch": self._epoch, "incarnation_id": incarnation, "log_dirs": [*directories]}
        return self.log.add(register(1, fenced=True, **fields, **more_fields))

    def assign(self, name, directory):
        self.log.add(change(name, 0, directories=[directory, PEER]))

    def unfence(self, *elected):
        return self.log.add(broker(1, self._epoch, fenced=-1), *(change(name, 0, leader=1) for name in elected))

    def trimmed(self):
        """Write a snapshot, and return the path of a copy without the first segment."""
        self.log.snapshot()
        return self.log.trimmed(self._folder / "trimmed")


def losses(path):
    kinds = "empty-leader", "unclean-election", "replaced-directory"
    return [(each.kind, each.topic, each.offset) for each in open_log(path).diagnose(risks=True) if each.kind in kinds]


def repair(path, kind="offline-partition"):
    (found,) = (each for each in open_log(path).diagnose() if each.kind == kind)
    return found.repair


@pytest.mark.parametrize("is_last_known_leader", [False, True])
def test_a_new_partition_proves_the_directory_that_the_first_registration_lacks(tmp_path, is_last_known_leader):
    incident = Incident(tmp_path)
    incident.log.roll()
    incident.create("orders", OLD)
    incident.fail("orders")
    if is_last_known_leader:
        incident.log.add(change("orders", 0, isr=[], last_known_elr=[1]))
    registered = incident.register(NEW)
    incident.assign("orders", NEW)
    incident.unfence()
    recovery = {"isr": [1], "last_known_elr": [], "leader_recovery_state": 1} if is_last_known_leader else {}
    elected = incident.log.add(change("orders", 0, leader=1, **recovery))
    expected = [("empty-leader", "orders", elected), ("replaced-directory", None, registered)]
    assert losses(incident.trimmed()) == losses(incident.log.path) == expected


def test_an_older_partition_that_the_broker_led_proves_the_directory_too(tmp_path):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.log.roll()
    incident.fail("orders")
    registered = incident.register(NEW)
    path = incident.trimmed()
    assert losses(path) == [("replaced-directory", None, registered)]
    assert repair(path) == repair(incident.log.path)


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_replica_in_an_unknown_directory_is_not_taken_for_empty(tmp_path, has_failed):
    incident = Incident(tmp_path, [OLD, SPARE])
    incident.create("older", SPARE)
    incident.log.roll()
    incident.create("orders", OLD)
    if has_failed:
        incident.log.add(broker(1, 1, log_dirs=[OLD]))
    incident.fail("older", "orders")
    incident.register(NEW, SPARE)
    incident.assign("orders", NEW)
    incident.unfence("older", "orders")
    incident.assign("older", NEW)
    assert [name for kind, name, _ in losses(incident.trimmed()) if kind == "empty-leader"] == ["orders"]


@pytest.mark.parametrize("was_fenced", [True, False])
@pytest.mark.parametrize("was_on_lost_disk", [True, False])
def test_a_leader_is_in_doubt_if_it_assigns_a_replica_of_an_unknown_directory_after_losing_one_of_two(
    tmp_path, capsys, was_fenced, was_on_lost_disk
):
    incident = Incident(tmp_path, [OLD, SPARE])
    incident.create("orders", OLD if was_on_lost_disk else SPARE)
    incident.log.roll()
    incident.fail("orders")
    incident.register(OLD, SPARE)
    incident.unfence("orders")
    if was_fenced:
        incident.fail("orders")
    incident.register(NEW, SPARE)
    if was_on_lost_disk:
        incident.assign("orders", NEW)
    incident.unfence(*["orders"] * was_fenced)
    main(["log", "diagnose", str(incident.trimmed())])
    assert ("empty disk and become the leader of orders-0" in capsys.readouterr().out) == was_on_lost_disk


@pytest.mark.parametrize("directory", [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, DIRECTORY_LOST, NEW], ids=bytes.hex)
def test_a_first_registration_is_no_lost_disk_if_no_partition_names_another_real_directory(tmp_path, directory):
    incident = Incident(tmp_path, [NEW] * (directory == NEW))
    incident.log.roll()
    incident.create("orders", directory)
    incident.fail("orders")
    incident.register(NEW)
    incident.assign("orders", NEW)
    incident.unfence("orders")
    assert losses(incident.trimmed()) == []


def test_a_directory_that_was_lost_before_the_first_record_is_not_lost_again_at_a_restart(tmp_path):
    incident = Incident(tmp_path, [OLD, SPARE])
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(SPARE)
    incident.log.roll()
    incident.register(SPARE)
    assert losses(incident.trimmed()) == []


def test_an_empty_leader_is_reported_although_damage_separates_it_from_the_snapshot(tmp_path):
    incident = Incident(tmp_path)
    incident.log.roll()
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW)
    incident.assign("orders", NEW)
    elected = incident.unfence("orders")
    incident.log.add(config(2, "orders", "retention.ms", "5"))
    incident.log.idle(1)
    path = incident.trimmed()
    (segment,) = path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"retention", b"detention"))
    assert losses(path) == [("empty-leader", "orders", elected)]


@pytest.mark.parametrize("first_kept", ["registration", "unfencing", "assignment", "none"])
def test_a_broker_that_is_back_is_to_be_stopped_although_the_records_do_not_prove_its_empty_disk(tmp_path, first_kept):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    steps = {
        "registration": lambda: incident.register(NEW),
        "unfencing": incident.unfence,
        "assignment": lambda: incident.assign("orders", NEW),
        "none": lambda: incident.log.idle(1),
    }
    for name, step in steps.items():
        if name == first_kept:
            incident.log.roll()
        step()
    assert repair(incident.log.path).startswith("Stop broker 1 now:")
    assert repair(incident.trimmed()).startswith("Stop broker 1 now")


def test_a_last_replica_that_is_down_is_to_be_started_only_with_its_old_disks(tmp_path):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.log.roll()
    incident.fail("orders")
    assert repair(incident.trimmed()) == repair(incident.log.path)
    for kind in ("offline-partition", "fenced-broker"):
        assert repair(incident.log.path, kind).startswith(KEEP_DISKS)


def test_a_broker_that_runs_with_a_failed_directory_keeps_its_disk_and_is_not_stopped(tmp_path):
    incident = Incident(tmp_path, [OLD, SPARE])
    incident.create("orders", OLD)
    incident.log.add(broker(1, 1, log_dirs=[SPARE]), change("orders", 0, leader=-1))
    assert repair(incident.log.path, "failed-directory").startswith(KEEP_DISKS)
    assert "Do not replace that disk of broker 1" in repair(incident.log.path)


def test_a_follower_that_returns_empty_under_a_leader_needs_no_precaution(tmp_path, capsys):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.log.add(change("orders", 0, isr=[1, 2]), change("orders", 0, leader=2, isr=[2]), broker(1, 1, fenced=1))
    incident.register(NEW)
    main(["log", "diagnose", str(incident.log.path)])
    assert "Before any repair" not in capsys.readouterr().out


@pytest.mark.parametrize("only_topic", [None, "other"])
def test_the_stop_of_an_empty_broker_precedes_all_findings_of_any_topic(tmp_path, capsys, only_topic):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW)
    incident.unfence()
    incident.log.add(*topic("other", [1, 2]), change("other", 0, isr=[1]), broker(2, 0, fenced=1))
    findings = open_log(incident.log.path).diagnose(topic=only_topic, risks=True)
    assert {"under-replicated", "fenced-broker"} <= {each.kind for each in findings}
    assert all(each.repair.startswith("Stop broker 1 now:") for each in findings)
    main(["log", "diagnose", str(incident.log.path), *(["--topic", only_topic] if only_topic else [])])
    _, first, *rest = capsys.readouterr().out.splitlines()
    assert first.startswith("Before any repair: Stop broker 1 now:")
    assert not any("Stop broker 1" in line for line in rest)


def test_a_trimmed_log_does_not_claim_that_a_replaced_directory_has_failed(tmp_path):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW)
    incident.unfence()
    incident.log.roll()
    incident.log.idle(1)
    (found,) = (each for each in open_log(incident.trimmed()).diagnose() if each.kind == "failed-directory")
    assert "failed or was replaced" in found.text
