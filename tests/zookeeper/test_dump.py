"""Tests dumping a znode tree to a file and loading it back, including znode versions and sequence counters."""

import json
from unittest.mock import patch

import pytest

from pykraft.common.formats import FormatVersionError
from pykraft.zookeeper import dump, paths
from pykraft.zookeeper.acls import WORLD_ALL, ZkAcl
from pykraft.zookeeper.dump import Ephemerals, ZnodeDump, dump_tree, load_tree, tree_from_json, tree_to_json
from pykraft.zookeeper.errors import RequestFailedError, ZkCode, ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.znodes import ZnodeError
from tests.support.in_process import in_memory_zookeeper, run

from .fixture_trees import TREES, tree, tree_path
from .harness import Harness, create_sequential


@pytest.mark.parametrize("name", TREES)
def test_a_dump_file_round_trips_through_json(name: str) -> None:
    dumped = tree_from_json(tree_path(name).read_bytes(), name)
    assert json.loads(tree_to_json(dumped)) == {path: node | {"format": 1} for path, node in tree(name).items()}


def test_a_malformed_dump_file_is_rejected() -> None:
    with pytest.raises(ZnodeError, match=r"broken\.json is not a raw ZooKeeper dump"):
        tree_from_json(b'{"/a": {"data": 3}}', "broken.json")


def test_a_dump_states_its_format_and_a_newer_one_is_rejected() -> None:
    written = tree_to_json({"/a": ZnodeDump(b"x", 0, False)})
    assert written.endswith(b'"format":1}}')
    with pytest.raises(FormatVersionError, match=r"new\.json has format version 2.*upgrade pykraft"):
        tree_from_json(b'{"/a": {"data": 3, "format": 2}}', "new.json")


def test_a_dump_that_omits_an_unreadable_znode_exits_with_1(tmp_path, capsys) -> None:
    private = ZnodeDump(b"x", 0, False, (("sasl", "kafka", 31),))
    (tmp_path / "tree.json").write_bytes(tree_to_json({"/open": ZnodeDump(b"x", 0, False), "/private": private}))
    with in_memory_zookeeper(tmp_path / "tree.json") as (_, zookeeper):
        result = run("zk", "dump", "--raw", "--zookeeper", zookeeper)
        assert (result.code, list(result.documents()[0])) == (1, ["/open"])
        assert "the dump lacks /private: ZooKeeper returned NO_AUTH" in capsys.readouterr().err
        assert run("zk", "dump", "--raw", "--zookeeper", zookeeper, "--path", "/open").code == 0
        assert run("zk", "dump", "--zookeeper", zookeeper).code == 1


@pytest.mark.parametrize("name", TREES)
async def test_loading_a_dump_and_dumping_it_again_gives_the_same_tree(harness: Harness, name: str) -> None:
    original = tree_from_json(tree_path(name).read_bytes(), name)
    async with harness.open() as port:
        await load_tree(port, original, ephemerals=Ephemerals.EPHEMERAL)
        assert await dump_tree(port, with_acls=True) == original
        # The next notification gets the number after the last one of the original.
        last = max(path for path in original if path.startswith(paths.CONFIG_CHANGE_PREFIX))
        made = await create_sequential(port, paths.CONFIG_CHANGE_PREFIX, b"{}")
        assert int(made[-10:]) == int(last[-10:]) + 1


async def test_loading_a_dump_restores_sequence_counters_despite_deleted_children(harness: Harness) -> None:
    original = {
        path: ZnodeDump(b"", 0, False)
        for path in ("/config", "/config/changes", "/config/changes/config_change_0000000412")
    }
    async with harness.open() as port:
        await load_tree(port, original)
        assert await dump_tree(port) == original
        made = await create_sequential(port, paths.CONFIG_CHANGE_PREFIX, b"")
        assert made == "/config/changes/config_change_0000000413"


