"""Tests whether a new node bootstraps a cluster, joins one or fails, and that an existing log determines the voters."""

import shutil
import socket
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path
from random import Random

import pytest
import trio

from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.errors import PykraftError
from pykraft.protocol.uuids import uuid_to_text
from pykraft.server.node import run_node
from pykraft.server.quorum import leader_watch, own_address
from pykraft.server.quorum.formation import Origin, open_membership
from pykraft.server.settings import NodeSettings, parse_initial_controllers
from pykraft.server.storage import StorageError
from tests.server.client import connected, register
from tests.support.waiting import async_until
from tests.toolkit.log.samples import CONTROLLER_DATA

CLUSTER_ID = "MkU3OEVBNTcwNTJENDM2Qg"
DEADLINE_S = 30
until = partial(async_until, deadline_s=DEADLINE_S)
FORMATTED = Path(__file__).parents[1] / "data/log"
SERVERS = "--override=controller.quorum.bootstrap.servers="
AUTO_JOIN = "--override=controller.quorum.auto.join.enable=true"
QUICK = [
    "--override=controller.quorum.election.timeout.ms=150",
    "--override=controller.quorum.fetch.timeout.ms=1000",
    f"--cluster-id={CLUSTER_ID}",
]
HOSTS = {"here": ["127.0.0.1"], "both": ["::1", "127.0.0.1"], "there": ["elsewhere"], "all": ["127.0.0.1", "elsewhere"]}


@pytest.fixture
def names(monkeypatch):
    """Replace DNS with HOSTS."""

    async def getaddrinfo(host, port, **_):
        if host not in HOSTS and not host[0].isdigit():
            raise socket.gaierror
        return [(0, 0, 0, "", (address, port)) for address in HOSTS.get(host, [host])]

    is_local = own_address._is_local
    monkeypatch.setattr(trio.socket, "getaddrinfo", getaddrinfo)
    monkeypatch.setattr(own_address, "_is_local", lambda address: address != "elsewhere" and is_local(address))


@pytest.fixture
def addresses():
    """Three addresses whose ports stay reserved while nodes stop and start."""
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(3)]
        for each in sockets:
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            each.bind(("127.0.0.1", 0))
        yield {node_id: f"127.0.0.1:{each.getsockname()[1]}" for node_id, each in enumerate(sockets, 1)}


@pytest.fixture
def impatient(monkeypatch):
    monkeypatch.setattr(leader_watch, "PATIENCE_S_MIN", 0)
    monkeypatch.setattr(leader_watch, "CHECK_INTERVAL_S", 0.05)
    monkeypatch.setattr(leader_watch, "REPEAT_S_MIN", 0.5)


async def origin(directory, *words):
    config, settings = configure(parse(["controller", f"--data={directory}", *words]), {})
    membership = await open_membership(config, settings, settings.cluster_id, Random(1))
    with closing(membership.storage.log):
        return membership.origin


class Run:
    def __init__(self):
        self.node, self.events, self.scope, self.ended = None, [], trio.CancelScope(), trio.Event()

    def named(self, name):
        return [fields for event, fields in self.events if event == name]

    async def no_leader(self, text):
        """Wait for a `no_leader` event with `text` in its reason. An earlier one may only say "no response yet"."""

        def found():
            return [each for each in self.named("no_leader") if text in each["reason"]]

        await until(found)
        return found()[0]

    async def stop(self):
        self.scope.cancel()
        await self.ended.wait()


@asynccontextmanager
async def cluster(folder, addresses):
    """Yield a function that starts a node in this process, given its id and `pykraft controller` arguments."""

    async def serve(run, config, settings):
        with run.scope:
            async with trio.open_nursery() as inner:
                emit = lambda event, **fields: run.events.append((event, fields))  # noqa: E731
                run.node = await inner.start(run_node, config, settings, emit)
        run.ended.set()

    def start(node_id, *words):
        own = [f"--node-id={node_id}", f"--data={folder / str(node_id)}", f"--listen={addresses[node_id]}"]
        run = Run()
        nursery.start_soon(serve, run, *configure(parse(["controller", *own, *QUICK, *words]), {}))
        return run

    async with trio.open_nursery() as nursery:
        yield start
        nursery.cancel_scope.cancel()


def voters(run):
    return None if run.node is None else sorted(run.node.services.quorum.voter_ids)


def initial(addresses):
    return ",".join(f"{each}@{at}:{uuid_to_text(bytes([each]) * 16)}" for each, at in addresses.items())


