"""Starts a controller for a test: in a thread for any test, in a nursery for a trio test."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import atexit
import inspect
import logging
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Protocol
from weakref import WeakSet

import trio
from msgspec.structs import replace

from pykraft.config.errors import ConfigError
from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.authorizer import NODE_PRINCIPAL
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.log.files import without_sync
from pykraft.faults.rule import Rules
from pykraft.journal.journal import Journal
from pykraft.server.network.own_connections import OwnConnections
from pykraft.server.node import Node, run_node
from pykraft.server.settings import NodeSettings
from pykraft.testing.blocks import explained_block
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.controller_thread import START_TIMEOUT_S
from pykraft.testing.controllers.handle import Handle
lazy from pykraft.zookeeper.fake.server import FakeZooKeeper

_BETWEEN_CONTROLLERS: Final = OwnConnections(NODE_PRINCIPAL)
_SET_BY_ARGUMENT: Final = {
    **dict.fromkeys(("log.dir", "log.dirs", "metadata.log.dir"), "data_directory"),
    **dict.fromkeys(("listeners", "advertised.listeners"), "host and port"),
}

log = logging.getLogger(__name__)


class Watched(Protocol):
    """What has fault rules and a journal: a `Handle`, or the brokers of a simulated migration."""

    rules: Rules
    journal: Journal

    @property
    def cluster_id(self) -> str:
        """The id of the cluster."""

    @property
    def is_running(self) -> bool:
        """Whether a node runs."""


started: Final[WeakSet[Watched]] = WeakSet()
"""What was started and is still referenced, for the check of a test's rules and the report of a failed test."""


@explained_block
@contextmanager
def controller(
    *,
    release: str = "3.9-IV0",
    node_id: int = 1,
    cluster_id: str | None = None,
    data_directory: Path | str | None = None,
    host: str = "127.0.0.1",
    port: int = 0,
    zookeeper: str | FakeZooKeeper | None = None,
    seed: int | None = None,
    like_kafka: bool = False,
    **overrides: object,
) -> Iterator[Controller]:
    """Run a controller in a thread of its own until the end of the block.

    Args:
        release: The Kafka release to behave like, and the metadata.version of a new cluster unless
            `inter_broker_protocol_version` sets another.
        node_id: The controller's `node.id`.
        cluster_id: By default a random one.
        data_directory: The directory of the metadata log; by default a temporary one, which is not synced to disk.
        host: The address at which the controller listens.
        port: Its port, or 0 for a free one.
        zookeeper: The connect string of a cluster to migrate, or a `FakeZooKeeper` such as `small_zookeeper()`.
        seed: Makes random values repeatable.
        like_kafka: Whether a migration sends and writes what the controller of Kafka 3.9 does, including its known
            problems. Safety checks that Kafka lacks are then off, so a mistake can empty ZooKeeper. Use it for test
            clusters only.
        **overrides: Kafka's settings with `_` for `.`, such as `broker_session_timeout_ms=1000`.

    Raises ConfigError for an invalid release, key or value, ControllerError when the controller does not start or stop,
    and UnmetRuleError at the end of the block for a rule that never applied.

    >>> with pykraft.testing.controller(release="3.9-IV0") as c, pykraft.testing.simulated_brokers(c, 3):
    ...     assert len(c.read(lambda image: image.brokers)) == 3
    """
    with directory_or_temporary(data_directory) as directory:
        node = node_of(
            Path(directory), release, node_id, cluster_id, host, port, zookeeper, seed, like_kafka, **overrides
        )
        with running(Controller(*node)) as handle:
            yield handle


@contextmanager
def running[HandleT: Handle](
    handle: HandleT, *members: Controller, timeout_s: float | None = START_TIMEOUT_S
) -> Iterator[HandleT]:
    """Run a handle's controllers during a `with` block, then check that the required fault rules have fired.

    The check covers the rules of `handle` and of `members`.
    """
    started.update((handle, *members))
    try:
        handle.start(timeout_s=timeout_s)
        yield handle
        handle.rules.check()
        for each in members:
            each.rules.check()
    finally:
        handle.stop()


