"""Runs real Kafka clients with default settings, and records which request fields they send.

`python -m tests.conformance.endpoint.real_clients DIRECTORY` builds the clients in DIRECTORY and renews the recordings.
"""

import os
import re
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from typing import NamedTuple

from pykraft.conformance.endpoint.messages import fields_of, values
from pykraft.core.log.batch import COMPRESSION_MASK, HEADER_SIZE, read_header
from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.protocol.api import api_name
from pykraft.protocol.frame import decode_request_header
from pykraft.testing import cluster
from tests.conformance.endpoint.proxy import Fault, proxied

SOURCES = Path(__file__).with_name("clients")
RECORDING = SOURCES / "recorded.tsv"
CLIENTS = ("librdkafka", "java", "kafka-go")
STEPS = ("list", "produce", "consume", "commit")
JAVA_RELEASE = "4.1.2"
OF_THE_STATE = frozenset(
    {
        "partition",
        "partition_index",
        "index",
        "fetch_offset",
        "committed_offset",
        "generation_id",
        "session_id",
        "generation_id_or_member_epoch",
        "session_epoch",
    }
)
"""Request fields, such as offsets, whose values depend on cluster state.

Recordings of client requests do not distinguish between their positive values.
"""


class Use(NamedTuple):
    """A request field that a client sends, with the kind of value that it holds, such as `null` or `large`."""

    api: str
    version: str
    path: str
    kind: str


def leaves(struct, version, path=""):
    """Yield (dotted path, containing struct, field) for each field of a message, at any depth."""
    for field in fields_of(type(struct), version):
        value = getattr(struct, field.attr)
        yield path + field.attr, struct, field
        if field.struct is not None and value is not None:
            for entry in value if field.is_array else [value]:
                yield from leaves(entry, version, f"{path}{field.attr}.")


def kind_of(field, value):
    if value is None:
        return "null"
    if isinstance(value, int):
        if field.attr in OF_THE_STATE and value > 0:
            return "positive"
        is_time_left = field.attr.endswith("_ms") and 1000 < value < 10**6
        return str(round(value, -3) if is_time_left else value)
    if field.kind == "records" and len(value) > 1 << 16:
        return "large"
    return "some" if (any(value) if field.kind == "uuid" else value) else "empty"


def kind_of_client_id(client_id):
    if not client_id:
        return "null" if client_id is None else "empty"
    return "word" if re.fullmatch(r"[\w-]+", client_id) else "text"


def framing_of(batch):
    """Return a batch's compression type, with the options in the header of the compressed data."""
    data = bytes(batch[HEADER_SIZE:])
    framings = (
        "none",
        f"gzip-{data[3:10].hex()}",
        "snappy-xerial" if data.startswith(b"\x82SNAPPY") else "snappy-raw",
        f"lz4-{data[4:6].hex()}",
        "zstd-sized" if data[4] & 0xE0 else "zstd-stream",
    )
    return framings[read_header(batch).attributes & COMPRESSION_MASK]


def uses(call):
    if call.request is None:
        return set()
    head = api_name(call.key), str(call.version)
    fields = leaves(call.request, call.version)
    batches = [batch for batch in values(call.request, call.version, ["records"]) if batch]
    return {
        Use(*head, "-", "-"),
        Use(*head, "header.client_id", kind_of_client_id(decode_request_header(call.frame)[0].client_id)),
        *(Use(*head, "batch.leader_epoch", str(read_header(batch).leader_epoch)) for batch in batches),
        *(Use(*head, "batch.framing", framing_of(batch)) for batch in batches),
        *(Use(*head, path, kind_of(f, getattr(struct, f.attr))) for path, struct, f in fields),
    }


def recorded():
    """Return the recorded request fields of all clients, as (client name, Use) pairs."""
    return [(client, Use(*use)) for client, *use in map(str.split, RECORDING.read_text().splitlines())]


def command_of(client, directory):
    place = directory / client
    if client == "java":
        libraries = jars.ensure(JAVA_RELEASE)
        path = f"{libraries}{os.pathsep}{jars.compile_sources(JAVA_RELEASE, SOURCES / 'java', libraries)}"
        options = {"class_path": path, "heap_mb": 64, "log_level": "OFF", "log_target": "System.err"}
        return jvm_command(JAVA_RELEASE, place, "Usual", [], **options)
    if client == "kafka-go":
        if not place.exists():
            shutil.copytree(SOURCES / "go", place)
            for words in ("mod init client", "get github.com/segmentio/kafka-go@v0.4.47", "build -mod=mod"):
                subprocess.run(["go", *words.split()], cwd=place, check=True)
        return [place / "client"]
    return [sys.executable, SOURCES / "librdkafka.py"]


def failed_step(command, address, topic, step_timeout_s):
    """Run the client program `command`, and return the first of the STEPS that it fails to finish in time, or None."""
    with subprocess.Popen([*command, address, topic], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        try:
            for step in STEPS:
                timer = threading.Timer(step_timeout_s, process.kill)
                timer.start()
                line = process.stdout.readline()
                timer.cancel()
                if line.decode().strip() != step:
                    return step
        finally:
            process.kill()
    return None


def patient_cluster(brokers=1, **settings):
    return cluster(brokers, release="4.1", broker_session_timeout_ms=600_000, **settings)


def record(client, directory):
    """Run a real client through a proxy, and return the request fields and kinds of value that it sent."""
    used = set()
    with patient_cluster() as c, proxied(c.bootstrap_servers, Fault(lambda call: used.update(uses(call)))) as address:
        c.create_topic("orders", 2)
        subprocess.run([*command_of(client, directory), address, "orders"], check=True, timeout=120)
    return used


if __name__ == "__main__":
    rows = [(client, *use) for client in CLIENTS for use in sorted(record(client, Path(sys.argv[1]).absolute()))]
    RECORDING.write_text("".join("\t".join(row) + "\n" for row in rows))
