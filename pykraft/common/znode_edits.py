"""Validates the znode paths and data that a test writes, for both a real ZooKeeper and the in-memory one."""

from typing import Final

from pykraft.common.java.znode_paths import is_znode_path

ZNODE_BYTES_MAX: Final = 1_000_000
"""The maximum size of the data that a test may write to a znode. ZooKeeper disconnects at a request of 1 MiB."""


def check_path(path: str) -> None:
    """Raise ValueError unless a test may write the znode at this path."""
    if not is_znode_path(path) or path.split("/")[1] in ("", "zookeeper"):
        raise ValueError(f"{path!r} is not the path of a znode that can be written: give one such as /migration")


def znode_data(data: object) -> bytes | None:
    """Return the bytes to write, with text as UTF-8. Raises TypeError, ValueError."""
    encoded = data.encode() if isinstance(data, str) else data
    if not isinstance(encoded, bytes | None):
        raise TypeError(f"the data of a znode is bytes, text or None, not {type(data).__name__}")
    if encoded is not None and len(encoded) > ZNODE_BYTES_MAX:
        raise ValueError(f"{len(encoded)} bytes do not fit into a znode: write at most {ZNODE_BYTES_MAX}")
    return encoded


def exists_error(path: str) -> ValueError:
    return ValueError(f"the znode {path} exists already: use set() to change its data")


def not_empty_error(path: str) -> ValueError:
    return ValueError(f"the znode {path} has children: pass recursive=True to delete them too")
