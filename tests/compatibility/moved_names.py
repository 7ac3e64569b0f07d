"""A pytest plugin that gives the last release's tests the internal names that have been renamed since.

It imports late, since pytest has to load pykraft's own plugin before the package.
"""

import sys
from pkgutil import resolve_name

RENAMED = {
    "pykraft.conformance.endpoint.connection_cases:CASES": "pykraft.conformance.endpoint.fixed_cases:CASES",
}
"""Today's name for each former one, as `MODULE` or `MODULE:NAME`."""


def pytest_sessionstart():
    for former, current in RENAMED.items():
        found = resolve_name(current)
        owner, _, name = former.replace(":", ".").rpartition(".")
        setattr(resolve_name(owner), name, found)
        if ":" not in former:
            sys.modules[former] = found


def pytest_collection_finish():
    """Complete the release's stand-in for the channels to the brokers, which only records what it is given."""
    if helpers := sys.modules.get("tests.migration.migrating_controller"):
        helpers.FakeChannels.pause_from = lambda _self, _offset: None
