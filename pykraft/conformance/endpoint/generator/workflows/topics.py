"""Workflows in which topics are changed, or deleted and created again, while clients use them."""

from typing import Final

from pykraft.conformance.endpoint.generator.episodes import DEFAULT_REPLICAS_SINCE, RECOVERABLE
from pykraft.conformance.endpoint.generator.workflows.application import EARLIEST, LATEST, Application, Member, Producer
from pykraft.conformance.endpoint.messages import UNKNOWN_BROKER_ID, UNKNOWN_TOPIC_ID
from pykraft.protocol.api import ApiKey
from pykraft.protocol.uuids import ZERO_UUID

K = ApiKey
_DELETE, _APPEND, _SUBTRACT = 1, 2, 3
_NAME_LENGTH_MAX: Final = 249
_BROKER_ID: Final = 1
"""The id of the reference cluster's broker. Requests to the target get one of its own broker ids instead."""


def recreate_a_topic_with_records(app: Application) -> None:
    old_id = app.topic("plain")["topic_id"]
    for index in 0, 0, 2:
        app.produce(app.batch([500, 900]), index=index)
    if app.offers(K.DELETE_RECORDS):
        app.call(K.DELETE_RECORDS, offset=2)
    app.fetch(2)
    app.delete_topic()
    app.fetch(2)
    app.list_offsets(LATEST)
    app.produce()
    app.create_topic(num_partitions=2)
    app.describe_topic()
    app.list_offsets(EARLIEST, LATEST, app.builder.now_ms)
    app.fetch(4)
    app.produce()
    app.fetch()
    app.fetch(partition=2)
    app.fetch(since=13, topic_id=old_id)
    app.call(K.METADATA, since=12, name=None, topic_id=old_id)
    for key, since in (K.PRODUCE, 13), (K.DELETE_TOPICS, 6):
        if app.offers(key, since):
            app.call(key, since=since, name=None, topic_id=old_id, records=app.batch())
    app.add_partitions(3)
    app.produce(index=2)
    app.read_committed([0, 2])


def recreate_a_topic_under_a_producer(app: Application) -> None:
    producer = Producer(app).init()
    for index in 0, 0, 1, 2:
        producer.write(index)
    unaware = producer.copy()
    app.delete_topic()
    app.create_topic()
    app.describe_producers()
    producer.sequences.clear()
    producer.write(0, size=3)
    app.fetch()
    producer.write(1)  # In the old topic, this batch would be a duplicate.
    app.fetch(partition=1)
    unaware.write(2, note=RECOVERABLE)


def recreate_a_topic_under_a_group(app: Application) -> None:
    app.create_topic("other")
    app.keep_group("other")
    without_members = f"{app.prefix}idle"
    for topic in "other", "plain":
        app.commit(5, topic=topic, group_id=without_members)
    member = Member(app)
    if app.offers(K.JOIN_GROUP):
        member.join_alone()
    member.commit(7)
    app.delete_topic()
    app.fetch_all_offsets()
    member.commit(8)
    app.create_topic()
    app.fetch_offsets()
    app.fetch_offsets(group_id=without_members)
    member.commit(1, partition_index=1)
    app.fetch_all_offsets()


def add_partitions_under_a_group(app: Application) -> None:
    app.keep_group()
    member = Member(app)
    member.join_alone()
    app.produce()
    member.commit(2)
    member.commit(1, partition_index=4)
    app.add_partitions(5)
    app.describe_topic()
    member.heartbeat()
    member.join_alone()
    app.fetch_offsets(partition_indexes=[0, 3, 4])
    app.produce(index=4)
    app.read_committed([0, 3, 4])
    member.commit(2, partition_index=4)
    app.fetch_all_offsets()


