"""Runs broker conformance cases against a simulated broker, with or without an injected defect (a mutant)."""

from dataclasses import replace
from pathlib import Path
from typing import Any, Final, NamedTuple

import trio

from pykraft.conformance import broker, zk_broker
from pykraft.conformance.broker.target import RESPONSE_TIMEOUT_S, Broker, Settings
from pykraft.conformance.case import Group, Mutant, Option
from pykraft.conformance.needs import Need
from pykraft.conformance.report import Result
from pykraft.conformance.runner import ATTEMPTS, Selection, run
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.controller.releases import Release
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance.blame import Changes
from tests.conformance.simulated import SimulatedProcess

RELEASE: Final = Release(3, 9)
GROUPS: Final[list[Group[Any]]] = [*broker.groups(), *zk_broker.groups()]
CASES: Final = [case for group in GROUPS for case in group]
QUIET_PERIOD_S: Final = 0.3
QUICK: Final = 0.5, 0.1
"""A short (response timeout, quiet period) in seconds, to speed up runs that are expected to time out often."""
TIMINGS: Final = (QUICK, (2.0, 0.4), (RESPONSE_TIMEOUT_S, 1.0))
OTHER_TOPIC_DEFAULTS: Final = (
    "min.insync.replicas=2",
    "compression.type=lz4",
    "log.message.timestamp.type=LogAppendTime",
    "log.cleanup.policy=compact",
)
"""Broker settings of real deployments, which the suite has to override on its topics."""
STARTS: Final = 6
"""The timeout for starting a broker, as a multiple of the response timeout."""


class Outcome(NamedTuple):
    """The results of running broker conformance cases with an optional mutant (an injected defect).

    `changes` counts how often the mutant took effect. `wrongly_blamed` describes the failures that it did not cause.
    """

    results: list[Result]
    changes: int
    wrongly_blamed: list[str]
    needs: dict[str, set[Need]]
    """For each case id, the APIs that the case used on the client listener, with their narrowest version ranges."""


def _noting_needs(group: Group[Any], needs: dict[str, set[Need]]) -> Group[Any]:
    def noting(case):
        async def check(target):
            await case.check(target)
            needs[case.id] = set({need.key: need for need in sorted(target.client.needs, key=lambda n: n[:2])}.values())

        return replace(case, check=check)

    return replace(group, cases=[noting(case) for case in group])


async def run_cases(
    directory: Path,
    run_only: str,
    mutant: Mutant | None = None,
    timeout_s: float = RESPONSE_TIMEOUT_S,
    quiet_s: float = QUIET_PERIOD_S,
    attempts: int = ATTEMPTS,
    *,
    strict: bool = True,
) -> Outcome:
    """Run a case or some groups against a simulated broker, with a mutant if there is one."""
    await trio.Path(directory).mkdir(parents=True, exist_ok=True)
    async with trio.open_nursery() as nursery:
        zookeeper = FakeZooKeeper() if run_only.startswith("Z") else None
        process = SimulatedProcess(nursery, str(RELEASE), mutant, zookeeper, quiet_s, timeout_s)
        settings = Settings(process, directory, RELEASE, timeout_s, quiet_s, STARTS * timeout_s, zookeeper)
        kind = Broker if zookeeper is None else ZkBroker
        needs: dict[str, set[Need]] = {}
        changes = Changes(lambda: process.changes)
        async with kind.started(settings) as target:
            selection = Selection(run=[run_only], release=RELEASE, strict=strict, allowed=list(Option))
            results = await run(
                [_noting_needs(group, needs) for group in GROUPS], target, selection, watcher=changes, attempts=attempts
            )
        nursery.cancel_scope.cancel()
    words = mutant or {}
    is_stored = words.get("api") == "Fetch" and "change" in words  # The broker keeps altered records.
    change = words.get("change_request")
    is_stored |= isinstance(change, dict) and "listeners" in change  # Metadata names no leader without its listener.
    return Outcome(results, process.changes, changes.wrongly_blamed(results, words.get("api"), lasts=is_stored), needs)
