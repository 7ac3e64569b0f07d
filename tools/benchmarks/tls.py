"""Benchmark a controller with a TLS listener: handshakes per second, and the heartbeat latency of 500 brokers.

First, a few clients repeatedly connect, send one ApiVersions request and disconnect. Then 500 brokers connect,
register, and send a heartbeat every two seconds, as Kafka's brokers do. The clients and brokers share one process,
which needs a core to itself. The times include the client side of each handshake.
"""

import math
import ssl
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import trio

from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.ports import HOST
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.security.client import ClientSecurity
from pykraft.transport import BlockingConnection, Connection, open_stream
from tests.security.certificates import pkcs12_file, trust_file
from tools.benchmarks.compare import Figure, alternating_runs, parser, progress, report, work_folder

BROKERS: Final = 500
CLIENTS: Final = 4
"""The number of concurrent clients that keep reconnecting."""
CONNECTED_S: Final = 5.0
TIMEOUT_S: Final = 10.0
CONNECTING: Final = 20
"""The most brokers that connect at once. A handshake costs this process as much time as it costs the controller."""
HEARTBEAT_INTERVAL_S: Final = 2.0
MEASURED_S: Final = 20.0
SHARE: Final = 0.99
PASSWORD: Final = "secret"


def handshakes_per_s(port: int, context: ssl.SSLContext) -> float:
    """Return how many connections per second complete a TLS handshake and one request."""
    end_s = time.monotonic() + CONNECTED_S

    def connect_anew(_: int) -> int:
        count = 0
        while time.monotonic() < end_s:
            with BlockingConnection(HOST, port, "bench", TIMEOUT_S, context) as connection:
                connection.send(ApiVersionsRequestData("bench", "1"), 3)
                connection.receive()
            count += 1
        return count

    with ThreadPoolExecutor(CLIENTS) as pool:
        return sum(pool.map(connect_anew, range(CLIENTS))) / CONNECTED_S


class Crowd:
    """Simulates many brokers, and records how long they take to register and the latency of their heartbeats."""

    def __init__(self, node: Node, cluster_id: str, security: ClientSecurity | None) -> None:
        self.registered_s = 0.0
        self.delays_ms: list[float] = []
        self._node, self._cluster_id, self._security = node, cluster_id, security
        self._missing = BROKERS
        self._complete = trio.Event()
        self._connecting = trio.Semaphore(CONNECTING)

    async def run(self) -> None:
        """Register all brokers, and then measure their heartbeat latency for MEASURED_S."""
        begun_s = trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(1, BROKERS + 1):
                nursery.start_soon(self._serve, number)
            await self._complete.wait()
            self.registered_s = trio.current_time() - begun_s
            self.delays_ms = []
            await trio.sleep(MEASURED_S)
            nursery.cancel_scope.cancel()

    async def _serve(self, number: int) -> None:
        registration = BrokerRegistrationRequestData(
            broker_id=number,
            cluster_id=self._cluster_id,
            incarnation_id=number.to_bytes(16),
            listeners=[Listener("PLAINTEXT", HOST, 9, 0)],
            features=[Feature("metadata.version", 1, 21), Feature("kraft.version", 0, 1)],
            log_dirs=[(1 << 100 | number).to_bytes(16)],
        )
        async with self._connecting:
            stream = await open_stream(HOST, self._node.port, self._security)
        async with stream:
            connection = Connection(stream, f"{HOST}:{self._node.port}", str(number))
            epoch = (await connection.ask(registration, 4, BrokerRegistrationResponseData)).broker_epoch
            self._missing -= 1
            if not self._missing:
                self._complete.set()
            heartbeat = BrokerHeartbeatRequestData(number, epoch, epoch)
            while True:
                begun_s = trio.current_time()
                await connection.ask(heartbeat, 1, BrokerHeartbeatResponseData)
                self.delays_ms.append((trio.current_time() - begun_s) * 1000)
                await trio.sleep(HEARTBEAT_INTERVAL_S)


def measure(lab: Lab, impl: str, folder: Path) -> tuple[float, Crowd]:
    """Start a controller with TLS, and return its handshakes per second and the brokers' measurements."""
    cluster_id = new_cluster_id()
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL",
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": pkcs12_file(folder, PASSWORD),
        "ssl.keystore.password": PASSWORD,
    }
    if impl == "pykraft":
        node: Node = lab.pykraft(3000, cluster_id=cluster_id, extra=settings)
    else:
        node = lab.kraft_controller(3000, cluster_id, extra=settings)
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": str(trust_file(folder))}
    security = ClientSecurity.of_client({"security.protocol": "SSL", **trust})
    assert security is not None
    assert security.context is not None
    handshakes = handshakes_per_s(node.port, security.context)
    crowd = Crowd(node, cluster_id, security)
    trio.run(crowd.run)
    return handshakes, crowd


def main() -> int:
    """Benchmark handshakes and heartbeats over TLS, print the results, and return the exit code."""
    args = parser(__doc__.splitlines()[0]).parse_args()
    jars.ensure(args.kafka, progress)
    connected = Figure("connections with a handshake and a request", "1/s")
    registered = Figure(f"{BROKERS} brokers have registered", "s")
    slow = Figure("99 % of the heartbeats within", "ms")
    for run, impl in alternating_runs(args):
        with work_folder() as directory, Lab(directory, args.kafka) as lab:
            handshakes, crowd = measure(lab, impl, directory)
        delays_ms = sorted(crowd.delays_ms)
        delay_ms = delays_ms[math.floor(len(delays_ms) * SHARE)]
        progress(f"run {run + 1} {impl:<8} {handshakes:5.0f} 1/s  {crowd.registered_s:6.3f} s  {delay_ms:6.1f} ms")
        connected.values[impl].append(handshakes)
        registered.values[impl].append(crowd.registered_s)
        slow.values[impl].append(delay_ms)
    return report("a controller with TLS", [connected, registered, slow], as_json=args.json)


if __name__ == "__main__":
    sys.exit(main())
