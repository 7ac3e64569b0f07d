"""The broker suite tells two connections apart although the operating system has given both the same port."""

import pytest

from pykraft.common.address import HostPort
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.report import Verdict, outcome
from pykraft.server.network import connection
from tests.conformance.broker_runs import run_cases


@pytest.mark.integration
async def test_a_broker_is_not_blamed_for_the_requests_of_an_earlier_connection_from_its_port(tmp_path, monkeypatch):
    serving = Broker.serving

    async def after_another_client(broker):
        await broker.cluster.delete_topics([bytes(range(16))])
        await serving(broker)

    monkeypatch.setattr(Broker, "serving", after_another_client)
    monkeypatch.setattr(connection, "HostPort", lambda host, _: HostPort(host, 50_000))
    results = (await run_cases(tmp_path, "B-CON-0[236]", quiet_s=1)).results
    assert [result.verdict for result in results] == [Verdict.PASS] * 3, list(map(outcome, results))
