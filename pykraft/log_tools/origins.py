"""Knows which input a private copy stands for, so that output names the input and the path inside it."""

from __future__ import annotations

from pathlib import Path

_origins: dict[Path, Path] = {}


def set_origin(copy: Path, origin: Path) -> None:
    """Record that a temporary file or directory has the content of `origin`, which may be such a copy itself."""
    _origins[copy] = shown_path(origin)


def is_copy(path: Path) -> bool:
    """Return whether a path is a private copy, or inside one."""
    return any(each in _origins for each in (path, *path.parents))


def shown_path(path: Path) -> Path:
    """Return the path by which the user knows a file, such as `broker-1.tgz/data/orders-0`."""
    copy = next((each for each in (path, *path.parents) if each in _origins), None)
    return path if copy is None else _origins[copy] / path.relative_to(copy)


def shown_text(text: str) -> str:
    """Return a message in which the paths of private copies are those that the user knows."""
    for copy, origin in _origins.items():
        text = text.replace(str(copy), str(origin))
    return text
