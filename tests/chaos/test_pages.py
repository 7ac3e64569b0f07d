"""Tests how a running cluster's web pages show consumer lag, records and faults."""

import pytest
from confluent_kafka import Producer

from pykraft.testing import cluster
from pykraft.testing.clusters.client_calls import faults_of
from pykraft.toolkit.ui.clients_page import clients_page
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.frame_table import frame_tables
from pykraft.toolkit.ui.record_text import data_text
from tests.chaos.wire import commit, coordinator, produce
from tests.support.waiting import until


def test_keys_and_values_are_shown_as_text_if_possible_and_otherwise_as_hex():
    found = [data_text(each) for each in (None, b"", "grün".encode(), b"\0\xff", "ü".encode() * 100)]
    assert found == ["null", '""', "grün", "0x00ff", "ü" * 60 + "…"]


@pytest.mark.integration
def test_the_web_pages_show_consumer_lag_latest_records_active_faults_and_produced_values():
    with cluster(brokers=1, broker_session_timeout_ms=600_000) as c:
        c.create_topic("t")
        produce(c.broker(1), b"first", b"second", b"third")
        assert commit(c.broker(coordinator(c.broker(1))), 1) == "NONE"
        c.inject("slow", broker=1, delay_s=0)
        view = faults_of(c).clients_view()
        request = to_html(frame_tables(c.requests("Produce")[0]))
    assert [(each.name, each.lags) for each in view.groups] == [("g", {"t-0": 2})]
    assert [(each.name, each.end, each.latest.value) for each in view.partitions] == [("t-0", 3, b"third")]
    assert [(each.lanes, each.until_s) for each in view.faults] == [(["broker 1"], None)]
    assert "t-0: 2" in to_html(clients_page(view, 0, {}).nodes)
    assert "value second" in request


@pytest.mark.integration
def test_a_transaction_marker_is_not_counted_as_a_message():
    with cluster(brokers=1, broker_session_timeout_ms=600_000) as c:
        c.create_topic("t")
        producer = Producer({"bootstrap.servers": c.bootstrap_servers, "transactional.id": "shop", "log_level": 0})
        producer.list_topics("t")
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("t", b"two teas")
        producer.commit_transaction()
        until(lambda: faults_of(c).clients_view().partitions[0].end == 2)
        [whole] = faults_of(c).clients_view().partitions
        c.inject("delete_records", before=1)
        [only_marker] = faults_of(c).clients_view().partitions
    assert (whole.messages, whole.latest.value, only_marker.messages, only_marker.latest) == (1, b"two teas", 0, None)
