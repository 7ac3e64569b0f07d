"""Lists the generated message and record classes, with their fields in positional order."""

from __future__ import annotations

import pkgutil
from importlib import import_module

from tools.public_api import Listing


def listing() -> Listing:
    """List each generated message and record class with its fields in positional order.

    `unknown_tagged_fields` is left out, because it is always last and is passed by name.
    """
    found: Listing = {}
    for kind in ("messages", "records"):
        package = import_module(f"pykraft.protocol.{kind}")
        for entry in pkgutil.iter_modules(package.__path__):
            module = import_module(f"{package.__name__}.{entry.name}")
            for name, cls in vars(module).items():
                if isinstance(cls, type) and cls.__module__ == module.__name__:
                    fields = [each for each in cls.__struct_fields__ if each != "unknown_tagged_fields"]  # type: ignore[attr-defined]
                    found[f"{kind}.{entry.name}.{name}"] = " ".join(["fields", *fields])
    return found
