"""Writes a broker's data directory as Kafka lays it out."""

from itertools import accumulate

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.snapshot import snapshot_records
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.uuids import uuid_to_text

FUTURE = f".{'0f' * 16}-future"
STRAY = f".{'5a' * 16}-stray"


def write_replica(data, name, topic_id, batches, epochs):
    """Create the partition directory `data / name` with one segment of `batches`, and return its path.

    `epochs` has (leader epoch, start offset) pairs.
    """
    directory = data / name
    directory.mkdir(parents=True)
    (directory / "partition.metadata").write_text(f"version: 0\ntopic_id: {uuid_to_text(topic_id)}")
    write_epochs(directory, epochs)
    write_segment(directory, 0, batches)
    return directory


def write_epochs(directory, epochs):
    entries = "".join(f"{epoch} {start}\n" for epoch, start in epochs)
    (directory / "leader-epoch-checkpoint").write_text(f"0\n{len(epochs)}\n{entries}")


def messages(count, epoch):
    """Return batches of one message each, from offset 0."""
    return [encode_batch([b"x"], base_offset=offset, leader_epoch=epoch, timestamp_ms=0) for offset in range(count)]


def write_segment(directory, base_offset, batches):
    """Write a segment, and an index entry for each batch after the first, assuming one offset per batch."""
    (directory / f"{base_offset:020}.log").write_bytes(b"".join(batches))
    positions = enumerate([*accumulate(map(len, batches))][:-1], 1)
    entries = b"".join(number.to_bytes(4) + position.to_bytes(4) for number, position in positions)
    (directory / f"{base_offset:020}.index").write_bytes(entries)


def write_offsets(path, offsets):
    """Write a checkpoint file with an offset for each (topic, partition)."""
    lines = [f"{topic} {number} {offset}\n" for (topic, number), offset in offsets.items()]
    path.write_text(f"0\n{len(lines)}\n{''.join(lines)}")


def write_metadata(directory, records, start):
    """Write a metadata log, in which a snapshot has replaced the records before the offset `start`."""
    directory.mkdir()
    if start:
        image = MetadataImage()
        for offset, each in enumerate(records[:start]):
            image.apply(each.message, offset, 1)
        writer = CheckpointWriter(directory, OffsetAndEpoch(start, 1), last_contained_timestamp_ms=0, timestamp_ms=0)
        writer.append([encode_record(*each) for each in snapshot_records(image)])
        writer.finish()
    with (directory / f"{start:020}.log").open("wb") as file:
        for offset, each in enumerate(records[start:], start):
            file.write(encode_batch([encode_record(*each)], base_offset=offset, leader_epoch=1, timestamp_ms=0))
