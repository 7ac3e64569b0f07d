"""The cases about lost roles pass a broker that differs from Kafka's habits in a way that the protocol allows."""

import pytest

from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.report import Verdict, outcome
from pykraft.protocol.errors import ErrorCode
from tests.conformance.broker_runs import run_cases
from tests.conformance.simulated_zk import ZkModeApis

pytestmark = pytest.mark.integration


async def assert_passes(directory, case_id):
    (result,) = (await run_cases(directory, case_id)).results
    assert result.verdict is Verdict.PASS, outcome(result)


async def test_a_broker_may_return_one_batch_for_each_fetch(tmp_path, monkeypatch):
    async def first_batch(partition, *arguments, fetch=Topic.fetch, **options):
        response = await fetch(partition, *arguments, **options)
        records = response.records or b""
        response.records = records[: 12 + int.from_bytes(records[8:12])]  # The base offset precedes the length.
        return response

    monkeypatch.setattr(Topic, "fetch", first_batch)
    await assert_passes(tmp_path, "B-APP-13")


async def test_a_broker_may_refuse_to_lead_in_the_epoch_in_which_its_replica_was_deleted(tmp_path, monkeypatch):
    def stop(apis, topic, state, stop=ZkModeApis._stop):
        stopped.add((topic, state.leader_epoch))
        return stop(apis, topic, state)

    def lead(apis, topic, topic_id, state, lead=ZkModeApis._lead_or_follow):
        is_stale = (topic, state.leader_epoch) in stopped
        return ErrorCode.STALE_CONTROLLER_EPOCH if is_stale else lead(apis, topic, topic_id, state)

    stopped = set()
    monkeypatch.setattr(ZkModeApis, "_stop", stop)
    monkeypatch.setattr(ZkModeApis, "_lead_or_follow", lead)
    await assert_passes(tmp_path, "Z-STP-10")