@pytest.mark.parametrize(
    ("listen", "advertised", "servers", "other"),
    [
        (":9093", None, "here:9093", None),
        ("0.0.0.0:9093", None, "both:9093,127.0.0.1:9093", None),
        ("127.0.0.1:9093", None, "both:9093", None),
        ("here:9093", None, "127.0.0.1:9093", None),
        (":9093", "Unknown:19093", "unknown:19093", None),
        (":9093", "there:19093", "there:19093", None),
        (":9093", None, "here:9093,here:9094", "here:9094"),
        (":9093", None, "here:9093,there:9093", "there:9093"),
        (":9093", None, "all:9093", "all:9093"),
        (":9093", "here:9093", "all:9093", "all:9093"),
        (":9093", None, "unknown:9093", "unknown:9093"),
        ("127.0.0.2:9093", None, "127.0.0.1:9093", "127.0.0.1:9093"),
        ("127.0.0.1:0", None, "here:9093,here:9094", "here:9093"),
    ],
)
async def test_first_other_server_skips_the_nodes_own_addresses(names, listen, advertised, servers, other):
    settings = NodeSettings(Path(), *HostPort.parse(listen), advertised and HostPort.parse(advertised))
    found = await own_address.first_other_server([*map(HostPort.parse, servers.split(","))], settings)
    assert found == (other and HostPort.parse(other))


async def test_a_node_on_port_0_treats_a_listening_bootstrap_server_as_another_node():
    with socket.create_server(("127.0.0.1", 0)) as running:
        server = HostPort(*running.getsockname())
        assert await own_address.first_other_server([server], NodeSettings(Path(), port=0)) == server
    assert await own_address.first_other_server([server], NodeSettings(Path(), port=0)) is None


@pytest.mark.parametrize(
    ("formatted", "words", "expected"),
    [
        (None, [f"{SERVERS}here:9093"], Origin.ALONE),
        (None, [f"{SERVERS}here:9093", AUTO_JOIN], Origin.ALONE),
        (None, [f"{SERVERS}here:9093,there:9093"], "names there:9093.*--standalone.*--join.*--voters"),
        (None, [f"{SERVERS}here:9093,there:9093", AUTO_JOIN], Origin.LEADER),
        (None, [f"{SERVERS}here:9093,there:9093", AUTO_JOIN, "--standalone"], Origin.ALONE),
        (None, ["--join=here:9093"], "no quorum to join"),
        (None, ["--join=there:9093", "--voters=3000@here:9093"], "makes the quorum static"),
        (None, [f"--initial-controllers={initial({1: 'there:1'})}"], "node 3000 is not among"),
        (None, ["--force-standalone"], "has no log"),
        ("formatted-4.4.0", [f"{SERVERS}there:9093"], Origin.LEADER),
        ("formatted-4.4.0", [f"{SERVERS}here:9093"], "formatted without initial controllers"),
        ("formatted-4.4.0", [f"{SERVERS}here:9093", "--standalone"], Origin.ALONE),
        ("formatted-4.4.0", ["--voters=3000@here:9093"], Origin.CONFIGURED),
        ("formatted-4.4.0", [f"--initial-controllers=3000@here:9093:{CLUSTER_ID}"], "has directory.id"),
        ("formatted-standalone-4.4.0", [f"{SERVERS}here:9093,there:9093", AUTO_JOIN], Origin.LOG),
        ("formatted-standalone-4.4.0", ["--voters=3000@here:9093"], Origin.LOG),
        ("formatted-standalone-4.4.0", ["--voters=3000@here:9093,2@there:9093"], "voters in the log are 3000"),
    ],
)
async def test_a_new_node_creates_or_joins_a_quorum_depending_on_its_options_and_data_directory(
    names, tmp_path, formatted, words, expected
):
    directory = tmp_path / "data"
    if formatted:
        shutil.copytree(FORMATTED / formatted, directory)
    words = ["--node-id=3000", "--release=4.4", *([] if formatted else QUICK), *words]
    if isinstance(expected, Origin):
        assert await origin(directory, *words) is expected
        return
    with pytest.raises(PykraftError, match=expected):
        await origin(directory, *words)
    assert directory.exists() == bool(formatted)


async def test_configured_voters_that_differ_from_the_voters_in_the_log_get_a_warning(tmp_path, caplog):
    shutil.copytree(FORMATTED / "formatted-standalone-4.4.0", tmp_path / "data")
    setting = "--override=controller.quorum.voters=3000@a:1,2@b:1"
    assert await origin(tmp_path / "data", "--node-id=3000", "--release=4.4", setting) is Origin.LOG
    assert "names 2, 3000, but the voters in the log are 3000" in caplog.text


