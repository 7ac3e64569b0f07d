"""Runs a real KRaft broker of each Kafka release against pykraft, which emulates the same release.

The tests cover formatting, registration, unfencing, topics, messages, configs, a clean shutdown and a kill. From 3.7
on, one log directory then fails, and for some releases it is restored. PYKRAFT_PROFILE=nightly runs every release.
"""

from pathlib import Path
from typing import Any

import pytest

import pykraft.testing
from pykraft.core.image.model import BrokerRegistration
from pykraft.lab.admin import AdminError, AdminShell
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab, Node
from pykraft.testing import Controller
from tests.lab.helpers import WORKLOAD_RATE, require_whole
from tests.support.profile import chosen
from tests.support.waiting import until, until_equal
from tests.with_kafka.kafka.own_process import CONTROLLER_ID, LEVELS, TOPIC, partitions, start_broker

SESSION_MS = 3_000
PARTITIONS = 6

RELEASES = ("3.4.1", "4.4.0")
"""The releases that every build tests: the oldest and the newest."""
REPAIRED = ("3.7.2", "3.9.1", "4.4.0")
"""The releases with which a failed log directory is also restored; the releases between them behave alike."""


def registration(c: Controller) -> BrokerRegistration | None:
    return c.read(lambda image: image.brokers.get(1))


def live_on(lab: Lab, c: Controller, broker: Node, folder: Path) -> None:
    """Assert that messages flow, configs change, and the broker recovers from a clean shutdown and from a kill."""
    with AdminShell(folder, broker.address, config={"metadata.max.age.ms": "1000"}) as shell:
        shell.call("create_topics", topics=[{"name": TOPIC, "partitions": PARTITIONS, "replication_factor": 1}])
        assert len(partitions(c)) == PARTITIONS
        workload = Workload(folder, broker.address, TOPIC, PARTITIONS, rate=WORKLOAD_RATE)
        lab.own(workload.process)
        workload.start()
        topic = {"type": "topic", "name": TOPIC}
        shell.call("alter_configs", resources=[topic | {"set": {"retention.ms": "123456"}}])
        until(
            lambda: shell.call("describe_configs", resources=[topic])[0]["configs"] == {"retention.ms": "123456"},
            "the topic's config",
        )
        first = registration(c)
        broker.stop()
        c.wait_event("broker_fenced", broker_id=1)
        assert {partition.leader for partition in partitions(c).values()} == {-1}
        broker.start()
        until(lambda: {partition.leader for partition in partitions(c).values()} == {1}, "leaders after the restart")
        second = registration(c)
        assert first is not None
        assert second is not None
        assert second.epoch > first.epoch
        assert second.incarnation_id != first.incarnation_id
        assert second.directories == first.directories
        workload.wait_flowing()
        require_whole(workload.finish())
    broker.kill()
    # Another incarnation is refused until the session of the one that was killed has ended.
    broker.start()
    until(lambda: (third := registration(c)) is not None and third.epoch > second.epoch, "its registration")
    until(lambda: {partition.leader for partition in partitions(c).values()} == {1}, "leaders after the kill")


def lose_a_directory(c: Controller, broker: Node, lost: Path) -> None:
    """Make the log directory `lost` fail, and assert that exactly its replicas lose their leadership."""
    before = registration(c)
    assert before is not None
    assert len(before.directories) == 2
    until(lambda: used_directories(c) == set(before.directories), "all replicas in known directories")
    lost.rename(lost.with_name("moved-away"))
    lost.write_text("not a directory")
    until(lambda: (found := registration(c)) is not None and len(found.directories) == 1, "the lost directory")
    after = registration(c)
    assert after is not None
    until(
        lambda: all(
            partition.leader == (1 if partition.directories[0] in after.directories else -1)
            for partition in partitions(c).values()
        ),
        "leaders where the directory is left and nowhere else",
    )
    assert {partition.leader for partition in partitions(c).values()} == {1, -1}
    assert broker.process.running


