"""The paths that ZooKeeper accepts. Source: org.apache.zookeeper.common.PathUtils."""

import re
from typing import Final

_FORBIDDEN: Final = re.compile("[\x00-\x1f/\x7f-\x9f\ud800-\uf8ff\ufff0-\U0010ffff]")
"""Matches characters that a znode name must not have. That includes all above U+FFFF, which are surrogates in Java."""


def is_znode_name(name: str) -> bool:
    """Return whether `name` is valid as one component of a znode path. An ACL resource name such as `a/b` is not."""
    return name not in ("", ".", "..") and not _FORBIDDEN.search(name)


def is_znode_path(path: str) -> bool:
    """Return whether a znode can have this path."""
    return path == "/" or (path.startswith("/") and all(map(is_znode_name, path[1:].split("/"))))
