"""Checks `pykraft migration status` against the cluster's real behaviour after each step of a migration.

If the status is healthy, a new topic must reach ZooKeeper and the brokers. If a stage is blocked, the reported cause
must be true. At one blocked step, the simulated operator abandons the planned steps and follows the printed advice,
which must lose no topic. At one healthy step in dual write, each of the procedure's `hidden_faults` is injected and
repaired. Its `risky_changes` are then made together, and the printed advice must lead back to `on track`.
"""

import argparse
import io
import json
import math
import tempfile
import traceback
from contextlib import asynccontextmanager, redirect_stdout
from functools import partial
from pathlib import Path
from random import Random
from unittest import mock

import trio

from pykraft.cli.migration import status as command
from pykraft.client import zk_connection
from pykraft.lab.jars import DEFAULT_VERSION
from pykraft.server import snapshots
from pykraft.testing.controllers import admin
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress import status_facts
from pykraft.zookeeper import paths
from pykraft.zookeeper.znodes import ZnodeError
from tests.core.migration.procedures.causes import CAUSES, Operator
from tests.core.migration.procedures.cluster import started_cluster
from tests.core.migration.procedures.comparison import SYNCS
from tests.core.migration.procedures.controllers import NO_DRIVER, PykraftNode
from tests.core.migration.procedures.hidden_faults import HIDDEN_FAULTS, wrong_zookeeper
from tests.core.migration.procedures.printed_advice import blocks, follow_until_on_track
from tests.core.migration.procedures.recording import first_zookeeper
from tests.core.migration.procedures.risky_changes import RISKY_CHANGES
from tests.core.migration.stories.controllers import HOUR_MS

ADVICE_ROUNDS_MAX = 8
ONLY_MISTAKES = "--max-lag", "1000", "--accept", "zookeeper-lacks", "replayed-log"
"""The options that leave out the blocks which `_inject_hidden_faults` checks, so that the probe still runs."""


class WrongVerdictError(AssertionError):
    pass


def judge(story):
    """Run a migration procedure, and verify `migration status` against the cluster after each step.

    Return labels for the cases that the run covered. Raise WrongVerdictError if a status is wrong.
    """
    zookeeper = first_zookeeper()
    reported = []
    start_node = partial(PykraftNode, DEFAULT_VERSION, story["like_kafka"], reported)

    @asynccontextmanager
    async def read_only(address, *_, **__):
        port = (zookeeper if address == "zk" else wrong_zookeeper(address)).connect()
        port.multi = port.multi_pipelined = None
        yield port
        port.close()

    async def run(directory):
        async with started_cluster(story, DEFAULT_VERSION, start_node, directory, zookeeper) as cluster:
            checker = _StatusChecker(Operator(cluster, zookeeper, reported, Random(f"advice {story.get('seed')}")))
            try:
                await checker.follow(story)
            except WrongVerdictError as error:
                return error
            return checker.seen

    with (
        tempfile.TemporaryDirectory() as directory,
        mock.patch.object(zk_connection, "zookeeper", read_only),
        mock.patch.object(status_facts, "READ_AGAIN_AFTER_S", 0),
        mock.patch.object(status_facts, "WRITE_IN_FLIGHT_S", 0),
        mock.patch.object(status_facts, "STANDSTILL_S", math.inf),
        mock.patch.object(LeadersLog, "oldest_change_age_s", return_value=0),
        mock.patch.object(snapshots, "CLEAN_INTERVAL_MS", 50 if story.get("deletes_segments") else HOUR_MS),
    ):
        result = trio.run(run, Path(directory))
    if isinstance(result, WrongVerdictError):
        raise result
    return result


