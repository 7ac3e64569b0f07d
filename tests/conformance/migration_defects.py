"""Defects that the migration conformance cases must detect, implemented as patches of pykraft's controller."""

import re
from contextlib import ExitStack, contextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import patch

from msgspec.structs import replace

from pykraft.conformance.broker.mutants import misreads
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import claim, preconditions, propagator
from pykraft.core.migration.driver import MigrationDriver
from pykraft.core.migration.states import Trigger, ZkMigrationLeadershipState
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.server.migration import broker_channels, fenced_writes, jobs
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete

AS_RULES = {
    "serves_another_state": misreads("ZkMigrationStateRecord", zk_migration_state=ZkMigrationState.PRE_MIGRATION)
}
"""The defects that are injected as fault rules, because patching them in would break the controller itself."""


def patched(mutant):
    """Return a context manager that patches `mutant` into the controller, or a no-op if `mutant` is a fault rule."""
    if "miscopies" in mutant:
        return _miscopies(mutant["miscopies"], mutant["fields"])
    if "omits" in mutant:
        return _omits(mutant["omits"])
    return globals()[mutant["defect"]]() if "defect" in mutant else nullcontext()


def _around(owner, name, wrapper):
    """Return a patch that turns calls of `owner.name` into `wrapper(original, *arguments, **options)`."""
    original = getattr(owner, name)
    return patch.object(owner, name, lambda *arguments, **options: wrapper(original, *arguments, **options))


def _miscopies(name, fields):
    def changed(records):
        for message, version in records:
            if type(message).__name__ != name:
                yield ApiMessageAndVersion(message, version)
            elif fields:
                yield ApiMessageAndVersion(replace(message, **fields), version)

    return _around(jobs.BatchBuffer, "add", lambda add, buffer, records: add(buffer, list(changed(records))))


def _omits(pattern):
    def without(run, zookeeper, ops, *others):
        return run(
            zookeeper, [op for op in ops if not re.fullmatch(pattern, f"{type(op).__name__} {op.path}")], *others
        )

    return _around(fenced_writes.MigrationZooKeeper, "_run", without)


def never_writes():
    return patch.multiple(ZkPlanner, **dict.fromkeys(("delta", "reconcile_topics", "reconcile_others"), lambda *_: []))


def does_not_reconcile():
    return patch.object(ZkPlanner, "reconcile_topics", lambda *_: [])


def keeps_last_quota():
    def without_empty(delta, *arguments):
        return [each for each in delta(*arguments) if getattr(each.ops[0], "data", None) != znodes.encode_config({})]

    return _around(ZkPlanner, "delta", without_empty)


def ignores_assignments():
    return patch.object(preconditions, "replicas_not_registered", lambda *_: None)


def claims_ephemerally():
    return patch.object(claim, "Create", lambda path, data: Create(path, data, ephemeral=True))


def ignores_deletion_marks():
    async def unmarked(topic_names, port):
        return (await topic_names(port))[0], []

    return _around(jobs, "topic_names", unmarked)


def keeps_names_escaped():
    return patch.object(paths, "desanitize", str)


def has_no_transaction():
    return patch.object(jobs, "_begin", lambda _: jobs.ControllerResult(False))


def sends_all_once():
    informed = set()

    def once(full, self, image, broker_ids, epoch):
        new = set(broker_ids) - informed
        informed.update(new)
        return full(self, image, new, epoch)

    return _around(propagator.Propagator, "full", once)


def skips_stopping_brokers():
    def add_unless_stopping(add, batch, broker_id, request):
        is_stopping = batch._image.brokers[broker_id].in_controlled_shutdown
        if not (is_stopping and isinstance(request, propagator.LeaderAndIsrRequestData)):
            add(batch, broker_id, request)

    return _around(propagator._Batch, "add", add_unless_stopping)


def lists_no_kraft_brokers():
    return _around(
        propagator, "is_live", lambda is_live, image, broker: broker.is_migrating_zk_broker and is_live(image, broker)
    )


@contextmanager
def sends_to_all():
    def sync_all(sync, channels, image):
        brokers = {id_: replace(each, is_migrating_zk_broker=True) for id_, each in image.brokers.items()}
        sync(channels, SimpleNamespace(brokers=brokers))

    with (
        patch.object(propagator, "gets_requests", lambda broker: broker is not None and not broker.fenced),
        _around(broker_channels.BrokerChannels, "_sync", sync_all),
    ):
        yield


def keeps_first_offset():
    def capped(encode, state):
        return encode(state.with_offset(min(state.kraft_metadata_offset, 1), state.kraft_metadata_epoch))

    return _around(ZkMigrationLeadershipState, "encode", capped)


@contextmanager
def _after_an_election(defect):
    """Within the block, activate `defect` at the first controller failover after the metadata has been migrated.

    The defect takes effect when the new controller takes over the controller role in ZooKeeper.
    """

    def follow(follow, migration_driver, trigger):
        if trigger is Trigger.CLAIMED_AGAIN and not applied:
            applied.append(stack.enter_context(defect()))
        follow(migration_driver, trigger)

    applied = []
    with ExitStack() as stack, _around(MigrationDriver, "_follow", follow):
        yield


def keeps_first_offset_after_an_election():
    def frozen(encode, state):
        positions.append((state.kraft_metadata_offset, state.kraft_metadata_epoch))
        return encode(state.with_offset(*positions[0]))

    positions = []
    return _after_an_election(lambda: _around(ZkMigrationLeadershipState, "encode", frozen))


def lists_no_kraft_brokers_after_an_election():
    return _after_an_election(lists_no_kraft_brokers)


def keeps_earlier_claim():
    def plan(plan_claim, epoch, controller, after, state, *others):
        if znodes.decode_controller(controller.data).broker_id == state.kraft_controller_id:
            return claim.AlreadyClaimed(state.with_zk_controller(int(epoch.data), epoch.stat.version))
        return plan_claim(epoch, controller, after, state, *others)

    return _around(fenced_writes, "plan_claim", plan)


def claims_from_anyone():
    def plan(plan_claim, epoch, controller, *others):
        return plan_claim(epoch, replace(controller, data=b'{"version":1,"brokerid":0,"timestamp":"1"}'), *others)

    return _around(fenced_writes, "plan_claim", plan)


def _ignores_version(path):
    def unconditional(fenced, *arguments, **options):
        return [replace(op, version=ANY_VERSION) if op.path == path else op for op in fenced(*arguments, **options)]

    return _around(fenced_writes, "fenced", unconditional)


def ignores_controller_epoch():
    return _ignores_version(paths.CONTROLLER_EPOCH)


def ignores_migration_version():
    return _ignores_version(paths.MIGRATION)


def deletes_without_fence():
    def unconditional(fenced, *arguments, **options):
        ops = fenced(*arguments, **options)
        if not any(isinstance(op, Delete) for op in ops):
            return ops
        return [replace(op, version=ANY_VERSION) if op.path == paths.CONTROLLER_EPOCH else op for op in ops]

    return _around(fenced_writes, "fenced", unconditional)


def copies_configs_of_one_topic():
    first = {}

    def is_kept(message):
        is_config = type(message).__name__ == "ConfigRecord"
        return not is_config or first.setdefault("name", message.resource_name) == message.resource_name

    return _around(
        jobs.BatchBuffer,
        "add",
        lambda add, buffer, records: add(buffer, [record for record in records if is_kept(record.message)]),
    )


def writes_all_replicas_as_isr():
    return _around(
        ZkPlanner, "_encode_state", lambda encode, planner, state: encode(planner, replace(state, isr=state.replicas))
    )
