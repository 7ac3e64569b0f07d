"""Writes a broker's data directory as Kafka lays it out."""

from pykraft.log.batch import encode_batch
from pykraft.protocol.uuids import uuid_to_text


def write_replica(data, name, topic_id, batches, epochs):
    """Write the directory `name` of a partition. `epochs` has (leader epoch, start offset) pairs."""
    directory = data / name
    directory.mkdir(parents=True)
    (directory / "partition.metadata").write_text(f"version: 0\ntopic_id: {uuid_to_text(topic_id)}")
    entries = "".join(f"{epoch} {start}\n" for epoch, start in epochs)
    (directory / "leader-epoch-checkpoint").write_text(f"0\n{len(epochs)}\n{entries}")
    (directory / f"{0:020}.log").write_bytes(b"".join(batches))
    return directory


def messages(count, epoch):
    """Return batches of one message each, from offset 0."""
    return [encode_batch([b"x"], base_offset=offset, leader_epoch=epoch, timestamp_ms=0) for offset in range(count)]
