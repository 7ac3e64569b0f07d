"""A pytest plugin that adds aliases for renamed internal names, so that the last release's tests can import them.

pykraft is imported only when the session starts, because pytest must load pykraft's own plugin before the package.
"""

import sys
from pkgutil import resolve_name

RENAMED = {}
"""Maps each former internal name to its current name. Both have the form `MODULE` or `MODULE:NAME`."""


def pytest_sessionstart():
    for former, current in RENAMED.items():
        found = resolve_name(current)
        owner, _, name = former.replace(":", ".").rpartition(".")
        setattr(resolve_name(owner), name, found)
        if ":" not in former:
            sys.modules[former] = found
