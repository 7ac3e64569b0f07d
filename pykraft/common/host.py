"""Detects operating systems and patched test processes in which pykraft cannot run, and suggests a workaround."""

import os
import select
import sys
from typing import Final

from pykraft.errors import PykraftError

CHILD_PROCESS_FIXTURE: Final = """\
@pytest.fixture(scope="session")
def kafka():
    command = [sys.executable, "-m", "pykraft", "cluster", "--json", "--port", "0", "--control", "127.0.0.1:0"]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        yield json.loads(process.stdout.readline())  # has "bootstrap_servers" and "control"
        process.terminate()
        process.communicate()
"""


class UnsupportedHostError(PykraftError, ImportError):
    """pykraft cannot run on this operating system or in this process.

    This is an ImportError, because it is also raised in place of the import failures that such a host causes.
    """


def require_posix() -> None:
    """Raise UnsupportedHostError on Windows."""
    platform: str = sys.platform
    if platform == "win32":
        raise UnsupportedHostError(
            "pykraft does not run on Windows itself: install it in WSL, or run it in its container."
        ) from None


def require_host() -> None:
    """Raise UnsupportedHostError unless nodes can run in this process now."""
    require_posix()
    if (error := host_error()) is not None:
        raise error from None


def require_importable() -> None:
    """Raise UnsupportedHostError where the nodes' imports would fail with an error that does not name the cause."""
    require_posix()
    if _has_fake_files() or not _can_poll():
        require_host()


def host_error() -> UnsupportedHostError | None:
    """Return an error if a loaded library prevents pykraft's nodes from running in this process, else None."""
    if (cause := _obstacle()) is None:
        return None
    return UnsupportedHostError(
        f"pykraft's nodes cannot run in this process, because {cause}. Run `pykraft cluster` as a child process"
        f" instead, for example with this fixture:\n\n{CHILD_PROCESS_FIXTURE}"
    )


def _can_poll() -> bool:
    return hasattr(select, "epoll") or hasattr(select, "kqueue")


def _has_fake_files() -> bool:
    return type(os).__module__.startswith("pyfakefs")  # It replaces this module's `os`, too.


def _obstacle() -> str | None:
    if _has_fake_files():
        return "pyfakefs has replaced the file system"
    can_poll = _can_poll()
    if (monkey := sys.modules.get("gevent.monkey")) and (monkey.is_module_patched("threading") or not can_poll):
        return "gevent has patched threads and sockets"
    return None if can_poll else "a library such as eventlet has patched the module select"
