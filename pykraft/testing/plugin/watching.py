"""Tracks controllers and real nodes for the pytest plugin: the fault rules of each test, and failure reports."""

import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import ExitStack
from itertools import islice
from typing import Any, Final
from weakref import WeakKeyDictionary, WeakSet

from pykraft.common.host import UnsupportedHostError, host_error
from pykraft.faults.rule import Rule
from pykraft.journal.journal import dropped_text
from pykraft.journal.text import one_line
from pykraft.lab.errors import last_lines
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import Handle, group_of
from pykraft.testing.controllers.start import Watched, started
from pykraft.testing.plugin.client_report import client_report, is_idle

REQUESTS_SHOWN_MAX: Final = 30
EVENTS_SHOWN_MAX: Final = 30
LOG_LINES_SHOWN_MAX: Final = 30
_CLUSTER_MODULE: Final = "pykraft.testing.clusters.cluster_handle"

_earlier: Final[WeakSet[Watched]] = WeakSet()
"""The handles that were started before the set-up of this test."""
_started_by: Final[WeakKeyDictionary[Watched, str]] = WeakKeyDictionary()
"""The name of the fixture that started a handle."""
_shared: Final[WeakSet[Watched]] = WeakSet()
"""The handles that fixtures have started for several tests."""
_last_request: Final[WeakKeyDictionary[Watched, int]] = WeakKeyDictionary()
"""The number of each handle's last request before the set-up of this test."""
_shared_rules: Final[set[Rule[Any]]] = set()
"""The fault rules that the current test does not own: those that predate it, and those from shared fixtures."""
_fixture_rules: Final[set[Rule[Any]]] = set()
"""The rules that existed when the test function began."""
_test_rules: Final[dict[Watched, list[Rule[Any]]]] = {}
"""The rules of the test function and of its function-scoped fixtures that existed when the function returned."""


def _all_rules() -> set[Rule[Any]]:
    return {rule for handle in started for rule in handle.rules}


def begin_set_up() -> None:
    """Forget the rules of the previous test, and the controllers that earlier tests have stopped."""
    for controller in list(started):
        if not controller.is_running:
            started.discard(controller)
    for each in (_earlier, _shared_rules, _fixture_rules, _test_rules):
        each.clear()
    _earlier.update(started)
    _last_request.update({each: each.journal.last_number for each in started})
    _shared_rules.update(_all_rules())


def note_fixture(name: str, started_before: Collection[Watched], *, is_shared: bool) -> None:
    """Record that the fixture `name` has started all handles that are not in `started_before`.

    If several tests share the fixture, the existing fault rules are not attributed to the current test.
    """
    for handle in started:
        if handle not in started_before:
            _started_by.setdefault(handle, name)
    if is_shared:
        _shared.update(handle for handle in started if handle not in started_before)
        _shared_rules.update(_all_rules())


def clusters_of_test(fixture_values: Collection[object]) -> list[Handle]:
    """Return a handle for each running cluster that is among a test's fixtures, or that the test has started."""
    inner = [getattr(each, "sync", None) for each in fixture_values if type(each).__module__.startswith("pykraft.")]
    handles = [each for each in (*fixture_values, *inner) if isinstance(each, Handle)]
    handles += [each for each in started if each not in _earlier and isinstance(each, Handle)]
    handles.sort(key=lambda each: not isinstance(each, Controller))  # A quorum replaces its controllers.
    return list({each.cluster_id: each for each in handles if each.is_running}.values())


def begin_call() -> None:
    """Record the fault rules that exist before the test function runs, so that `end_test` does not remove them."""
    _fixture_rules.update(_all_rules())


def end_call() -> None:
    """Record the fault rules that the test and its function-scoped fixtures have added, for `end_test` to check."""
    for handle in started:
        if own := [rule for rule in handle.rules if rule not in _shared_rules]:
            _test_rules[handle] = own


def end_test() -> None:
    """Remove the fault rules that the test function has added, and check that they have fired.

    The test's rules that `reset` or `stop` has already removed are checked too. Raises UnmetRuleError, or the error of
    a rule's function, as stopping a controller does.
    """
    with ExitStack() as cleanup:
        for handle, test_rules in _test_rules.items():
            left = [rule for rule in handle.rules if rule in test_rules and rule not in _fixture_rules]
            for rule in left:
                cleanup.callback(rule.remove)
            cleanup.callback(
                handle.rules.check, [rule for rule in test_rules if rule in left or rule in handle.rules.cleared]
            )


def remove_rules_of_test() -> None:
    """Remove the fault rules of the test function and of its function-scoped fixtures, without checking them."""
    for rule in _all_rules() - _shared_rules:
        rule.remove()


