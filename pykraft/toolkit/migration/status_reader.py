"""Reads all facts of a migration's status, for `migration status`, `migration wait` and the web UI."""

from collections.abc import Awaitable, Callable
from functools import partial

import trio
from msgspec.structs import replace

from pykraft.common.wording import some
from pykraft.core.image.model import ZkMigrationState
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, finding_id
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck
from pykraft.toolkit.migration.orchestrator.observation.broker_views import ListeningBrokers
from pykraft.toolkit.migration.orchestrator.observation.following import Following
from pykraft.toolkit.migration.progress.controller_protection import with_protection_checked
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.toolkit.migration.progress.slow_reads import SlowRead, reuse_s
from pykraft.toolkit.migration.progress.status import (
    DUAL_WRITE_LAG_MAX,
    StageName,
    StageState,
    StatusFacts,
    is_copy_due,
    stages,
)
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
    following = FollowingCheck(partial(ListeningBrokers, log.security))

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
        if port is not None and on_watch is not None and _may_be_followed(facts):
            found = await following.of_status(partial(status_facts, log, port), port, on_watch)
            facts = _with_following(facts, found)
        if port is not None and is_copy_due(facts):
            age_s_max = reuse_s(trio.current_time() - started_s)
            facts = replace(facts, copy_failure=await last_copy_check.result(partial(copy_failure, port), age_s_max))
        return await with_protection_checked(facts, log, port, acceptances)

    return read


def _may_be_followed(facts: StatusFacts) -> bool:
    """Whether the cluster is in dual write, and no known cause keeps the controller's metadata from the brokers."""
    state = next(each.state for each in stages(facts) if each.stage is StageName.DUAL_WRITE)
    is_dual_write = facts.image.zk_migration_state is ZkMigrationState.MIGRATION
    return is_dual_write and state in (StageState.DONE, StageState.UNKNOWN)


def _with_following(facts: StatusFacts, found: Following) -> StatusFacts:
    """Return `facts` with the brokers that lag behind the controller, and with those that may do so unseen."""
    id_ = finding_id(Code.NOT_FOLLOWING, str(facts.leader_id))
    if found.lags and not facts.accepts(id_):
        first, lag = min(found.lags.items())
        text = (
            f"the metadata of controller {facts.leader_id} does not reach broker {some(sorted(found.lags))}: broker"
            f" {first} {lag.symptom.text} (id: {id_}). Restart no broker: the partitions that it leads may get no new"
            f" leader. Read the error in the controller's log, and {lag.symptom.link.advice}. Before a repair or a"
            " rollback, run `pykraft migration rollback --dry-run`, which finds messages that either would lose"
        )
        facts = replace(facts, not_following=text)
    if found.unproven:
        remedy = "create a topic with a new name and no configs, and run the status again"
        if not found.provable:
            remedy = (
                "give --command-config a login for the brokers, or look for failed requests in the controller's log"
            )
        gap = next(iter(found.unproven.values()))
        text = f"that broker {some(sorted(found.unproven))} follows this controller ({gap}). To find out, {remedy}"
        facts = replace(facts, following_doubt=text)
    return facts
