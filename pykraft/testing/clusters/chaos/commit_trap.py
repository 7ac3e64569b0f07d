"""Kills a transaction coordinator after it decides to commit, but before it writes the transaction markers."""

from functools import partial

import trio

from pykraft.broker.broker import SimulatedBroker, clients_of, server_of
from pykraft.broker.context import BrokerServices
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers


class CommitTrap:
    """Kills the coordinator during the next commit of a transactional id (None: any). `victim` is that broker."""

    def __init__(self, brokers: ClusterBrokers, transactional_id: str | None) -> None:
        self.victim: SimulatedBroker | None = None
        self.transactional_id = transactional_id
        self._incarnation: BrokerServices | None = None
        self._hooks = [(each, partial(self._spring, each)) for each in brokers]

    def arm(self) -> None:
        """Install the hook that kills a coordinator before it writes markers. Runs in the brokers' thread."""
        for broker, hook in self._hooks:
            server_of(broker).state.before_markers.append(hook)

    def disarm(self) -> None:
        """Remove the hook that kills a transaction coordinator from all brokers. Runs in the brokers' thread."""
        for broker, hook in self._hooks:
            server_of(broker).state.before_markers.remove(hook)

    @property
    def has_stopped(self) -> bool:
        """Whether the killed broker has stopped, even if it has been restarted since."""
        victim = self.victim
        return victim is not None and (not victim.running or clients_of(victim).services is not self._incarnation)

    async def _spring(self, broker: SimulatedBroker, transactional_id: str) -> None:
        if self.victim is None and self.transactional_id in (None, transactional_id):
            self.victim, self.transactional_id = broker, transactional_id
            self._incarnation = clients_of(broker).services
            server_of(broker).scope.cancel()
            await trio.sleep_forever()
