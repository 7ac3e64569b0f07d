"""The stdout of `pykraft cluster`: how to connect, and then the events."""

from collections.abc import Mapping
from typing import Any, BinaryIO, Final

from pykraft.cli.shared.common import table
from pykraft.common.terminal import one_line
from pykraft.server.events import EVENTS_QUEUED_MAX, EventWriter, LineWriter

_LABELS: Final = {
    "control": "control interface",
    "control_token": "control token",
    "ui": "web page",
    "folder": "data and logs",
}
_HEADINGS: Final = {
    "java": "Java, also in {}:",
    "librdkafka": "librdkafka, confluent-kafka and kcat, also in {}:",
    "kafka-python": "kafka-python; aiokafka takes the ssl_ files as an ssl_context:",
}


class Output:
    """Prints a cluster's events as JSON lines or as text. A slow reader of the output does not block the cluster."""

    def __init__(self, stream: BinaryIO, *, as_json: bool) -> None:
        self._writer = EventWriter(stream) if as_json else LineWriter(stream, "events on stdout", EVENTS_QUEUED_MAX)

    def __call__(self, event: str, **fields: object) -> None:
        if isinstance(self._writer, EventWriter):
            self._writer(event, **fields)
            return
        words = (f"{name}={value}" for name, value in fields.items())
        text = _how_to_connect(fields) if "bootstrap_servers" in fields else one_line(" ".join((event, *words)))
        self._writer.put(f"{text}\n".encode())

    def close(self) -> None:
        """Write the queued lines."""
        self._writer.close()


def _how_to_connect(ready: Mapping[str, Any]) -> str:
    rows = [
        ("bootstrap.servers", ready["bootstrap_servers"]),
        *([("zookeeper.connect", ready["zookeeper"])] if "zookeeper" in ready else []),
        *((f"listener {one_line(name)}", servers) for name, servers in list(ready["listeners"].items())[1:]),
        ("broker ids", ", ".join(str(each["id"]) for each in ready["brokers"])),
        *([("down, as in the log", ", ".join(map(str, ready["down"])))] if ready["down"] else []),
        ("controllers", ready["voters"]),
        ("cluster id", ready["cluster_id"]),
        *([("topics", ", ".join(ready["topics"]))] if ready["topics"] else []),
        *((label, ready[name]) for name, label in _LABELS.items() if name in ready),
    ]
    text = (
        f"The cluster is ready. Ctrl-C ends it{' and discards its records' * ('folder' not in ready)}.\n{table(rows)}"
    )
    for client, settings in ready.get("client_settings", {}).items():
        text += f"\n{_HEADINGS[client].format(ready['client_files'].get(client))}"
        line = "\n  {}={!r}," if client == "kafka-python" else "\n  {}={}"
        text += "".join(line.format(key, value) for key, value in settings.items())
    differences = "".join(f"\n  {one_line(each)}" for each in ready["left_out"])
    return f"{text}\nUnlike the recorded cluster:{differences}" if differences else text
