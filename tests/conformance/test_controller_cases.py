"""Every case for controllers passes on pykraft, and fails when its mutant changes a response.

As the release 3.9, or the first that a case applies to; with PYKRAFT_PROFILE=nightly as every release.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from typing import Any, Final, TypeAlias

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import KEEPS_OPEN, Case, Mutant, Option
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.target import RESPONSE_TIMEOUT_S, Controller, Settings
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.controller.releases import RELEASES, Release
from pykraft.faults.kinds import ON
from pykraft.faults.requests import RequestRule
from tests.conformance.relay import keeps_open
from tests.waiting import until

Controllers: TypeAlias = Callable[[Release, Case[Controller]], Sequence[pykraft.testing.Controller]]
CASES: Final = [case for group in groups() for case in group if case.needs is not Option.ZOOKEEPER]
"""Those about the migration from ZooKeeper need a cluster of their own: test_migration_cases.py."""
MUTANT_TIMEOUT_S: Final = 0.2
RELEASE: Final = Release(3, 9)
NIGHTLY: Final = os.environ.get("PYKRAFT_PROFILE") == "nightly"
SNAPSHOTS: Final = "C-SNP"
FOLLOWERS: Final = "C-FOL"
SESSION_MS: Final = 400
OPTIONS: Final[Mapping[str, Mapping[str, object]]] = {
    SNAPSHOTS: {"metadata_log_max_record_bytes_between_snapshots": 1},
    "C-TIM-06": {},
    "C-TIM": {"broker_session_timeout_ms": SESSION_MS},
    "C-QRM-04": {"controller_quorum_voters": "1@127.0.0.1:9093"},
}
"""What the controller needs for a group or a case."""


def releases(case: Case[Controller]) -> list[Release]:
    """Those as which a case is tried."""
    applying = [release for release in RELEASES if case.applies_to(release)]
    return applying if NIGHTLY else [RELEASE if RELEASE in applying else applying[0]]


each_case: Final = pytest.mark.parametrize(
    ("case", "release"),
    [
        pytest.param(case, release, id=f"{case.id}-{release}", marks=[pytest.mark.integration] * ("-TIM-" in case.id))
        for case in CASES
        for release in releases(case)
    ],
)


@pytest.fixture(scope="module")
def controllers() -> Iterator[Controllers]:
    """The controller of a release: one for all cases that want the same, as a user's would be, in its second epoch.

    For cases about followers there are three, of which the first leads.
    """
    with ExitStack() as exits:

        @cache
        def controller(release: Release, needs: str) -> pykraft.testing.Controller:
            options: dict[str, Any] = {
                "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
                "allow_everyone_if_no_acl_found": True,
                **OPTIONS.get(needs, {}),
            }
            c = exits.enter_context(pykraft.testing.controller(release=str(release), seed=1, **options))
            if needs == SNAPSHOTS:
                until(lambda: any(c.data_directory.rglob("*.checkpoint")), "a snapshot", deadline_s=30)
            c.restart()
            return c

        @cache
        def quorum(release: Release) -> Sequence[pykraft.testing.Controller]:
            q = exits.enter_context(pykraft.testing.quorum(release=str(release), seed=1))
            return sorted(q.controllers.values(), key=lambda each: each is not q.leader)

        def chosen(release: Release, case: Case[Controller]) -> Sequence[pykraft.testing.Controller]:
            if case.id.startswith(FOLLOWERS):
                return quorum(release)
            return [controller(release, next(filter(case.id.startswith, OPTIONS), ""))]

        yield chosen


class UnchangedError(AssertionError):
    """The mutant changed nothing."""


def run_case(
    nodes: Sequence[pykraft.testing.Controller],
    release: Release,
    case: Case[Controller],
    mutant: Mutant | None = None,
    timeout_s: float = RESPONSE_TIMEOUT_S,
) -> Result:
    """The result of one case, where the last of the nodes does what its mutant says if there is one.

    Raises UnchangedError.
    """

    async def run_it() -> Result:
        async with AsyncExitStack() as exits:
            addresses = [each.address for each in nodes]
            if mutant is KEEPS_OPEN:
                addresses[-1] = await exits.enter_async_context(keeps_open(addresses[-1]))
            settings = Settings(
                addresses, cluster_id=nodes[0].cluster_id, like_kafka=release, seed=1, session_s=SESSION_MS / 1000,
                restart=partial(trio.to_thread.run_sync, nodes[0].restart),
            )  # fmt: skip
            target = await Controller.find(settings)
            target.settings = replace(settings, timeout_s=timeout_s)
            if mutant is not None and mutant is not KEEPS_OPEN:
                exits.enter_context(changed(nodes[-1], mutant))
            selection = Selection(run=[case.id], like_kafka=release, strict=True, allowed=list(Option))
            (result,) = await run(groups(), target, selection)
            return result

    return trio.run(run_it)


@contextmanager
def changed(controller: pykraft.testing.Controller, mutant: Mutant) -> Iterator[None]:
    """A fault rule changes what the controller does in the block. Raises UnchangedError when it never applied."""
    rule = ON.make(controller.rules, {**mutant, "optional": True})
    assert isinstance(rule, RequestRule)
    try:
        yield
    finally:
        rule.remove()
    if not rule.requests:
        raise UnchangedError(rule)


@each_case
def test_pykraft_passes(controllers: Controllers, case: Case[Controller], release: Release) -> None:
    result = run_case(controllers(release, case), release, case)
    assert result.verdict in (Verdict.PASS, Verdict.SKIP), "\n".join(details(result, ""))


@pytest.mark.integration
@each_case
def test_the_mutant_is_found(controllers: Controllers, case: Case[Controller], release: Release) -> None:
    nodes = controllers(release, case)
    try:
        result = run_case(nodes, release, case, case.mutant, MUTANT_TIMEOUT_S)
    except UnchangedError:  # On a loaded machine the case may have failed before the mutant applied.
        result = run_case(nodes, release, case, case.mutant)
    assert result.verdict is Verdict.FAIL, "\n".join(details(result, ""))