async def test_high_versions_and_large_data_load_under_a_small_request_limit(harness: Harness) -> None:
    original = {
        "/often": ZnodeDump(b"changed", 3_000, False, WORLD_ALL),
        "/once": ZnodeDump(None, 1, False, WORLD_ALL),
        "/parent": ZnodeDump(b"", 0, False, WORLD_ALL),
    } | {f"/parent/{i:03}": ZnodeDump(b"x" * 1_500, 0, False, WORLD_ALL) for i in range(20)}
    async with harness.open(request_bytes_max=4_000) as port:
        await load_tree(port, original)
        assert await dump_tree(port, with_acls=True) == original


@pytest.mark.parametrize("mode", list(Ephemerals))
async def test_ephemeral_znodes_are_skipped_kept_or_made_persistent_on_load(harness: Harness, mode: Ephemerals) -> None:
    original = tree_from_json(tree_path("before").read_bytes(), "before")
    async with harness.open() as watcher:
        async with harness.open() as port:
            await load_tree(port, original, ephemerals=mode)
            loaded = await get_data(watcher, "/brokers/ids/0")
            if mode is Ephemerals.SKIP:
                assert loaded is None
            else:
                assert loaded is not None
                assert loaded.stat.version == 1
        kept = await get_data(watcher, "/brokers/ids/0")
        assert (kept is not None) == (mode is Ephemerals.PERSISTENT)


async def test_loading_over_an_existing_znode_fails_with_its_path(harness: Harness) -> None:
    original = {"/a": ZnodeDump(b"", 0, False)}
    async with harness.open() as port:
        await load_tree(port, original)
        with pytest.raises(RequestFailedError, match="/a: ZooKeeper returned NODE_EXISTS"):
            await load_tree(port, original)


async def test_only_the_root_and_its_descendants_are_read(harness, monkeypatch):
    znodes = {path: ZnodeDump(b"x", 0, False) for path in ("/a", "/a/b", "/a/b/c", "/a/bb", "/d")}
    async with harness.open() as port:
        await load_tree(port, znodes)
        read, read_many = set(), port.read_many

        async def recorded(requests):
            read.update(request.path for request in requests)
            return await read_many(requests)

        monkeypatch.setattr(port, "read_many", recorded)
        assert set(await dump_tree(port, ["/a/b"])) == read == {"/a/b", "/a/b/c"}
        assert await dump_tree(port, ["/a/none"]) == {}


def test_zk_dump_reports_a_path_that_matches_no_znodes(capsys):
    with in_memory_zookeeper(tree_path("before")) as (_, zookeeper):
        dump = ("zk", "dump", "--zookeeper", zookeeper, "--path")
        assert [line["path"] for line in run(*dump, "/controller/").documents()] == ["/controller"]
        assert run(*dump, "/controler") == (2, "")
        assert "found no znodes at /controler" in capsys.readouterr().err
        assert run(*dump, "controller").code == 2


@pytest.mark.parametrize(("count", "expected"), [(0, [[]]), (10, [[3, 3], [3, 1], []]), (8, [[3, 3], [2]])])
async def test_loading_a_dump_fills_each_multi_request_up_to_its_limit(count, expected, monkeypatch) -> None:
    monkeypatch.setattr(dump, "OPS_PER_MULTI_MAX", 3)
    monkeypatch.setattr(dump, "MULTIS_PER_BATCH_MAX", 2)
    port = FakeZooKeeper(now_ms=lambda: 1).connect()
    znodes = {f"/{number}": ZnodeDump(b"x", 0, False) for number in range(count)}
    with patch.object(port, "multi_pipelined", wraps=port.multi_pipelined) as sent:
        await load_tree(port, znodes)
    assert [list(map(len, call.args[0])) for call in sent.call_args_list] == expected
    assert await dump_tree(port) == znodes


