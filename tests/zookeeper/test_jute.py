"""Tests pykraft's Jute encoding of ZooKeeper messages, comparing it with kazoo's serializer where possible."""

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st
from kazoo.protocol import serialization as kazoo
from kazoo.security import ACL, Id

from pykraft.zookeeper import jute
from pykraft.zookeeper.acls import CREATOR_ALL_WORLD_READ, WORLD_ALL, ZkAcl, ZkAcls
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.port import (
    Check,
    ChildrenResult,
    Create,
    DataResult,
    Delete,
    GetChildren,
    GetData,
    Op,
    OpResult,
    ReadError,
    SetData,
    Stat,
    request_bytes,
)
from tests.support.situations import reached

NO_CHROOT = jute.Chroot("")
STAT = Stat(czxid=1, mzxid=2, mtime_ms=4, version=5, child_version=6, acl_version=7, ephemeral_owner=8, num_children=10)
STAT_BYTES = struct.pack("!qqqqiiiqiiq", 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11)


def _kazoo_op(op: Op, chroot: str) -> object:
    path = chroot + op.path
    match op:
        case Create():
            acls = [ACL(a.perms, Id(a.scheme, a.id)) for a in op.acls or WORLD_ALL]
            return kazoo.Create(path, op.data, acls, op.ephemeral + 2 * op.sequential)
        case SetData():
            return kazoo.SetData(path, op.data, op.version)
        case Delete():
            return kazoo.Delete(path, op.version)
        case Check():
            return kazoo.CheckVersion(path, op.version)


paths = st.text(st.characters(codec="utf-8"), min_size=1).map(lambda name: "/" + name)
versions = st.integers(-2, 2**31 - 1)
data = st.none() | st.binary(max_size=50)
# kazoo writes an empty string as none, so "auth" entries are tested on the real server.
ops = st.one_of(
    st.builds(Create, paths, data, st.booleans(), st.booleans(), st.sampled_from([None, WORLD_ALL])),
    st.builds(SetData, paths, data, versions),
    st.builds(Delete, paths, versions),
    st.builds(Check, paths, versions),
)


def _world(_path: str) -> ZkAcls:
    return WORLD_ALL


@pytest.mark.reaches("Create", "SetData", "Delete", "Check", "several operations below a chroot")
@pytest.mark.integration
@given(st.lists(ops, max_size=5), st.sampled_from(["", "/base", "/a/b"]))
def test_a_multi_is_encoded_as_in_kazoo_and_its_size_is_never_underestimated(transaction: list[Op], root: str) -> None:
    encoded = jute.encode_multi(transaction, jute.Chroot(root), _world)
    for op in transaction:
        reached(type(op).__name__)
    reached("several operations below a chroot", root and len(transaction) > 1)
    assert encoded == kazoo.Transaction([_kazoo_op(op, root) for op in transaction]).serialize()
    assert len(encoded) <= request_bytes(transaction) + len(root) * len(transaction)


def test_the_creator_acl_is_encoded_with_an_empty_id_and_not_null() -> None:
    body = jute.encode_multi([Create("/a", acls=CREATOR_ALL_WORLD_READ)], NO_CHROOT, _world)
    assert struct.pack("!ii4si", 31, 4, b"auth", 0) in body


def test_the_default_acl_of_a_create_is_looked_up_by_its_path_without_the_chroot() -> None:
    looked_up: list[str] = []

    def acls_of(path: str) -> ZkAcls:
        looked_up.append(path)
        return WORLD_ALL

    jute.encode_multi([Create("/config/users/u")], jute.Chroot("/kafka"), acls_of)
    assert looked_up == ["/config/users/u"]


