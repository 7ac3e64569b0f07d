"""Saves a trimmed metadata log, and a text dump of records that are too new for Kafka 3.9."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

from tools.public_api.samples import CLUSTER_ID, TIMEOUT_S, run

CORDONED: Final = b"c" * 16


def store_trimmed_log() -> None:
    """Save a log that begins after the creation of `orders`, and has an unclean election before its only snapshot."""
    from pykraft import open_log
    from pykraft.common.polling import poll
    from pykraft.testing import controller, simulated_brokers

    root = Path("trimmed")
    settings: dict[str, Any] = {"cluster_id": CLUSTER_ID, "metadata_log_max_record_bytes_between_snapshots": 1}
    with controller(data_directory=root, **settings) as c, simulated_brokers(c, 2):
        c.create_topic("orders", assignments=[[2, 3]], configs={"retention.ms": 1})
        c.fence(2, hold=True)
        c.fence(3, hold=True)
        c.unfence(2)
        c.wait(lambda image: not image.brokers[2].fenced, TIMEOUT_S)
        start = c.read(lambda image: image.offset) + 1
        c.elect_leader("orders", 0, unclean=True)
        for value in 2, 3:
            c.alter_configs({"retention.ms": value}, topic="orders")
        end = c.read(lambda image: image.offset)
        assert poll(lambda: any(int(each.name[:20]) > end for each in root.glob("*/*.checkpoint")), TIMEOUT_S)
    for checkpoint in sorted(root.glob("*/*.checkpoint"))[:-1]:
        checkpoint.unlink()
    (segment,) = root.glob("*/*.log")
    position = open_log(root).reader.place_of(start).position
    segment.with_name(f"{start:020}.log").write_bytes(segment.read_bytes()[position:])
    segment.unlink()


def store_dump_of_new_records() -> None:
    """Save what `log dump` prints by default for a registration of version 4, cordoned directories and ClearElr."""
    from pykraft.log.batch import encode_batch
    from pykraft.protocol.record_frame import encode_record
    from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
    from pykraft.protocol.records.clear_elr_record import ClearElrRecord
    from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord

    registration = RegisterBrokerRecord(7, end_points=[BrokerEndpoint("PLAINTEXT", "broker")], log_dirs=[CORDONED])
    values = [
        encode_record(registration, 4),
        encode_record(BrokerRegistrationChangeRecord(7, cordoned_log_dirs=[CORDONED]), 3),
        encode_record(ClearElrRecord(), 0),
    ]
    with TemporaryDirectory() as name:
        segment = Path(name, f"{0:020}.log")
        segment.write_bytes(encode_batch(values, base_offset=0, leader_epoch=1, timestamp_ms=1))
        Path("dump-new-records.txt").write_text(run("log", "dump", segment).output.replace(name, "."))
