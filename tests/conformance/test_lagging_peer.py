"""The broker suite does not blame the broker if one of the suite's own followers lags, as on a busy machine."""

import pytest

from pykraft.conformance.broker import replicas
from pykraft.conformance.broker.cluster import SECOND_PEER_ID
from pykraft.conformance.report import Verdict, outcome
from tests.conformance.broker_runs import run_cases


@pytest.mark.integration
async def test_a_request_to_drop_another_follower_is_not_taken_for_the_isr_expansion(tmp_path, monkeypatch):
    out_of_sync, catch_up, partitions = replicas.out_of_sync, replicas.catch_up, []

    async def noting_partitions(broker):
        partitions[:] = await out_of_sync(broker)
        return partitions

    async def after_a_lag(broker):
        latest = broker.requests.latest
        broker.cluster.replicate(SECOND_PEER_ID, is_enabled=False)
        await partitions[-1].accepts()
        await replicas.proposal(partitions[-1], latest)
        broker.cluster.replicate(SECOND_PEER_ID, is_enabled=True)
        return await catch_up(broker)

    monkeypatch.setattr(replicas, "out_of_sync", noting_partitions)
    monkeypatch.setattr(replicas, "catch_up", after_a_lag)
    [result] = (await run_cases(tmp_path, "B-ISR-04")).results
    assert result.verdict is Verdict.PASS, outcome(result)
