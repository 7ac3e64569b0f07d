"""A simulated broker as a process of its own: `broker_process.py SERVER_PROPERTIES [KEY=VALUE ...]`.

The further arguments are settings that a start script would add.

It keeps nothing on disk, so it fails the cases about what survives a restart: B-FET-15, B-SHD-05 and B-SHD-06.
"""

import signal
import sys
from pathlib import Path
from random import Random

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.uuids import random_uuid

OBEYED = ("broker.heartbeat.interval.ms", "replica.lag.time.max.ms")


def configured(properties: KafkaConfig) -> SimulatedBroker:
    voters = {}
    for voter in properties["controller.quorum.voters"].split(","):
        node_id, _, address = voter.partition("@")
        voters[int(node_id)] = HostPort.parse(address)
    first, *others = map(Path, properties["log.dirs"].split(","))
    broker = SimulatedBroker(
        int(properties["node.id"]),
        read_meta_properties(first).cluster_id,
        next(iter(voters.values())),
        controllers=list(voters.values()),
        port=int(properties["listeners"].rpartition(":")[2]),
    )
    has_sasl = "sasl.enabled.mechanisms" in properties
    prefixes = (*OBEYED, "listener", "sasl.") if has_sasl else OBEYED
    settings = {key: properties[key] for key in properties if key.startswith(prefixes)}
    clients = broker.serve_clients(settings | dict(setting.split("=", 1) for setting in sys.argv[2:]))
    clients.metadata_fetcher.voters = voters
    own, *more = (
        read_meta_properties(each).directory_id or random_uuid(Random(str(each))) for each in (first, *others)
    )
    clients.lifecycle.directory, clients.lifecycle.more_directories = own, dict(zip(more, others, strict=True))
    return broker


async def main() -> None:
    broker = configured(KafkaConfig.read(Path(sys.argv[1])))

    async def shut_down_when_asked() -> None:
        with trio.open_signal_receiver(signal.SIGTERM) as signals:
            async for _ in signals:
                broker.begin_shutdown()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(shut_down_when_asked)
        await broker.serve()
        nursery.cancel_scope.cancel()


trio.run(main)
