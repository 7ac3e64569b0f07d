"""The diagnosis of a replaced disk in a trimmed log that lacks the broker's earlier registration."""

import json

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.image.model import DIRECTORY_LOST, DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED, ZkMigrationState
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, BrokerFeature
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from tests.log_tools.logs import Log, broker, change, config, register, topic

OLD, NEW, SPARE, PEER = (letter * 16 for letter in (b"o", b"n", b"s", b"p"))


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


@pytest.mark.parametrize("is_assigned", [False, True])
def test_the_advice_warns_of_an_empty_disk_that_the_records_do_not_prove(tmp_path, is_assigned):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW)
    incident.log.roll()
    incident.unfence()
    if is_assigned:
        incident.assign("orders", NEW)
    assert "delete their messages" in repair(incident.trimmed())


@pytest.mark.parametrize(("directory", "is_running"), [(NEW, True), (OLD, True), (OLD, False)])
def test_an_unclean_election_is_advised_only_with_a_stop_of_the_replica_that_would_win_it(
    tmp_path, directory, is_running
):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    if is_running:
        incident.register(directory)
        incident.unfence()
        incident.assign("orders", directory)
    before, _, _ = repair(incident.log.path).partition("--election-type unclean")
    assert ("stop broker 1" in before) == is_running


@pytest.mark.parametrize("is_unfenced", [False, True])
def test_the_advice_keeps_a_broker_without_the_partitions_directory_from_being_elected(tmp_path, is_unfenced):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    if is_unfenced:
        incident.register(NEW)
        incident.log.roll()
        incident.unfence()
    else:
        incident.log.roll()
        incident.register(NEW)
    before_the_election = repair(incident.trimmed()).partition("--election-type unclean")[0]
    assert "delete their messages" in before_the_election
    assert "stop broker 1" in before_the_election


def test_the_advice_for_a_failed_directory_warns_against_replacing_the_disk_of_an_offline_partition(tmp_path):
    incident = Incident(tmp_path, [OLD, SPARE])
    incident.create("orders", OLD)
    incident.log.add(broker(1, 1, log_dirs=[SPARE]), change("orders", 0, leader=-1))
    (found,) = (each for each in open_log(incident.log.path).diagnose() if each.kind == "failed-directory")
    assert found.repair.startswith("Do not restart broker 1 before")
    assert "Before you replace the disk" in found.repair


@pytest.mark.parametrize("first_kept", ["registration", "assignment", "none"])
def test_the_advice_to_start_a_broker_warns_of_an_empty_disk_if_no_record_names_the_old_directory(tmp_path, first_kept):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.fail("orders")
    steps = {
        "registration": lambda: incident.register(NEW),
        "assignment": lambda: incident.assign("orders", NEW),
        "none": lambda: incident.log.idle(1),
    }
    for name, step in steps.items():
        if name == first_kept:
            incident.log.roll()
        step()
    path = incident.trimmed()
    assert repair(incident.log.path).startswith("Restore the old disks of broker 1")
    assert repair(path).startswith("Stop broker 1, or keep broker 1 stopped, unless")
    assert "delete their messages" in repair(path)
    assert "stop broker 1 first" in repair(path)
    for each in (incident.log.path, path):
        assert repair(each, "fenced-broker").startswith("Do not let broker 1 run")


def test_the_advice_is_only_to_start_a_broker_that_has_not_registered_since_the_outage(tmp_path):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.log.roll()
    incident.fail("orders")
    assert repair(incident.trimmed()) == repair(incident.log.path)
    assert repair(incident.log.path).startswith("Start broker 1.")
    assert repair(incident.log.path, "fenced-broker").startswith("Start it")


def empty_broker_with_a_second_topic(folder):
    """Return an incident in which broker 1 runs without the messages of `orders`, and also leads the topic `other`."""
    incident = Incident(folder)
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW)
    incident.unfence()
    incident.log.add(*topic("other", [1, 2]))
    return incident


@pytest.mark.parametrize("only_topic", [None, "other"])
@pytest.mark.parametrize("kind", ["under-replicated", "offline-partition"])
def test_the_advice_for_another_partition_warns_before_it_says_to_start_a_broker_that_may_be_empty(
    tmp_path, kind, only_topic
):
    incident = empty_broker_with_a_second_topic(tmp_path)
    remaining = {"leader": 2, "isr": [2]} if kind == "under-replicated" else {"leader": -1, "isr": [1]}
    incident.log.add(change("other", 0, **remaining), broker(1, 2, fenced=1))
    findings = open_log(incident.log.path).diagnose(topic=only_topic)
    (found,) = (each for each in findings if (each.kind, each.topic) == (kind, "other"))
    assert found.repair.startswith("Do not let broker 1 run")


def test_the_advice_for_brokers_that_were_fenced_together_warns_of_the_one_that_is_empty(tmp_path):
    incident = empty_broker_with_a_second_topic(tmp_path)
    incident.log.add(change("other", 0, leader=2, isr=[2]), broker(1, 2, fenced=1), after_s=60)
    incident.log.add(change("other", 0, leader=-1), broker(2, 0, fenced=1))
    repairs = {each.repair for each in open_log(incident.log.path).diagnose() if each.kind == "fenced-broker"}
    (together,) = repairs
    assert together.startswith("Do not let broker 1 run")
    assert together.endswith("If the brokers are down, start them.")


