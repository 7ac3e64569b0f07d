"""Brokers that serve clients, for the tests of the fake broker itself."""

from contextlib import contextmanager

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.common.address import HostPort
from pykraft.faults.requests import RequestFaults
from pykraft.gate import Gate
from pykraft.protocol.api import response_class
from pykraft.testing import controller
from pykraft.transport import BlockingConnection

DEADLINE_S = 30


class Serving:
    """A running controller (`c`) and its client-serving `brokers`, keyed by id.

    `send` has the signature that the helpers in tests/client_libraries/raw_records.py expect.
    """

    def __init__(self, c, brokers):
        self.c, self.brokers = c, brokers

    def connect(self, broker_id=1):
        return BlockingConnection(*HostPort.parse(self.brokers[broker_id].address), "test", DEADLINE_S)

    def send(self, broker_id, request, version):
        with self.connect(broker_id) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def create_topic(self, name, replicas=(1,), **options):
        self.brokers[1].create_topic(name, assignments=[replicas], **options)
        for broker in self.brokers.values():
            broker.wait(lambda each: each.leaders[name, 0] >= 0, DEADLINE_S)


@contextmanager
def serving(count=1, *, release="3.9", properties=None, **options):
    """Run a controller and brokers 1 to `count`, which share its fault rules. `options` go to `serve_clients`."""
    settings = {key.replace(".", "_"): value for key, value in (properties or {}).items()}
    with controller(node_id=3000, release=release, **settings) as c:
        address = HostPort.parse(c.address)
        brokers = {each: SimulatedBroker(each, c.cluster_id, address, release=release) for each in range(1, count + 1)}
        for broker in brokers.values():
            broker.serve_clients(properties, gate=Gate(RequestFaults(c.rules)), **options)
        with running(brokers.values()):
            for broker in brokers.values():
                broker.wait(lambda each: not each.fenced and len(each.live_brokers) == count, DEADLINE_S)
            yield Serving(c, brokers)
