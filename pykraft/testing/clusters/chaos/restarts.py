"""Restarts and pauses the instances of the application under test, one at a time, and waits until they recover.

A request does not identify the instance that sent it. So a connection is attributed to an instance if it closes when
that instance exits, and consumer group membership shows whether all instances are running.
"""

import signal
import threading
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import partial
from itertools import cycle
from typing import Final

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.chaos import faults as f
from pykraft.chaos.harms import NoEffect
from pykraft.chaos.history import History
from pykraft.chaos.ledger import Occasion
from pykraft.chaos.recorder import Recorder
from pykraft.common.polling import poll
from pykraft.faults.errors import FaultError
from pykraft.testing.clusters.chaos.application import KILL_TIMEOUT_S, Application, Instance
from pykraft.testing.clusters.chaos.effects import REBALANCE_S, Effect
from pykraft.testing.clusters.chaos.injector import FaultInjector, InjectedFault
from pykraft.testing.clusters.chaos.options import ChaosOptions
from pykraft.testing.clusters.chaos.rebalances import application_members, are_groups_stable
from pykraft.testing.clusters.chaos.signals import POLL_INTERVAL_S, Signaller
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers

SURVIVAL_S: Final = 3.0
"""A client that still sends requests this long after SIGKILL counts as having survived the kill.

The delay gives the restarted application instance time to terminate a leftover client.
"""
TAKEOVER_S: Final = 2.0
"""How long an application instance stays paused after its consumer group has removed it."""


