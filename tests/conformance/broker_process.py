"""A simulated broker as a process of its own: `broker_process.py SERVER_PROPERTIES`."""

from __future__ import annotations

import signal
import sys
from pathlib import Path

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.config.kafka_config import KafkaConfig
from pykraft.log.meta_properties import read_meta_properties


async def main() -> None:
    properties = KafkaConfig.read(Path(sys.argv[1]))
    host, _, port = properties["controller.quorum.voters"].partition("@")[2].rpartition(":")
    directory = read_meta_properties(Path(properties["log.dirs"]))
    assert directory is not None
    assert directory.cluster_id is not None
    broker = SimulatedBroker(
        int(properties["node.id"]),
        directory.cluster_id,
        (host, int(port)),
        port=int(properties["listeners"].rpartition(":")[2]),
    )
    broker.serve_clients()

    async def shut_down_when_asked() -> None:
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async for _ in signals:
                broker.begin_shutdown()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(shut_down_when_asked)
        await broker.serve()
        nursery.cancel_scope.cancel()


trio.run(main)
