"""Runs controller conformance cases against pykraft, optionally with an injected defect or fewer APIs."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, ExitStack, contextmanager
from dataclasses import replace
from functools import cache, partial
from itertools import count
from typing import Any, Final

import pytest
import trio

import pykraft.testing
from pykraft.client.quorum import CLIENT_ID as DISCOVERY_CLIENT_ID
from pykraft.conformance.case import KEEPS_OPEN, Case, Group, Mutant, Option
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.target import RESPONSE_TIMEOUT_S, Controller, Settings
from pykraft.conformance.report import Result
from pykraft.conformance.runner import ATTEMPTS, Selection, run
from pykraft.conformance.wire import CLIENT_ID
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.faults.kinds import ON
from pykraft.faults.requests import RequestRule
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from tests.conformance.relay import keeps_open
from tests.support.profile import NIGHTLY
from tests.support.waiting import until

type Controllers = Callable[[Release, Case[Controller]], Sequence[pykraft.testing.Controller]]
type Versions = Mapping[int, tuple[int, int]]
CASES: Final = [
    case for group in groups() if group.id != "C-GEN" for case in group if case.needs is not Option.ZOOKEEPER
]
"""All controller cases except those of the migration and of the generated histories, which have their own tests."""
MUTANT_TIMEOUT_S: Final = 0.2
RELEASE: Final = Release(3, 9)
SNAPSHOTS: Final = "C-SNP"
FOLLOWERS: Final = "C-FOL"
SESSION_MS: Final = 400
NEEDS_REAL_REJECTION: Final = "C-AV-02"
"""The case that sends a too-new ApiVersions request with a malformed body, to which no fault rule can respond."""
_seeds: Final = count(2)
OPTIONS: Final[Mapping[str, Mapping[str, object]]] = {
    SNAPSHOTS: {"metadata_log_max_record_bytes_between_snapshots": 1},
    "C-TIM-06": {},
    "C-TIM": {"broker_session_timeout_ms": SESSION_MS},
    "C-QRM-04": {"controller_quorum_voters": "1@127.0.0.1:9093"},
}
"""Extra controller options, by the id of the group or case that needs them."""


def releases(case: Case[Controller]) -> list[Release]:
    """Return the Kafka releases to run a case with: one, or all that apply in the nightly profile."""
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


@contextmanager
def shared_controllers() -> Iterator[Controllers]:
    """Yield a function that returns the running controllers for a release and a case.

    Cases with the same options share one controller, which is in its second epoch. Cases about followers get three
    controllers, with the leader first.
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
        def quorum(release: Release) -> pykraft.testing.Quorum:
            return exits.enter_context(pykraft.testing.quorum(release=str(release), seed=1))

        def chosen(release: Release, case: Case[Controller]) -> Sequence[pykraft.testing.Controller]:
            if case.id.startswith(FOLLOWERS):
                leader = quorum(release).leader  # There may have been an election since the last case.
                return sorted(quorum(release).controllers.values(), key=lambda each: each is not leader)
            return [controller(release, next(filter(case.id.startswith, OPTIONS), ""))]

        yield chosen


class UnchangedError(AssertionError):
    """An injected defect (a mutant) never took effect during a conformance case."""


def run_case(
    nodes: Sequence[pykraft.testing.Controller],
    release: Release,
    case: Case[Controller],
    mutant: Mutant | None = None,
    timeout_s: float = RESPONSE_TIMEOUT_S,
    listed: Versions | None = None,
    attempts: int = ATTEMPTS,
    *,
    strict: bool = True,
) -> Result:
    """Run one case and return its result, applying `mutant`, if given, to the last node.

    With `listed`, the nodes offer only these API versions. Raises UnchangedError if the mutant never applies.
    """

    async def run_it() -> Result:
        async with AsyncExitStack() as exits:
            addresses = [each.address for each in nodes]
            if mutant is KEEPS_OPEN:
                addresses[-1] = await exits.enter_async_context(keeps_open(addresses[-1]))
            for node in nodes if listed is not None else ():
                exits.enter_context(listing(node, listed, release))
            settings = Settings(
                addresses,
                cluster_id=nodes[0].cluster_id,
                release=release,
                session_s=SESSION_MS / 1000,
                seed=1 if listed is None else next(_seeds),  # Without some APIs, names and ids stay in use.
                restart=partial(trio.to_thread.run_sync, nodes[0].restart),
            )
            target = await Controller.find(settings)
            target.settings = replace(settings, timeout_s=timeout_s)
            if mutant is not None and mutant is not KEEPS_OPEN:
                exits.enter_context(changed(nodes[-1], mutant))
            selection = Selection(run=[case.id], release=release, strict=strict, allowed=list(Option))
            (result,) = await run([Group("C", "one case", [case])], target, selection, attempts=attempts)
            return result

    return trio.run(run_it)


