"""Runs a node's event loop in a thread of the test process, and lets other threads call into that loop."""

import os
import socket
import threading
from collections.abc import Callable
from typing import Any

import trio

from pykraft.common.blocking import outside_trio
from pykraft.common.forks import not_inherited
from pykraft.common.host import require_host
from pykraft.errors import PykraftError


class ForkedError(PykraftError):
    """A forked child process has tried to use a node that runs in a thread of its parent."""


class NodeThread(threading.Thread):
    """A daemon thread for an event loop. Raises UnsupportedHostError if the host cannot run the loop."""

    def __init__(self, name: str, target: Callable[[], None]) -> None:
        require_host()
        super().__init__(name=name, target=target, daemon=True)
        self._pid = os.getpid()

    @property
    def is_of_parent(self) -> bool:
        """Whether this process is a forked child, in which the thread does not exist."""
        return self._pid != os.getpid()

    def wait_for[T](self, call: Callable[[], T]) -> T:
        """Run `call`, which uses `trio.from_thread`, even if the caller is itself a trio task. Raises ForkedError.

        In a node's own thread, as in a fault rule's callback, trio raises RuntimeError instead of deadlocking.
        """
        if self.is_of_parent:
            raise ForkedError("a forked process cannot use its parent's handle: connect a client to the nodes instead")
        return call() if isinstance(threading.current_thread(), NodeThread) else outside_trio(call)


class _Sockets(trio.abc.SocketFactory):
    def socket(self, *arguments: Any, **options: Any) -> trio.socket.SocketType:
        return trio.socket.from_stdlib_socket(not_inherited(socket.socket(*arguments, **options)))


def keep_sockets_from_children() -> None:
    """Make forked child processes release every socket that the current event loop opens after this call."""
    trio.socket.set_custom_socket_factory(_Sockets())
