"""Deliberate bugs in the migration, each with a simulator seed that detects it."""

from functools import partial
from typing import Any, Final

import msgspec
import pytest

from pykraft.core.controller import activation
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.migration import (
    claim,
    client_entities,
    driver,
    merged_changes,
    operations,
    preconditions,
    propagator,
    refused_logs,
    states,
    zk_planner,
)
from pykraft.core.migration.claim import AlreadyClaimed, ClaimAttempt, ClaimRefusal
from pykraft.core.migration.driver import MigrationDriver
from pykraft.core.migration.events import JobFailed, MetadataChanged
from pykraft.core.migration.states import MigrationDriverState, Trigger, ZkMigrationLeadershipState
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.server.migration import fenced_writes, jobs
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.server.writer import Writer
from pykraft.simulator.controllers import Controller
from pykraft.zookeeper import znodes
from pykraft.zookeeper.port import ANY_VERSION, Check, SetData
from tests.simulator import mutants

mutant: Final = partial(mutants.mutant, scenario="migration")


@mutant(30)
def a_replaced_controller_still_writes(patch: pytest.MonkeyPatch) -> None:
    usual = operations.fenced

    def fenced(*arguments: Any, **options: Any) -> list[Any]:
        epoch, migration, *ops = usual(*arguments, **options)
        return [Check(epoch.path, ANY_VERSION), msgspec.structs.replace(migration, version=ANY_VERSION), *ops]

    patch.setattr(fenced_writes, "fenced", fenced)


@mutant(1)
def a_claim_begins_no_epoch(patch: pytest.MonkeyPatch) -> None:
    usual = claim.plan_claim

    def plan_claim(epoch: Any, *arguments: Any) -> Any:
        plan = usual(epoch, *arguments)
        if isinstance(plan, ClaimAttempt):
            before = znodes.decode_controller_epoch(epoch.data)
            ops = [SetData(plan.ops[0].path, epoch.data, epoch.stat.version), *plan.ops[1:]]
            return ClaimAttempt(ops, before)
        return plan

    patch.setattr(fenced_writes, "plan_claim", plan_claim)


@mutant(23)
def a_claim_whose_answer_was_lost_is_not_recognised(patch: pytest.MonkeyPatch) -> None:
    usual = claim.plan_claim

    def plan_claim(*arguments: Any) -> Any:
        plan = usual(*arguments)
        return ClaimRefusal("somebody holds it") if isinstance(plan, AlreadyClaimed) else plan

    patch.setattr(fenced_writes, "plan_claim", plan_claim)


@mutant(1)
def changes_are_published_before_the_commit(patch: pytest.MonkeyPatch) -> None:
    usual = Writer._append_batches

    async def append(self: Any) -> None:
        self._publish_changes()
        await usual(self)

    patch.setattr(Writer, "_append_batches", append)


@mutant(68)
def a_write_is_acknowledged_before_a_majority_has_it(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Controller, "high_watermark", property(lambda self: self.disk.end_offset))


@mutant(3)
def a_half_done_copy_is_left_open(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(activation, "abort_transaction", lambda *_: [])
    patch.setattr(jobs, "abort_transaction", lambda *_: [])


@mutant(2)
def changes_during_a_write_are_forgotten(patch: pytest.MonkeyPatch) -> None:
    usual = MigrationDriver._on_metadata

    def on_metadata(self: Any, *arguments: Any) -> None:
        with patch.context() as during_the_call:
            if self._job is not None:
                during_the_call.setattr(merged_changes.MergedChanges, "add", lambda *_: None)
            usual(self, *arguments)

    patch.setitem(driver._HANDLERS, MetadataChanged, on_metadata)


@mutant(4)
def a_write_that_failed_is_not_made_up_for(patch: pytest.MonkeyPatch) -> None:
    usual = MigrationDriver._on_failed

    def on_failed(self: Any, *arguments: Any) -> None:
        usual(self, *arguments)
        if self._term.writes.changes.needs_reconcile:
            self._term.writes.changes.delta, self._term.writes.changes.needs_reconcile = MetadataDelta(), False

    patch.setitem(driver._HANDLERS, JobFailed, on_failed)


@mutant(10, violation="ZooKeeper lacks")
def a_new_leader_skips_the_reconcile(patch: pytest.MonkeyPatch) -> None:
    moves = states.TRANSITIONS[MigrationDriverState.BECOME_CONTROLLER]
    patch.setitem(moves, Trigger.CLAIMED_AGAIN, MigrationDriverState.KRAFT_CONTROLLER_TO_BROKER_COMM)


@mutant(1)
def zookeeper_is_said_to_have_more_than_it_has(patch: pytest.MonkeyPatch) -> None:
    usual = ZkMigrationLeadershipState.with_offset
    patch.setattr(ZkMigrationLeadershipState, "with_offset", lambda self, offset, epoch: usual(self, offset + 1, epoch))


@mutant(4)
def a_version_is_used_again_after_a_lost_connection(patch: pytest.MonkeyPatch) -> None:
    usual = MigrationDriver._on_failed

    def on_failed(self: Any, *arguments: Any) -> None:
        version = self.leadership.migration_zk_version
        usual(self, *arguments)
        self.leadership = self.leadership.with_migration_version(version)

    patch.setitem(driver._HANDLERS, JobFailed, on_failed)


@mutant(2)
def an_entity_created_and_deleted_during_a_reconcile_stays(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(merged_changes, "_keep_removed_topics", lambda *_: None)


@mutant(1)
def a_successor_sends_brokers_only_what_changes(patch: pytest.MonkeyPatch) -> None:
    usual = BrokerChannels._add

    def add(self: Any, broker: Any) -> None:
        usual(self, broker)
        self._channels[broker.id].needs_full = False

    patch.setattr(BrokerChannels, "_add", add)

    def publish_full(self: Any, image: Any, zk_controller_epoch: int) -> None:
        self._zk_controller_epoch = zk_controller_epoch
        self._sync(image)

    patch.setattr(BrokerChannels, "publish_full", publish_full)


@mutant(1, violation="ZooKeeper lacks ACL")
def no_acl_is_written(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(zk_planner, "_resource", lambda acl: None)


@mutant(1, violation="ZooKeeper lacks quota")
def the_planner_knows_no_quotas(patch: pytest.MonkeyPatch) -> None:
    usual = client_entities.properties
    patch.setattr(client_entities, "properties", lambda quotas, credentials: usual({}, credentials))


@mutant(1, violation="ZooKeeper lacks delegation token")
def no_token_is_written(patch: pytest.MonkeyPatch) -> None:
    for method in ("_tokens_delta", "_reconcile_tokens"):
        patch.setattr(ZkPlanner, method, lambda *_: [])


@mutant(1, violation="not sent everything")
def no_replica_is_stopped(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(propagator, "_stop", lambda *_: None)


@mutant(44, scenario="backups", violation="which its log never had")
def a_restart_forgets_that_a_backup_was_refused(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(preconditions, "log_refused_before", lambda *arguments: None)
    patch.setattr(preconditions, "log_did_not_claim", lambda *arguments: None)


@mutant(21, scenario="backups", violation="which its log never had")
def a_claim_does_not_record_its_log(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(claim.ClaimRecordUpdate, "ops", lambda *arguments: [])


@mutant(2, scenario="backups", violation="still writes in WAIT_FOR_CONTROLLER_QUORUM")
def a_refusal_binds_the_newest_log_too(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(refused_logs, "is_refused", lambda *arguments: True)