def listener(host, name="PLAINTEXT"):
    return {"end_points": [BrokerEndpoint(name=name, host=host, port=9092)]}


def supports_up_to(level):
    return {"features": [BrokerFeature("metadata.version", 1, level)]}


@pytest.mark.parametrize("is_empty", [False, True])
@pytest.mark.parametrize(
    ("kind", "own", "peers", "migration"),
    [
        ("shared-address", listener("a"), listener("a"), None),
        ("listener-mismatch", listener("a", "OTHER"), listener("b"), None),
        ("loopback-address", listener("localhost"), listener("b"), None),
        ("missing-rack", listener("a"), listener("b") | {"rack": "east"}, None),
        ("mixed-releases", supports_up_to(21), supports_up_to(25), None),
        ("unfinished-migration", {"is_migrating_zk_broker": True}, {}, ZkMigrationState.MIGRATION),
        ("zookeeper-mode-broker", {"is_migrating_zk_broker": True}, {}, ZkMigrationState.POST_MIGRATION),
    ],
)
def test_advice_that_needs_a_restart_warns_of_a_broker_that_is_empty(tmp_path, kind, own, peers, migration, is_empty):
    incident = Incident(tmp_path)
    incident.log.add(register(2, epoch=1, **peers), *([ZkMigrationStateRecord(migration)] if migration else []))
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW if is_empty else OLD, **own)
    incident.unfence(*([] if is_empty else ["orders"]))
    findings = open_log(incident.log.path).diagnose(risks=True)
    (found,) = (each for each in findings if each.kind == kind and each.broker != 2)
    assert found.repair.startswith("Do not restart broker 1 before") == is_empty


def test_the_advice_to_start_all_replicas_warns_of_the_one_that_is_empty(tmp_path):
    incident = Incident(tmp_path)
    incident.create("orders", OLD)
    incident.create("other", OLD)
    incident.log.add(change("other", 0, leader=-1, isr=[]))
    incident.log.roll()
    incident.fail("orders")
    incident.register(NEW)
    findings = open_log(incident.trimmed()).diagnose(topic="other")
    (found,) = (each for each in findings if each.kind == "offline-partition")
    assert found.repair.startswith("Do not let broker 1 run")
    assert "Start all replicas." in found.repair


@pytest.mark.parametrize("has_other_candidate", [False, True])
def test_the_advice_for_an_unclean_election_names_an_empty_broker_that_can_win_it(tmp_path, has_other_candidate):
    incident = empty_broker_with_a_second_topic(tmp_path)
    incident.log.add(register(3), *topic("third", [3, 1, 2]))
    incident.log.add(change("third", 0, leader=-1, isr=[3]), broker(3, fenced=1))
    if not has_other_candidate:
        incident.log.add(broker(2, fenced=1), after_s=60)
    (found,) = (each for each in open_log(incident.log.path).diagnose() if each.topic == "third")
    if has_other_candidate:
        assert "stop broker 1 first; then `kafka-leader-election --election-type unclean` elects 2 and" in found.repair
    else:
        assert "elects 1 and can lose messages, or all of them if that broker is empty." in found.repair
        assert "stop it before the election, and start another replica" in found.repair


def test_the_summary_of_many_offline_partitions_says_to_stop_an_empty_broker_before_an_unclean_election(
    tmp_path, capsys
):
    incident = empty_broker_with_a_second_topic(tmp_path)
    for key in range(3, 7):
        incident.log.add(register(key), *topic(f"t{key}", [key, 1, 2]))
        incident.log.add(change(f"t{key}", 0, leader=-1, isr=[key]), broker(key, fenced=1), after_s=60)
    main(["log", "diagnose", str(incident.log.path)])
    printed = " ".join(capsys.readouterr().out.split())
    assert "Start brokers 3, 4, 5 and 6. If no in-sync replica can return with the messages, stop broker 1" in printed


def test_the_advice_for_a_follower_that_a_shared_address_cuts_off_warns_of_a_broker_that_is_empty(tmp_path):
    incident = Incident(tmp_path)
    incident.log.add(register(2, epoch=1, **listener("a")))
    incident.create("orders", OLD)
    incident.fail("orders")
    incident.register(NEW, **listener("a"))
    incident.unfence()
    incident.log.add(*topic("other", [2, 1]), change("other", 0, isr=[2]))
    assert repair(incident.log.path, "under-replicated").startswith("Do not restart broker 1 before")


@pytest.mark.parametrize("voter", [1, 3000])
def test_the_advice_to_start_controllers_warns_of_one_that_is_also_an_empty_broker(tmp_path, voter):
    incident = empty_broker_with_a_second_topic(tmp_path)
    incident.log.elect(voter, voters=(voter,))
    incident.log.add(config(2, "other", "retention.ms", "5"), after_s=3600)
    state = {"clusterId": "", "leaderId": -1, "leaderEpoch": 40, "votedId": -1, "appliedOffset": 0, "data_version": 0}
    (incident.log.path / "quorum-state").write_text(json.dumps(state | {"currentVoters": [{"voterId": voter}]}))
    repairs = {each.kind: each.repair for each in open_log(incident.log.path).diagnose(risks=True)}
    for kind in ("no-quorum-leader", "unregistered-voter"):
        assert repairs[kind].startswith("Do not let broker 1 run") == (voter == 1)
