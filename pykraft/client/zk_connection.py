"""Connects the commands and fixtures to ZooKeeper. A controller has its own session, with its own settings."""

import logging
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from typing import Final

from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.zookeeper import kazoo_port
from pykraft.zookeeper.port import ZooKeeperPort

ZOOKEEPER_TIMEOUT_MS: Final = 15_000


def zookeeper(
    connect: str, security: ZooKeeperSecurity = IN_PLAINTEXT, *, on_slow: Callable[[], None] | None = None
) -> AbstractAsyncContextManager[ZooKeeperPort]:
    """Return a context manager that connects to ZooKeeper at `HOST:PORT,…/chroot`. Raises ZooKeeperError.

    A missing chroot is not created. Without zookeeper.set.acl, new znodes are as well protected as /brokers. If
    connecting takes long, `on_slow` is called. By default a warning with the address is logged.
    """
    on_slow = on_slow or partial(logging.getLogger(__name__).warning, "Waiting for ZooKeeper at %s", connect)
    # Without any handler, Python prints every failed attempt to stderr.
    logging.getLogger(kazoo_port.__name__).addHandler(logging.NullHandler())
    config = kazoo_port.ZooKeeperConfig(
        connect=connect,
        session_timeout_ms=ZOOKEEPER_TIMEOUT_MS,
        connection_timeout_ms=ZOOKEEPER_TIMEOUT_MS,
        create_chroot=False,
        security=security,
        set_acl=security.sets_acl,
    )
    return kazoo_port.open_zookeeper(config, on_slow)