async def test_loading_a_dump_raises_the_error_of_a_failed_multi_request() -> None:
    port = FakeZooKeeper(now_ms=lambda: 1).connect()
    with patch.object(port, "multi_pipelined", return_value=[ZooKeeperError("lost")]), pytest.raises(ZooKeeperError):
        await load_tree(port, {"/a": ZnodeDump(b"x", 0, False)})


async def test_dump_tree_raises_at_an_unreadable_znode_by_default() -> None:
    port = FakeZooKeeper(now_ms=lambda: 1).connect()
    await load_tree(port, {"/private": ZnodeDump(b"x", 0, False, (ZkAcl("sasl", "kafka", 31),))})
    with pytest.raises(RequestFailedError, match="/private"):
        await dump_tree(port)


def test_binary_znode_data_is_preserved_in_raw_and_decoded_dumps() -> None:
    binary = {"/controller": ZnodeDump(b"\xff", 0, False)}
    assert json.loads(tree_to_json(binary))["/controller"]["text"] is None
    assert tree_from_json(tree_to_json(binary), "dump") == binary
    line = dump.typed_line("/controller", binary["/controller"])
    assert (line["text"], "error" in line, "value" in line) == (r"\xff", True, False)


@pytest.mark.parametrize(
    ("path", "data", "kind"),
    [
        ("/controller_epoch", b"3", "ControllerEpoch"),
        ("/cluster/id", b'{"version":"1","id":"c"}', "ClusterId"),
        ("/latest_producer_id_block", None, "ProducerIdBlock"),
        ("/config/ips/10.0.0.1", b'{"version":1,"config":{}}', "Config"),
        ("/config/users/u/clients/c", b'{"version":1,"config":{}}', "Config"),
        ("/kafka-acl/Topic/a/b", b'{"version":1,"acls":[]}', "Acls"),
        ("/kafka-acl-changes/acl_changes_0000000000", b"Topic:t", "AclChange"),
        ("/kafka-acl-changes/acl_changes_0000000000", b"Topic", None),
        ("/kafka-acl-changes/acl_changes_0000000000", b"Table:t", None),
        ("/brokers/ids/1", b'{"version":0,"host":"h","port":1}', None),
        ("/delegation_token/tokens/t", None, "DelegationToken"),
        ("/admin/delete_topics/t", None, "DeleteTopic"),
        ("/admin/reassign_partitions", b"{}", "ReassignPartitions"),
        ("/brokers/ids/x", b"text", ""),
    ],
)
def test_a_dump_line_has_the_znodes_kind_or_a_decoding_error(path, data, kind) -> None:
    line = dump.typed_line(path, ZnodeDump(data, 0, False))
    assert (line.get("kind"), "error" in line) == (kind, kind is None)


@pytest.mark.parametrize("name", TREES)
def test_every_znode_that_kafka_wrote_is_decoded(name: str) -> None:
    lines = [dump.typed_line(*item) for item in tree_from_json(tree_path(name).read_bytes(), name).items()]
    assert [line for line in lines if "error" in line] == []
    assert {"Feature", "TopicAssignment", "PartitionState"} <= {line["kind"] for line in lines}


async def test_a_znode_whose_children_may_not_be_listed_is_reported() -> None:
    server, refused = FakeZooKeeper(), {}
    server.create("/open/child")
    server.create("/private/child")
    server.inject(Fault(FaultKind.NO_AUTH, On.READ, "/private", skip=1))
    assert list(await dump_tree(server.connect(), refused=refused)) == ["/open", "/private", "/open/child"]
    assert refused == {"/private": ZkCode.NO_AUTH}


def test_a_subtree_includes_its_root_but_not_a_sibling_with_the_same_name_prefix() -> None:
    whole = dict.fromkeys(["/a", "/a/b", "/ab", "/c", "/c/d"], ZnodeDump(b"", 0, False))
    assert list(dump.subtrees(whole, ["/a", "/c/d"])) == ["/a", "/a/b", "/c/d"]
