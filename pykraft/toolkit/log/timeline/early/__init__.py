"""Reads the early records of a trimmed log: those that precede its oldest snapshot.

Kafka deletes whole segments, and above metadata.max.retention.bytes all snapshots but the newest. A large cluster is
therefore left with days of records, and no image to apply them to. These records are streamed twice. `rewind` first
derives a PartialImage of the cluster before them, and `stretches` then replays them on that image as any others.
"""