class Restarter:
    """Carries out the steps `restart_application` and `pause_application` of a chaos run.

    `turn` is a number that varies when the application is signalled, relative to its writes and commits.
    """

    def __init__(
        self,
        application: Application,
        injector: FaultInjector,
        brokers: ClusterBrokers,
        recorder: Recorder,
        history: History,
        options: ChaosOptions,
        turn: int,
    ) -> None:
        self._application = application
        self._injector = injector
        self._brokers = brokers
        self._recorder = recorder
        self._history = history
        self._options = options
        self._signaller = Signaller(injector, brokers, recorder, options, turn)
        self._to_restart = cycle(application.instances)
        self._to_pause = cycle(reversed(application.instances))
        self._starting = threading.Lock()
        self._usual_members = 0
        self._counts_connections = len(application.instances) > 1
        """Whether a restart or pause first waits until each application instance is producing or fetching.

        This applies to applications without a consumer group, and is turned off once such a wait has timed out.
        """
        self._left_s: float | None = None
        """When an instance was last restarted or paused; None once the application has recovered."""
        self._peers: AbstractSet[str] = frozenset()
        self._members: AbstractSet[str] = frozenset()
        """The ids of the group members when the last signal was sent.

        `_peers` has the open connections at that time.
        """

    def have_all_joined(self) -> bool:
        """Return whether the groups are stable and have a member for each instance. Runs in the brokers' thread."""
        self._usual_members = len(application_members(self._brokers))
        return self._usual_members >= len(self._application.instances) and are_groups_stable(self._brokers)

    def is_back(self) -> bool:
        """Return whether the application has recovered from its last restart or pause, with all group members.

        Call this in the brokers' thread.
        """
        if self._left_s is None:
            return True
        if self._recorder.ledger.is_restarting:
            return False
        if not self._usual_members:
            return True
        members = application_members(self._brokers)
        are_alive = all(self._recorder.heard_s.get(member, 0) > self._left_s for member in members)
        return are_alive and len(members) >= self._usual_members and are_groups_stable(self._brokers)

    def wait_until_back(self, interrupted: threading.Event) -> None:
        """Wait until the application has recovered. The timeout counts from its last restart or pause."""
        if self._left_s is not None:
            left_s = self._left_s + return_timeout_s(self._recorder, self._options) - self._recorder.now_s()
            if self._wait(self.is_back, max(0.0, left_s), interrupted):
                self._left_s = None

    def carry_out(self, fault: f.OfApplication, interrupted: threading.Event) -> InjectedFault:
        """Restart or pause one instance of the application under test while it has work in progress.

        Blocks until the instance runs again. The fault is skipped if the application is idle. Raises FaultError.
        """
        self.wait_until_back(interrupted)
        if self._counts_connections and not self._recorder.session_s:
            self._counts_connections = self._wait(self._are_all_connected, self._options.start_timeout_s, interrupted)
        if isinstance(fault, f.RestartApplication):
            instance, number = next(self._to_restart), signal.Signals[fault.signal]
        else:
            instance, number = next(self._to_pause), signal.SIGSTOP
        moment = self._signaller.wait_fired(number, partial(self._send, instance, number), interrupted)
        was_sent = moment is not None and instance.exit_code is None

        def plan(_: f.Fault) -> Effect:
            if moment is None or not was_sent:
                raise FaultError("the application had no work in hand")
            if number is signal.SIGSTOP:
                return Effect(instance.name, (), partial(self._resume, instance, interrupted))
            when = f" {moment.value}" if len(self._application.instances) == 1 else ""
            subject = f"{instance.name} gets {number.name}{when}"
            return Effect(subject, (), partial(self._start_again, instance, number, interrupted))

        injected = self._injector.inject(fault, may_skip=True, plan=plan)
        if was_sent and injected.skipped is not None:
            raise FaultError(f"{instance.name} did not start again: {injected.skipped}")
        return injected

    def end_application(self) -> None:
        """Stop all instances of the application at the end of the chaos run, without restarting them."""
        with self._starting:
            was_killed = self._application.end(self._options.grace_period_s)
        killed_after_s = self._options.grace_period_s if was_killed else None
        self._brokers.call(self._recorder.on_handover, Occasion.END_OF_RUN, killed_after_s)

    def _send(self, instance: Instance, number: signal.Signals) -> None:
        if instance.exit_code is None:
            self._peers = self._open_peers()
            self._members = application_members(self._brokers)
            instance.send(number)

    def _start_again(self, instance: Instance, number: signal.Signals, interrupted: threading.Event) -> None:
        is_kill = number is signal.SIGKILL
        with self._starting:
            was_killed = instance.wait_ended(KILL_TIMEOUT_S if is_kill else self._options.grace_period_s)
            killed_after_s = self._options.grace_period_s if was_killed and not is_kill else None
            open_peers = self._peers & self._brokers.call(self._open_peers)
            survivors = open_peers if len(self._application.instances) > 1 else ()
            self._brokers.call(self._recorder.on_restart, survivors, killed_after_s)
            self._left_s = self._recorder.now_s()
            if not interrupted.is_set():
                instance.start()
        if (is_kill or was_killed) and open_peers and open_peers == self._peers:
            has_survived = partial(self._has_survived, self._left_s + SURVIVAL_S)
            if self._wait(has_survived, SURVIVAL_S + REBALANCE_S, interrupted):
                self._history.has_survived_kill = True
                interrupted.set()

    def _has_survived(self, since_s: float) -> bool:
        """Return whether the application's clients have survived SIGKILL, judging by their requests after `since_s`.

        Every consumer group member from before the kill must have sent a request. Without a group, one request on a
        connection from before the kill is enough.
        """
        active = {sender for sender in self._members or self._peers if self._recorder.heard_s.get(sender, 0) > since_s}
        return active == self._members if self._members else bool(active)

    def _resume(self, instance: Instance, interrupted: threading.Event) -> str | None:
        paused_s = self._recorder.now_s()

        def has_lost_a_member() -> bool:
            gone = self._members - application_members(self._brokers)
            is_silent = any(self._recorder.heard_s.get(member, 0) < paused_s + TAKEOVER_S for member in gone)
            return is_silent and bool(self._brokers.groups()) and are_groups_stable(self._brokers)

        timeout_s = self._recorder.session_s + REBALANCE_S
        if not self._members:  # There is no group, or its coordinator is down.
            has_moved = self._recorder.session_s > 0 and not interrupted.wait(timeout_s)
        else:
            has_moved = self._wait(has_lost_a_member, timeout_s, interrupted) and not interrupted.wait(TAKEOVER_S)
        self._brokers.call(self._recorder.on_resume)
        self._left_s = self._recorder.now_s()
        instance.send(signal.SIGCONT)
        return None if has_moved else NoEffect.NO_REBALANCE

    def _are_all_connected(self) -> bool:
        """Return whether some broker has at least as many active connections as the application has instances.

        An active connection is one that is producing or fetching. Runs in the brokers' thread.
        """
        return any(len(self._busy_peers_of(broker)) >= len(self._application.instances) for broker in self._brokers)

    def _busy_peers_of(self, broker: SimulatedBroker) -> set[str]:
        """Return the client addresses of the connections that are producing to or fetching from a broker.

        A connection counts only if it has been used since the newest of them began to produce or fetch. This excludes
        bootstrap connections, and connections that a client has just replaced.
        """
        first_records_s = self._recorder.first_records_s
        peers = self._peers_of(broker) & first_records_s.keys()
        newest_s = max((first_records_s[peer] for peer in peers), default=0.0)
        return {peer for peer in peers if self._recorder.heard_s[peer] >= newest_s}

    def _open_peers(self) -> set[str]:
        return {peer for broker in self._brokers for peer in self._peers_of(broker)}

    def _peers_of(self, broker: SimulatedBroker) -> set[str]:
        """Return the peer addresses of a broker's open connections with client activity.

        Runs in the brokers' thread.
        """
        return {
            connection.peer
            for connection in clients_of(broker).listener.network.connections
            if connection.peer in self._recorder.heard_s
            and connection.socket.fileno() >= 0
            and not connection.is_closed
        }

    def _wait(self, condition: Callable[[], bool], timeout_s: float, interrupted: threading.Event) -> bool:
        is_over = poll(
            lambda: interrupted.is_set() or self._brokers.call(condition), timeout_s, interval_s=POLL_INTERVAL_S
        )
        return is_over and not interrupted.is_set()


def return_timeout_s(recorder: Recorder, options: ChaosOptions) -> float:
    """Return the time allowed for the application to restart, and for its old session and transaction to expire."""
    return options.start_timeout_s + recorder.session_s + recorder.transaction_s
