"""The metrics of a running controller, as Prometheus reads them."""

import http.client
import json
import math
import re
import struct
from pathlib import Path
from typing import Any, Final

import pytest
import trio
from prometheus_client.parser import text_string_to_metric_families

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.lab.ports import free_port
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.server.node import Node, run_node
from pykraft.server.quorum.statistics import Window
from pykraft.server.settings import NodeSettings
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.server.client import connected, register

DASHBOARD: Final = Path(__file__).parents[2] / "docs/examples/grafana-dashboard.json"
CLUSTER_ID: Final = "MkU3OEVBNTcwNTJENDM2Qg"
HELLO: Final = ApiVersionsRequestData(client_software_name="a", client_software_version="1")


async def measured(nursery: trio.Nursery, folder: Path, **properties: str) -> tuple[Node, str]:
    """Start a controller, with a fake ZooKeeper if `properties` name one. Return it and its metrics address."""
    ready: dict[str, Any] = {}

    def emit(event: str, **fields: object) -> None:
        if event == "ready":
            ready.update(fields)

    config = ControllerConfig.from_properties(properties)
    zookeeper = FakeZooKeeper().client if "zookeeper.connect" in properties else None
    settings = NodeSettings(folder, port=0, cluster_id=CLUSTER_ID, metrics=("127.0.0.1", 0), zookeeper=zookeeper)
    node = await nursery.start(run_node, config, settings, emit)
    return node, ready["metrics"]


async def get(address: str, path: str) -> tuple[int, str]:
    def ask() -> tuple[int, str]:
        connection = http.client.HTTPConnection(address, timeout=10)
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    return await trio.to_thread.run_sync(ask)


async def read(address: str) -> dict[tuple[str, str], float]:
    """Scrape the metrics, and return their values keyed by (metric name, label value).

    The label is `request` or `current_state`. For a metric with neither, the label value is the empty string.
    """
    status, text = await get(address, "/metrics")
    assert status == 200
    return {
        (sample.name, sample.labels.get("request") or sample.labels.get("current_state") or ""): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


async def test_metrics_report_controller_gauges_and_request_counts(nursery: trio.Nursery, tmp_path: Path) -> None:
    node, address = await measured(nursery, tmp_path)
    async with connected(node) as client:
        for _ in range(3):
            await client.ask(HELLO)
        await register(client, node)
    found = await read(address)
    expected = {
        ("kafka_controller_kafkacontroller_activecontrollercount", ""): 1,
        ("kafka_controller_kafkacontroller_activebrokercount", ""): 1,
        ("kafka_controller_kafkacontroller_fencedbrokercount", ""): 0,
        ("kafka_server_raft_metrics_current_state_info", "leader"): 1,
        ("kafka_server_raft_metrics_current_leader", ""): 1,
        ("kafka_server_raft_metrics_high_watermark", ""): node.log.end_offset,
        ("kafka_network_requestmetrics_requests_total", "ApiVersions"): 3,
        ("kafka_network_requestmetrics_totaltimems_count", "BrokerHeartbeat"): 1,
    }
    assert {key: found.get(key) for key in expected} == expected
    assert 'current_state_info{current_state="leader",state="leader"} 1' in (await get(address, "/metrics"))[1]


async def test_unsupported_request_versions_add_no_label_values(nursery: trio.Nursery, tmp_path: Path) -> None:
    """ApiVersions gets a response in any version, so a client could otherwise create many `version` label values."""
    node, address = await measured(nursery, tmp_path)
    async with connected(node) as client:
        for version in range(50, 60):
            await client.send(struct.pack(">hhihb", ApiKey.API_VERSIONS, version, 1, -1, 0))
            await client.receive()
    _, text = await get(address, "/metrics")
    assert re.findall(r'requests_total\{request="ApiVersions",version="(.+)"\} (.+)', text) == [("0", "10.0")]


@pytest.mark.integration
async def test_raft_metrics_are_exported_with_both_the_raftmetrics_and_raft_metrics_prefixes(nursery, tmp_path):
    ports = dict(enumerate((free_port(), free_port()), 1))
    voters = ",".join(f"{node_id}@127.0.0.1:{port}" for node_id, port in ports.items())
    nodes = {}

    async def start(node_id):
        properties = {"node.id": str(node_id), "controller.quorum.voters": voters}
        config = ControllerConfig.from_properties(properties | {"controller.quorum.election.timeout.ms": "200"})
        own = NodeSettings(
            tmp_path / str(node_id), port=ports[node_id], cluster_id=CLUSTER_ID, metrics=("127.0.0.1", 0)
        )
        nodes[node_id] = await nursery.start(run_node, config, own, lambda *_, **__: None)

    async with trio.open_nursery() as starting:
        for node_id in ports:
            starting.start_soon(start, node_id)
    leader = nodes.pop(nodes[1].leader_id)
    (follower,) = nodes.values()
    async with connected(leader) as client:
        await register(client, leader)
    leading, following = [await read(str(each.bound_settings.metrics)) for each in (leader, follower)]
    for raft, channel, state, total in (
        ("kafka_server_raftmetrics", "kafka_server_raftchannelmetrics", "current_state", "_total"),
        ("kafka_server_raft_metrics", "kafka_server_raft_channel_metrics", "current_state_info", ""),
    ):
        assert leading[f"{raft}_{state}", "leader"] == following[f"{raft}_{state}", "follower"] == 1
        assert leading[f"{raft}_current_vote", ""] == following[f"{raft}_current_leader", ""] == leader.leader_id
        assert leading[f"{raft}_append_records_rate", ""] > following[f"{raft}_append_records_rate", ""] == 0
        assert following[f"{raft}_fetch_records_rate", ""] > leading[f"{raft}_fetch_records_rate", ""] == 0
        assert leading[f"{raft}_commit_latency_avg", ""] >= 0
        assert math.isnan(following[f"{raft}_commit_latency_avg", ""])
        assert following[f"{channel}_outgoing_byte{total}", ""] > following[f"{channel}_request{total}", ""] > 1
        assert following[f"{channel}_incoming_byte{total}", ""] > following[f"{channel}_response{total}", ""] > 1


def test_rates_and_averages_cover_the_last_30_seconds():
    window = Window()
    for value, now_ms in ((600, 0), (10, 20_000), (20, 20_500), (30, 31_000)):
        window.record(value, now_ms)
    assert (window.rate(31_000), window.average(31_000)) == (2, 20)
    assert window.rate(61_000) == 0


async def test_healthz_and_readyz_return_200_on_a_leader(nursery: trio.Nursery, tmp_path: Path) -> None:
    _, address = await measured(nursery, tmp_path)
    assert await get(address, "/healthz") == (200, '{"status":"ok"}\n')
    assert await get(address, "/readyz") == (200, '{"status":"ok","leader":1}\n')
    assert (await get(address, "/else"))[0] == 404


async def test_the_grafana_dashboard_uses_only_exported_metrics(nursery: trio.Nursery, tmp_path: Path) -> None:
    config = {"zookeeper.connect": "in-memory", "zookeeper.metadata.migration.enable": "true"}
    node, address = await measured(nursery, tmp_path, **config)
    async with connected(node) as client:
        await client.ask(HELLO)
    wanted = set(re.findall(r"kafka_\w+", json.dumps([panel["targets"] for panel in _panels()])))
    assert wanted <= {name for name, _ in await read(address)}


def _panels() -> list[dict[str, Any]]:
    panels: list[dict[str, Any]] = json.loads(DASHBOARD.read_text("utf-8"))["panels"]
    return panels
