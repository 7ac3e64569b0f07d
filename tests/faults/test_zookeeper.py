"""Tests how each ZooKeeper fault rule affects the controller's reads and writes."""

from typing import Any

import pytest

from pykraft.faults.errors import FaultError, UnmetRuleError
from pykraft.faults.rule import Rules
from pykraft.faults.zookeeper import ZooKeeperFaults, zookeeper_rule
from pykraft.gate import Gate
from pykraft.zookeeper.errors import ConnectionLossError, SessionExpiredError, ZkCode, ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.gated_port import GatedPort
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import (
    ANY_VERSION,
    ChildrenResult,
    Create,
    DataResult,
    Delete,
    GetChildren,
    GetData,
    Op,
    ReadError,
    ReadRequest,
    SetData,
)


class Side:
    """An in-memory ZooKeeper with the znodes /a and /a/b, and a client (`port`) that is subject to fault `rules`."""

    def __init__(self) -> None:
        self.rules = Rules(seed=1)
        self.server = FakeZooKeeper()
        self.server.tree.multi([Create("/a", b"0"), Create("/a/b", b"0")], 0, ())
        self.port = GatedPort(self.server.connect(), Gate(ZooKeeperFaults(self.rules)))

    def data(self, path: str) -> bytes | None:
        return self.server.tree.nodes[path].data


@pytest.fixture
async def side() -> Side:
    return Side()


@pytest.mark.parametrize("applied", [False, True])
@pytest.mark.parametrize(
    ("name", "error"), [("ConnectionLoss", ConnectionLossError), ("SessionExpired", SessionExpiredError)]
)
async def test_a_write_that_gets_an_injected_disconnect_is_stored_only_if_the_applied_option_is_true(
    side: Side, name: str, error: type[ZooKeeperError], applied: bool
) -> None:
    rule = zookeeper_rule(side.rules, "set", "/a*", error=name, applied=applied)
    before = side.port.session.status
    assert (await get_data(side.port, "/a")) is not None
    with pytest.raises(error):
        await side.port.multi([SetData("/a/b", b"1", 0)])
    assert side.data("/a/b") == (b"1" if applied else b"0")
    now = side.port.session.status
    assert (now.connections, now.sessions) == (before.connections + 1, before.sessions + (name == "SessionExpired"))
    await side.port.multi([SetData("/a", b"2", 0)])
    rule.wait(timeout_s=0)


@pytest.mark.parametrize(
    ("op", "codes"),
    [
        ("set", [ZkCode.OK, ZkCode.BAD_VERSION, ZkCode.RUNTIME_INCONSISTENCY, ZkCode.RUNTIME_INCONSISTENCY]),
        ("delete", [ZkCode.OK, ZkCode.OK, ZkCode.BAD_VERSION, ZkCode.RUNTIME_INCONSISTENCY]),
        ("multi", [ZkCode.OK, ZkCode.OK, ZkCode.BAD_VERSION, ZkCode.RUNTIME_INCONSISTENCY]),
    ],
)
async def test_an_error_in_one_operation_rolls_back_the_transaction(side: Side, op: str, codes: list[ZkCode]) -> None:
    zookeeper_rule(side.rules, op, error="BadVersion")
    ops: list[Op] = [Create("/c"), SetData("/a", b"1", 0), Delete("/a/b", 0), SetData("/a", b"2", 1)]
    assert [result.code for result in await side.port.multi(ops)] == codes
    assert "/c" not in side.server.tree.nodes
    assert [result.code for result in await side.port.multi(ops)] == [ZkCode.OK] * 4


async def test_a_rule_fails_only_the_matching_read_of_a_batch(side: Side) -> None:
    rule = zookeeper_rule(side.rules, "children", "/a", error="NoAuth")
    reads: list[ReadRequest] = [GetData("/a"), GetChildren("/a"), GetChildren("/a/b")]
    assert [type(result) for result in await side.port.read_many(reads)] == [DataResult, ReadError, ChildrenResult]
    assert len(rule.met) == 1
    zookeeper_rule(side.rules, "acl", error="NoNode")
    assert await side.port.read_acls(["/a"]) == [ReadError(ZkCode.NO_NODE)]


async def test_a_stale_read_returns_the_previous_result(side: Side) -> None:
    rule = zookeeper_rule(side.rules, "get", "/a", stale=True)
    found = []
    for number in range(4):
        result = await get_data(side.port, "/a")
        assert result is not None
        found.append(result.data)
        await side.port.multi([SetData("/a", b"%d" % (number + 1), ANY_VERSION)])
    assert found == [b"0", b"0", b"2", b"3"]
    assert rule.applied == 1


async def test_an_unmatched_rule_reports_the_operations_that_were_seen(side: Side) -> None:
    zookeeper_rule(side.rules, "delete", error="NotEmpty")
    await get_data(side.port, "/a/b/c/d")
    with pytest.raises(UnmetRuleError, match=r"on_zookeeper\('delete'.* applied to 0 of 0.*1 get /a/b"):
        side.rules.check()


@pytest.mark.parametrize(
    ("op", "options", "message"),
    [
        ("sett", {"error": "BadVersion"}, "'sett' is not a known ZooKeeper operation: did you mean 'set'?"),
        ("set", {"error": "BadVersoin"}, "'BadVersoin' is not a known ZooKeeper error: did you mean 'BadVersion'?"),
        ("set", {"error": "NotEmpty"}, "'set' never fails with NotEmpty, but with NoNode, NoAuth, BadVersion"),
        ("get", {"error": "BadVersion"}, "'get' never fails with BadVersion, but with NoNode, NoAuth, Conn"),
        ("set", {}, "the rule does nothing: give error, stale, delay_s or hold"),
        ("set", {"error": "NoAuth", "applied": True}, "applied=True: give error='ConnectionLoss' or 'SessionExpired'"),
        ("set", {"stale": True}, "only a read can be stale"),
        ("get", {"stale": True, "path": "a"}, "path='a': the path of a znode begins with a slash"),
        ("get", {"hold": True, "tims": 2}, "'tims' is not a known option: did you mean 'times'?"),
        ("get", {"hold": True, "times": 0}, "times=0: give a whole number of at least 1"),
        ("get", {"delay_s": -1}, "delay_s=-1: give the seconds to wait"),
    ],
)
def test_a_zookeeper_rule_with_invalid_options_is_refused(op: str, options: dict[str, Any], message: str) -> None:
    rules = Rules()
    with pytest.raises(FaultError, match=message.replace("?", r"\?")):
        zookeeper_rule(rules, op, **options)
    assert not len(rules)
