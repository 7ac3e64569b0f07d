"""Carries out the faults of `pykraft.chaos.faults` on a cluster's brokers and controllers."""

import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial, singledispatchmethod
from typing import Final, NamedTuple

from pykraft.broker.broker import SimulatedBroker, clients_of, server_of
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.network.conditions import Conditions
from pykraft.broker.state import SimulatedBrokerError, known_release
from pykraft.chaos import faults as f
from pykraft.chaos.harms import Impairment, NoEffect
from pykraft.common.polling import poll
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.faults.errors import FaultError
from pykraft.faults.kinds import ON
from pykraft.faults.plan import rules_for_validation
from pykraft.faults.requests import api_key
from pykraft.faults.rule import Rules
from pykraft.protocol.api import api_name, release_apis
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.testing.clusters import cluster_layout as layout
from pykraft.testing.clusters.chaos.commit_trap import CommitTrap
from pykraft.testing.clusters.chaos.conditions import BrokerConditions
from pykraft.testing.clusters.chaos.rebalances import Rebalancer
from pykraft.testing.clusters.chaos.replica_effects import drop_from_isrs, elect, listed, named
from pykraft.testing.clusters.chaos.signs import SIGNS
from pykraft.testing.clusters.chaos.targets import Found, Targets, all_partitions
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import copied_image_of, group_of
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.errors import ControllerError, RejectedError, WaitTimeoutError

WAIT_S: Final = 60.0
"""How long to wait, on top of the broker session timeout, for a broker's start, an ISR or a reassignment."""
REBALANCE_S: Final = 15.0
"""The time that group members get to learn of a rebalance: three heartbeat intervals."""
NO_APPLICATION: Final = "{} is a step for `pykraft chaos`, which starts the application itself"
NO_MIGRATION: Final = "{} is a step for `pykraft chaos`, or for `chaos()` of a simulated kafka_migration"


class Effect(NamedTuple):
    """A validated fault whose target brokers or partitions have been chosen. `subject` describes these targets.

    `begin` starts the fault and `end` stops it. Both may return a note for the report. `waits_for_controller` means
    that `end` needs a working cluster, for example because it waits for restarted brokers to register.
    """

    subject: str
    brokers: tuple[int, ...]
    begin: Callable[[], str | None]
    end: Callable[[], str | None] | None = None
    waits_for_controller: bool = False


def _named(ids: Sequence[int]) -> str:
    return f"broker {ids[0]}" if len(ids) == 1 else "every broker"


def _subject(fault: f.OfPartitions, found: Sequence[Found]) -> str:
    if len(found) == 1:
        return str(found[0])
    return "each partition" + ("" if fault.topic is None else f" of {fault.topic}")


