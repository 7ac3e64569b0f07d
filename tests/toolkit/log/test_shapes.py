"""Real brokers follow replayed logs of common cluster layouts, under a new broker id or an id from the log."""

import socket
from contextlib import ExitStack
from pathlib import Path

import pytest

from pykraft import open_log
from pykraft.cli.main import main
from pykraft.config.properties import Properties
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from pykraft.lab.readiness import STARTED
from pykraft.testing import WaitTimeoutError, kafka_cluster, replay
from tests.toolkit.log.following import WAIT_S, follow, metadata_at, metadata_of, voter_sets
from tests.toolkit.log.samples import DATA
from tests.toolkit.log.shape_recorder import SHAPES

pytestmark = pytest.mark.kafka

QUICK = {"broker_heartbeat_interval_ms": 100}
RECORDED_ID = 1


@pytest.fixture
def trap():
    """A socket that listens, and never accepts."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.setblocking(False)
        yield listener


def was_contacted(trap):
    try:
        trap.accept()[0].close()
    except BlockingIOError:
        return False
    return True


def with_addresses_at(trap, shape, target):
    """Copy and open a sample log, replacing every address with that of the listening socket `trap`.

    The recorded ports cannot be kept, because other processes may be using them.
    """
    address = "{}:{}".format(*trap.getsockname())
    log = open_log(DATA / "shapes" / shape)
    nodes = [each for record in log if hasattr(each := record.message, "end_points")]
    endpoints = [each for node in nodes for each in node.end_points]
    endpoints += [each for voters in voter_sets(log) for voter in voters for each in voter.endpoints]
    options = {f"--map-host={each.host}:{each.port}={address}" for each in endpoints}
    assert main(["log", "edit", str(DATA / "shapes" / shape), str(target), *options]) == 0
    return open_log(target)


def start_with_properties(lab, r, broker_id):
    """Start a broker with nothing but its `broker_properties`, and return its port."""
    properties = r.broker_properties(broker_id)
    data = lab.folder / f"broker-{broker_id}/data"
    data.parent.mkdir(parents=True)
    data.symlink_to(properties["log.dirs"].split(",")[0])  # The lab then formats nothing.
    not_the_labs = {"advertised.listeners": None, "authorizer.class.name": None}
    voters = properties["controller.quorum.voters"]
    lab.kraft_broker(broker_id, r.cluster_id, voters, extra=properties | not_the_labs, wait=False)
    return int(properties["listeners"].rpartition(":")[2])


def replicas_by_directory(log_dirs):
    return {
        (read_meta_properties(directory).directory_id, each.name)
        for directory in map(Path, log_dirs.split(","))
        for each in directory.iterdir()
        if each.is_dir() and not each.name.startswith("__") and not each.name.endswith("-delete")
    }


def recorded_replicas(image, broker_id):
    return {
        (state.directories[state.replicas.index(broker_id)], f"{topic.name}-{number}")
        for topic in image.topics_by_id.values()
        for number, state in topic.partitions.items()
        if broker_id in state.replicas
    }


@pytest.mark.sample("grown-quorum")
@pytest.mark.parametrize("shape", SHAPES)
def test_real_brokers_follow_a_replayed_log_without_connecting_to_the_addresses_in_the_log(shape, trap, tmp_path):
    """Replays the log twice: to a broker with a new id, and to a broker whose id is in the log.

    Each replay uses the default controller id, unless that id is also the broker's.
    """
    log, release = with_addresses_at(trap, shape, tmp_path / "log"), SHAPES[shape][1]
    jars.ensure(release)
    with ExitStack() as stack:
        watched = stack.enter_context(replay(log))
        joined = stack.enter_context(replay(log, node_id=3000 if "combined" in shape else None))
        lab = stack.enter_context(Lab(tmp_path / "observer", release))
        observer_port = start_with_properties(lab, watched, 99)
        kafka = stack.enter_context(
            kafka_cluster(tmp_path / "recorded", controller=joined, release=release, node_id=RECORDED_ID, **QUICK)
        )
        lab.nodes["broker-99"].process.wait_log(STARTED, WAIT_S)
        [broker] = kafka.brokers
        assert len(follow(watched, log, {99: observer_port})) >= 15
        assert len(follow(joined, log, {RECORDED_ID: broker.port})) >= 15

        log_dirs = Properties.read(broker.folder / "server.properties")["log.dirs"]
        directory_ids = {read_meta_properties(Path(each)).directory_id for each in log_dirs.split(",")}
        assert directory_ids == {*log.image().brokers[RECORDED_ID].directories}
        assert not broker.process.has_logged("UnsupportedVersionException")
    assert not was_contacted(trap)


@pytest.mark.nightly
@pytest.mark.parametrize("shape", SHAPES)
def test_brokers_started_midway_through_a_replay_serve_the_metadata_in_the_log(shape, tmp_path):
    """Starts two brokers after the topics exist: one with a broker id from the log, and one with a new id.

    The first is started with `broker_properties`, and the second with `kafka_cluster`.
    """
    log, release = open_log(DATA / "shapes" / shape), SHAPES[shape][1]
    start = max(each.offset for each in log.history() if each.kind == "broker-registered")
    with replay(log, start=start, node_id=4000) as r, Lab(tmp_path / "recorded", release) as lab:
        port = start_with_properties(lab, r, RECORDED_ID)
        with kafka_cluster(tmp_path / "observer", controller=r, release=release, **QUICK) as kafka:
            lab.nodes[f"broker-{RECORDED_ID}"].process.wait_log(STARTED, WAIT_S)
            assert metadata_at(kafka.brokers[0].port) == metadata_of(log.image(r.offset))
            assert follow(r, log, {RECORDED_ID: port, 4001: kafka.brokers[0].port})
        log_dirs = Properties.read(lab.folder / f"broker-{RECORDED_ID}/server.properties")["log.dirs"]
        assert replicas_by_directory(log_dirs) == recorded_replicas(log.image(), RECORDED_ID)


@pytest.mark.nightly
def test_a_replay_with_isolate_false_lets_a_broker_connect_to_the_addresses_in_the_log(trap, tmp_path):
    log = with_addresses_at(trap, "two-disks", tmp_path / "log")
    with replay(log, isolate=False) as r, kafka_cluster(tmp_path, controller=r, node_id=RECORDED_ID, **QUICK):
        r.advance(wait_for=RECORDED_ID, timeout_s=WAIT_S)
        trap.settimeout(WAIT_S)
        assert was_contacted(trap)


@pytest.mark.nightly
def test_a_replay_step_raises_a_timeout_that_describes_the_change_if_a_real_broker_crashes(tmp_path):
    log = open_log(DATA / "shapes/one-combined")
    with replay(log, node_id=3000) as r, kafka_cluster(tmp_path, controller=r, release="4.4", node_id=1) as kafka:
        created = next(log.history(topic="payments")).offset
        r.advance(created - 1, wait_for=1, timeout_s=WAIT_S)
        (kafka.brokers[0].folder / "data/payments-0").touch()
        with pytest.raises(WaitTimeoutError, match=f"{created}: Topic payments"):
            r.step(wait_for=1, timeout_s=15)
        assert not kafka.is_running


@pytest.mark.nightly
def test_a_replay_step_raises_a_timeout_that_describes_the_change_if_a_starting_broker_crashes(tmp_path):
    log = open_log(DATA / "shapes/one-combined")
    created = next(log.history(topic="payments")).offset
    with replay(log, node_id=3000, start=created - 1) as r, Lab(tmp_path, "4.4.0") as lab:
        Path(r.broker_properties(1)["log.dirs"], "payments-0").touch()
        start_with_properties(lab, r, 1)
        r.wait_request("Fetch", timeout_s=WAIT_S)
        with pytest.raises(WaitTimeoutError, match=f"{created}: Topic payments"):
            r.step(wait_for=1, timeout_s=30)
