"""Runs the commands of any release on small samples, without a JVM."""

from __future__ import annotations

import io
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, redirect_stdout
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

DATA: Final = Path(__file__).resolve().parents[2] / "tests" / "data"
RECORDED_LOG: Final = DATA / "log" / "controller-3.9.1"
TREE: Final = DATA / "zookeeper" / "zookeeper-before.json"
CLUSTER_ID: Final = "MkU3OEVBNTcwNTJENDM2Qg"
TIMEOUT_S: Final = 60.0
SCHEDULE: Final = """\
[[step]]
at_s = 0
fault = "slow"
broker = "leader"
topic = "orders"
delay_s = 0.01
for_s = 60

[[step]]
at_s = 0.5
fault = "create_partitions"
count = 2
topic = "orders"
"""
_MESSAGES: Final = ("request", "response", "answers")
"""The JSON keys that hold Kafka messages. Their content is not listed, since it depends on the messages sent."""


class Result(NamedTuple):
    """The exit code and the standard output of a command."""

    code: int
    output: str

    def documents(self) -> list[Any]:
        """Parse the output as a sequence of JSON documents, each of which may span several lines."""
        decoder, rest, found = json.JSONDecoder(), self.output.lstrip(), []
        while rest:
            assert rest[0] in "{[", f"not JSON: {rest[:500]}"
            document, end = decoder.raw_decode(rest)
            found.append(document)
            rest = rest[end:].lstrip()
        return found


def run(*words: object) -> Result:
    """Run `pykraft WORDS` in this process."""
    from pykraft.cli.main import main

    output = io.TextIOWrapper(written := io.BytesIO(), "utf-8", write_through=True)
    with redirect_stdout(output):
        code = main([str(word) for word in words])
    return Result(code, written.getvalue().decode())


def checkout_environment() -> dict[str, str]:
    """Return the environment in which a child process imports the same pykraft as this one."""
    import pykraft

    return os.environ | {"PYTHONPATH": str(Path(pykraft.__file__).parents[1]), "PYKRAFT_LOG": "WARNING"}


@contextmanager
def started(*words: object) -> Iterator[Iterator[Any]]:
    """Run `pykraft WORDS` in a process of its own until the end of the block. Yields the JSON lines that it prints."""
    command = [sys.executable, "-P", "-m", "pykraft", *map(str, words)]
    with subprocess.Popen(
        command, env=checkout_environment(), stdout=subprocess.PIPE, stdin=subprocess.DEVNULL
    ) as process:
        assert process.stdout is not None
        try:
            yield map(json.loads, process.stdout)
        finally:
            process.terminate()


def send(address: str, method: str, path: str, body: object = None) -> tuple[int, bytes]:
    """Send an HTTP request with a JSON body, and return the status and the content of its response."""
    connection = HTTPConnection(address, timeout=TIMEOUT_S)
    try:
        content = None if body is None else json.dumps(body)
        connection.request(method, path, content, {"Content-Type": "application/json"})
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def send_request(address: str, request: Any, version: int) -> Any:
    """Send a Kafka request of a flexible version, and return its response."""
    from pykraft.protocol.api import response_class
    from pykraft.protocol.messages.request_header import RequestHeaderData

    host, _, port = address.rpartition(":")
    frame = RequestHeaderData(request.API_KEY, version, 1, "sample").encode(2) + request.encode(version)
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection, connection.makefile("rb") as stream:
        connection.sendall(len(frame).to_bytes(4) + frame)
        return response_class(request.API_KEY).decode(stream.read(int.from_bytes(stream.read(4)))[5:], version)


@contextmanager
def in_memory_zookeeper(dump: Path) -> Iterator[tuple[Any, str]]:
    """Load a raw dump into a FakeZooKeeper, to which every ZooKeeper client of this process connects in the block.

    Yields the server, and a connect string for commands: a reserved port on which nothing listens.
    """
    from pykraft.testing.fake_zookeeper import FakeZooKeeper
    from pykraft.zookeeper.dump import Ephemerals, load_tree, tree_from_json
    from pykraft.zookeeper.kazoo_port import open_zookeeper

    server, tree = FakeZooKeeper(), tree_from_json(dump.read_bytes(), dump.name)

    async def load() -> None:
        await load_tree(server.connect(), tree, ephemerals=Ephemerals.EPHEMERAL)

    @asynccontextmanager
    async def connect(*_: object, **__: object) -> AsyncIterator[Any]:
        port = server.connect()
        try:
            yield port
        finally:
            server.close(port)

    trio.run(load)
    _replace(open_zookeeper, connect)
    try:
        with socket.socket() as reserved:
            reserved.bind(("127.0.0.1", 0))
            yield server, f"127.0.0.1:{reserved.getsockname()[1]}"
    finally:
        _replace(connect, open_zookeeper)


def _replace(old: object, new: object) -> None:
    """Replace a function in every module of pykraft that has imported it."""
    for name, module in list(sys.modules.items()):
        if name.startswith("pykraft."):
            vars(module).update({key: new for key, value in vars(module).items() if value is old})


def rehearsal_arguments(dump: Path, directory: Path) -> list[object]:
    """Return the arguments that rehearse a migration's first stage on a ZooKeeper dump.

    The dump is copied without ACLs and delegation tokens, which would need further settings.
    """
    tree = json.loads(dump.read_text())
    kept = {path: node for path, node in tree.items() if not path.startswith(("/kafka-acl", "/delegation_token"))}
    (directory / "dump.json").write_text(json.dumps(kept))
    return ["--dump", directory / "dump.json", "--until", "quorum", "--timeout", TIMEOUT_S]


def broker_disk(data: Path, disk: Path) -> Path:
    """Create a sample data directory for broker 7 at `disk`, and return its path.

    It has a copy of the metadata log in `data`, and one message each in orders-0 and orders-1.
    """
    from pykraft import open_log
    from pykraft.log.batch import encode_batch
    from pykraft.protocol.uuids import uuid_to_text

    topic_id = uuid_to_text(open_log(data).image().topics_by_name["orders"].id)
    shutil.copytree(data, disk)
    identity = f"cluster.id={CLUSTER_ID}\nnode.id=7\ndirectory.id={uuid_to_text(b'd' * 16)}"
    (disk / "meta.properties").write_text(f"version=1\n{identity}\n")
    for replica in (disk / "orders-0", disk / "orders-1"):
        replica.mkdir()
        (replica / "partition.metadata").write_text(f"version: 0\ntopic_id: {topic_id}")
        (replica / "leader-epoch-checkpoint").write_text("0\n1\n0 0\n")
        (replica / f"{0:020}.log").write_bytes(encode_batch([b"x"], base_offset=0, leader_epoch=0, timestamp_ms=1))
    return disk


def key_paths(document: object, path: str = "") -> Iterator[str]:
    """Yield the jq-style path of every key in a JSON document. `*` replaces keys that are data, such as topic names."""
    if isinstance(document, list):
        for item in document:
            yield from key_paths(item, f"{path}[]")
    elif isinstance(document, dict):
        for key, value in document.items():
            is_name = not key.isidentifier() or path.endswith(".topics")
            inner = f"{path}.{'*' if is_name else key}"
            yield inner
            if key not in _MESSAGES:
                yield from key_paths(value, inner)


def keys(name: str, documents: list[Any]) -> dict[str, str]:
    """List the keys of JSON documents."""
    return {f"{name} {path}": "" for document in documents for path in key_paths(document)}