class FaultEffects:
    """Implements each kind of fault as an `Effect`. Call it from any thread except a broker's or a controller's."""

    def __init__(
        self, handle: Controller | Quorum, brokers: ClusterBrokers, wait_for_metadata: Callable[[], None]
    ) -> None:
        """Prepare to inject faults. `wait_for_metadata` blocks until the brokers know all committed changes."""
        self.targets = Targets(brokers)
        self.before_deletion: Callable[[], None] = lambda: None
        """Called in the brokers' thread before a fault deletes records."""
        self._handle, self._brokers, self._wait_for_metadata = handle, brokers, wait_for_metadata
        self._conditions = BrokerConditions(brokers)
        self._wait_s = WAIT_S + handle.broker_session_timeout_ms / 1000
        self._closed = threading.Event()

    def close(self) -> None:
        """End all waits, because the cluster stops."""
        self._closed.set()
        self._conditions.end_timers()
        self._conditions.clear()

    @property
    def broker_ids(self) -> list[int]:
        """The ids of the cluster's brokers."""
        return list(self._brokers.by_id)

    @property
    def rules(self) -> Rules:
        """The cluster's fault injection rules for requests."""
        return self._handle.rules

    @property
    def _has_controller(self) -> bool:
        """Whether a controller is active, which can let brokers serve and change ISRs."""
        return self._handle.is_active

    @property
    def _may_get_controller(self) -> bool:
        return self._handle.is_running

    def _image(self) -> MetadataImage:
        """Return a copy of the controller's metadata."""
        return copied_image_of(self._handle)

    def _is_fenced(self, broker_id: int) -> bool:
        return self._handle.read(lambda image: image.brokers[broker_id].fenced)

    def _launch(self, broker: SimulatedBroker) -> None:
        broker.start()

    def heal(self) -> None:
        """Start and reconnect all brokers, resume replication, and wait until all replicas are in sync.

        Call this after all injected faults have ended. Raises WaitTimeoutError.
        """
        for broker in self._brokers:
            broker.reconnect()
            broker.resume_replication()
            if not broker.running:
                self._launch(broker)
        self._wait(lambda: not any(map(self._is_fenced, self.broker_ids)), "all brokers are unfenced")
        self._wait(self._has_leaders, "all partitions have a leader")
        self.wait_in_sync()
        self._wait_serving(list(self._brokers))

    def _has_leaders(self) -> bool:
        """Return whether all partitions have a leader.

        For those without one, request an election, as Kafka's periodic leader rebalance would.
        """
        offline = [each for each in all_partitions(self._image()) if each.state.leader < 0]
        for each in offline:
            with suppress(RejectedError):
                self._handle.elect_leader(each.topic, each.key.partition)
        return not offline

    def end_aftermath(self) -> None:
        """End the simulated loading of coordinators, which continues after a `move_coordinator` fault."""
        self._conditions.end_timers()

    def _wait(self, condition: Callable[[], object], what: str) -> None:
        """Wait until `condition` is true. Raises WaitTimeoutError, and ControllerError if the cluster stops."""
        if not poll(lambda: self._closed.is_set() or condition(), self._wait_s, interval_s=0.02):
            raise WaitTimeoutError(f"timed out after {self._wait_s:g} s waiting until {what}")
        if self._closed.is_set():
            raise ControllerError("the cluster has stopped")

    @singledispatchmethod
    def plan(self, fault: f.Fault) -> Effect:
        """Validate a fault and choose its targets, without changing the cluster yet. Raises FaultError."""
        raise TypeError(f"{fault.name} has no effect")

    @plan.register
    def _of_application(self, fault: f.OfApplication) -> Effect:
        raise FaultError(NO_APPLICATION.format(fault.name))

    @plan.register
    def _of_migration(self, fault: f.OfMigration) -> Effect:
        raise FaultError(NO_MIGRATION.format(fault.name))

    # -- conditions and rules ----------------------------------------------------------------------------------------

    @plan.register
    def _condition(self, fault: f.Condition) -> Effect:
        ids = self.targets.brokers(fault)
        other = fault.other if isinstance(fault, f.SeparateBrokers) else None
        if other is not None and [self._brokers[other].broker_id] == ids:
            raise FaultError(f"other={other}: give another broker than the one that `broker` selects")
        if isinstance(fault, f.ExpireSessions):
            self.targets.check_sasl()
        impaired = fault.impaired(ids, list(self._brokers.by_id))

        def end() -> None:
            self._conditions.remove(impaired)
            if isinstance(fault, f.StaleMetadata) and self._handle.is_active:
                self._wait_for_metadata()

        return self._watched(fault, Effect(_named(ids), tuple(ids), partial(self._conditions.add, impaired), end))

    def _watched(self, fault: f.OfBroker, effect: Effect) -> Effect:
        """Wrap `effect` so that it reports when the fault had no impact, for example because its broker was unused.

        The target brokers are checked now and when the fault ends. If neither check finds an impact, the wrapper's
        `end` returns the explanation in `fault.without_effect`.
        """
        brokers = [self._brokers[broker_id] for broker_id in effect.brokers]

        def is_seen() -> bool:
            return any(broker.running and SIGNS[fault.without_effect](broker, self._brokers) for broker in brokers)

        was_seen = self._brokers.call(is_seen)

        def end() -> str | None:
            has_effect = was_seen or self._brokers.call(is_seen)
            note = None if effect.end is None else effect.end()
            return note if has_effect else fault.without_effect

        return effect._replace(end=end)

    @plan.register
    def _rule(self, fault: f.On) -> Effect:
        added = []

        def begin() -> None:
            added.append(ON.make(self.rules, {"optional": True, **fault.rule}))

        def end() -> str | None:
            added[0].remove()
            return None if added[0].applied else NoEffect.NO_MATCH

        broker = fault.rule.get("broker")
        description = ON.make(rules_for_validation(), fault.rule).description
        return Effect(description, () if broker is None else (broker,), begin, end)

    # -- brokers stop and start --------------------------------------------------------------------------------------

    @plan.register
    def _comeback(self, fault: f.Comeback) -> Effect:
        wants_running = not isinstance(fault, f.Start)
        ids = self.targets.brokers(fault)
        brokers = [broker for broker_id in ids if (broker := self._brokers[broker_id]).running == wants_running]
        if not brokers:
            raise FaultError(f"{_named(ids)} is {'down' if wants_running else 'running'} already")
        for broker in brokers:
            self._check_software(fault.release or broker.release, fault.api_versions)
            if fault.port is not None and broker.advertised_port is not None:
                raise FaultError(f"broker {broker.broker_id} advertises a fixed port, so it cannot move to another")

        def stop() -> str | None:
            return _joined(
                [self._stop(broker, is_clean=isinstance(fault, f.ShutDown | f.Restart)) for broker in brokers]
            )

        def start() -> str | None:
            notes = [self._start(broker, fault) for broker in brokers if not broker.running]
            self._wait_serving(brokers)
            return _joined(notes)

        def restart() -> str | None:
            return _joined([stop(), start()])

        if isinstance(fault, f.Outage):
            return self._watched(fault, Effect(_named(ids), tuple(ids), stop, start, waits_for_controller=True))
        return Effect(_named(ids), tuple(ids), restart if wants_running else start)

    @plan.register
    def _kill_in_commit(self, fault: f.KillInCommit) -> Effect:
        trap = CommitTrap(self._brokers, fault.transactional_id)

        def end() -> str:
            self._brokers.call(trap.disarm)
            if (broker := trap.victim) is None:
                return NoEffect.NO_COMMIT
            self._wait(lambda: trap.has_stopped, f"broker {broker.broker_id} has stopped")
            if not broker.running and broker.broker_id in self._brokers.by_id:
                self._launch(broker)
            self._wait_serving([broker])
            return f"broker {broker.broker_id} was killed in a commit of {trap.transactional_id!r}"

        subject = "a transaction" if fault.transactional_id is None else repr(fault.transactional_id)
        return Effect(subject, (), partial(self._brokers.call, trap.arm), end, waits_for_controller=True)

    def _check_software(self, release: str, api_versions: dict[str, int] | None) -> None:
        newest = max(self._brokers, key=lambda each: each.fetched_offset)
        version, kafka = newest.read(lambda image: image.metadata_version), Release.from_text(release)
        if version not in kafka.metadata_versions:
            raise FaultError(
                f"Kafka {kafka} does not support the cluster's metadata.version {version.text}: start the cluster with"
                " the oldest release that its brokers will have"
            )
        apis = release_apis(known_release(release))
        for name, highest in (api_versions or {}).items():
            if (api := apis.get(api_key(name))) is None or highest < api.min_version:
                raise FaultError(f"Kafka {kafka} has no version of {api_name(api_key(name))} up to {highest}")

    def _stop(self, broker: SimulatedBroker, *, is_clean: bool) -> str | None:
        if is_clean:
            with suppress(SimulatedBrokerError):
                broker.shut_down()
                return None
        broker.kill()
        return f"broker {broker.broker_id} did not shut down in time, and was killed" if is_clean else None

    def _start(self, broker: SimulatedBroker, fault: f.Comeback) -> str | None:
        clients, note = clients_of(broker), None
        if fault.empty_disk or isinstance(fault, f.PowerOff):
            if fault.only_if_replicated and (last := self._only_in_sync_on(broker.broker_id)):
                note = f"broker {broker.broker_id} kept its records, as the last in-sync replica of {last}"
            elif isinstance(fault, f.PowerOff) and not fault.empty_disk:
                self._brokers.call(clients.lose_unflushed, fault.unflushed_records)
            else:
                self._brokers.call(clients.log_dirs.replace)
        if fault.release is not None or fault.api_versions is not None:
            highest = {api_key(name): version for name, version in (fault.api_versions or {}).items()}
            self._brokers.call(clients.install, fault.release or broker.release, highest)
        if fault.port is not None:
            broker.port = fault.port
        self._launch(broker)
        return note

    def _only_in_sync_on(self, broker_id: int) -> Found | None:
        """Wait until a stopped broker is fenced, then return a partition whose ISR or ELR still has it, if any."""
        self._wait(lambda: self._is_fenced(broker_id), f"broker {broker_id} is fenced")
        found = (each for each in all_partitions(self._image()) if broker_id in (*each.state.isr, *each.state.elr))
        return next(found, None)

    def _wait_serving(self, brokers: Sequence[SimulatedBroker]) -> None:
        """Wait until brokers are unfenced, unless another fault prevents that."""

        def is_settled(each: SimulatedBroker) -> bool:
            if each.failure is not None:
                raise SimulatedBrokerError(each.failure)
            is_kept_out = not each.running or each.is_cut_off or each.is_metadata_stale or not self._may_get_controller
            return is_kept_out or server_of(each).state.is_serving

        self._wait(lambda: all(map(is_settled, brokers)), f"{_named([each.broker_id for each in brokers])} serves")
        if self._handle.is_active:
            self._wait_for_metadata()

    def wait_in_sync(self, broker_id: int | None = None) -> None:
        """Wait until the replicas of `broker_id`, by default of all brokers, are in sync. Raises WaitTimeoutError."""

        def is_in_sync(state: PartitionRegistration) -> bool:
            wanted = [each for each in state.replicas if broker_id in (None, each) and each in self._brokers.by_id]
            return set(wanted) <= set(state.isr)

        self._wait(
            lambda: all(is_in_sync(each.state) for each in all_partitions(self._image())),
            "all replicas are in sync" if broker_id is None else f"broker {broker_id} is in its ISRs",
        )

    @plan.register
    def _rolling_restart(self, fault: f.RollingRestart) -> Effect:
        for each in self._brokers:
            self._check_software(fault.release or each.release, fault.api_versions)
        ids = list(self._brokers.by_id)

        def roll() -> str | None:
            notes = []
            for broker_id in ids:
                self._closed.wait(fault.pause_s if broker_id != ids[0] else 0)
                same = {"release": fault.release, "api_versions": fault.api_versions, "port": fault.port}
                notes.append(self.plan(f.fault_named("restart", {"broker": broker_id, **same})).begin())
                self.wait_in_sync(broker_id)
            return _joined(notes)

        return Effect("", tuple(ids), roll)

    @plan.register
    def _fail_log_dir(self, fault: f.FailLogDir) -> Effect:
        ids = self.targets.brokers(fault)
        failing = [(broker := self._brokers[each], self._directory(broker, fault)) for each in ids]

        def fail() -> None:
            for broker, directory in failing:
                log_dirs = clients_of(broker).log_dirs
                is_known = broker.read(lambda image: image.metadata_version.is_directory_assignment_supported)
                if is_known and set(log_dirs.ids) - log_dirs.offline - {directory}:
                    self._brokers.call(log_dirs.fail, directory)
                else:
                    broker.kill()

        def repair() -> str | None:
            notes = [self._stop(each, is_clean=True) for each, _ in failing if each.running]
            for each, _ in failing:
                self._launch(each)
            self._wait_serving([each for each, _ in failing])
            return _joined(notes)

        return self._watched(fault, Effect(_named(ids), tuple(ids), fail, repair, waits_for_controller=True))

    def _directory(self, broker: SimulatedBroker, fault: f.FailLogDir) -> bytes:
        log_dirs = clients_of(broker).log_dirs
        if not broker.running:
            raise FaultError(f"broker {broker.broker_id} is down")
        if fault.directory is not None:
            if fault.directory >= len(log_dirs.ids):
                raise FaultError(
                    f"directory={fault.directory}: broker {broker.broker_id} has {len(log_dirs.ids)}, counted from 0;"
                    " start the cluster with more log directories"
                )
            return log_dirs.ids[fault.directory]
        placed = self._brokers.call(log_dirs.placement)
        with suppress(FaultError):
            if own := [each for each in self.targets.partitions(fault.topic, fault.partition) if each.key in placed]:
                return placed[self.targets.fullest(own).key]
        return log_dirs.ids[0]

    @plan.register
    def _add_broker(self, fault: f.AddBroker) -> Effect:
        taken = {*self._brokers.by_id, *self._handle.controllers}
        broker_id = max(self._brokers.by_id) + 1 if fault.broker is None else fault.broker
        if broker_id in taken:
            raise FaultError(f"the cluster has a node with the id {broker_id} already: give another id")
        [place] = layout.broker_places([broker_id], 0, [] if fault.rack is None else [fault.rack])
        layout.check_number("the number of brokers", len(self._brokers.by_id) + 1, 1, layout.BROKERS_MAX)
        self._check_software(fault.release or self._brokers.release, None)
        return Effect(
            f"broker {broker_id}", (broker_id,), lambda: self._wait_serving([self._brokers.add(place, fault.release)])
        )

    @plan.register
    def _remove_broker(self, fault: f.RemoveBroker) -> Effect:
        ids = self.targets.brokers(fault)
        others = [each.broker_id for each in self._brokers if each.broker_id not in ids and each.running]
        if not others:
            raise FaultError("no other broker runs: add or start one first")
        load, moves = dict.fromkeys(others, 0), []
        for partition in self.targets.everything():
            if ids[0] in partition.state.replicas:
                if not (free := [other for other in others if other not in partition.state.replicas]):
                    raise FaultError(f"no running broker can take over the replica of {partition}: add a broker first")
                load[heir := min(free, key=load.__getitem__)] += 1
                moves.append(
                    (partition, [heir if replica == ids[0] else replica for replica in partition.state.replicas])
                )

        def remove() -> str | None:
            for each, replicas in moves:
                self._handle.reassign(each.topic, each.key.partition, replicas)
            self._wait(
                lambda: all(ids[0] not in each.state.replicas for each in self.targets.everything()),
                f"the replicas of broker {ids[0]} have moved",
            )
            note = self._stop(broker, is_clean=True) if (broker := self._brokers[ids[0]]).running else None
            self._brokers.remove(ids[0])
            group_of(self._handle).set_up(f"broker {ids[0]}", UnregisterBrokerRequestData(ids[0]))
            self._wait_for_metadata()
            return note

        return Effect(_named(ids), tuple(ids), remove)

    @plan.register
    def _kill_controller(self, fault: f.KillController) -> Effect:
        leader = self._handle.leader if isinstance(self._handle, Quorum) else self._handle
        return Effect(f"controller {leader.node_id}", (), leader.kill, leader.start)

    # -- leaders and coordinators ------------------------------------------------------------------------------------

    @plan.register
    def _move_leader(self, fault: f.MoveLeader) -> Effect:
        found = self.targets.partitions(fault.topic, fault.partition)
        moves = self._moves(found, fault.to)
        return Effect(_subject(fault, found), _hit(moves), partial(self._move, moves))

    @plan.register
    def _move_coordinator(self, fault: f.MoveCoordinator) -> Effect:
        moves = self._moves(self.targets.group_partitions(fault.group), fault.to)
        loading = [(to, Impairment(Conditions(loading=frozenset({each.key.partition})))) for each, to in moves]

        def move() -> str | None:
            self._conditions.add(loading if fault.load_s else [])
            try:
                return self._move(moves)
            finally:
                self._conditions.remove_after(fault.load_s, loading)

        return Effect("each group" if fault.group is None else f"group {fault.group}", _hit(moves), move)

    @plan.register
    def _rebalance(self, fault: f.Rebalance) -> Effect:
        partitions = [found.key for found in self.targets.group_partitions(None)]

        def aim() -> list[Rebalancer]:
            return [
                Rebalancer(self._brokers, group, partitions[partition_for(group.id, len(partitions))])
                for group, _ in self._brokers.groups()
                if group.members and fault.group in (None, group.id)
            ]

        subject = "each group" if fault.group is None else f"group {fault.group}"
        if not (rebalancers := self._brokers.call(aim)):
            raise FaultError(f"{subject} lacks a running coordinator or a member at the moment")

        def begin() -> None:
            for rebalancer in rebalancers:
                self._brokers.start(rebalancer.run)

        def end() -> str | None:
            poll(lambda: self._closed.is_set() or all(r.has_moved or r.done.is_set() for r in rebalancers), REBALANCE_S)
            for rebalancer in rebalancers:
                self._brokers.call(rebalancer.stop)
            self._wait(lambda: all(rebalancer.done.is_set() for rebalancer in rebalancers), "the new members have left")
            return None if any(rebalancer.has_moved for rebalancer in rebalancers) else NoEffect.NO_REBALANCE

        return Effect(subject, (), begin, end, waits_for_controller=True)

    def _moves(self, found: Sequence[Found], to: int | None) -> list[tuple[Found, int]]:
        """Return the new leader of each partition whose leader can move. Raises FaultError if none can."""
        if to is not None and (not self._brokers[to].running or self._brokers[to].is_cut_off):
            raise FaultError(f"broker {to} is down or cut off, so it cannot lead")
        moves = []
        for partition in found:
            state = partition.state
            after = state.replicas.index(state.leader) + 1 if state.leader in state.replicas else 0
            followers = [b for b in (*state.replicas[after:], *state.replicas[:after]) if b != state.leader]
            able = [b for b in followers if b in state.isr and self._brokers[b].running]
            if state.is_reassigning or not (able if to is None else to in state.isr or to not in state.replicas):
                continue
            moves.append((partition, able[0] if to is None else to))
        if not moves:
            raise FaultError(
                f"{found[0]} is being reassigned, or "
                + ("has no in-sync follower" if to is None else f"its replica on broker {to} is not in sync")
            )
        return [(partition, new) for partition, new in moves if new != partition.state.leader]

    def _move(self, moves: Sequence[tuple[Found, int]]) -> str | None:
        if not moves:
            return NoEffect.NO_MOVE
        for each, to in moves:
            replicas = each.state.replicas
            order = [to, *(b for b in replicas if b != to)][: len(replicas)]
            self._handle.reassign(each.topic, each.key.partition, order)
        keys = {each.key for each, _ in moves}
        self._wait(
            lambda: not any(each.state.is_reassigning for each in all_partitions(self._image()) if each.key in keys),
            "the new leaders have their replicas",
        )
        note = elect(self._handle, [each for each, _ in moves], unclean=False)
        return None if note is NoEffect.NO_MOVE else note  # The reassignment has moved the leader.

    @plan.register
    def _elect_leaders(self, fault: f.ElectLeaders) -> Effect:
        found = listed(self.targets, fault.partitions)
        return Effect(named(found), (), partial(elect, self._handle, found, unclean=fault.unclean))

    @plan.register
    def _of_replicas(self, fault: f.OfReplicas) -> Effect:
        found, replicas = listed(self.targets, fault.partitions), clients_of(self._brokers[fault.broker]).replicas
        keys = [each.key for each in found]

        def hold() -> None:
            self._brokers.call(replicas.hold, keys)
            drop = partial(self._brokers.call, drop_from_isrs, self._brokers, fault.broker, keys)
            self._wait(lambda: drop() or not self._has_controller, "the replicas have left their ISRs")

        release = partial(self._brokers.call, replicas.release_held, keys)
        return Effect(named(found), (fault.broker,), hold if isinstance(fault, f.HoldReplicas) else release)

    # -- topics ------------------------------------------------------------------------------------------------------

    @plan.register
    def _reassign(self, fault: f.Reassign) -> Effect:
        found = self.targets.partitions(fault.topic, fault.partition)

        def begin() -> None:
            for each in found:
                self._handle.reassign(each.topic, each.key.partition, fault.replicas)

        return Effect(_subject(fault, found), (), begin)

    @plan.register
    def _delete_records(self, fault: f.DeleteRecords) -> Effect:
        partitions = self.targets.partitions(fault.topic, fault.partition)

        def delete() -> str | None:
            self.before_deletion()
            has_deleted = False
            for partition in partitions:
                if (leader := self._brokers.leader_of(partition.key)) is None:
                    raise FaultError(f"{partition} has no leader at the moment")
                start_offset = leader.log.start_offset
                try:
                    has_deleted |= leader.delete_records(-1 if fault.before is None else fault.before) > start_offset
                except ApiError as error:
                    raise RejectedError(f"partition {partition}: {error}", error.code) from None
            return None if has_deleted else NoEffect.NO_RECORDS

        return Effect(_subject(fault, partitions), (), partial(self._brokers.call, delete))

    @plan.register
    def _recreate_topic(self, fault: f.RecreateTopic) -> Effect:
        topic = self.targets.fullest(self.targets.partitions(fault.topic, None)).topic
        states = [each.state for each in self.targets.partitions(topic, None)]
        assignments = [[b for b in each.replicas if b not in each.removing_replicas] for each in states]
        configs = self._handle.read(lambda image: dict(image.topic_configs(topic)))

        def create() -> str | None:
            try:
                self._handle.create_topic(topic, assignments=assignments, configs=configs)
            except RejectedError as error:
                if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
                return "a client had created the topic again before"
            return None

        return Effect(f"topic {topic}", (), partial(self._delete, topic), create, waits_for_controller=True)

    def _delete(self, topic: str) -> None:
        self._brokers.call(self.before_deletion)
        self._handle.delete_topic(topic)

    @plan.register
    def _delete_topic(self, fault: f.DeleteTopic) -> Effect:
        return Effect("", (), partial(self._delete, fault.topic))

    @plan.register
    def _alter_configs(self, fault: f.AlterConfigs) -> Effect:
        configs = {**dict.fromkeys(fault.delete or ()), **(fault.configs or {})}
        return Effect("", (), partial(self._handle.alter_configs, configs, topic=fault.topic))

    @plan.register
    def _create_topic(self, fault: f.CreateTopic) -> Effect:
        create = partial(self._handle.create_topic, fault.topic, assignments=fault.assignments, configs=fault.configs)
        return Effect("", (), create)

    @plan.register
    def _create_partitions(self, fault: f.CreatePartitions) -> Effect:
        grow = partial(self._handle.create_partitions, fault.topic, fault.count, assignments=fault.assignments)
        return Effect("", (), grow)


def _hit(moves: Sequence[tuple[Found, int]]) -> tuple[int, ...]:
    return tuple(sorted({each.state.leader for each, _ in moves if each.state.leader >= 0}))


def _joined(notes: Sequence[str | None]) -> str | None:
    return "; ".join(filter(None, notes)) or None
