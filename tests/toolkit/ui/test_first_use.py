"""A new user can find the faulty request of each of three misbehaving brokers in the UI.

The tests follow the clicks that docs/ui.md describes.
"""

from collections.abc import Iterator

import pytest
from playwright.sync_api import Page, expect

import pykraft.testing
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.testing import Controller
from pykraft.transport import BlockingConnection
from tests.toolkit.ui.conftest import Open
from tests.toolkit.ui.person import follow

pytestmark = pytest.mark.integration

BROKER = 2


class Broker:
    """A minimal broker that sends single requests, as a new implementation under development would."""

    def __init__(self, controller: Controller) -> None:
        host, _, port = controller.address.rpartition(":")
        self._connection = BlockingConnection(host, int(port), "my-broker", 30)
        self.epoch = -1

    def register(self, cluster_id: str) -> None:
        request = BrokerRegistrationRequestData(
            broker_id=BROKER,
            cluster_id=cluster_id,
            incarnation_id=bytes(15) + b"i",
            listeners=[Listener("PLAINTEXT", "127.0.0.1", 9092, 0)],
            features=[Feature("metadata.version", 1, 21), Feature("kraft.version", 0, 1)],
            log_dirs=[bytes(15) + b"d"],
        )
        self.epoch = self._connection.ask(request, 4, BrokerRegistrationResponseData).broker_epoch

    def heartbeat(self, offset: int) -> None:
        request = BrokerHeartbeatRequestData(broker_id=BROKER, broker_epoch=self.epoch, current_metadata_offset=offset)
        self._connection.ask(request, 1, BrokerHeartbeatResponseData)

    def create(self, topic: str) -> bytes:
        request = CreateTopicsRequestData(topics=[CreatableTopic(topic, 1, 1)])
        return self._connection.ask(request, 7, CreateTopicsResponseData).topics[0].topic_id

    def alter(self, topic_id: bytes, leader_epoch: int) -> None:
        isr = [BrokerState(BROKER, self.epoch)]
        partition = PartitionData(partition_index=0, leader_epoch=leader_epoch, new_isr_with_epochs=isr)
        request = AlterPartitionRequestData(
            broker_id=BROKER, broker_epoch=self.epoch, topics=[TopicData(topic_id=topic_id, partitions=[partition])]
        )
        self._connection.ask(request, 3, AlterPartitionResponseData)

    def close(self) -> None:
        self._connection.close()


@pytest.fixture
def controller() -> Iterator[Controller]:
    with pykraft.testing.controller() as c:
        yield c


@pytest.fixture
def broker(controller: Controller) -> Iterator[Broker]:
    broker = Broker(controller)
    yield broker
    broker.close()


@pytest.fixture
def page(controller: Controller, open_page: Open) -> Iterator[Page]:
    page = open_page(controller.ui())
    yield page
    page.goto("about:blank")


def field(page: Page, name: str) -> str:
    """Return the value that the UI shows for the field `name` of the selected request."""
    row = page.locator(".fields tr", has=page.get_by_role("rowheader", name=name, exact=True)).first
    return row.locator("td").first.inner_text()


def test_the_page_shows_a_registration_with_the_wrong_cluster_id(
    controller: Controller, broker: Broker, page: Page
) -> None:
    broker.register("another-cluster-000000")
    follow(page, "Requests")
    follow(page, "Errors 1")
    expect(page.locator(".exchange dl")).to_contain_text("INCONSISTENT_CLUSTER_ID")
    assert field(page, "clusterId") == "another-cluster-000000"


def test_the_page_shows_why_a_broker_that_never_fetches_stays_fenced(
    controller: Controller, broker: Broker, page: Page
) -> None:
    broker.register(controller.cluster_id)
    broker.heartbeat(offset=0)
    expect(page.locator(".grid")).to_contain_text("starting")
    follow(page, "Requests")
    expect(page.locator(".exchange dl")).to_contain_text("ok, stays fenced")
    assert field(page, "currentMetadataOffset") == "0"
    assert field(page, "brokerEpoch") == str(broker.epoch)


def test_the_page_shows_an_alter_partition_with_a_stale_leader_epoch(
    controller: Controller, broker: Broker, page: Page
) -> None:
    broker.register(controller.cluster_id)
    broker.heartbeat(offset=broker.epoch)
    topic_id = broker.create("orders")
    controller.fence(BROKER)
    broker.heartbeat(offset=broker.epoch)
    broker.alter(topic_id, leader_epoch=0)
    follow(page, "Requests")
    follow(page, "Errors 1")
    expect(page.locator(".exchange dl")).to_contain_text("FENCED_LEADER_EPOCH")
    assert field(page, "leaderEpoch") == "0"
