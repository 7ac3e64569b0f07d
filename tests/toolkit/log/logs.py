"""Builds small metadata logs batch by batch, for the tests of the `pykraft log` commands."""

import json
from pathlib import Path

import pykraft
from pykraft.cli.main import main
from pykraft.core.image.snapshot import snapshot_records
from pykraft.core.log.batch import ControlRecordType, encode_batches, encode_control_batch
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage, Voter
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord

INCIDENT = Path(__file__).parents[2] / "data/incident"
VERSIONS = {BrokerRegistrationChangeRecord: 2, PartitionChangeRecord: 2, RegisterBrokerRecord: 3}
NOON_MS = 1_714_564_800_000
"""2024-05-01T12:00:00Z"""


def topic_id(name):
    return name.encode().ljust(16, b"-")[:16]


def topic(name, *assignment):
    partitions = [
        PartitionRecord(
            partition_id=number,
            topic_id=topic_id(name),
            replicas=ids,
            isr=ids,
            leader=ids[0],
            leader_epoch=0,
            partition_epoch=0,
        )
        for number, ids in enumerate(assignment)
    ]
    return [TopicRecord(name=name, topic_id=topic_id(name)), *partitions]


def change(name, number, **fields):
    return PartitionChangeRecord(partition_id=number, topic_id=topic_id(name), **fields)


def register(key, *, fenced=False, epoch=0, **fields):
    return RegisterBrokerRecord(broker_id=key, broker_epoch=epoch, fenced=fenced, **fields)


def broker(key, epoch=0, **fields):
    return BrokerRegistrationChangeRecord(broker_id=key, broker_epoch=epoch, **fields)


def config(kind, resource, name, value):
    return ConfigRecord(resource_type=kind, resource_name=resource, name=name, value=value)


class Log:
    """Builds a metadata log in a directory, starting with the registrations of some unfenced brokers.

    Timestamps start at `NOON_MS`, and by default advance by one second per batch.
    """

    def __init__(self, path, brokers=(1, 2, 3)):
        path.mkdir(exist_ok=True)
        self.path, self.offset, self.epoch, self.time_ms = path, -1, 1, NOON_MS - 1000
        self.start_offset = 0
        self.add(*map(register, brokers))

    def add(self, *records, after_s=1):
        """Append a batch of records, or of pairs of record and version, and return its last offset."""
        self.time_ms += int(after_s * 1000)
        pairs = (each if isinstance(each, tuple) else (each, VERSIONS.get(type(each), 0)) for each in records)
        values = [encode_record(*each) for each in pairs]
        made = encode_batches(values, base_offset=self.offset + 1, leader_epoch=self.epoch, timestamp_ms=self.time_ms)
        return self._append(made, len(values))

    def elect(self, leader, voters=(100, 101, 102), after_s=1):
        """Begin the next epoch, and return the offset of its first record."""
        self.epoch, self.time_ms = self.epoch + 1, self.time_ms + int(after_s * 1000)
        message = LeaderChangeMessage(0, leader, [*map(Voter, voters)], [*map(Voter, voters)])
        records = [(ControlRecordType.LEADER_CHANGE, message.encode(0))]
        where = {"base_offset": self.offset + 1, "leader_epoch": self.epoch, "timestamp_ms": self.time_ms}
        return self._append([encode_control_batch(records, **where)], 1)

    def compact(self):
        """Replace all records with a snapshot."""
        image = pykraft.open_log(self.path).image()
        for path in [*self.path.iterdir()]:
            path.unlink()
        self.snapshot(image)
        self.roll()

    def snapshot(self, image=None):
        """Write a snapshot at the end of the log, and return its last offset."""
        image, end = image or pykraft.open_log(self.path).image(), OffsetAndEpoch(self.offset + 1, self.epoch)
        writer = CheckpointWriter(self.path, end, last_contained_timestamp_ms=self.time_ms, timestamp_ms=self.time_ms)
        writer.append([encode_record(*each) for each in snapshot_records(image)])
        writer.finish()
        return self.offset

    def roll(self):
        """Begin a new segment, and return its base offset."""
        self.start_offset = self.offset + 1
        return self.start_offset

    def trimmed(self, target, start=1, snapshot=0):
        """Copy the log without the segments that begin before `start`, and the snapshots before `snapshot`."""
        target.mkdir()
        for path in self.path.iterdir():
            if int(path.name[:20]) >= (start if path.suffix == ".log" else snapshot + 1):
                (target / path.name).write_bytes(path.read_bytes())
        return target

    def _append(self, batches, records):
        with (self.path / f"{self.start_offset:020}.log").open("ab") as file:
            file.writelines(batches)
        self.offset += records
        return self.offset

    def idle(self, batches):
        for _ in range(batches):
            self.add(NoOpRecord())


def objects(capsys, *words, code=0):
    """Run a log command with --json and return its objects."""
    assert main(["log", *map(str, words), "--json"]) == code
    return [json.loads(line) for line in capsys.readouterr().out.splitlines()]


UNCHECKED = tuple(f"--unchecked-broker={each}" for each in range(17))
"""Lets `log recover` work from metadata logs alone, for the brokers of all sample logs."""
