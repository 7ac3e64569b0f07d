"""Each module here defines a THEME: one kind of generated request sequences, which run on their own clusters."""

from collections.abc import Callable
from importlib import import_module
from pkgutil import iter_modules
from types import ModuleType
from typing import NamedTuple

from tests.wire import sides
from tests.wire.comparison import Replay
from tests.wire.episodes import General


class Theme(NamedTuple):
    """Describes one kind of generated request sequence: how it is recorded and replayed, and with how many seeds.

    `sides` is the module that starts the Kafka and pykraft clusters. `settings(release)` returns extra configs for
    both, and `prepare(side)` runs once on each. Every build runs `ci_seeds` seeds on the first of the `releases`. The
    nightly run must compare `nightly_requests` requests per release, including `nightly_failing` sent while partitions
    cannot commit.
    """

    recorder: Callable = General
    replay: Callable = Replay
    settings: Callable = lambda _release: {}
    prepare: Callable = lambda _side: None
    releases: tuple = ("3.9.1", "4.4.0")
    ci_seeds: int = 0
    nightly_seeds: int = 20
    nightly_requests: int = 1_000
    nightly_failing: int = 0
    sides: ModuleType = sides


def themes():
    """Return the themes by name."""
    return {each.name: import_module(f"{__name__}.{each.name}").THEME for each in iter_modules(__path__)}
