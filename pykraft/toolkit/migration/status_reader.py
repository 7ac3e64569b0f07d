"""Reads all facts of a migration's status, for `migration status`, `migration wait` and the web UI."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

import trio
from msgspec.structs import replace

from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress.controller_protection import with_protection_checked
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.toolkit.migration.progress.slow_reads import SlowRead, reuse_s
from pykraft.toolkit.migration.progress.status import DUAL_WRITE_LAG_MAX, StatusFacts, is_copy_due
from pykraft.toolkit.migration.progress.status_facts import (
    copy_failure,
    status_facts,
    with_all_znodes_compared,
    with_hazards,
)
from pykraft.toolkit.migration.progress.waiting import ReadFacts
from pykraft.zookeeper.port import ZooKeeperPort


def status_reader(
    log: LeadersLog,
    zookeeper: Callable[[], Awaitable[ZooKeeperPort | None]],
    acceptances: Acceptances,
    report: Callable[[str], None],
    *,
    expected: frozenset[int] = frozenset(),
    lag_max: int = 0,
) -> ReadFacts:
    """Return a function that reads the status. It makes the slow checks only if it gets a callback for their progress.

    `zookeeper` returns the session for each read, or None if ZooKeeper is unknown. `report` gets notices.
    """
    started_s, last_copy_check = trio.current_time(), SlowRead[str | None]()

    async def read(on_watch: Callable[[str], None] | None) -> StatusFacts:
        port = await zookeeper()
        # Confirming a small lag can take a read of all znodes, so that is left to the slow checks.
        allowed = max(lag_max, DUAL_WRITE_LAG_MAX) if on_watch is None else lag_max
        facts = await status_facts(
            log, port, expected=expected, lag_max=allowed, on_watch=on_watch, acceptances=acceptances
        )
        if port is not None and on_watch is not None:
            facts = await with_all_znodes_compared(facts, log, ReportingPort(port, on_watch), acceptances)
        facts = await with_hazards(facts, log, port, acceptances, with_deletions=on_watch is not None, report=report)
        if port is not None and is_copy_due(facts):
            age_s_max = reuse_s(trio.current_time() - started_s)
            facts = replace(facts, copy_failure=await last_copy_check.result(partial(copy_failure, port), age_s_max))
        return await with_protection_checked(facts, log, port, acceptances)

    return read