def excuse_unfired_rules(*, with_shared: bool) -> None:
    """Make the fault rules of an interrupted or skipped test optional, and with `with_shared` all other rules too."""
    for rule in _all_rules() if with_shared else _all_rules() - _shared_rules:
        rule.optional = True


def _used(fixture_names: Collection[str], *, uses_shared: bool) -> set[str]:
    return {
        each.cluster_id
        for each in started
        if uses_shared or each not in _earlier or each in _test_rules or _started_by.get(each) in fixture_names
    }


def clusters_with_clients(handles: Iterable[object]) -> list[Any]:
    """Return the `Cluster` instances among `handles`, beginning with those started for the current test.

    Does not import the module that defines `Cluster`.
    """
    module = sys.modules.get(_CLUSTER_MODULE)
    return sorted(
        (each for each in handles if module and isinstance(each, module.Cluster)),
        key=lambda each: (each in _earlier, repr(each)),
    )


def has_own_cluster() -> bool:
    """Return whether a `Cluster` was started for this test alone."""
    return any(cluster not in _earlier and cluster not in _shared for cluster in clusters_with_clients(started))


def host_advice() -> str | None:
    """Return the error message if a library such as gevent or pyfakefs has broken a started `Cluster`, else None.

    The message comes from an UnsupportedHostError, and describes a workaround.
    """
    for cluster in clusters_with_clients(started):
        for error in (host_error(), *(thread.error for thread in group_of(cluster).threads)):
            if isinstance(error, UnsupportedHostError):
                return str(error)
    return None


def _described_groups(cluster: Any) -> list[str]:
    is_cluster = isinstance(cluster, Handle)
    described: list[str] = sys.modules[_CLUSTER_MODULE].described_groups(cluster) if is_cluster else cluster.groups()
    return described


def client_sections(fixture_names: Collection[str], *, uses_shared: bool) -> Iterator[tuple[str, str]]:
    """Yield a (title, text) section for a failed test's report for each cluster that the test used.

    The section describes the activity of the cluster's clients since the test's set-up began.
    """
    used = _used(fixture_names, uses_shared=uses_shared)
    migrations: list[Any] = [each for each in started if not isinstance(each, Handle)]
    for cluster in (each for each in [*clusters_with_clients(started), *migrations] if each.cluster_id in used):
        before, groups = _last_request.get(cluster, 0), _described_groups(cluster)
        report = client_report(
            cluster.journal.after(before), groups, is_complete=not cluster.journal.has_dropped(None, before)
        )
        yield f"clients of the cluster at {cluster.bootstrap_servers.partition(',')[0]}", report


def sections(fixture_names: Collection[str], *, uses_shared: bool) -> Iterator[tuple[str, str]]:
    """Yield (title, text) sections for a failed test's report, about the controllers that it used or that stopped.

    With `uses_shared`, the sections cover all controllers, and the logs of real Kafka nodes too.
    """
    used = _used(fixture_names, uses_shared=uses_shared)
    with_clients = {each.cluster_id for each in clusters_with_clients(started)}
    for controller in sorted((each for each in started if isinstance(each, Controller)), key=lambda each: each.address):
        if controller.cluster_id in used or not controller.is_running:
            yield from _controller_sections(controller, shows_idle=controller.cluster_id not in with_clients)
    real_kafka = sys.modules.get("pykraft.testing.real_kafka")
    if uses_shared and real_kafka is not None:
        yield from _node_log_sections(real_kafka.labs)


def _controller_sections(controller: Controller, *, shows_idle: bool) -> Iterator[tuple[str, str]]:
    name = f"controller {controller.node_id} at {controller.address}"
    requests = [each for each in controller.journal if shows_idle or not is_idle(each)]
    if requests:
        lines = [*filter(None, [dropped_text(controller.journal)]), *map(one_line, requests[-REQUESTS_SHOWN_MAX:])]
        yield f"journal of {name}, the last of {len(requests)} requests", "\n".join(lines)
    events = controller.events[-EVENTS_SHOWN_MAX:]
    yield f"events of {name}", "\n".join(map(_event, events))


def _event(event: dict[str, object]) -> str:
    fields = (f"{name}={value}" for name, value in islice(event.items(), 1, None))
    return " ".join((str(event["event"]), *fields))


def _node_log_sections(labs: Any) -> Iterator[tuple[str, str]]:
    for lab in labs:
        for node in lab.nodes.values():
            yield (
                f"log of {node.name}: {node.process.log}",
                "\n".join(last_lines(node.process.log, LOG_LINES_SHOWN_MAX)),
            )
