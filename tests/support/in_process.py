"""Runs the `pykraft` command in the test's process, where an in-memory ZooKeeper can stand in for a real one."""

import io
import json
import socket
import sys
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, redirect_stdout
from pathlib import Path
from typing import Any, NamedTuple

import trio

from pykraft.cli.main import main
from pykraft.testing.fake_zookeeper import FakeZooKeeper
from pykraft.zookeeper.dump import Ephemerals, load_tree, tree_from_json
from pykraft.zookeeper.kazoo_port import open_zookeeper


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
    output = io.TextIOWrapper(written := io.BytesIO(), "utf-8", write_through=True)
    with redirect_stdout(output):
        code = main([str(word) for word in words])
    return Result(code, written.getvalue().decode())


@contextmanager
def in_memory_zookeeper(dump: Path) -> Iterator[tuple[Any, str]]:
    """Load a raw dump into a FakeZooKeeper, to which every ZooKeeper client of this process connects in the block.

    Yields the server, and a connect string for commands: a reserved port on which nothing listens.
    """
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