@contextmanager
def changed(controller: pykraft.testing.Controller, mutant: Mutant) -> Iterator[None]:
    """Apply a mutant to the controller as a fault rule for the block. Raises UnchangedError if it never applies."""
    rule = ON.make(controller.rules, {**mutant, "optional": True})
    assert isinstance(rule, RequestRule)
    try:
        yield
    finally:
        rule.remove()
    if not rule.requests:
        raise UnchangedError(rule)


@contextmanager
def listing(controller: pykraft.testing.Controller, versions: Versions, release: Release = RELEASE) -> Iterator[None]:
    """Within the block, make the controller offer only these API versions to the conformance suite."""
    with ExitStack() as exits:
        for api, options in offering(versions, release):
            exits.callback(controller.on(api, **options).remove)
        yield


def offering(versions: Versions, release: Release = RELEASE) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield (API name, options) for fault rules that limit the conformance suite to `versions`.

    The rules advertise only these versions in ApiVersions, and reject the suite's requests in any other version.
    """
    own = versions.get(ApiKey.API_VERSIONS)

    def change(_, response):
        if response.api_keys:  # A rejection lists only ApiVersions, or nothing.
            keys = sorted(versions) if not response.error_code else {ApiKey.API_VERSIONS} & versions.keys()
            response.api_keys = [ApiVersion(key, *versions[key]) for key in keys]

    def is_of_suite(request):
        return request.header.client_id in (CLIENT_ID, DISCOVERY_CLIENT_ID)

    def is_too_new(request):
        return is_of_suite(request) and own is not None and request.version > own[1]

    def reject(_):
        return ApiVersionsResponseData(ErrorCode.UNSUPPORTED_VERSION, [ApiVersion(ApiKey.API_VERSIONS, *own)])

    def is_unlisted(request):
        lowest, highest = versions.get(request.header.request_api_key, (0, -1))
        return is_of_suite(request) and not lowest <= request.version <= highest

    always = {"times": None, "optional": True}
    yield "ApiVersions", {"when": is_too_new, "respond": reject, **always}
    yield "ApiVersions", {"when": is_of_suite, "change": change, **always}
    for key in release.apis:
        if key != ApiKey.API_VERSIONS and versions.get(key) != release.apis[key]:
            yield api_name(key), {"when": is_unlisted, "close": True, **always}


def declared_versions(case: Case[Controller], release: Release, *, oldest: bool) -> dict[int, tuple[int, int]]:
    """Map each API that a conformance case declares to the narrowest version range that satisfies the case.

    With `oldest`, use the oldest suitable versions of `release`, and otherwise the newest.
    """
    found: dict[int, tuple[int, int]] = {}
    for need in case.apis:
        lowest, highest = release.apis[need.key]
        if need.key == ApiKey.BROKER_REGISTRATION and release >= Release(3, 7) and need.highest is None:
            lowest = 2  # The metadata.version of this release requires LogDirs.
        if case.id == NEEDS_REAL_REJECTION:
            lowest = highest
        version = (
            max(lowest, need.lowest) if oldest else min(highest, highest if need.highest is None else need.highest)
        )
        other = found.get(need.key, (version, version))
        found[need.key] = min(version, other[0]), max(version, other[1])
    return found
