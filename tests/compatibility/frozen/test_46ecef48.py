"""A user's tests for 0.7.0. Never edit this file."""

import asyncio

import pytest

from pykraft.testing import async_cluster


@pytest.mark.kraft_cluster(topics={"orders": 2})
def test_a_cluster_starts_with_its_topics_and_restarts_a_broker(kraft_cluster):
    c = kraft_cluster
    c.produce("orders", b"before")
    c.broker(1).stop()
    c.broker(1).restart()
    c.produce("orders", b"after")
    assert sorted(record.value for record in c.records("orders")) == [b"after", b"before"]


def test_an_asynchronous_fault_needs_no_await():
    async def main():
        async with async_cluster(topics={"orders": 1}) as c:
            async with c.inject("stale_metadata", broker=2):
                await c.produce("orders", b"during")
            await c.broker(3).stop()
            await c.broker(3).restart()
            return [record.value for record in await c.records("orders")]

    assert asyncio.run(main()) == [b"during"]


@pytest.mark.kafka_migration(simulated=True, topics={"orders": 3})
def test_a_migrating_broker_shuts_down_and_returns(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.broker(1).shut_down()
    m.broker(1).restart()
    assert m.zk_diff(timeout_s=60) == []
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}