def change_configs_under_a_producer(app: Application) -> None:
    app.produce(app.batch(value_bytes=1000))
    app.alter_configs({"max.message.bytes": "1000"})
    app.produce(partition_data=[{"records": app.batch(value_bytes=1000)}, {"index": 1}])
    app.produce(app.batch(value_bytes=1000, codec="gzip"))
    app.alter_configs({"max.message.bytes": None}, config_operation=_DELETE)
    app.produce(app.batch(value_bytes=1000))
    app.alter_configs({"message.timestamp.type": "LogAppendTime", "max.message.bytes": "1000"})
    app.produce()
    app.read_committed([0, 1])
    app.delete_topic()
    app.create_topic()
    app.describe_configs()
    app.produce(app.batch(value_bytes=1000))


def change_configs_in_every_way(app: Application) -> None:
    app.alter_configs({"cleanup.policy": "delete", "delete.retention.ms": "5"})
    for operation, policy in (_APPEND, "compact"), (_APPEND, "compact"), (_SUBTRACT, "delete"), (_SUBTRACT, "delete"):
        app.alter_configs({"cleanup.policy": policy}, config_operation=operation)
    app.alter_configs({"delete.retention.ms": "6"}, validate_only=True)
    app.alter_configs({"max.message.bytes": "4000"}, K.ALTER_CONFIGS)
    app.alter_configs({"cleanup.policy": "compact"}, config_operation=_APPEND)
    app.alter_configs({"max.message.bytes": "5000", "delete.retention.ms": "-5"})
    app.alter_configs({"max.message.bytes": "1"}, config_operation=_APPEND)
    app.alter_configs({"max.message.bytes": None})
    app.alter_configs({}, K.ALTER_CONFIGS)


def assign_replicas_by_hand(app: Application) -> None:
    def create(topic: str, replicas: dict[int, list[int]], num_partitions: int = -1) -> None:
        assignments = [{"partition_index": index, "broker_ids": ids} for index, ids in replicas.items()]
        app.create_topic(
            topic, note=RECOVERABLE, num_partitions=num_partitions, replication_factor=-1, assignments=assignments
        )

    create("manual", {0: [_BROKER_ID], 1: [_BROKER_ID]})
    app.describe_topic("manual")
    for total, broker_id in (3, _BROKER_ID), (5, _BROKER_ID), (4, UNKNOWN_BROKER_ID):
        app.add_partitions(total, topic="manual", note=RECOVERABLE, assignments=[{"broker_ids": [broker_id]}])
    app.describe_topic("manual")
    create("nowhere", {0: [UNKNOWN_BROKER_ID]})
    create("twice", {0: [_BROKER_ID, _BROKER_ID]})
    create("gap", {0: [_BROKER_ID], 2: [_BROKER_ID]})
    create("counted", {0: [_BROKER_ID]}, num_partitions=1)


def name_and_list_topics(app: Application) -> None:
    app.create_topic("a.b")
    app.describe_topic("a.b")
    for topic_id in app.topic("plain")["topic_id"], UNKNOWN_TOPIC_ID:
        app.call(K.METADATA, since=12, name=None, topic_id=topic_id)
    if app.offers(K.DESCRIBE_TOPIC_PARTITIONS):
        topics = [{"name": app.prefix + name} for name in ("plain", "a.b")]
        for name, index, limit in ("a.b", 1, 1), ("a.b", 1, 2), ("a.b", 2, 3), ("plain", 1, 2):
            cursor = {"topic_name": app.prefix + name, "partition_index": index}
            app.send_fields(K.DESCRIBE_TOPIC_PARTITIONS, topics=topics, response_partition_limit=limit, cursor=cursor)
    app.call(K.METADATA, since=4, topic="no name!", topic_id=ZERO_UUID)
    app.create_topic(validate_only=True)
    app.create_topic("a_b")
    app.create_topic("x" * (_NAME_LENGTH_MAX + 1 - len(app.prefix)))
    app.create_topic(topics=[app.topic(name) for name in ("twice", "twice", "once")])
    app.describe_topic("twice")
    app.add_partitions(3)
    app.delete_topic("a.b")
    app.call(K.METADATA, since=1, topics=None)
    if app.offers(K.CREATE_TOPICS, DEFAULT_REPLICAS_SINCE):
        app.create_topic("default", num_partitions=-1)
