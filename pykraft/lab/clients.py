"""A producer and a consumer that keep working while the cluster changes, and account for every message."""

import json
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from importlib.util import find_spec
from pathlib import Path
from typing import Any, Self

from pykraft.lab import jars
from pykraft.lab.jvm import client_command
from pykraft.lab.process import Json, JsonProcess

DRAIN_TIMEOUT_S = 400.0


@dataclass(frozen=True, slots=True)
class Accounts:
    """The message counts and the longest latencies of a producer and consumer workload.

    `lost` messages were acknowledged but not received, `duplicated` ones were received twice, and `out_of_order` ones
    arrived after a later message of their partition. `failed` counts the messages on which the producer gave up without
    an acknowledgement. `longest_stall_ms` is the longest wait for an acknowledgement, and `longest_receive_ms` is the
    longest time from send to receipt.

    `drained` is true if the whole topic was read before the deadline. Otherwise `lost` is unreliable. `may_repeat` is
    true if the producer itself occasionally writes a message twice.
    """

    sent: int
    acked: int
    received: int
    failed: int
    lost: int
    duplicated: int
    out_of_order: int
    longest_stall_ms: int
    longest_receive_ms: int
    drained: bool
    errors: tuple[str, ...] = ()
    may_repeat: bool = False

    @classmethod
    def from_report(cls, report: Mapping[str, Any]) -> Self:
        """Build the counts from the workload's `report` line."""
        fields = {key: value for key, value in report.items() if key not in {"event", "errors"}}
        return cls(**fields, errors=tuple(report["errors"]))

    @property
    def is_whole(self) -> bool:
        """Whether every message was acknowledged and received in order, without duplicates unless
        `may_repeat` is set.
        """
        duplicated = self.duplicated and not self.may_repeat
        return self.drained and not (
            self.failed or self.lost or duplicated or self.out_of_order or self.acked != self.sent
        )


def has_librdkafka() -> bool:
    """Return whether confluent-kafka is installed, which the librdkafka workload needs."""
    return find_spec("confluent_kafka") is not None


class Workload:
    """An idempotent acks=all producer and a single-member consumer group, in one process.

    The clients are Kafka's Java clients, or with `librdkafka` those of the package confluent-kafka.
    """

    def __init__(
        self,
        folder: Path,
        bootstrap: str,
        topic: str,
        partitions: int,
        *,
        rate: int = 200,
        group: str = "lab-workload",
        version: str = jars.DEFAULT_VERSION,
        config: Mapping[str, str] | None = None,
        librdkafka: bool = False,
    ) -> None:
        """Prepare the client process.

        `rate` is in messages per second over all partitions of `topic`, which must exist.
        """
        settings = {
            "bootstrap": bootstrap,
            "topic": topic,
            "partitions": partitions,
            "rate": rate,
            "group": group,
            "configs": dict(config or {}),
        }
        name = "librdkafka" if librdkafka else "workload"
        if librdkafka:
            command = [sys.executable, "-m", "pykraft.lab.librdkafka", json.dumps(settings)]
        else:
            command = client_command(version, folder / name, "Workload", settings)
        self.process = JsonProcess(name, command, folder / name)

    def start(self, timeout_s: float = 60.0) -> Self:
        """Start and wait until messages are acknowledged and received. Raises LabError."""
        self.process.start()
        self.process.wait_event(
            lambda event: event["acked"] > 0 and event["received"] > 0, "sent and received anything", timeout_s
        )
        return self

    @property
    def progress(self) -> Json:
        """The latest message counts; empty until the first are reported."""
        return self.process.events[-1] if self.process.events else {}

    def wait_flowing(self, timeout_s: float = 60.0) -> None:
        """Wait until another 100 messages have been acknowledged and received. Raises LabError on timeout."""
        now, since = self.progress, len(self.process.events)
        self.process.wait_event(
            lambda event: event["acked"] >= now["acked"] + 100 and event["received"] >= now["received"] + 100,
            "acknowledged and received 100 more messages",
            timeout_s,
            since=since,
        )

    def finish(self) -> Accounts:
        """Stop producing, wait for all acknowledgements, consume the rest, and return the counts. Raises LabError."""
        self.process.send({"op": "stop"})
        report = self.process.wait_event(lambda event: event["event"] == "report", "read everything", DRAIN_TIMEOUT_S)
        self.process.stop()
        return Accounts.from_report(report)

    def close(self) -> None:
        """Kill the clients without a final count."""
        if self.process.running:
            self.process.kill()
