"""Runs the migration driver: passes it events, and carries out its effects on ZooKeeper, the log and the brokers.

The driver gets each metadata change at its commit, together with the resulting image, so the requests to brokers
contain exactly that change. It plans its jobs, such as ZooKeeper writes, later, between two commits. One job runs at a
time. A new leader change or timer replaces one that is still pending.
"""

import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from random import Random
from typing import Final

import trio

from pykraft.client.zk_reader import broker_addresses, children, scram_users
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.log_lines import LogLine
from pykraft.core.controller.migration_differences import OWN_WAY, Difference, ReproducedError
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import effects, events, preconditions
from pykraft.core.migration.avoided_problems import AvoidedProblems, named_topics, recreated_at_once
from pykraft.core.migration.claim import ClaimRefusal
from pykraft.core.migration.claim_record import Claimant
from pykraft.core.migration.driver import MigrationDriver
from pykraft.core.migration.dual_write.kafkas_way import REJECTIONS
from pykraft.core.migration.late_writes import LateWrites
from pykraft.core.migration.operations import UnrepairableError, ZkOperation, count_by_type
from pykraft.core.migration.preconditions import RESTART_BROKERS, START_CONTROLLER, kafkas_line_for_missing_brokers
from pykraft.core.migration.propagator import gets_requests
from pykraft.core.migration.rejected_entities import RejectedEntities, entity_of
from pykraft.core.migration.states import MigrationDriverState
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.gate import Gate
from pykraft.protocol.errors import ErrorCode
from pykraft.server.events import Emit
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.server.migration.copy_source import CopySource
from pykraft.server.migration.fenced_writes import FencedError, MigrationZooKeeper
from pykraft.server.migration.jobs import copy_metadata, reconcile
from pykraft.server.migration.older_log_znodes import GUARD_PATHS, confirm_leadership, first_read, replace_refusal
from pykraft.server.migration.protection_guard import UnprotectedError, require_protection
from pykraft.server.problem_reports import reporting_differences
from pykraft.server.scheduler import Scheduling, within_epoch
from pykraft.server.services import MetadataWriter
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import (
    AuthError,
    ConnectionLossError,
    NotConnectedError,
    RequestFailedError,
    SessionExpiredError,
    ZkCode,
    ZooKeeperError,
)
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import SessionState, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

log = logging.getLogger(__name__)

RECONNECTED_DELAY_MS: Final = 100
"""The delay before the driver polls after reconnecting to ZooKeeper. It limits polling if the connection flaps."""
PROBE_DELAY_MS: Final = 100
"""How long a change waits for its ZooKeeper write before a read probes whether ZooKeeper responds at all."""
EARLY_CHECK_PARTITIONS_MAX: Final = 1_000
"""The most partitions with which all znodes are checked at each poll, although a broker is still missing."""

_AUTH_CODES: Final = (ZkCode.NO_AUTH, ZkCode.AUTH_FAILED, ZkCode.SESSION_CLOSED_REQUIRE_SASL_AUTH)
_AFTER_THE_COPY: Final = (
    MigrationDriverState.SYNC_KRAFT_TO_ZK,
    MigrationDriverState.KRAFT_CONTROLLER_TO_BROKER_COMM,
    MigrationDriverState.DUAL_WRITE,
)
_LOST: Final = (ConnectionLossError, NotConnectedError, SessionExpiredError)


@dataclass(slots=True)
class MigrationMetrics:
    """Kafka's migration gauges. Each time is the duration in ms of the last snapshot or delta write."""

    zk_write_behind_lag: int = 0
    zk_write_snapshot_time_ms: int = 0
    zk_write_delta_time_ms: int = 0


