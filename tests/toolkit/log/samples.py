"""Sample metadata logs for tests, including logs of five Kafka releases with their kafka-dump-log output."""

import contextlib
import lzma
import random
from pathlib import Path

from pykraft.core.log.batch import encode_batches, encode_control_batch
from pykraft.core.log.batch_walk import UnreadableError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage, Voter
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import random_uuid
from pykraft.toolkit.log.dumps.kafka_dump import KafkaDump
from pykraft.toolkit.log.records.record_text import release_named

DATA = Path(__file__).parents[2] / "data"
CONTROLLER_DATA = DATA / "log/controller-3.9.1"
CONTROLLER_LOG = CONTROLLER_DATA / "__cluster_metadata-0/00000000000000000000.log"
RELEASES = ("3.4.1", "3.6.2", "3.9.1", "4.1.2", "4.4.0")
SEGMENT = "00000000000000000000.log"
TIMESTAMP_MS = 1_795_255_047_007


def kafka_logs() -> list[Path]:
    """Return the directory of each log in tests/data, except pykraft's stored samples. Kafka wrote most of them."""
    found = {path.parent for path in DATA.rglob(SEGMENT) if "stored" not in path.parts}
    return sorted(each.parent if each.name.startswith("__") else each for each in found)


def recorded(release: str) -> list[Path]:
    """Return the paths of the sample segment and checkpoint that a controller of Kafka `release` wrote."""
    directory = DATA / "replay" / release
    return [directory / SEGMENT, *sorted(directory.glob("*.checkpoint"))]


def recorded_text(release: str) -> str:
    """Return the saved output of the release's kafka-dump-log for its sample segment and checkpoint."""
    return lzma.decompress((DATA / "replay" / release / "dump.txt.xz").read_bytes()).decode()


def dump_text(path: Path, release: str, *, skip_record_metadata: bool = False, shown: str | None = None) -> str:
    """Return pykraft's dump of a file, from the `Dumping …` line to the end or the first unreadable part."""
    pieces = [f"Dumping {shown or path.name}\n"]
    with contextlib.suppress(UnreadableError):
        pieces.extend(KafkaDump(path, release_named(release), skip_record_metadata=skip_record_metadata).lines())
    return "".join(pieces)


def leader_change(base_offset: int = 0, node_id: int = 1, epoch: int = 1) -> bytes:
    """The control batch that opens an epoch."""
    message = LeaderChangeMessage(leader_id=node_id, voters=[Voter(voter_id=node_id)])
    return encode_control_batch(
        [(2, message.encode(0))], base_offset=base_offset, leader_epoch=epoch, timestamp_ms=TIMESTAMP_MS
    )


def batches(records: list[tuple[Message, int]], base_offset: int, epoch: int = 1) -> bytes:
    """Encode (record, version) pairs into as few batches as possible."""
    values = [encode_record(message, version) for message, version in records]
    made = encode_batches(values, base_offset=base_offset, leader_epoch=epoch, timestamp_ms=TIMESTAMP_MS)
    return b"".join(made)


def partitions_log(topics: int, partitions: int, *, seed: int = 1) -> tuple[bytes, int]:
    """Return a segment with many topic and partition records, and its end offset."""
    rng = random.Random(seed)
    directories = [random_uuid(rng) for _ in range(5)]
    records: list[tuple[Message, int]] = []
    for topic in range(topics):
        topic_id = random_uuid(rng)
        records.append((TopicRecord(name=f"topic-{topic}-ü", topic_id=topic_id), 0))
        factor = rng.choice((2, 3))
        for partition in range(partitions):
            replicas = rng.sample(range(5), factor)
            isr = replicas if rng.random() < 0.97 else replicas[:1]
            records.append(
                (
                    PartitionRecord(
                        partition_id=partition,
                        topic_id=topic_id,
                        replicas=replicas,
                        isr=isr,
                        leader=isr[0],
                        leader_epoch=rng.randrange(9),
                        partition_epoch=rng.randrange(300),
                        leader_recovery_state=int(rng.random() < 0.01),
                        directories=[directories[one] for one in replicas],
                    ),
                    1,
                )
            )
    return leader_change() + batches(records, 1), len(records) + 1
