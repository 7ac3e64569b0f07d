"""Controllers, simulated brokers, an in-memory ZooKeeper and real Kafka for tests; `pytest_plugin` has the fixtures.

Each name is imported when it is first used, so that loading the pytest plugin costs next to nothing.
"""

__all__ = [
    "AsyncController",
    "Controller",
    "ControllerError",
    "FakeZooKeeper",
    "KafkaCluster",
    "NoKafkaError",
    "Quorum",
    "SimulatedBroker",
    "SimulatedBrokerError",
    "async_controller",
    "async_simulated_brokers",
    "controller",
    "in_thread",
    "kafka_cluster",
    "quorum",
    "serve_controller",
    "simulated_brokers",
    "small_zookeeper",
]

TYPE_CHECKING = False  # Type checkers take it for True, and `typing` need not be imported.
if TYPE_CHECKING:
    from pykraft.fakes.broker.broker import SimulatedBroker, SimulatedBrokerError
    from pykraft.fakes.zookeeper.fake import FakeZooKeeper
    from pykraft.fakes.zookeeper.small_cluster import small_zookeeper
    from pykraft.testing.async_handle import AsyncController, async_controller, async_simulated_brokers, in_thread
    from pykraft.testing.errors import ControllerError
    from pykraft.testing.handle import Controller
    from pykraft.testing.quorum_handle import Quorum, quorum
    from pykraft.testing.real_kafka import KafkaCluster, NoKafkaError, kafka_cluster
    from pykraft.testing.simulated_group import simulated_brokers
    from pykraft.testing.start import controller, serve_controller
else:
    _MODULES = {
        "AsyncController": "pykraft.testing.async_handle",
        "Controller": "pykraft.testing.handle",
        "ControllerError": "pykraft.testing.errors",
        "FakeZooKeeper": "pykraft.fakes.zookeeper.fake",
        "KafkaCluster": "pykraft.testing.real_kafka",
        "NoKafkaError": "pykraft.testing.real_kafka",
        "Quorum": "pykraft.testing.quorum_handle",
        "SimulatedBroker": "pykraft.fakes.broker.broker",
        "SimulatedBrokerError": "pykraft.fakes.broker.broker",
        "async_controller": "pykraft.testing.async_handle",
        "async_simulated_brokers": "pykraft.testing.async_handle",
        "controller": "pykraft.testing.start",
        "in_thread": "pykraft.testing.async_handle",
        "kafka_cluster": "pykraft.testing.real_kafka",
        "quorum": "pykraft.testing.quorum_handle",
        "serve_controller": "pykraft.testing.start",
        "simulated_brokers": "pykraft.testing.simulated_group",
        "small_zookeeper": "pykraft.fakes.zookeeper.small_cluster",
    }

    def __getattr__(name):
        if name not in _MODULES:
            raise AttributeError(f"module 'pykraft.testing' has no attribute {name!r}")
        from importlib import import_module

        value = globals()[name] = getattr(import_module(_MODULES[name]), name)
        return value

    def __dir__():
        return __all__
