"""Tests the API for running a test controller in a thread or in a trio nursery."""

import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import trio

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.config.errors import ConfigError
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.faults.errors import FaultError
from pykraft.protocol.uuids import uuid_from_text
from pykraft.server import maintenance
from pykraft.server.scheduler import Scheduler
from pykraft.testing import ControllerError
from pykraft.testing.controllers.handle import copied_image_of


def broker_of(c: pykraft.testing.Controller) -> SimulatedBroker:
    host, _, port = c.address.rpartition(":")
    return SimulatedBroker(1, c.cluster_id, (host, int(port)), fetches=False)


def test_brokers_register_with_the_controller_and_appear_in_its_image() -> None:
    with pykraft.testing.controller() as c:
        assert (c.node_id, len(uuid_from_text(c.cluster_id))) == (1, 16)
        with running([broker_of(c)]):
            event = c.wait_event("broker_unfenced", broker_id=1)
            assert event == {"event": "broker_unfenced", "broker_id": 1}
            assert c.read(lambda image: list(image.brokers)) == [1]
    assert not c.data_directory.exists()


@pytest.mark.integration
def test_the_controller_applies_the_release_node_id_cluster_id_and_config_options(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(maintenance, "FENCING_CHECK_INTERVAL_MS_MAX", 10)
    options = {"node_id": 7, "cluster_id": "MkU3OEVBNTcwNTJENDM2Qg", "broker_session_timeout_ms": 300}
    with pykraft.testing.controller(release="3.5-IV2", **options) as c:  # type: ignore[arg-type]
        assert (c.node_id, c.cluster_id) == (7, "MkU3OEVBNTcwNTJENDM2Qg")
        assert c.read(lambda image: image.metadata_version) is MetadataVersion.IBP_3_5_IV2
        with running([broker_of(c)]):
            c.wait_event("broker_unfenced")
        c.wait_event("broker_fenced", timeout_s=5)


@pytest.mark.parametrize(
    ("misspelt", "meant"),
    [("broker_sesion_timeout_ms", "broker_session_timeout_ms"), ("relaese", "release"), ("nodeid", "node_id")],
)
def test_a_misspelt_option_is_refused(misspelt: str, meant: str) -> None:
    options: dict[str, Any] = {misspelt: 1}
    with pytest.raises(ConfigError, match=f"{misspelt} is not a setting .*: did you mean {meant}?"):
        pykraft.testing.controller(**options).__enter__()


@pytest.mark.integration
def test_the_fixture_takes_options_by_name_only(tmp_path: Path) -> None:
    (tmp_path / "test_it.py").write_text(
        """
import pytest

@pytest.mark.kraft_controller("3.6")
def test_it(kraft_controller):
    pass

def test_others(kraft_controller):
    pass
"""
    )
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "@pytest.mark.kraft_controller('3.6'): give options by name, such as release='3.6'" in done.stdout
    assert "1 passed, 1 error" in done.stdout


def test_a_second_controller_can_reuse_a_user_supplied_data_directory(tmp_path: Path) -> None:
    with pykraft.testing.controller(data_directory=tmp_path) as first:
        epoch = first.wait_event("leader")["epoch"]
    with pykraft.testing.controller(data_directory=tmp_path) as second:
        assert second.cluster_id == first.cluster_id
        assert second.wait_event("leader")["epoch"] == int(str(epoch)) + 1


def test_several_controllers_run_side_by_side() -> None:
    with pykraft.testing.controller() as a, pykraft.testing.controller() as b:
        assert a.address != b.address
        assert a.cluster_id != b.cluster_id


def test_the_reason_for_a_failed_start_is_reported(tmp_path: Path) -> None:
    with (
        pykraft.testing.controller(data_directory=tmp_path),
        pytest.raises(ControllerError, match="is locked by this process"),
        pykraft.testing.controller(data_directory=tmp_path),
    ):
        pass


def test_wait_event_and_stop_raise_with_the_cause_after_the_controller_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(self: Scheduler, waiting: list[object]) -> None:
        raise RuntimeError("refused")

    with pykraft.testing.controller() as c:
        monkeypatch.setattr(Scheduler, "next_group", refuse)
        with running([broker_of(c)]), pytest.raises(ControllerError, match="failed: refused"):
            c.wait_event("broker_registered", timeout_s=5)
        with pytest.raises(ControllerError, match="failed: refused"):
            c.stop()


def test_wait_event_times_out_with_a_list_of_the_events_seen() -> None:
    with pykraft.testing.controller() as c, pytest.raises(ControllerError, match="ready"):
        c.wait_event("broker_registered", timeout_s=0.05)


def test_a_stopped_controller_leaves_no_thread_behind() -> None:
    before = threading.active_count()
    with pykraft.testing.controller() as c:
        c.stop()
        c.stop()
    left = [thread.name for thread in threading.enumerate() if thread.name == "pykraft controller"]
    assert (left, threading.active_count() <= before + 1) == ([], True)


async def test_serve_controller_starts_a_leader_in_a_trio_nursery(nursery: trio.Nursery) -> None:
    events: list[str] = []
    node = await pykraft.testing.serve_controller(
        nursery, release="3.9-IV0", emit=lambda event, **fields: events.append(event)
    )
    assert events == ["ready", "leader"]
    assert node.address.startswith("127.0.0.1:")


@pytest.mark.integration
def test_the_kraft_controller_fixture_takes_options_from_its_pytest_mark(tmp_path: Path) -> None:
    (tmp_path / "test_mine.py").write_text(
        "import pytest\n"
        "def test_default(kraft_controller):\n"
        "    assert kraft_controller.node_id == 1\n"
        "@pytest.mark.kraft_controller(node_id=5, release='3.8-IV0')\n"
        "def test_marked(kraft_controller):\n"
        "    assert kraft_controller.node_id == 5\n"
        "    assert int(kraft_controller.read(lambda image: image.metadata_version)) == 20\n"
    )
    command = [sys.executable, "-m", "pytest", "-q", "--strict-markers", "-W", "error", "-p", "no:cacheprovider", "."]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert "2 passed" in done.stdout, done.stdout + done.stderr


def test_wait_returns_once_a_condition_on_the_metadata_image_is_true_or_else_times_out() -> None:
    with pykraft.testing.controller() as c:
        with running([broker_of(c)]):
            assert c.wait(lambda image: not image.brokers[1].fenced if 1 in image.brokers else None)
        with pytest.raises(ControllerError, match=r"not true within 0\.01 s; now <MetadataImage offset=.* brokers=1"):
            c.wait(lambda image: 2 in image.brokers, timeout_s=0.01)
        with pytest.raises(AttributeError):
            c.wait(lambda image: image.topics)  # type: ignore[attr-defined]


@pytest.mark.integration
def test_a_broker_can_be_fenced() -> None:
    with pykraft.testing.controller() as c, running([broker_of(c)]):
        c.wait(lambda image: 1 in image.brokers and not image.brokers[1].fenced)
        c.fence(1, hold=True)
        assert c.read(lambda image: image.brokers[1].fenced)
        heartbeats = len(c.requests("BrokerHeartbeat"))
        c.wait_request("BrokerHeartbeat", when=lambda request: len(c.requests("BrokerHeartbeat")) > heartbeats + 1)
        assert c.read(lambda image: image.brokers[1].fenced)
        c.unfence(1)
        c.wait(lambda image: not image.brokers[1].fenced)
        c.fence(1)
        c.wait(lambda image: not image.brokers[1].fenced)
        with pytest.raises(FaultError, match=r"broker 3 is not registered; \[1\] are"):
            c.fence(3)


def test_a_restart_keeps_the_address_and_metadata_and_raises_the_epoch() -> None:
    with pykraft.testing.controller() as c, running([broker_of(c)]):
        c.wait(lambda image: 1 in image.brokers)
        address, epoch = c.address, c.read(lambda image: image.epoch)
        c.restart()
        assert c.address == address
        c.wait(lambda image: image.epoch == epoch + 1 and 1 in image.brokers)
        heartbeats = len(c.requests("BrokerHeartbeat"))
        c.wait_request("BrokerHeartbeat", when=lambda request: len(c.requests("BrokerHeartbeat")) > heartbeats)


def test_generated_broker_properties_contain_the_quorum_voters_and_a_formatted_log_directory() -> None:
    with pykraft.testing.controller() as c:
        properties = c.broker_properties(2, num_partitions=3, auto_create_topics_enable=False)
        assert f"controller.quorum.voters=1@{c.address}\n" in str(properties)
        assert (properties["num.partitions"], properties["auto.create.topics.enable"]) == ("3", "false")
        directory = Path(properties["log.dirs"])
        assert f"cluster.id={c.cluster_id}" in (directory / "meta.properties").read_text()
        assert "directory.id=" in (directory / "meta.properties").read_text()
        assert c.broker_properties(3)["listeners"] != properties["listeners"]
        with pytest.raises(ConfigError, match="did you mean num_partitions"):
            c.broker_properties(2, num_partitoins=3)
        with pytest.raises(ConfigError, match="this controller migrates no cluster"):
            c.broker_properties(2, mode="zk")
    assert not directory.exists()


@pytest.mark.parametrize(("release", "different"), [("3.6", 1), ("3.7", 2)])
def test_the_directories_of_a_broker_have_ids_of_their_own_only_from_3_7_on(tmp_path, release, different):
    with pykraft.testing.controller(release=release) as c:
        c.broker_properties(2, log_dirs=f"{tmp_path}/a,{tmp_path}/b")
    assert len({path.read_text() for path in tmp_path.glob("*/meta.properties")}) == different


@pytest.mark.parametrize("key", ["unstable.api.versions.enable", "unstable.feature.versions.enable"])
def test_enabling_unstable_api_or_feature_versions_warns_that_it_has_no_effect(key, caplog):
    with pykraft.testing.controller(**{key.replace(".", "_"): False}):
        assert key not in caplog.text
    with pykraft.testing.controller(**{key.replace(".", "_"): True}) as c:
        assert c.is_active
    assert [each.levelname for each in caplog.records if f"{key}=true has no effect" in each.message] == ["WARNING"]


async def test_a_node_from_serve_controller_exposes_its_leader_id_and_finalized_features(nursery):
    node = await pykraft.testing.serve_controller(nursery, node_id=5, release="3.7-IV4")
    assert node.leader_id == 5
    levels, offset = node.finalized_features
    assert node.finalized_features.levels == levels == {"metadata.version": 19}
    assert 0 < node.finalized_features.offset == offset <= await node.writer.read(lambda image: image.offset)


def test_a_read_that_is_queued_when_the_controller_is_killed_says_that_the_controller_has_ended():
    def read_until_the_end(c, has_read):
        while True:
            copied_image_of(c)
            has_read.release()

    for _ in range(10):
        with ThreadPoolExecutor(4) as readers, pykraft.testing.controller() as c:
            has_read = threading.Semaphore(0)
            reads = [readers.submit(read_until_the_end, c, has_read) for _ in range(4)]
            assert all(has_read.acquire(timeout=60) for _ in range(20))
            c.kill()
            assert [each.exception() for each in reads if not isinstance(each.exception(), ControllerError)] == []