@pytest.mark.parametrize(
    "text", ["", "1@a:1", "1@a:1:x", f"1@a:1:{'A' * 22}", f"1@a:1:{CLUSTER_ID},1@b:1:{CLUSTER_ID}"]
)
def test_malformed_initial_controllers_are_a_config_error(text):
    with pytest.raises(ConfigError, match="ID@HOST:PORT:DIRECTORY_ID"):
        parse_initial_controllers(text)


@pytest.mark.integration
async def test_force_standalone_recovers_an_auto_joined_quorum_from_a_single_surviving_node(
    tmp_path, addresses, impatient
):
    file = [SERVERS + ",".join(addresses.values()), AUTO_JOIN]
    async with cluster(tmp_path, addresses) as start:
        runs = {node_id: start(node_id, *file) for node_id in (2, 3)}
        await runs[2].no_leader(f"{addresses[1]} (Connection refused)")
        assert not any(run.named("ready") or run.named("broker_refused") for run in runs.values())
        await runs[3].stop()
        with pytest.raises(StorageError, match="was waiting for other controllers"):
            await origin(tmp_path / "3", "--node-id=3")
        runs |= {1: start(1, *file, "--standalone"), 3: start(3, *file)}
        await until(lambda: runs[1].node is not None)
        async with connected(runs[1].node) as client:
            await register(client, runs[1].node, 7)
        await until(lambda: all(voters(run) == [1, 2, 3] for run in runs.values()))
        await runs[3].stop()
        with pytest.raises(StorageError, match="would split the cluster: voter 1 is running"):
            await origin(tmp_path / "3", "--node-id=3", "--force-standalone")
    with pytest.raises(StorageError, match="--voters names 1, but the voters in the log are 1, 2, 3"):
        await origin(tmp_path / "1", f"--voters=1@{addresses[1]}")
    async with cluster(tmp_path, addresses) as start:
        alone = start(1, "--standalone")
        event = await alone.no_leader(f"voter 2 at {addresses[2]} (Connection refused)")
        assert (event["voters"], event["waiting_for"]) == ([1, 2, 3], [2, 3])
        assert "pykraft log recover" in event["reason"]
        await alone.stop()
        for words in (["--force-standalone"], []):
            alone = start(1, *words)
            await until(lambda: voters(alone) == [1])  # noqa: B023
            assert await alone.node.writer.read(lambda image: 7 in image.brokers)
            await alone.stop()
        shutil.rmtree(tmp_path / "2")
        alone, new = start(1), start(2, f"--join={addresses[1]}")
        await until(lambda: voters(alone) == voters(new) == [1, 2])


@pytest.mark.integration
async def test_initial_controllers_elect_one_leader(tmp_path, addresses):
    async with cluster(tmp_path, addresses) as start:
        runs = [start(node_id, f"--initial-controllers={initial(addresses)}") for node_id in addresses]
        await until(lambda: all(voters(run) == [1, 2, 3] and run.node.log.end_offset for run in runs))
        await until(lambda: len({run.node.leader_id for run in runs} - {-1}) == 1)
        assert all(run.node.services.quorum.is_voter for run in runs)
    assert await origin(tmp_path / "2", "--node-id=2") is Origin.LOG


@pytest.mark.integration
async def test_a_node_formatted_without_initial_controllers_becomes_an_observer(tmp_path, addresses):
    async with cluster(tmp_path, addresses) as start:
        first = start(1)
        (tmp_path / "2").mkdir()
        shutil.copy(CONTROLLER_DATA / "bootstrap.checkpoint", tmp_path / "2")
        write_meta_properties(tmp_path / "2", MetaProperties(CLUSTER_ID, 2, bytes([2]) * 16, version=1))
        second = start(2, SERVERS + addresses[1])
        await until(lambda: first.node is not None and voters(second) == [1])
        assert (second.node.leader_id, second.named("leader")) == (1, [])


@pytest.mark.integration
async def test_a_voter_with_a_different_cluster_id_is_reported_without_flooding_the_log(
    tmp_path, addresses, impatient, caplog
):
    static = f"--voters=1@{addresses[1]},2@{addresses[2]}"
    caplog.set_level("INFO")
    async with cluster(tmp_path, addresses) as start:
        first, second = start(1, static), start(2, static, "--cluster-id=BBBBBBBBBBBBBBBBBBBBBA")
        reason = (await first.no_leader(f"voter 2 at {addresses[2]} (INCONSISTENT_CLUSTER_ID)"))["reason"]
        await second.no_leader(f"voter 1 at {addresses[1]} (INCONSISTENT_CLUSTER_ID)")
    assert "cluster.id" in reason
    assert "log recover" not in reason
    assert caplog.text.count("Ignoring an inconsistent response") == 2
    assert caplog.text.count("the leader is None") == 2
