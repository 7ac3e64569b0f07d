"""A broker that has just started outside KRaft mode lists no brokers only if its first UpdateMetadata is late."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.testing import kafka_migration
from pykraft.testing.migration import simulated_brokers, zookeeper_mode
from tests.support.waiting import until
from tests.testing.migration.twins import ask

pytestmark = pytest.mark.integration


@pytest.fixture
def m(monkeypatch):
    with kafka_migration(simulated=True, like_kafka=False) as migration:
        migration.advance("dual-write")
        monkeypatch.setattr(simulated_brokers, "METADATA_TIMEOUT_S", 0)
        yield migration


def restart_without_metadata(m):
    m.broker(2).stop()
    rule = m.controller.on("BrokerRegistration", broker=2, hold=True)
    m.broker(2).restart(wait=False)
    until(lambda: rule.held, "the registration is held")
    return rule


def listed(m):
    response = ask(m.broker(2).address, MetadataRequestData(topics=[]), 9)
    return sorted(each.node_id for each in response.brokers)


def test_a_metadata_request_waits_while_the_broker_starts(m, monkeypatch):
    monkeypatch.setattr(zookeeper_mode, "STARTUP_S", 600)
    rule, mark = restart_without_metadata(m), m.mark()
    with ThreadPoolExecutor() as pool:
        brokers = pool.submit(listed, m)
        until(lambda: m.requests("Metadata", broker=2, since=mark), "the request has arrived")
        rule.release()
        assert 1 in brokers.result()


def test_a_broker_whose_metadata_is_late_lists_no_brokers(m):
    rule = restart_without_metadata(m)
    assert listed(m) == []
    rule.release()
