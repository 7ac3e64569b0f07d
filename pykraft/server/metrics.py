"""The Prometheus metrics of a controller: Kafka's own, under the names that Strimzi's two exporters give them.

Source: core/.../network/RequestChannel.scala; Strimzi's strimzi-kraft.json.
"""

from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

import trio
from prometheus_client import CollectorRegistry, Counter, Histogram, ProcessCollector, generate_latest
from prometheus_client.exposition import CONTENT_TYPE_PLAIN_0_0_4
from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric, UnknownMetricFamily
from prometheus_client.registry import Collector

from pykraft.protocol.api import api_name, request_class
from pykraft.protocol.frame import decode_request_header
from pykraft.server.gauges import Gauges
from pykraft.server.http import Content, HttpError, HttpRequest, HttpServer
from pykraft.server.quorum.driver import QuorumDriver

TIMES_MS: Final = (1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000)
"""The upper bounds of the request time histogram's buckets."""


class Metrics(Collector):
    """The metrics of one node: its gauges, and the counts and times of its requests."""

    def __init__(self, gauges: Gauges, quorum: QuorumDriver) -> None:
        self._gauges = gauges
        self._quorum = quorum
        self._registry = CollectorRegistry()
        self._registry.register(self)
        ProcessCollector(registry=self._registry)
        self._requests = Counter(
            "kafka_network_requestmetrics_requests",
            "Requests handled, by API and version.",
            ["request", "version"],
            registry=self._registry,
        )
        self._times = Histogram(
            "kafka_network_requestmetrics_totaltimems",
            "Time from request to response in ms, by API.",
            ["request"],
            registry=self._registry,
            buckets=TIMES_MS,
        )

    def record_request(self, frame: bytes, duration_s: float) -> None:
        """Count a request and the time until its response."""
        header = decode_request_header(frame)[0]
        name, request_type = api_name(header.request_api_key), request_class(header.request_api_key)
        version = header.request_api_version
        # ApiVersions of an unknown version gets a response in version 0. Otherwise anybody could add 65 000 metrics.
        self._requests.labels(
            name, version if request_type.MIN_VERSION <= version <= request_type.MAX_VERSION else 0
        ).inc()
        self._times.labels(name).observe(duration_s * 1000)

    async def serve(self, listeners: list[trio.SocketListener]) -> None:
        """Serve `/metrics`, `/healthz` and `/readyz` without authentication, until cancelled."""
        await HttpServer(self._handle, None, is_public=True).serve(listeners)

    async def _handle(self, request: HttpRequest) -> object:
        match request.method, request.path:
            case "GET", ("metrics",):
                return Content(CONTENT_TYPE_PLAIN_0_0_4, generate_latest(self._registry))
            case "GET", ("healthz",):
                return {"status": "ok"}
            case "GET", ("readyz",):
                if not self._gauges.has_image or self._quorum.leader_id is None:
                    raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, "the quorum has no leader yet")
                return {"status": "ok", "leader": self._quorum.leader_id}
            case _:
                raise HttpError(HTTPStatus.NOT_FOUND, "the routes are GET /metrics, /healthz and /readyz")

    def collect(self) -> Iterator[Metric]:
        """Yield the current values of the controller, Raft and Raft channel metrics."""
        for name, value in self._gauges.of_controller().items():
            yield GaugeMetricFamily(f"kafka_controller_kafkacontroller_{name.lower()}", f"Kafka's {name}.", value)
        yield from self._of_quorum()
        yield from self._of_channels()

    def _of_quorum(self) -> Iterator[Metric]:
        """Yield each Raft metric twice: as Strimzi's JMX exporter names it, and as its metrics reporter does."""
        for group in ("raftmetrics", "raft_metrics"):
            for name, value in self._gauges.of_raft().items():
                yield GaugeMetricFamily(f"kafka_server_{group}_{name.replace('-', '_')}", f"Kafka's {name}.", value)
        role = self._quorum.role.value.lower()
        state = self._gauges.current_state
        for name, labels in (
            ("raftmetrics_current_state", {"current_state": state}),
            ("raft_metrics_current_state_info", {"current_state": state, "state": role}),
        ):
            family = GaugeMetricFamily(f"kafka_server_{name}", "The role of this node, in a label.", labels=[*labels])
            family.add_metric([*labels.values()], 1)
            yield family

    def _of_channels(self) -> Iterator[Metric]:
        """Yield the totals of `raft-channel-metrics`. The metrics reporter's names lack the `_total` of a counter."""
        for attribute, total in self._gauges.of_raft_channel().items():
            name = attribute.removesuffix("-total").replace("-", "_")
            text = f"Kafka's {attribute} of this node's connections to other controllers."
            yield CounterMetricFamily(f"kafka_server_raftchannelmetrics_{name}", text, total)
            yield UnknownMetricFamily(f"kafka_server_raft_channel_metrics_{name}", text, total)
