"""Tests waiting until clients can use a broker. Fault rules make pykraft's brokers return incomplete Metadata."""

from types import SimpleNamespace

import pytest

from pykraft.common.address import HostPort
from pykraft.lab.readiness import wait_started, wait_usable

pytestmark = [pytest.mark.integration, pytest.mark.kraft_cluster(brokers=1)]


def as_nodes(cluster):
    process = SimpleNamespace(has_logged=lambda _: True)
    port = HostPort.parse(cluster.bootstrap_servers).port
    return {1: SimpleNamespace(name="broker-1", port=port, is_running=True, process=process)}


@pytest.mark.parametrize("incomplete", [{"brokers": []}, {"controller_id": -1}, {"topics": []}], ids=str)
def test_wait_usable_retries_while_the_metadata_is_incomplete(kraft_cluster, incomplete, caplog):
    kraft_cluster.create_topic("orders")
    rule = kraft_cluster.on("Metadata", change=incomplete, times=3)
    wait_usable(as_nodes(kraft_cluster), 60, ["orders"])
    assert len(rule.requests) == 3
    assert "broker-1" not in caplog.text


def test_a_broker_that_never_becomes_usable_only_logs_a_warning(kraft_cluster, caplog):
    wait_usable(as_nodes(kraft_cluster), 0.1, ["orders"])
    assert "broker-1" in caplog.text


def test_wait_started_ignores_stopped_brokers():
    results = [False, False, True]
    starting = SimpleNamespace(is_running=True, process=SimpleNamespace(has_logged=lambda _: results.pop(0)))
    stopped = SimpleNamespace(is_running=False, process=SimpleNamespace(has_logged=lambda _: False))
    assert wait_started([starting, stopped], 60)
    assert results == []
