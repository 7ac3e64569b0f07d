"""Generated requests get the same results, stats and watch events from the listener as from a real ZooKeeper."""

import struct
from collections import Counter
from random import Random

import pytest
from kazoo.protocol import serialization as kazoo
from kazoo.protocol.states import ZnodeStat
from kazoo.security import ACL, OPEN_ACL_UNSAFE, Id, make_digest_acl

from pykraft.zookeeper import jute
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.port import GetChildren, GetData
from tests.support.profile import seeds

from .raw_client import CLOSE_SESSION, PING, SET_WATCHES, Plain, RawClient

pytestmark = pytest.mark.kafka
REQUESTS, REQUESTS_PER_TREE = 10_000, 100
REMOVE_WATCHES, GET_ALL_CHILDREN_NUMBER, SET_WATCHES2, ADD_WATCH = 18, 104, 105, 106
"""checkWatches is left out, because ZooKeeper 3.8.4 also finds the watches of other connections."""
ANYONE = Id("world", "anyone")
ACLS = [
    *[OPEN_ACL_UNSAFE] * 12,
    [ACL(31, Id("auth", ""))],
    [ACL(31, Id("auth", "")), ACL(1, ANYONE)],
    [make_digest_acl("user", "secret", all=True), ACL(30, ANYONE)],
    [ACL(31, Id("ip", "127.0.0.0/8"))],
    [ACL(31, Id("ip", "10.0.0.1")), ACL(17, ANYONE)],
    [ACL(31, ANYONE), ACL(31, ANYONE)],
    [ACL(31, Id("world", "nobody"))],
    [ACL(31, Id("digest", "no-colon"))],
    [ACL(31, Id("unknown", "x"))],
    [],
]


class CreateContainer(kazoo.Create2):
    type = 19


class ContainerInMulti:
    """A multi whose only operation creates a container. kazoo cannot decode its result, which has a stat."""

    type = kazoo.Transaction.type

    def __init__(self, create):
        self.serialize = kazoo.Transaction([create]).serialize

    def deserialize(self, data, offset):
        header, offset = kazoo.MultiHeader.deserialize(data, offset)
        return [header.type, header.err, kazoo.Create2.deserialize(data, offset) if header.type != -1 else None]


class MultiRead:
    type = jute.MULTI_READ

    def __init__(self, requests):
        self.requests = requests

    def serialize(self):
        return jute.encode_multi_read(self.requests, jute.Chroot(""))

    def deserialize(self, data, offset):
        results = jute.decode_multi_read(data, offset, len(self.requests))
        return [
            getattr(each, "code", None) or getattr(each, "children", None) or getattr(each, "data", None)
            for each in results
        ]


class Side:
    """Two clients of one ZooKeeper, of which the first has a login. Results name zxids and sessions by their order."""

    def __init__(self, address):
        self.address, self.clients, self._numbers = address, [None, None], {0: 0}
        for index in 0, 1:
            self.connect(index)

    def connect(self, index, resumes=None):
        self.clients[index] = client = RawClient(self.address, resumes)
        if index == 0:
            assert client.ask(kazoo.Auth(0, "digest", "user:secret"))[0] == ZkCode.OK

    def do(self, index, request):
        client = self.clients[index]
        if isinstance(request, tuple) and request[0] == "reconnect":
            client.close()
            self.clients[1 - index].ask(request[1])
            self.connect(index, client)
            request = Plain(
                SET_WATCHES2 if len(request) > 5 else SET_WATCHES, struct.pack("!q", client.zxid), *request[2:]
            )
        result = self.clients[index].ask(request)
        if request.type == CLOSE_SESSION:
            client.close()
            self.connect(index)
        events = []
        for each in self.clients:
            each.ask(Plain(PING))
            events.append(sorted(each.events) if request.type == CLOSE_SESSION else each.events)
            each.events = []
        return self._plain(result), events

    def _plain(self, value):
        if isinstance(value, ZnodeStat):
            ids = value.czxid, value.mzxid, value.pzxid, -abs(value.ephemeralOwner)
            numbers = [self._numbers.setdefault(each, len(self._numbers)) for each in ids]
            return *numbers, *value[4:7], value.dataLength, value.numChildren, 0 < value.ctime <= value.mtime
        if isinstance(value, list) and all(isinstance(each, str) for each in value):
            return sorted(value)
        if isinstance(value, list | tuple):
            return [*map(self._plain, value)]
        return type(value) if isinstance(value, Exception) else value


