"""Decides when a process of pykraft's own imports its modules. A user's process keeps its own import mode.

Nearly all of a command's start is imports, so every import waits for its first use, also in the libraries. A process
that changes a real cluster gives that up: if the package is upgraded while it runs, it must not mix two releases.
"""

import sys
from collections.abc import Collection
from contextlib import suppress
from importlib import import_module
from types import LazyImportType
from typing import Final
lazy import pkgutil
lazy from importlib import metadata

from pykraft.common import collector

_INDEXES: Final = "pykraft", "pykraft.testing", "pykraft.cli.main"
"""The modules whose lazy imports only offer other features."""
_OPTIONAL_LIBRARIES: Final = "gssapi", "jwt", "prometheus_client"
"""The large libraries that only an option needs. One that is not loaded yet cannot become a mix of releases."""


def defer_all() -> None:
    """Make all later imports of this process lazy."""
    sys.set_lazy_imports("all")


def skip_version_lookup() -> None:
    """Import crc32c without the look-up of its own version, which loads `email` and `zipfile` and has no use here."""
    if sys.get_lazy_imports() == "all":
        look_up, metadata.version = metadata.version, lambda distribution_name: ""
        try:
            import_module("crc32c")
        finally:
            metadata.version = look_up


def import_ahead(*names: str, unneeded: Collection[str] = ()) -> None:
    """Import all that this process has deferred, the messages, the records, and the modules or packages `names`.

    Those must not need an extra. The lazy imports of the `unneeded` modules and of the standard library stay lazy.
    """
    if sys.get_lazy_imports() != "all":
        return
    hidden = {name: None for name in _OPTIONAL_LIBRARIES if name not in sys.modules}
    sys.modules.update(hidden)  # type: ignore[arg-type]  # None makes an import fail.
    try:
        with collector.paused():
            _import_all(names, unneeded)
    finally:
        for name in hidden:
            del sys.modules[name]


def _import_all(roots: Collection[str], unneeded: Collection[str]) -> None:
    for root in "pykraft.protocol.messages", "pykraft.protocol.records", *roots:
        for each in pkgutil.iter_modules(getattr(import_module(root), "__path__", ()), f"{root}."):
            import_module(each.name)
    seen = {*_INDEXES, *unneeded}
    while names := sys.modules.keys() - seen:
        seen |= names
        for name in names:
            if name.partition(".")[0] not in sys.stdlib_module_names:
                _resolve(sys.modules.get(name))


def _resolve(module: object) -> None:
    for value in [*getattr(module, "__dict__", {}).values()]:
        if type(value) is LazyImportType:
            with suppress(ImportError):  # An extra may be missing, which its first use reports.
                value.resolve()
