"""Tests the benchmark of expensive requests: its percentile calculation, and one small run of every request."""

import pytest

from pykraft.lab import process
from tools.benchmarks import hostile, large_requests
from tools.benchmarks.hostile import BROKERS, PROBE_INTERVAL_S, ROWS, cluster, failures, measure, percentile

VERSION = "3.9.1"


def test_latency_percentiles_include_the_heartbeats_that_were_due_during_a_long_delay() -> None:
    interval_ms = PROBE_INTERVAL_S * 1000
    delays = [1.0] * 90 + [10 * interval_ms]
    assert percentile(delays, 0.89) == 1.0
    assert percentile(delays, 0.99) == 10 * interval_ms
    assert percentile(delays, 0.95) == pytest.approx(6 * interval_ms)


@pytest.mark.integration
def test_a_small_run_measures_delays_and_memory_for_every_request(monkeypatch: pytest.MonkeyPatch) -> None:
    small = {"PARTITIONS": 10, "REQUEST_PARTITIONS": 5, "REQUEST_BYTES": 40_000, "SILENT": 5, "READERS": 3}
    monkeypatch.setattr(large_requests, "REQUEST_BYTES", 40_000)
    for name, value in (small | {"SETTLE_S": 0.01, "FAILURE_INTERVAL_S": 0.01}).items():
        monkeypatch.setattr(hostile, name, value)
    monkeypatch.setattr(process, "POLL_INTERVAL_S", 0.005)
    with cluster("pykraft", VERSION, BROKERS) as (target, probe):
        target.create(lambda number: [0, 1 + number % 2, 2 - number % 2])
        for send in (*ROWS.values(), failures):
            delays_ms, added_mb = measure(target, probe, send)
            assert delays_ms
            assert added_mb >= 0
