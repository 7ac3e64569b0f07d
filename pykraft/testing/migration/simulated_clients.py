"""The parts of a test cluster that a simulated migration offers to a test: records, faults, rules and the journal."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

import trio

from pykraft.broker.broker import clients_of, server_of
from pykraft.broker.network.bootstrap import BootstrapAddress
from pykraft.broker.topic_creation import TopicCreator
from pykraft.common.address import HostPort
from pykraft.common.polling import poll
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.errors import PykraftError
from pykraft.testing.clusters.chaos.cluster_faults import ClusterFaults
from pykraft.testing.clusters.client_calls import WithClients
from pykraft.testing.clusters.cluster_groups import describe_groups
from pykraft.testing.controllers.handle import copied_image_of
from pykraft.testing.controllers.start import started
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.effects import MigrationEffects
from pykraft.testing.migration.serving import Serving
from pykraft.testing.migration.simulated_brokers import METADATA_TIMEOUT_S, SimulatedBrokers
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind


class SimulatedClients:
    """The state behind the calls of a simulated `KafkaMigration` that concern the brokers' clients."""

    def __init__(self, nodes: SimulatedNodes, serving: Serving | None) -> None:
        group = nodes.groups[Kind.BROKER]
        assert isinstance(group, SimulatedBrokers)
        self._nodes, self._group, self.requests = nodes, group, group.requests
        effects = partial(MigrationEffects, nodes.controllers.handle, group, self.wait_for_metadata)
        self._bootstrap: HostPort | None = None
        if serving is not None and serving.bootstrap_port is not None:
            bootstrap = BootstrapAddress(serving.host, serving.bootstrap_port, group.all.serving)
            group.all.start(bootstrap.serve)
            self._bootstrap = HostPort(serving.advertised_host or serving.host, bootstrap.port)
        faults = ClusterFaults(nodes.controllers.handle, group.all, effects, has_bootstrap=self._bootstrap is not None)
        self.parts = WithClients(group.all, faults, Counter())
        self.rules, self.journal = group.requests.rules, group.requests.journal
        self.cluster_id = group.all.newest().cluster_id
        self.is_running = True
        self._last_addresses = ""

    @property
    def bootstrap_servers(self) -> str:
        """The brokers' addresses, or the one address in front of them."""
        return self._addresses() if self.is_running else self._last_addresses

    def _addresses(self) -> str:
        return str(self._bootstrap or ",".join(map(self._group.address, sorted(self._group))))

    def close(self) -> None:
        """End the rules and faults. The addresses are kept for a failed test's report, which outlasts the files."""
        with suppress(OSError):  # The test may have deleted a broker's file.
            self._last_addresses = self._addresses()
        self.is_running = False
        self.requests.drop_rules()
        self.parts.faults.close()

    def groups(self) -> list[str]:
        """Describe each consumer group for a failed test's report, as long as the brokers run."""
        with suppress(PykraftError):
            return self._group.all.wait("the groups", partial(describe_groups, self._group.all), 0)
        return []

    def wait_for_metadata(self) -> None:
        """Wait a moment until the brokers know the KRaft controller's topics. A test's fault may prevent that."""
        brokers, leader = self._group.all, self._nodes.leader
        if leader is None or self._group.sessions.has_controller:
            return

        def is_known(wanted: MetadataImage) -> bool:
            healthy = [server_of(each).state for each in brokers if clients_of(each).is_healthy]
            return all(_has_caught_up(each.image, wanted) for each in healthy)

        with suppress(ControllerError):
            poll(partial(brokers.call, is_known, copied_image_of(leader)), METADATA_TIMEOUT_S)

    def create_if_missing(self, topic: str) -> None:
        """Let a broker create a topic as it does for a producer, unless auto.create.topics.enable is false."""
        brokers = self._group.all

        async def create(task_status: trio.TaskStatus[None]) -> None:
            serving = (clients_of(each).services for each in brokers if server_of(each).state.is_serving)
            services = next(serving, None)
            if services is not None and services.config.properties.boolean("auto.create.topics.enable", default=True):
                await services.part(TopicCreator).create(None, [topic])
            task_status.started()

        self.wait_for_metadata()
        if brokers.call(brokers.topic, topic) is None:
            brokers.start(create)
            self.wait_for_metadata()


def _has_caught_up(own: MetadataImage, wanted: MetadataImage) -> bool:
    """Return whether a broker has all topics and topic configs of the controller, and no earlier leader epoch."""
    return all(
        own.topic_configs(topic.name) == wanted.topic_configs(topic.name)
        and all(
            (known := own.partition(topic.id, index)) is not None and known.leader_epoch >= state.leader_epoch
            for index, state in topic.partitions.items()
        )
        for topic in wanted.topics_by_id.values()
    )


@contextmanager
def simulated_clients(nodes: SimulatedNodes, serving: Serving | None) -> Iterator[SimulatedClients]:
    """Accept faults during a block. At its end, raise UnmetRuleError for a rule at the brokers that never applied."""
    clients = SimulatedClients(nodes, serving)
    clients.parts.faults.open()
    started.add(clients)
    try:
        yield clients
        clients.rules.check()
    finally:
        clients.close()
