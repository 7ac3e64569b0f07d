"""The ZooKeeper of a small cluster, as brokers of 3.x leave it."""

from __future__ import annotations

import json
from typing import Final

from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.port import Create

CLUSTER_ID: Final = "X-9PC9aZTaKjyjLnbX3gmA"
BROKERS: Final = (0, 1)
TOPICS: Final = {"orders": 3, "payments": 2}
"""The partitions of each."""


def small_zookeeper() -> FakeZooKeeper:
    """A ZooKeeper with two brokers and a few topics."""
    znodes: dict[str, str | None] = {
        "/cluster": None,
        "/cluster/id": json.dumps({"version": "1", "id": CLUSTER_ID}),
        "/config": None,
        **{f"/config/{kind}": None for kind in ("topics", "brokers", "clients", "users", "ips", "changes")},
        "/admin": None,
        "/admin/delete_topics": None,
        "/isr_change_notification": None,
        paths.CONTROLLER_EPOCH: "4",
        paths.CONTROLLER: json.dumps({"version": 2, "brokerid": 0, "timestamp": "1", "kraftControllerEpoch": -1}),
        "/brokers": None,
        "/brokers/ids": None,
        **{f"/brokers/ids/{broker}": "{}" for broker in BROKERS},
        "/brokers/topics": None,
    }
    for number, (topic, partitions) in enumerate(TOPICS.items(), 2):
        assignment = {str(partition): list(BROKERS) for partition in range(partitions)}
        topic_id = uuid_to_text(number.to_bytes(16, "big"))
        znodes[paths.topic(topic)] = json.dumps({"version": 3, "topic_id": topic_id, "partitions": assignment})
        znodes[paths.topic_config(topic)] = '{"version":1,"config":{"retention.ms":"3600000"}}'
        znodes[f"{paths.topic(topic)}/partitions"] = None
        for partition in range(partitions):
            znodes[paths.topic_partition(topic, partition)] = None
            znodes[paths.topic_partition_state(topic, partition)] = json.dumps(
                {"version": 1, "leader": 0, "leader_epoch": 1, "controller_epoch": 4, "isr": list(BROKERS)}
            )
    server = FakeZooKeeper()
    server.tree.multi(
        [Create(path, None if text is None else text.encode(), acls=WORLD_ALL) for path, text in znodes.items()], 0, ()
    )
    return server
