"""Workflows of producers that retry, and of consumers that seek, while records are deleted."""

from typing import Final

from pykraft.conformance.endpoint.allowances import MAX_TIMESTAMP
from pykraft.conformance.endpoint.generator.episodes import RECOVERABLE
from pykraft.conformance.endpoint.generator.workflows.application import (
    EARLIEST,
    LATEST,
    SEQUENCES,
    Application,
    Producer,
)
from pykraft.protocol.api import ApiKey

K = ApiKey
_IN_FLIGHT: Final = 5
_EARLIEST_LOCAL: Final = -4


def retry_the_batches_in_flight(app: Application) -> None:
    producer, other = Producer(app).init(), Producer(app).init()
    sent = [producer.write(size=size) for size in (1, 2, 3, 1)]
    other.write(size=1)
    producer.write(1)
    sent += [producer.write(size=size) for size in (2, 1, 3)]
    for batch in sent[-_IN_FLIGHT:]:
        producer.send(batch)
    last_of_its_epoch = producer.write()
    app.describe_producers()
    producer.epoch += 1
    producer.send(app.batch(producer=(producer.id, producer.epoch, 3)))
    producer.send(producer.write(size=1))
    producer.send(last_of_its_epoch)
    producer.write()
    producer.write(1)
    app.read_committed([0, 1])
    other.init().write()
    app.fetch()


def keep_sequences_through_rejections_and_deletions(app: Application) -> None:
    app.create_topic("small", configs=[{"name": "max.message.bytes", "value": "1000"}])
    producer = Producer(app).init()
    for value_bytes in 0, 1000, 0:
        producer.write(topic="small", value_bytes=value_bytes)
    app.fetch(topic="small")
    producer.write()
    last = producer.write()
    app.call(K.DELETE_RECORDS, offset=3)
    producer.send(last)
    producer.write()
    app.call(K.DELETE_RECORDS, offset=LATEST)
    producer.write(note=RECOVERABLE)
    app.fetch(6)


def wrap_sequence_numbers_around(app: Application) -> None:
    producer = Producer(app).init()
    for index, distance in (0, 4), (1, 3):
        app.produce(index=index)
        producer.sequences[producer.epoch, "plain", index] = SEQUENCES - distance
        producer.write(index, note=RECOVERABLE)
        producer.send(producer.write(index), index=index)
        producer.write(index)
    app.describe_producers()


def seek_by_time(app: Application) -> None:
    def look_up(*times_ms: int) -> None:
        app.list_offsets(*(app.builder.now_ms + time_ms for time_ms in times_ms))
        if not app.builder.is_before_3_8:
            app.list_offsets(MAX_TIMESTAMP, since=7)

    look_up(0)
    app.produce(app.batch([100, 300, 200]))
    app.produce(app.batch([400, 700, 700, 500], codec=app.rng.choice(["gzip", "snappy", "lz4"])))
    for times_ms in [50, 60], [150], [600, 700], [20]:
        app.produce(app.batch(times_ms))
    look_up(50, 100, 101, 200, 300, 301, 500, 700, 701)
    app.call(K.DELETE_RECORDS, offset=2)
    look_up(0, 250)
    app.call(K.DELETE_RECORDS, offset=7)
    look_up(55, 400)


def read_at_the_ends_of_a_shrinking_log(app: Application) -> None:
    app.fetch(1)
    for _ in range(3):
        app.produce(app.batch([0, 1, 2]))
    for offset in -1, 8, 9, 10:
        app.fetch(offset)
    app.fetch(3, last_fetched_epoch=0)
    app.fetch(4, partition_max_bytes=1, max_bytes=1)
    app.fetch(partitions=[{"partition": 1}, {"partition": 2, "fetch_offset": 5}, {"partition_max_bytes": 1}])
    for offset in 4, 2, 10, -2:
        app.call(K.DELETE_RECORDS, offset=offset)
    app.list_offsets(EARLIEST)
    app.list_offsets(_EARLIEST_LOCAL, since=8, note=RECOVERABLE)
    app.fetch(3)
    app.fetch(4)
    app.call(K.DELETE_RECORDS, offset=LATEST)
    app.list_offsets(EARLIEST, LATEST, 0)
    app.call(K.OFFSET_FOR_LEADER_EPOCH, leader_epoch=0)
    app.fetch(8)
    app.fetch(9)
    app.produce()
    app.fetch(9)
