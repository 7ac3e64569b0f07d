"""Lists the public members of the objects that tests get from a controller, such as fault rules and requests."""

from __future__ import annotations

import hashlib
from typing import Any, Final

import trio

from tools.public_api import Listing
from tools.public_api.members import members
from tools.public_api.samples import RECORDED_LOG

NODE: Final = ("address", "cluster_id", "finalized_features", "leader_id", "log", "migration", "services", "writer")
"""The public members of the `Node` that `serve_controller()` returns. Its other members are internal."""


def listing() -> Listing:
    from pykraft import testing

    found: Listing = trio.run(_node)
    if not hasattr(testing, "simulated_brokers"):
        return found
    with testing.controller() as c, testing.simulated_brokers(c, 1):
        returned = {
            "Controller.on()": c.on("Vote", error="NOT_CONTROLLER", optional=True),
            "Controller.on_zookeeper()": c.on_zookeeper("multi", error="BadVersion", optional=True),
            "Controller.on_disk()": c.on_disk("fsync", path="none", error="EIO", optional=True),
            "Controller.crash()": c.crash("reply", api="Vote", optional=True),
            "Controller.wait_request()": c.wait_request("BrokerRegistration"),
            "Controller.journal": c.journal,
            "Controller.migration": c.migration,
            "Controller.rules": c.rules,
            "AsyncController.on()": testing.AsyncController(c).on("Vote", drop=True, optional=True),
        }
        for name, value in returned.items():
            found |= members(name, value)
    found.pop("Controller.rules.put_first", None)  # Only pykraft's other packages call it.
    return found | _image() | _example_log()


async def _node() -> Listing:
    from pykraft.testing import serve_controller

    async with trio.open_nursery() as nursery:
        node = await serve_controller(nursery)
        found = _present("serve_controller()", node, *NODE)
        nursery.cancel_scope.cancel()
    return found


def _image() -> Listing:
    from pykraft import open_log

    image = open_log(RECORDED_LOG).image()
    topic = next(iter(image.topics_by_name.values()))
    partition = ("replicas", "isr", "leader", "leader_epoch", "partition_epoch")
    return (
        _present("MetadataImage.brokers[]", image.brokers[0], "id", "epoch", "listeners", "rack", "fenced")
        | _present("MetadataImage.topics_by_name[]", topic, "name", "id", "partitions")
        | _present("MetadataImage.topics_by_name[].partitions[]", topic.partitions[0], *partition)
    )


def _example_log() -> Listing:
    """Return an API listing entry with a hash of EXAMPLE_LOG's records, or no entry if the release lacks that log.

    The records count as public API, because users' tests depend on the log's topics and offsets.
    """
    from pykraft import open_log, testing

    if not hasattr(testing, "EXAMPLE_LOG"):
        return {}
    records = [(record.offset, record.message.encode(record.version)) for record in open_log(testing.EXAMPLE_LOG)]
    return {"EXAMPLE_LOG records": f"= {hashlib.sha256(repr(records).encode()).hexdigest()}"}


def _present(name: str, value: Any, *attributes: str) -> Listing:
    return {f"{name}.{each}": "" for each in attributes if hasattr(value, each)}
