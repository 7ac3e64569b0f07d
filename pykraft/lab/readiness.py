"""Waits until clients can use a lab's brokers.

An open port is not enough. Until a ZooKeeper-mode broker receives its first UpdateMetadata, its Metadata responses list
no brokers and no controller. After such a response, librdkafka's admin client times out before it retries.
"""

import logging
from collections.abc import Collection, Mapping
from typing import Final, Self

from pykraft.common.polling import poll
from pykraft.lab.nodes import START_TIMEOUT_S, Node
from pykraft.lab.ports import HOST
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.transport import BlockingConnection, FrameError

STARTED: Final = "started (kafka.server."
"""Text that a broker logs once it has started, in ZooKeeper and KRaft mode and in all releases."""
FIRST_METADATA_TIMEOUT_S: Final = 60.0
LATER_METADATA_TIMEOUT_S: Final = 20.0
"""The wait for metadata after a broker restart. It is short, since a test may withhold the metadata on purpose."""
REQUEST_TIMEOUT_S: Final = 5.0
POLL_INTERVAL_S: Final = 0.1
METADATA_VERSION: Final = 9
CLIENT_ID: Final = "pykraft-lab"

log = logging.getLogger(__name__)


def wait_started(brokers: Collection[Node], timeout_s: float) -> bool:
    """Wait until each running broker has logged that it has started.

    Returns False on a timeout, which an injected fault can cause.
    """

    def have_started() -> bool:
        return all(node.process.has_logged(STARTED) or not node.is_running for node in brokers)

    return poll(have_started, timeout_s, interval_s=POLL_INTERVAL_S)


def wait_usable(brokers: Mapping[int, Node], timeout_s: float, topics: Collection[str] = ()) -> None:
    """Wait until the Metadata of each started broker lists the started brokers, a controller and these topics.

    A timeout only logs a warning, because an injected fault can keep the metadata incomplete.
    """
    started = {broker_id: node for broker_id, node in brokers.items() if node.process.has_logged(STARTED)}

    def first_problem() -> str | None:
        running = {broker_id: node for broker_id, node in started.items() if node.is_running}
        return next(filter(None, (_problem(node, running.keys(), topics) for node in running.values())), None)

    problem = poll(first_problem, timeout_s, until=lambda found: found is None, interval_s=POLL_INTERVAL_S)
    if problem is not None:
        log.warning("Clients may not be able to use the cluster: after %g s, %s.", timeout_s, problem)


def _problem(node: Node, broker_ids: Collection[int], topics: Collection[str]) -> str | None:
    request = MetadataRequestData(topics=None if topics else [], allow_auto_topic_creation=False)
    try:
        with BlockingConnection(HOST, node.port, CLIENT_ID, REQUEST_TIMEOUT_S) as connection:
            metadata = connection.ask(request, METADATA_VERSION, MetadataResponseData)
    except TimeoutError:
        return f"{node.name} does not respond to Metadata"
    except OSError, FrameError, ProtocolError:
        return None  # The test has given the broker other listeners, for which the lab has no credentials.
    if unlisted_brokers := set(broker_ids) - {broker.node_id for broker in metadata.brokers}:
        return f"the Metadata of {node.name} lacks broker {min(unlisted_brokers)}"
    if metadata.controller_id < 0:
        return f"the Metadata of {node.name} has no controller"
    if unlisted_topics := set(topics) - {topic.name for topic in metadata.topics}:
        return f"the Metadata of {node.name} lacks the topic {min(unlisted_topics)}"
    return None


class ClusterBroker(Node):
    """A broker whose `start` waits until its metadata lists the cluster's running `brokers`."""

    def __init__(self, node: Node, brokers: Mapping[int, Node]) -> None:
        super().__init__(node.process, node.port, node.folder, node.sasl_port)
        self._brokers = brokers

    def start(self, timeout_s: float = START_TIMEOUT_S) -> Self:
        """Start the broker with its previous settings, and wait until clients can use it. Raises LabError."""
        super().start(timeout_s)
        wait_s = min(timeout_s, LATER_METADATA_TIMEOUT_S)
        if wait_started([self], wait_s):
            wait_usable(self._brokers, wait_s)
        return self