def node_of(
    directory: Path,
    /,
    release: str = "3.9-IV0",
    node_id: int = 1,
    cluster_id: str | None = None,
    host: str = "127.0.0.1",
    port: int = 0,
    zookeeper: str | FakeZooKeeper | None = None,
    seed: int | None = None,
    like_kafka: object = False,
    **overrides: object,
) -> tuple[NodeSettings, ControllerConfig]:
    """Turn the options of `controller` into the settings and the configuration of a node. Raises ConfigError."""
    client = None if zookeeper is None or isinstance(zookeeper, str) else zookeeper.client
    settings = NodeSettings(
        directory, host, port, cluster_id=cluster_id, seed=seed, zookeeper=client, own_connections=_BETWEEN_CONTROLLERS
    )
    if not isinstance(like_kafka, bool):
        raise ConfigError(f"like_kafka={like_kafka!r}: give True or False")
    config = _config(release, node_id, zookeeper, overrides)
    return settings, replace(config, like_kafka=like_kafka, super_users=(*config.super_users, NODE_PRINCIPAL))


async def serve_controller(
    nursery: trio.Nursery,
    *,
    release: str = "3.9-IV0",
    node_id: int = 1,
    cluster_id: str | None = None,
    data_directory: Path | str | None = None,
    host: str = "127.0.0.1",
    port: int = 0,
    zookeeper: str | FakeZooKeeper | None = None,
    seed: int | None = None,
    emit: Callable[..., None] = lambda event, **fields: None,
    **overrides: object,
) -> Node:
    """Start a controller in a trio nursery and return its node once it is ready. The options are as in `controller`."""
    settings, config = node_of(Path(), release, node_id, cluster_id, host, port, zookeeper, seed, **overrides)

    async def serve(task_status: trio.TaskStatus[Node] = trio.TASK_STATUS_IGNORED) -> None:
        with directory_or_temporary(data_directory) as directory:
            placed = replace(settings, data_directory=Path(directory))
            async with trio.open_nursery() as inner:  # Callers rely on getting every error in an ExceptionGroup.
                task_status.started(await inner.start(run_node, config, placed, emit))

    node: Node = await nursery.start(serve)
    return node


def _config(
    release: str, node_id: int, zookeeper: str | FakeZooKeeper | None, overrides: dict[str, object]
) -> ControllerConfig:
    if not isinstance(release, str):
        raise ConfigError(f"release={release!r}: give one release as a text, such as '3.9'")
    check_keys(overrides, others=inspect.signature(controller).parameters, separator="_")
    properties = {"inter.broker.protocol.version": release, "node.id": str(node_id)}
    if zookeeper is not None:
        properties["zookeeper.connect"] = zookeeper if isinstance(zookeeper, str) else "in-memory"
        properties["zookeeper.metadata.migration.enable"] = "true"
    texts = setting_texts({name.replace("_", "."): value for name, value in overrides.items()})
    properties |= {key: text for key, text in texts.items() if text is not None}
    for name in overrides:
        if argument := _SET_BY_ARGUMENT.get(name.replace("_", ".")):
            log.warning("%s has no effect on a controller in a test: give %s", name, argument)
    return ControllerConfig.from_properties(properties, release)


@contextmanager
def directory_or_temporary(given: Path | str | None) -> Iterator[Path | str]:
    """Yield the `given` directory, or else a temporary directory that is removed after the block or at exit.

    fsync is skipped in the temporary directory, so that a slow disk neither delays a test nor makes elections time out.
    """
    if given is not None:
        yield given
        return
    directory, owner = tempfile.mkdtemp(prefix="pykraft-"), os.getpid()

    @atexit.register
    def remove() -> None:
        if os.getpid() == owner:  # A forked child may leave the block too.
            shutil.rmtree(directory, ignore_errors=True)

    try:
        with without_sync(Path(directory)):
            yield directory
    finally:
        atexit.unregister(remove)
        remove()