class _StatusChecker:
    def __init__(self, operator):
        self._operator = operator
        self._cluster = operator.cluster
        self._quorum = operator.cluster.quorum
        self._probes = 0
        self._hidden_faults, self._risky_changes = [], []
        self._is_claim_hidden = self._deletes_segments = False
        self._parser = argparse.ArgumentParser()
        command.add_status(self._parser)
        self.seen = set()

    async def follow(self, story):
        steps = story["steps"]
        self._is_claim_hidden = story["like_kafka"] and story["has_frequent_snapshots"]
        self._deletes_segments = story.get("deletes_segments", False)
        self._is_claim_hidden |= self._deletes_segments
        patience = story.get("patience", self._operator.rng.randrange(len(steps)))
        faults_from = story.get("hidden_faults_from", 0)
        for number, step in enumerate(steps):
            if number == min(faults_from, patience):
                self._hidden_faults = list(story.get("hidden_faults", ()))
                self._risky_changes = list(story.get("risky_changes", ()))
            await self._operator.take(*step)
            blocked = await self._check()
            is_mistake = any(not cause.is_routine for cause, _ in blocked)
            if is_mistake and number >= patience:
                await self._follow_advice(blocked)
                return

    async def _follow_advice(self, blocked):
        topics = self._operator.topics()
        for _ in range(ADVICE_ROUNDS_MAX):
            cause, stage = self._operator.rng.choice(blocked)
            await cause.follow(self._operator, stage)
            self.seen.add(f"followed {cause.name}")
            if not (blocked := await self._check()):
                break
        else:
            self._fail(f"the advice leads nowhere: {blocked[0][1]['detail']}")
        if lost := topics - self._operator.served_topics():
            self._fail(f"the advice has lost the topics {sorted(lost)}")

    async def _check(self):
        """Verify `migration status` against the cluster, and return (cause, stage) for each stage reported as
        blocked.
        """
        if (status := await self._status(*ONLY_MISTAKES)) is None:
            return []
        verdict = status["verdict"]
        if verdict == "blocked":
            return [(self._true_cause(stage), stage) for stage in status["stages"] if stage["state"] == "blocked"]
        if status["zk_migration_state"] == "PRE_MIGRATION":
            blind_spot = self._why_no_copy()
        else:
            is_dual_write = status["zk_migration_state"] == "MIGRATION"
            if is_dual_write and status["brokers"]["zk"] and NO_DRIVER in self._quorum.states.values():
                self._fail("healthy, but the election of a standby would finalize the migration")
            blind_spot = await self._probe(is_dual_write=is_dual_write)
            if is_dual_write and blind_spot is None and status["dual_write_lag"] and not self._counts_edits:
                self._fail(f"a lag of {status['dual_write_lag']} at rest, although dual write works")
            if is_dual_write and blind_spot is None and (self._hidden_faults or self._risky_changes):
                await self._inject_hidden_faults()
        self.seen.add(f"cannot see {blind_spot}" if blind_spot else verdict)
        return []

    async def _inject_hidden_faults(self):
        if blocked := blocks(await self._status()):
            if not self._has_edits and not all("id: replayed-log:" in detail for detail in blocked):
                self._fail(f"nobody has edited ZooKeeper, but it differs from the log: {blocked}")
            await self._checked("the advice", follow_until_on_track)
        while self._hidden_faults:
            name = self._hidden_faults.pop()
            if await self._checked(name, HIDDEN_FAULTS[name]):
                self.seen.add(name)
        if self._risky_changes:
            await self._checked(str(self._risky_changes), self._make_risky_changes)

    async def _make_risky_changes(self, operator, status):
        while self._risky_changes:
            await RISKY_CHANGES[self._risky_changes.pop()](operator)
        found = await status()
        self.seen |= {f"risky and {found['verdict']}", *(each["code"] for each in found["findings"])}
        await follow_until_on_track(operator, status)
        assert await self._probe(is_dual_write=True) is None

    async def _checked(self, name, check):
        """Return the result of a check. If one of its assertions fails, fail with the steps and the status."""
        try:
            return await check(self._operator, self._status)
        except AssertionError as error:
            return self._fail(f"{name}: {''.join(traceback.format_exception(error))}{await self._status()}")

    @property
    def _has_edits(self):
        return any(step[0] in ("delete", "write") for step in self._operator.steps)

    @property
    def _counts_edits(self):
        """Whether `migration status` may report external znode edits as dual-write lag in this run.

        It may if znodes were edited and deletion of metadata log segments is enabled.
        """
        return self._deletes_segments and self._has_edits

    def _true_cause(self, stage):
        cause = next((each for each in CAUSES if each.is_named_by(stage)), None)
        if cause is None or not cause.holds(self._operator):
            self._fail(f"blocked by a cause that does not hold: {stage['detail']}")
        self.seen.add(f"blocked {cause.name}")
        return cause

    def _why_no_copy(self):
        """Return the known reason why the metadata copy has not begun although the status is healthy, or else fail."""
        if self._operator.has_undecodable_secret():
            return "a secret"
        return self._fail("on track, but the copy does not begin")

    async def _probe(self, *, is_dual_write):
        """Check a healthy `migration status` by creating a topic that must reach the brokers and, in dual write,
        ZooKeeper.

        Return None if the topic arrives. If the obstacle is a problem that the status is documented not to detect,
        return that problem's name. Otherwise fail.
        """
        self._probes += 1
        name, brokers = f"probe-{self._probes}", self._quorum.image.brokers
        unfenced = sorted(broker.id for broker in brokers.values() if not broker.fenced)
        if not unfenced and not is_dual_write:
            return "a fenced broker"
        errors = await self._cluster.errors(admin.create_topic(name, None, None, {}, [unfenced[:1]]))
        if errors is None or any(errors):
            self._fail(f"healthy, but a new topic gets {errors}")
        unreached = [
            broker_id
            for broker_id, mode in self._cluster.modes.items()
            if (broker_id not in unfenced if mode == "kraft" else name not in self._cluster.told_topics[broker_id])
        ]
        is_unwritten = is_dual_write and self._operator.znode(paths.topic(name)) is None
        if not unreached and not is_unwritten:
            return None
        if not is_dual_write and not set(unreached) & set(unfenced):
            return "a fenced broker"
        state = self._operator.driver_state
        is_lagging = state == SYNCS or (is_unwritten and state == "DUAL_WRITE")
        with mock.patch.object(status_facts, "STANDSTILL_S", 0):
            if is_lagging and (await self._status(*ONLY_MISTAKES))["verdict"] == "blocked":
                return "a standstill before the first change"
        if self._operator.has_restored and self._is_claim_hidden:
            return "an older log behind a snapshot"
        return self._fail(f"healthy, but a new topic misses brokers {unreached}{' and ZooKeeper' * is_unwritten}")

    async def _status(self, *options):
        """Run `pykraft migration status` and return its JSON, or None without a leader or after an expected
        ZnodeError.
        """
        if self._quorum.leader is None:
            return None
        await self._cluster.fetch_log()
        words = ["--bootstrap-controller", ",".join(self._quorum.addresses), "--zookeeper", "zk", "--json", *options]
        if self._deletes_segments:  # Constant trimming would bring this block back after each advised restart.
            words += "--accept", "not-compared:replayed-log"
        with redirect_stdout(io.StringIO()) as printed:
            try:
                code = await command._status(self._parser.parse_args(words))
            except ZnodeError as error:
                if error.path not in (paths.MIGRATION, paths.topic_config("orders")):
                    raise
                return None
        status = json.loads(printed.getvalue())
        assert code == (status["verdict"] == "blocked")
        return status

    def _fail(self, text):
        raise WrongVerdictError(f"{text}\ncontrollers: {self._quorum.states}\nsteps: {self._operator.steps}")
