"""Simulated brokers send what real brokers of their release sent, as recorded in tests/data/wire."""

import json
from pathlib import Path
from typing import Any, Final

import pytest

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.frame import decode_request
from pykraft.protocol.jsonconv import to_json
from pykraft.testing import controller

WIRE: Final = Path(__file__).parents[1] / "data/wire"
COMPARED: Final = tuple(
    map(api_name, (ApiKey.API_VERSIONS, ApiKey.BROKER_REGISTRATION, ApiKey.BROKER_HEARTBEAT, ApiKey.FETCH))
)
OWN: Final = {
    "clusterId",
    "incarnationId",
    "port",
    "logDirs",
    "replicaDirectoryId",
    "brokerEpoch",
    "currentMetadataOffset",
}
"""Request fields that the comparison ignores because their values differ from cluster to cluster."""
DIFFERENT: Final = {"maxBytes", "cordonedLogDirs"}
"""Request fields that the comparison ignores because a Kafka 4.4 broker sets them differently.

That broker has a smaller fetch size, and lists cordoned directories from its second heartbeat on.
"""


def without_own(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: without_own(each) for name, each in value.items() if name not in OWN | DIFFERENT}
    if isinstance(value, list):
        # Features come in the order of a Java map.
        return sorted(map(without_own, value), key=json.dumps)
    return value


def said(frame: bytes) -> str:
    """A request as text, with its version and client id."""
    request = decode_request(frame)
    header = request.header
    body = to_json(request.body, header.request_api_version)
    return json.dumps([header.request_api_version, header.client_id, without_own(body)])


def recorded(path: Path) -> dict[tuple[str, str], str]:
    """Read a real broker's recorded traffic, and map each (compared API, client id) to its first request as text."""
    found: dict[tuple[str, str], str] = {}
    for line in path.read_text().splitlines():
        each = json.loads(line)
        if each["link"] == "broker-to-controller" and each["direction"] == "request" and each["api"] in COMPARED:
            found.setdefault((each["api"], each["header"]["clientId"]), said(bytes.fromhex(each["frame"])))
    return found


@pytest.mark.parametrize("path", sorted(WIRE.glob("*-broker-*.jsonl")), ids=lambda path: path.stem)
def test_a_simulated_brokers_first_requests_match_those_recorded_from_a_real_broker(path: Path) -> None:
    mode, _, release = path.stem.split("-")
    real = recorded(path)
    with controller(release=release.rpartition(".")[0], node_id=3000) as c:
        host, _, port = c.address.rpartition(":")
        broker = SimulatedBroker(
            1, c.cluster_id, (host, int(port)), release=release, kind="kraft" if mode == "kraft" else "zookeeper"
        )
        if mode == "zk":
            # No migration is under way here: the registration is refused, and no heartbeat follows.
            del real["BrokerHeartbeat", "1"]
        with running([broker]):
            sent = {(api, client): c.wait_request(api, client_id=client) for api, client in real}
    assert {key: said(request.sent.frame) for key, request in sent.items()} == real
