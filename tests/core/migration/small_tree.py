"""A small ZooKeeper tree to migrate, and records that change it."""

import json

from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper

from .migrating_controller import make

OLD, GROWN, NEW, AGAIN = (bytes(15) + bytes([n]) for n in (1, 2, 3, 4))


def zookeeper() -> FakeZooKeeper:
    """Return a fake ZooKeeper with two topics, a partition without a state znode, configs and a pending deletion."""
    server = FakeZooKeeper(now_ms=lambda: 1)
    make(
        server,
        {
            "/brokers/ids/0": "{}",
            "/brokers/ids/1": "{}",
            paths.CONTROLLER_EPOCH: "4",
            paths.CONTROLLER: '{"version":2,"brokerid":0,"timestamp":"1","kraftControllerEpoch":-1}',
            paths.topic("old"): assignment(OLD, 1),
            paths.topic_partition("old", 0): None,
            paths.topic_partition_state("old", 0): state(),
            paths.topic_config("old"): '{"config":{"a":"1"}}',
            paths.topic("grown"): assignment(GROWN, 2),
            paths.topic_partition_state("grown", 0): state(),
            paths.topic("leaving"): assignment(bytes(15) + b"\x09", 1),
            paths.delete_topic("leaving"): None,
            "/config/brokers/0": '{"config":{"log.cleaner.threads":"2"}}',
            "/config/users/u": '{"config":{"producer_byte_rate":"10"}}',
        },
    )
    return server


def assignment(topic_id: bytes, partitions: int) -> str:
    return json.dumps(
        {
            "version": 3,
            "topic_id": uuid_to_text(topic_id),
            "partitions": {str(number): [0, 1] for number in range(partitions)},
        }
    )


def state() -> str:
    return '{"version":1,"leader":0,"leader_epoch":1,"controller_epoch":4,"isr":[0,1]}'


def partition(topic: bytes, number: int) -> PartitionRecord:
    return PartitionRecord(
        topic_id=topic, partition_id=number, replicas=[1, 0], isr=[1, 0], leader=1, leader_epoch=0, partition_epoch=0
    )