def generated(rng, root):
    def path():
        return root + "".join(f"/{rng.choice('ab')}" for _ in range(rng.choice((1, 1, 1, 2, 2, 3))))

    def paths():
        return sorted({path() for _ in range(rng.randrange(3))})

    def version():
        return rng.choice((-1, -1, -1, 0, 0, 1))

    def data():
        return rng.choice((None, b"", rng.randbytes(5)))

    def create(kind=kazoo.Create):
        return kind(path(), data(), rng.choice(ACLS), rng.choice((0, 0, 0, 0, 0, 0, 1, 2, 3)))

    def write():
        return rng.choice((create(), kazoo.Delete(path(), version()), kazoo.SetData(path(), data(), version())))

    def read():
        kind = rng.choice((kazoo.Exists, kazoo.GetData, kazoo.GetChildren, kazoo.GetChildren2))
        return kind(rng.choice((path(), path(), root)), rng.random() < 0.7)

    kinds = {
        write: 25,
        read: 30,
        lambda: create(kazoo.Create2): 8,
        lambda: kazoo.Transaction(
            [rng.choice((write(), write(), kazoo.CheckVersion(path(), version()))) for _ in range(rng.randint(1, 3))]
        ): 15,
        lambda: MultiRead([rng.choice((GetData, GetChildren))(path()) for _ in range(3)]): 3,
        lambda: kazoo.GetACL(path()): 4,
        lambda: kazoo.SetACL(path(), rng.choice(ACLS), version()): 4,
        lambda: kazoo.Sync(path()): 1,
        lambda: Plain(REMOVE_WATCHES, path(), rng.randint(1, 3)): 3,
        lambda: Plain(GET_ALL_CHILDREN_NUMBER, path()): 1,
        lambda: ("reconnect", write(), paths(), paths(), paths()): 2,
        lambda: ("reconnect", write(), *(paths() for _ in range(5))): 1,
        lambda: Plain(ADD_WATCH, rng.choice((path(), path(), root)), rng.randrange(2)): 3,
        lambda: CreateContainer(path(), data(), rng.choice(ACLS), 4): 2,
        lambda: ContainerInMulti(CreateContainer(path(), data(), rng.choice(ACLS), 4)): 2,
        lambda: kazoo.SetData("/zookeeper/config", data(), -1): 1,
        lambda: Plain(CLOSE_SESSION): 1,
    }
    return rng.choices([*kinds], [*kinds.values()])[0]()


@pytest.mark.parametrize("seed", seeds(1, nightly=5))
def test_the_listener_answers_generated_requests_as_zookeeper_does(zookeeper_node, listening, seed):
    rng, sides = Random(seed), [Side(each.address) for each in (zookeeper_node, listening)]
    codes, event_types = Counter(), set()
    for number in range(REQUESTS):
        root = f"/twins-{seed}-{number // REQUESTS_PER_TREE}"
        is_first = number % REQUESTS_PER_TREE == 0
        step = rng.randrange(2), kazoo.Create(root, b"", OPEN_ACL_UNSAFE, 0) if is_first else generated(rng, root)
        real, fake = (side.do(*step) for side in sides)
        assert fake == real, (number, step)
        codes[real[0][0]] += 1
        event_types.update(kind for events in real[1] for kind, _ in events)
    for side in sides:
        for client in side.clients:
            client.ask(Plain(CLOSE_SESSION))
            client.close()
    names = "OK NO_NODE NO_AUTH BAD_VERSION NO_CHILDREN_FOR_EPHEMERALS NODE_EXISTS NOT_EMPTY INVALID_ACL NO_WATCHER"
    assert ({ZkCode(code).name for code in codes}, event_types) == ({*names.split()}, {1, 2, 3, 4})
