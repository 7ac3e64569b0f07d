"""Keeps pytest from rewriting the assertions of pykraft's own modules.

pytest rewrites every module in the distribution of a plugin, and ignores the bytecode that pip has written. For the
hundreds of modules behind a cluster, that takes longer than a short session. pytest's own opt-out, a word in a module's
docstring, is read only after the module has been parsed.
"""

import sys
from collections.abc import Sequence
from contextlib import suppress
from importlib.machinery import ModuleSpec, PathFinder
from types import ModuleType


class PlainImports:
    """A finder that has Python import `pykraft.*` in its usual way, and leaves every other module to pytest."""

    def install(self) -> None:
        """Put this finder first in `sys.meta_path`, ahead of pytest's import hook."""
        sys.meta_path.insert(0, self)

    def uninstall(self) -> None:
        with suppress(ValueError):  # A test may have replaced sys.meta_path.
            sys.meta_path.remove(self)

    def find_spec(self, name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        return PathFinder.find_spec(name, path, target) if name.startswith("pykraft.") else None