def test_the_results_of_successful_and_failed_multis_are_decoded() -> None:
    header = struct.Struct("!iBi")
    end = header.pack(-1, 1, -1)
    applied = (
        header.pack(jute.CREATE, 0, 0)
        + struct.pack("!i7s", 7, b"/base/a")
        + header.pack(jute.SET_DATA, 0, 0)
        + STAT_BYTES
        + header.pack(jute.CHECK, 0, 0)
        + header.pack(jute.DELETE, 0, 0)
        + end
    )
    assert jute.decode_multi(b"xx" + applied, 2, jute.Chroot("/base")) == [
        OpResult(ZkCode.OK, path="/a"),
        OpResult(ZkCode.OK, stat=STAT),
        OpResult(ZkCode.OK),
        OpResult(ZkCode.OK),
    ]
    codes = [0, -103, -2, -9999]
    failed = b"".join(header.pack(-1, 0, code) + struct.pack("!i", code) for code in codes) + end
    assert [result.code for result in jute.decode_multi(failed, 0, NO_CHROOT)] == [
        ZkCode.OK,
        ZkCode.BAD_VERSION,
        ZkCode.RUNTIME_INCONSISTENCY,
        ZkCode.SYSTEM_ERROR,
    ]


def _multi_read_response() -> bytes:
    header = struct.Struct("!iBi")
    return (
        header.pack(jute.GET_DATA, 0, 0)
        + struct.pack("!i3s", 3, b"abc")
        + STAT_BYTES
        + header.pack(jute.GET_DATA, 0, 0)
        + struct.pack("!i", -1)
        + STAT_BYTES
        + header.pack(jute.ERROR, 0, -101)
        + struct.pack("!i", -101)
        + header.pack(jute.GET_CHILDREN, 0, 0)
        + struct.pack("!ii1si2s", 2, 1, b"x", 2, "ö".encode())
        + header.pack(-1, 1, -1)
    )


def test_a_multi_read_response_decodes_to_data_children_and_errors() -> None:
    assert jute.decode_multi_read(_multi_read_response(), 0, 4) == [
        DataResult(b"abc", STAT),
        DataResult(None, STAT),
        ReadError(ZkCode.NO_NODE),
        ChildrenResult(["x", "ö"]),
    ]


@pytest.mark.parametrize("count", [3, 5])
def test_a_multi_read_response_with_the_wrong_number_of_results_is_rejected(count: int) -> None:
    with pytest.raises((ValueError, struct.error)):
        jute.decode_multi_read(_multi_read_response(), 0, count)


def test_a_multi_read_sets_no_watches() -> None:
    body = jute.encode_multi_read([GetData("/"), GetChildren("/a")], jute.Chroot("/r"))
    header = struct.Struct("!iBi")
    assert body == (
        header.pack(4, 0, -1)
        + struct.pack("!i2sB", 2, b"/r", 0)
        + header.pack(8, 0, -1)
        + struct.pack("!i4sB", 4, b"/r/a", 0)
        + header.pack(-1, 1, -1)
    )
    assert jute.encode_multi_read([GetData("/")], NO_CHROOT)[9:15] == b"\0\0\0\1/\0"


@pytest.mark.parametrize(
    ("decode", "body"),
    [
        (jute.decode_children, struct.pack("!ii", 1, 77)),
        (jute.decode_children, struct.pack("!ii", 1, -77)),
        (jute.decode_acls, struct.pack("!iii", 1, 31, 77)),
        (lambda body, offset: jute.decode_multi_read(body, offset, 1), struct.pack("!iBii", 77, 0, 0, 0)),
    ],
)
def test_a_response_with_an_impossible_length_or_type_is_rejected(decode, body: bytes) -> None:
    with pytest.raises(ValueError, match="77"):
        decode(body, 0)


def test_get_acl_is_encoded_and_decoded_as_by_kazoo() -> None:
    assert jute.encode_get_acl("/a", jute.Chroot("/kafka")) == kazoo.GetACL("/kafka/a").serialize()
    entries = [("sasl", "kafka", 31), ("world", "anyone", 1)]
    body = b"head" + struct.pack("!i", len(entries))
    for scheme, name, perms in entries:
        body += struct.pack("!i", perms) + kazoo.write_string(scheme) + kazoo.write_string(name)
    kazoos, _ = kazoo.GetACL.deserialize(body + STAT_BYTES, 4)
    assert list(jute.decode_acls(body + STAT_BYTES, 4)) == [ZkAcl(*acl.id, acl.perms) for acl in kazoos]
