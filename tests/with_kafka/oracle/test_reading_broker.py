"""Compares the model of how a broker reads configs from ZooKeeper with Kafka 3.9.1's ZkConfigManager and LogManager.

Both go through a broker's startup in lockstep, on one real ZooKeeper. Between steps, znodes are written and deleted at
random, with or without a change notification. The final values are therefore often stale, but they must be equal in
both.
"""

import json
from contextlib import closing, suppress
from random import Random

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from tests.core.migration.readers.broker import CONFIG_CHANGES, Broker, steps
from tests.core.migration.readers.metadata import Metadata, config_data
from tests.support.profile import seeds
from tests.with_kafka.oracle.copy_oracle import copy_oracle

CHROOT = "/kafka"


class Znodes:
    """Gives the broker model read access to a real ZooKeeper. A missing znode raises KeyError."""

    def __init__(self, address):
        self.client = KazooClient(address + CHROOT)
        self.client.start(60)

    def get(self, path):
        return self._read(self.client.get, path)[0]

    def get_children(self, path):
        return self._read(self.client.get_children, path)

    def _read(self, read, path):
        try:
            return read(path)
        except NoNodeError:
            raise KeyError(path) from None

    def close(self):
        self.client.stop()
        self.client.close()


def finish(thread):
    for _ in steps(thread, lambda _action, names: names[0]):
        pass


class BothBrokers:
    """Starts Kafka's config classes and the broker model in lockstep, while it changes znodes at random."""

    def __init__(self, oracle, znodes, seed):
        self._oracle, self._znodes, self._rng = oracle, znodes, Random(seed)
        self._metadata = Metadata(self._rng, 4)
        self._model = Broker(znodes)
        self._configs, self._values = [], []

    def load(self):
        znodes = {path: data.encode() for path, data in self._metadata.znodes().items() if path.startswith("/config")}
        self._oracle.call("load", CHROOT, znodes=znodes)
        self._configs = [path for path in znodes if b'"config"' in znodes[path] and not path.startswith(CONFIG_CHANGES)]
        self._values = [(path.split("/")[2], "/clients/" in path, znodes[path]) for path in self._configs]

    def start(self, directory):
        step = self._oracle.call("beginStart", CHROOT, directory=str(directory))
        thread = self._model.read_configs()
        action, names = next(thread)
        while step:
            self._disturb()
            assert (step[0], step[1] in names) == (action, True), (
                f"Kafka's step is {step}, the model's {action} {names}"
            )
            action, names = None, ()
            with suppress(StopIteration):
                action, names = thread.send(step[1])
            step = self._oracle.call("step", CHROOT)
        assert action is None, f"the model goes on with {action} {names}"
        for _ in range(10):
            self._disturb()

    def _disturb(self):
        self._follow()
        draw = self._rng.random()
        if draw < 0.3:
            self._write(self._rng.choice(self._configs))
            self._follow()
        elif draw < 0.4 and (name := self._rng.choice(self._metadata.topics)) not in self._model.logs:
            self._oracle.call("createLog", CHROOT, topic=name)
            finish(self._model.create_log(name, b""))

    def _write(self, path):
        rng, client = self._rng, self._znodes.client
        with suppress(NoNodeError):
            client.delete(path, recursive=True)
        if rng.random() < 0.7:
            kind = path.split("/")[2], "/clients/" in path
            similar = [data for *other, data in self._values if tuple(other) == kind]
            client.create(path, rng.choice([*similar, config_data({}).encode()]), makepath=True)
        if rng.random() < 0.6:
            change = json.dumps({"version": 2, "entity_path": path.removeprefix("/config/")})
            client.create(f"{CONFIG_CHANGES}/config_change_", change.encode(), sequence=True)

    def _follow(self):
        self._oracle.call("follow", CHROOT, count=len(self._znodes.get_children(CONFIG_CHANGES)))
        finish(self._model.follow_notifications())

    def facts(self):
        """Return the config values that Kafka's classes and the broker model have applied, each by entity and key."""
        facts = self._oracle.call("endBroker", CHROOT, users=self._metadata.users)
        kafkas = {(tuple(subject), key): text.removesuffix(".0") for subject, key, text in facts}
        models = {
            (("users", subject[1]) if subject[0] == "credentials" else subject, key): text
            for subject, applied in self._model.applied.items()
            for key, text in applied.values.items()
        }
        return kafkas, models


@pytest.fixture(scope="module")
def oracle(tmp_path_factory):
    with copy_oracle(tmp_path_factory.mktemp("zookeeper")) as started:
        yield started


@pytest.mark.parametrize("seed", seeds(5, nightly=60))
def test_the_broker_model_reads_configs_in_kafkas_order_and_ends_with_the_same_values(oracle, seed, tmp_path):
    oracle.call("reset", CHROOT, settings={"password.encoder.secret": "secret"})
    with closing(Znodes(oracle.address)) as znodes:
        both = BothBrokers(oracle, znodes, seed)
        both.load()
        both.start(tmp_path)
        kafkas, models = both.facts()
    assert kafkas
    assert models == kafkas
