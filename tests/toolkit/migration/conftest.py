"""Fixtures that run the migration commands against a simulated migration."""

import json
from contextlib import ExitStack, asynccontextmanager

import pytest

from pykraft import testing
from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.toolkit.migration.progress import status_facts


@pytest.fixture
def migrated(monkeypatch):
    """Yield a function that starts a simulated migration and advances it to a given stage.

    pykraft's CLI commands then connect to the simulated ZooKeeper, whatever their --zookeeper argument is.
    """
    with ExitStack() as stack:

        def start(stage, **options):
            m = stack.enter_context(testing.kafka_migration(simulated=True, topics={"orders": 2}, **options))
            m.advance(stage)

            @asynccontextmanager
            async def connect(*_, **__):
                yield (port := m.zookeeper.connect())
                port.close()

            monkeypatch.setattr(zk_connection, "zookeeper", connect)
            return m

        yield start


@pytest.fixture
def status(capsys, monkeypatch):
    monkeypatch.setattr(status_facts, "WRITE_IN_FLIGHT_S", 0.5)

    def read(m, *options, address=None):
        capsys.readouterr()
        nodes = "--bootstrap-controller", address or m.controller.address, "--zookeeper", "zk"
        main(["migration", "status", *nodes, "--json", *options])
        printed = capsys.readouterr()
        assert printed.out, printed.err
        found = json.loads(printed.out)
        return found | {each["stage"]: each for each in found["stages"]}

    return read