def get_it_back(c: Controller, broker: Node, lost: Path) -> None:
    """Restart the broker with its failed directory restored, and wait until it leads all partitions again."""
    broker.stop()
    lost.unlink()
    lost.with_name("moved-away").rename(lost)
    broker.start()
    until(lambda: (found := registration(c)) is not None and len(found.directories) == 2, "both directories")
    until(lambda: {partition.leader for partition in partitions(c).values()} == {1}, "leaders in both directories")


def used_directories(c: Controller) -> set[bytes]:
    return {directory for partition in partitions(c).values() for directory in partition.directories}


def cordon_all_directories(c: Controller, broker: Node, folder: Path) -> None:
    """Assert that a broker gets no new replicas while all its log directories are cordoned (Kafka 4.3 and later)."""
    until(lambda: (found := registration(c)) is not None and found.cordoned_directories == (), "its cordoned ones")
    node = {"type": "broker", "name": "1"}
    topic = {"name": "later", "partitions": 1, "replication_factor": 1}
    with AdminShell(folder, broker.address, name="cordon") as shell:
        shell.call("alter_configs", resources=[node | {"set": {"cordoned.log.dirs": "*"}}])
        until(lambda: (found := registration(c)) is not None and not found.has_uncordoned_directory, "the cordon")
        with pytest.raises(AdminError, match="INVALID_REPLICATION_FACTOR"):
            shell.call("create_topics", topics=[topic])
        shell.call("alter_configs", resources=[node | {"set": {"cordoned.log.dirs": ""}}])
        until(lambda: (found := registration(c)) is not None and found.has_uncordoned_directory, "its end")
        shell.call("create_topics", topics=[topic])


@pytest.mark.parametrize("version", chosen(*RELEASES, nightly=sorted(LEVELS.keys() - RELEASES)))
def test_a_kraft_broker_of_each_release_serves_clients_and_survives_restarts(
    version: str, tmp_path: Path, kafka_class_path: str
) -> None:
    level = LEVELS[version]
    directory = tmp_path / "lab"
    several = level.is_directory_assignment_supported
    directories = [directory / f"broker-1/data-{number}" for number in (range(2) if several else range(1))]
    with (
        Lab(directory) as lab,
        pykraft.testing.controller(
            release=level.release, node_id=CONTROLLER_ID, broker_session_timeout_ms=SESSION_MS
        ) as c,
    ):
        broker = start_broker(lab, c, version, {"log.dirs": ",".join(map(str, directories))})
        found = registration(c)
        assert found is not None
        assert len(found.directories) == (2 if several else 0)
        assert next(each for each in found.features if each.name == "metadata.version").max_version == level
        assert c.read(lambda image: image.metadata_version) is level
        live_on(lab, c, broker, directory)
        if level.is_cordoned_log_dirs_supported:
            cordon_all_directories(c, broker, directory)
        if several:
            lose_a_directory(c, broker, directories[1])
        if version in REPAIRED:
            get_it_back(c, broker, directories[1])


@pytest.mark.nightly
@pytest.mark.parametrize("version", chosen("4.4.0", nightly=("3.9.1", "4.0.2", "4.1.2", "4.2.2", "4.3.2")))
def test_a_broker_of_a_dynamic_quorum_keeps_working_after_a_controller_restart(
    version: str, tmp_path: Path, kafka_class_path: str
) -> None:
    directory = tmp_path / "lab"
    options: dict[str, Any] = {
        "release": LEVELS[version].release,
        "node_id": CONTROLLER_ID,
        "data_directory": tmp_path / "controller",
        "broker_session_timeout_ms": SESSION_MS,
    }
    with Lab(directory) as lab:
        with pykraft.testing.controller(**options) as c:
            broker = start_broker(lab, c, version, {}, dynamic_quorum=True)
            live_on(lab, c, broker, directory)
            _, _, port = c.address.rpartition(":")
        # The quorum continues at the same address, in a new epoch, with the same brokers.
        with (
            pykraft.testing.controller(**options, port=int(port)) as c,
            AdminShell(directory, broker.address, name="again") as shell,
        ):
            shell.call("create_topics", topics=[{"name": "after", "partitions": 1, "replication_factor": 1}])
            until(lambda: partitions(c, "after")[0].leader == 1, "the topic of the new epoch")
            until_equal(lambda: shell.call("describe_features")["finalized"].get("kraft.version"), 1)
