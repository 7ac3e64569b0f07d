"""Maps temporary files, such as unpacked archives, back to the user's input paths, for use in messages."""

from pathlib import Path

_origins: dict[Path, Path] = {}


def set_origin(copy: Path, origin: Path) -> None:
    """Record that the temporary path `copy` was made from `origin`, so that messages can show the user's path.

    `origin` may itself be a temporary copy.
    """
    _origins[copy] = shown_path(origin)


def is_copy(path: Path) -> bool:
    """Return whether a path is, or is inside, a temporary copy of an input."""
    return any(each in _origins for each in (path, *path.parents))


def shown_path(path: Path) -> Path:
    """Return the path by which the user knows a file, such as `broker-1.tgz/data/orders-0`."""
    copy = next((each for each in (path, *path.parents) if each in _origins), None)
    return path if copy is None else _origins[copy] / path.relative_to(copy)


def shown_text(text: str) -> str:
    """Replace the paths of temporary copies in a message with the user's input paths."""
    for copy, origin in _origins.items():
        text = text.replace(str(copy), str(origin))
    return text