class MigrationRunner:
    """Runs one controller's migration driver. `now_ms` is the wall clock; all timers use trio's clock.

    `ungated_port` uses the same ZooKeeper session as `port`, but bypasses the fault rules and the request journal.
    """

    def __init__(
        self,
        *,
        port: ZooKeeperPort,
        writer: MetadataWriter,
        channels: BrokerChannels,
        config: ControllerConfig,
        voter_ids: frozenset[int],
        rng: Random,
        emit: Emit,
        now_ms: Callable[[], int],
        passwords: PasswordEncoder | None = None,
        gate: Gate | None = None,
        ungated_port: ZooKeeperPort | None = None,
    ) -> None:
        self.metrics = MigrationMetrics()
        self._config = config
        self._node_id = config.node_id
        self._batch_records_min = config.zookeeper_metadata_migration_min_batch_size
        self._zookeeper_connect = config.zookeeper_connect
        self._port = port
        self._ungated_port = ungated_port or port
        self._differences = reporting_differences(config, emit)
        self._report_avoided = self._differences.on_avoided
        self.at_risk: list[str] = []
        """Descriptions of the metadata that Kafka's controller could corrupt when it replays the log at startup.

        They are reported as Difference.REPLAYED_LOG at the first full sync to ZooKeeper.
        """
        self.avoided = AvoidedProblems(channels.undeleted_replicas)
        self._reported_outage = -1
        self._zookeeper = MigrationZooKeeper(
            port, now_ms, self._differences, set_acl=config.zookeeper_set_acl, passwords=passwords
        )
        self._writer = writer
        self._channels = channels
        self._rng = rng
        self._emit = emit
        self._now_ms = now_ms
        self._passwords = passwords or PlainPasswords()
        self._source = CopySource(port, self._passwords, self._differences)
        self._gate = gate or Gate()
        self.driver = MigrationDriver(
            config.node_id,
            voter_ids,
            rng,
            self._passwords,
            config.inter_broker_listener_name,
            config.inter_broker_protocol,
            self._differences,
        )
        self._changed = trio.Event()
        self._probe_due = trio.Event()
        self._leader: events.LeaderChanged | None = None
        self._leader_set = trio.Event()
        self._timer_at_s = float("inf")
        self._timer_set = trio.Event()
        self._job: effects.Job | None = None
        self._job_set = trio.Event()
        self._job_scope: trio.CancelScope | None = None
        self._stepped = trio.Event()
        self._late: LateWrites | None = None
        """What this leader's copy has read, until the end of its first sync."""

    @property
    def is_writing(self) -> bool:
        """Whether the driver is in DUAL_WRITE and has committed changes that are not in ZooKeeper yet."""
        return self.driver.is_writing

    # -- called by the server ------------------------------------------------------------------------------------

    def publish(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Pass a committed change to the migration driver, which plans its ZooKeeper write in a later step."""
        if self.driver.state is MigrationDriverState.DUAL_WRITE and (recreated := recreated_at_once(delta)):
            self._report_avoided(Difference.MERGED_CHANGES, named_topics(recreated))
        if self._differences.as_kafka(Difference.ZOOKEEPER_FIRST):
            self._step(events.MetadataChanged(delta), image)
            return
        if image.zk_migration_state is ZkMigrationState.MIGRATION and delta.zk_migration_state is None:
            problems = self.avoided.of_change(image, delta)  # A standby has to remember the stray replicas too.
            if self.driver.state is MigrationDriverState.DUAL_WRITE:
                for each in problems:
                    self._report_avoided(*each)
        self._step(events.MetadataChanged(delta, is_latest=False), image)
        if self.driver.state is MigrationDriverState.DUAL_WRITE and self.driver.held_changes.first_offset is None:
            self._check_outage(image, delta)
        self._changed.set()

    def leader_changed(
        self,
        leader_id: int | None,
        epoch: int,
        log_epochs: Sequence[tuple[int, int]] = (),
        epoch_timestamps_ms: Mapping[int, int] | None = None,
    ) -> None:
        """Queue a `LeaderChanged` event for the driver. `leader_id` is None if the quorum has no leader."""
        self._leader = events.LeaderChanged(leader_id, epoch, log_epochs, epoch_timestamps_ms or {})
        self._leader_set.set()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the migration driver and its jobs until cancelled, or until the metadata writer stops."""
        async with trio.open_nursery() as nursery:
            for task in (
                self._watch_changes,
                self._watch_leader,
                self._watch_session,
                self._watch_timer,
                self._probe_zookeeper,
                self._run_jobs,
            ):
                nursery.start_soon(self._until_writer_stops, task, nursery.cancel_scope)
            task_status.started()

    async def finish_writes(self) -> None:
        """Wait until ZooKeeper has all committed changes, or an attempt to write them has failed or is held.

        The caller must have made the writer refuse further operations.
        """
        if self.driver.state not in _AFTER_THE_COPY:
            return
        await self._writer.read(partial(self._step, events.Poll()), Scheduling.LOW_PRIORITY)  # After queued operations.
        while self.driver.has_running_write:
            self._stepped = trio.Event()
            await self._stepped.wait()

    async def _until_writer_stops(self, task: Callable[[], Awaitable[None]], scope: trio.CancelScope) -> None:
        try:
            await task()
        except ApiError as error:
            if error.code is not ErrorCode.NOT_CONTROLLER:
                raise
            log.info("The migration ends, the writer has stopped: %s", error)
            scope.cancel()

    # -- events --------------------------------------------------------------------------------------------------

    async def _deliver(self, event: events.Event) -> None:
        await self._gate.pass_on(event, self._take)

    async def _take(self, event: events.Event) -> None:
        await self._writer.read(partial(self._step, event))

    def _step(self, event: events.Event, image: MetadataImage) -> None:
        for effect in self.driver.step(event, image, int(trio.current_time() * 1000)):
            try:
                self._do(effect, event, image)
            except Exception:  # An effect that fails, such as sending to brokers, must not stop the others.
                log.exception("%s of the migration failed in %s", type(effect).__name__, self.driver.state.name)
        self.metrics.zk_write_behind_lag = self.driver.lag(image)
        self._stepped.set()
        if self.driver.held_changes.offset_without_response is not None:
            self._probe_due.set()

    async def _watch_changes(self) -> None:
        while True:
            await self._changed.wait()
            self._changed = trio.Event()
            no_further_change = events.MetadataChanged(MetadataDelta())
            await self._writer.read(partial(self._step, no_further_change), Scheduling.LOW_PRIORITY)

    async def _watch_leader(self) -> None:
        while True:
            await self._leader_set.wait()
            self._leader_set = trio.Event()
            assert self._leader is not None
            await self._deliver(self._leader)

    async def _watch_session(self) -> None:
        """Send the driver a `Poll` event at startup, and shortly after each reconnection to ZooKeeper."""
        await self._deliver(events.Poll())
        connections = self._port.session.status.connections
        async for status in self._port.session.changes():
            if status.state is SessionState.CONNECTED and status.connections != connections:
                connections = status.connections
                await trio.sleep(RECONNECTED_DELAY_MS / 1000)
                await self._deliver(events.Poll())

    async def _watch_timer(self) -> None:
        while True:
            with trio.move_on_at(self._timer_at_s):
                await self._timer_set.wait()
            if self._timer_set.is_set():
                self._timer_set = trio.Event()
            else:
                self._timer_at_s = float("inf")
                await self._deliver(events.Poll())

    async def _probe_zookeeper(self) -> None:
        """Probe ZooKeeper with a read whenever a metadata change has waited PROBE_DELAY_MS to be written there.

        If ZooKeeper responds, the migration driver gets a `ZooKeeperResponded` event.
        """
        while True:
            await self._probe_due.wait()
            self._probe_due = trio.Event()
            offset = self.driver.held_changes.offset_without_response
            await trio.sleep(PROBE_DELAY_MS / 1000)
            held_from_offset = self.driver.held_changes.first_offset
            if offset is None or held_from_offset is None or held_from_offset > offset:
                continue
            if await self._zookeeper_responds():
                await self._take(events.ZooKeeperResponded(offset))
            else:
                self._probe_due.set()

    async def _zookeeper_responds(self) -> bool:
        try:
            await get_data(self._ungated_port, paths.CONFIG_TOPICS)
        except ZooKeeperError as error:
            return _failure(error) is not events.ZkFailure.CONNECTION
        return True

    # -- effects -------------------------------------------------------------------------------------------------

    def _do(self, effect: effects.Effect, cause: events.Event, image: MetadataImage) -> None:
        match effect:
            case effects.CancelJob():
                self._job = None
                if self._job_scope is not None:
                    self._job_scope.cancel()
            case effects.SetTimer():
                self._timer_at_s = effect.at_ms / 1000
                self._timer_set.set()
            case effects.SendFullRpcs():
                self.avoided.note_failover(image)
                self._channels.publish_full(image, effect.zk_controller_epoch)
            case effects.SendDeltaRpcs():
                self._channels.publish_delta(image, effect.delta, effect.zk_controller_epoch)
            case effects.PauseRpcs():
                self._channels.pause_from(effect.from_offset)
            case effects.HoldDeltaRpcs():
                self._channels.hold_delta(image, effect.delta, effect.zk_controller_epoch)
            case effects.ReleaseRpcs():
                self._channels.release_held(is_lost=effect.is_lost)
            case effects.StopRpcs():
                self._channels.stop_all()
            case effects.StateChanged():
                if effect.state is not MigrationDriverState.SYNC_KRAFT_TO_ZK:
                    self._late = None
                self._report_state(effect)
            case effects.ReportWaiting():
                self._report_waiting(effect, cause, image)
            case effects.ReportUnwrittenRelease():
                log.warning(
                    "ZooKeeper-mode brokers get the changes up to offset %d although the write to ZooKeeper has failed."
                    " Their new replicas may use a wrong topic config until it succeeds. The failure: %s",
                    effect.offset,
                    effect.reason,
                )
            case effects.ReportWrites():
                self._report_writes(effect)
            case _:
                self._job = effect
                self._job_set.set()

    def _check_outage(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Report, once per ZooKeeper outage, that ZooKeeper-mode brokers were sent a topic change during the outage.

        Kafka's controller would not have sent it, because it writes ZooKeeper first.
        """
        session = self._port.session
        is_new = not session.connected and session.status.connections != self._reported_outage
        if is_new and delta.topics and any(map(gets_requests, image.brokers.values())):
            self._reported_outage = session.status.connections
            self._report_avoided(
                Difference.ZOOKEEPER_FIRST, named_topics({each.name for each in delta.topics.values()})
            )

    def _report_waiting(self, effect: effects.ReportWaiting, cause: events.Event, image: MetadataImage) -> None:
        line = f"The migration waits in {self.driver.state.name}: {effect.reason}"
        if isinstance(cause, events.BrokerIdsRead) and (
            kafka_line := kafkas_line_for_missing_brokers(image, cause.brokers)
        ):
            line = f"{kafka_line} {line}"
        awaits_nodes = RESTART_BROKERS in effect.reason or START_CONTROLLER in effect.reason
        is_expected = self._config.is_in_test_migration and awaits_nodes
        (log.info if is_expected else log.warning)("%s", line, exc_info=effect.defect)
        self._emit("migration_waiting", reason=effect.reason)

    def _report_lost_write(self, operation: ZkOperation) -> None:
        self._report_avoided(Difference.LOST_WRITE, f"the write {operation.type.value} {operation.subject}")

    def _report_state(self, effect: effects.StateChanged) -> None:
        states = {"previous": effect.previous.name, "state": effect.state.name}
        log.info("%s", LogLine.MIGRATION_TRANSITION.text(node_id=self._node_id, **states))
        self._emit("migration_state", state=effect.state.value, previous=effect.previous.value, time_ms=self._now_ms())

    def _report_writes(self, effect: effects.ReportWrites) -> None:
        operations = dict(effect.operations)
        if effect.snapshot:
            self.metrics.zk_write_snapshot_time_ms = effect.duration_ms
            log.info("Made the following ZK writes when reconciling with KRaft state: %s", operations)
        else:
            self.metrics.zk_write_delta_time_ms = effect.duration_ms
            log.debug("Made the following ZK writes: %s", operations)
        self._emit(
            "zk_writes",
            operations=operations,
            offset=effect.offset,
            lag=effect.lag,
            duration_ms=effect.duration_ms,
            snapshot=effect.snapshot,
        )

    # -- jobs ----------------------------------------------------------------------------------------------------

    async def _run_jobs(self) -> None:
        while True:
            await self._job_set.wait()
            self._job_set = trio.Event()
            job, self._job = self._job, None
            if job is None:
                continue
            with trio.CancelScope() as self._job_scope:
                await self._deliver(await self._perform(job))

    async def _perform(self, job: effects.Job) -> events.Event:
        """Run a migration job, and return the event with its result, or `JobFailed` after an error.

        With `like_kafka`, a copy that fails on a malformed znode raises ReproducedError instead, which stops the node.
        """
        try:
            with within_epoch(self.driver.leadership.kraft_controller_epoch):
                return await self._job_result(job)
        except UnprotectedError as error:
            return events.JobFailed(job.job, events.ZkFailure.REFUSED, str(error))
        except (ZooKeeperError, ZnodeError, UnrepairableError, ReproducedError, ApiError) as error:
            failure = _failure(error)
            is_failed_copy = isinstance(job, effects.CopyMetadata) and failure is events.ZkFailure.ZNODE
            if is_failed_copy and self._differences.as_kafka(Difference.FAILED_COPY, "the copy"):
                raise ReproducedError(Difference.FAILED_COPY, f"{error}. The copy") from error
            if isinstance(job, effects.WriteZk) and failure in REJECTIONS and not self._differences.like_kafka:
                self._report_lost_write(job.operations[0])
            return events.JobFailed(job.job, failure, self._explain(job, error))
        except Exception as error:  # Brokers must be served whatever happens to the migration.
            log.exception("%s of the migration failed in %s. Will retry.", type(job).__name__, self.driver.state.name)
            return events.JobFailed(job.job, events.ZkFailure.DEFECT, self._advice(events.ZkFailure.DEFECT, error))

    async def _is_before_first_write(self, job: effects.Job) -> bool:
        """Whether a job would create /migration or lead to the claim, while ZooKeeper's controller still leads."""
        if isinstance(job, effects.ReadBrokerIds):
            return not self.driver.holds_claim
        if not isinstance(job, effects.ReadMigrationState):
            return False
        is_before_copy = await self._writer.read(
            lambda image: (
                not preconditions.has_metadata(image) or image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
            )
        )
        return is_before_copy and await get_data(self._ungated_port, paths.MIGRATION) is None

    async def _job_result(self, job: effects.Job) -> events.Event:
        if self._config.guards_protection and await self._is_before_first_write(job):
            await require_protection(self._ungated_port, self._config)
        match job:
            case effects.ReadMigrationState():
                state, found = await self._zookeeper.read_migration_state_with(GUARD_PATHS, job.initial)
                return await first_read(self._port, job.job, state, found)
            case effects.StoreRefusal():
                await confirm_leadership(self._writer)
                await replace_refusal(self._port, job.refused_logs)
                return events.RefusalStored(job.job, job.refused_logs)
            case effects.ReviseRefusal():
                await replace_refusal(self._port, job.refused_logs)
                return events.RefusalStored(job.job, job.refused_logs)
            case effects.ReadBrokerIds():
                return events.BrokerIdsRead(job.job, await broker_addresses(self._port))
            case effects.ReadAssignedBrokers():
                return await self._assigned_brokers(job)
            case effects.Claim():
                is_guarded = not self._differences.as_kafka(Difference.OLDER_LOG)
                confirm = partial(confirm_leadership, self._writer) if is_guarded else None
                claimant = None if job.first_record is None else Claimant(self._node_id, job.first_record)
                check_copy = self._source.check if job.lacks_check else None
                outcome = await self._zookeeper.claim(job.state, confirm, claimant, check_copy)
                if isinstance(outcome, ClaimRefusal):
                    return events.ClaimRefused(job.job, outcome.reason)
                log.info("Claimed ZK controller leadership: epoch %d", outcome.zk_controller_epoch)
                return events.Claimed(job.job, outcome)
            case effects.CopyMetadata():
                return await self._copy(job)
            case effects.Reconcile() | effects.WriteZk():
                return await self._update_zookeeper(job)

    async def _update_zookeeper(self, job: effects.Reconcile | effects.WriteZk) -> events.Written:
        """Run a job that writes metadata. A new leader's sync, and any job with `like_kafka`, ends at a rejection."""
        is_dual_write = self.driver.state is MigrationDriverState.DUAL_WRITE
        goes_on = is_dual_write and not self._differences.as_kafka(Difference.LOST_WRITE)
        rejected = RejectedEntities() if goes_on else None
        if isinstance(job, effects.WriteZk):
            written = await self._write(job, rejected)
        else:
            log.info("Performing a full metadata sync from KRaft to ZK.")
            while self.at_risk:
                self._report_avoided(Difference.REPLAYED_LOG, self.at_risk.pop(0))
            policy = OWN_WAY if is_dual_write else self._differences  # Kafka reconciles only on its way to dual write.
            written = await reconcile(
                self._port, self._zookeeper, self._writer, self._passwords, job, policy, rejected, self._late
            )
        if rejected is None or not rejected.errors:
            return written
        return replace(written, rejected={each: self._explain(job, error) for each, error in rejected.errors.items()})

    async def _write(self, job: effects.WriteZk, rejected: RejectedEntities | None) -> events.Written:
        self._zookeeper.imitation.require_version()
        operations = job.operations
        state = await self._zookeeper.write(operations, job.state, store=True, rejected=rejected, reflects=job.reflects)
        if rejected is not None and rejected.errors:
            self._report_lost_write(next(each for each in operations if entity_of(each) in rejected.errors))
            operations = rejected.other_operations(operations)
        return events.Written(job.job, state, count_by_type(operations))

    async def _assigned_brokers(self, job: effects.ReadAssignedBrokers) -> events.AssignedBrokersRead:
        assigned = await self._source.assignments()
        version = await self._writer.read(lambda image: image.metadata_version)
        users = [] if version.is_scram_supported else await scram_users(self._port)
        tokens = [] if version.is_delegation_token_supported else await children(self._port, paths.DELEGATION_TOKENS)
        awaits_broker = await self._writer.read(
            lambda image: preconditions.replicas_not_registered(image, assigned.replicas)
        )
        refuses_credentials = (users or tokens) and not self._differences.as_kafka(Difference.UNSUPPORTED_RECORD)
        is_too_early = awaits_broker and assigned.partition_count > EARLY_CHECK_PARTITIONS_MAX
        read = events.AssignedBrokersRead(
            job.job, assigned.replicas, assigned.topics_without_id, users, tokens, is_copy_checked=False
        )
        if not job.checks_copy or is_too_early or assigned.topics_without_id or refuses_credentials:
            return read
        try:
            await self._source.check()
        except (ZnodeError, RequestFailedError) as error:
            if not awaits_broker:
                raise
            return replace(read, znode_problem=self._explain(job, error))
        return replace(read, is_copy_checked=True)

    async def _copy(self, job: effects.CopyMetadata) -> events.Copied:
        log.info("%s", LogLine.COPY_STARTED.text())
        started_s = trio.current_time()
        self._late = None if self._differences.as_kafka(Difference.LATE_WRITE) else LateWrites()
        (offset, epoch), manifest = await copy_metadata(
            self._source.port, self._writer, self._passwords, self._rng, self._batch_records_min, self._late
        )
        duration_ms = round((trio.current_time() - started_s) * 1000)
        log.info(
            "%s %d records were generated in %d ms across %d"
            " batches. The record types were %s. The current metadata offset is now %d with an epoch of %d. Saw %d"
            " brokers in the migrated metadata %s.",
            LogLine.COPY_COMMITTED.text(),
            manifest.records,
            duration_ms,
            manifest.batches,
            dict(manifest.record_types),
            offset,
            epoch,
            len(manifest.brokers),
            sorted(manifest.brokers),
        )
        log.info("%s in %d ms.", LogLine.COPY_FINISHED.text(), duration_ms)
        self._emit(
            "migration_copied",
            records=manifest.records,
            batches=manifest.batches,
            topics=manifest.topics,
            partitions=manifest.partitions,
            duration_ms=duration_ms,
            read_ms=round(manifest.read_ms),
        )
        return events.Copied(job.job, offset, epoch)

    def _explain(self, job: effects.Job, error: Exception) -> str:
        """Log an expected error of a job, and return it as a reason for waiting, with advice."""
        failure = _failure(error)
        log.info("Encountered an error during %s. Will retry. %s: %s", type(job).__name__, failure.value, error)
        return self._advice(failure, error)

    def _advice(self, failure: events.ZkFailure, error: Exception) -> str:
        match failure:
            case events.ZkFailure.CONNECTION:
                return (
                    f"ZooKeeper at {self._zookeeper_connect} cannot be reached ({error}): check that it runs and that"
                    " zookeeper.connect is right. ZooKeeper is caught up afterwards. Until then, ZooKeeper-mode brokers"
                    " get no new replica, no move of a working transaction coordinator, and no change that follows one"
                )
            case events.ZkFailure.AUTH:
                return (
                    f"ZooKeeper at {self._zookeeper_connect} refused the credentials ({error}): give this controller"
                    " the same ZooKeeper credentials as the brokers"
                )
            case events.ZkFailure.FENCED:
                return (
                    f"another controller took over in ZooKeeper ({error}): ZooKeeper is not written any more from"
                    " here; if that was not meant, delete /controller and restart this controller, else stop it"
                )
            case events.ZkFailure.ZNODE | events.ZkFailure.REFUSED:
                return f"ZooKeeper: {error}"
            case events.ZkFailure.REPRODUCED:
                return str(error)
            case events.ZkFailure.METADATA:
                return f"the metadata log rejected the records ({error}): look in this controller's log"
            case events.ZkFailure.DEFECT:
                return (
                    f"an unexpected error ({type(error).__name__}: {error}): report it with this"
                    " controller's log, which says where"
                )


def _failure(error: Exception) -> events.ZkFailure:
    if isinstance(error, ReproducedError):
        return events.ZkFailure.REPRODUCED
    if isinstance(error, FencedError):
        return events.ZkFailure.FENCED
    if isinstance(error, AuthError) or (isinstance(error, RequestFailedError) and error.code in _AUTH_CODES):
        return events.ZkFailure.AUTH
    if isinstance(error, _LOST):
        return events.ZkFailure.CONNECTION
    if isinstance(error, ZnodeError):
        return events.ZkFailure.ZNODE
    return events.ZkFailure.METADATA if isinstance(error, ApiError) else events.ZkFailure.REFUSED
