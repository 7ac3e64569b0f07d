"""Starts CopyOracle.java: a real ZooKeeper in one JVM with the classes of Kafka 3.9.1 that read and write it."""

import base64
import json
import os
import subprocess
from contextlib import contextmanager
from pathlib import Path

from pykraft.lab import jars
from pykraft.protocol.record_frame import decode_record
from tests.support.jvm import quick_java

TICK_MS = 2_000


class CopyOracle:
    def __init__(self, process):
        self._process = process
        self.address = f"127.0.0.1:{self._result()}"

    def _result(self):
        return json.loads(next(line for line in self._process.stdout if line.startswith("result "))[len("result ") :])

    def call(self, method, chroot, **arguments):
        """Call a method of the Java class `Cluster` for the cluster at a chroot."""
        request = {"call": method, "at": chroot, **arguments}
        self._process.stdin.write(json.dumps(request, default=lambda data: base64.b64encode(data).decode()) + "\n")
        self._process.stdin.flush()
        return self._result()

    def copy(self, chroot, **znode):
        """Read ZooKeeper as Kafka's migration does, and return the records and any failure.

        With `path` and `data`, that znode is changed for this read.
        """
        result = self.call("copyWith" if znode else "copy", chroot, **znode)
        return [decode_record(base64.b64decode(record)) for record in result["records"]], result["failure"]


@contextmanager
def copy_oracle(directory):
    command = [
        *quick_java(),
        "-Dzookeeper.forceSync=no",
        f"-Djdk.net.hosts.file={os.devnull}",
        "-cp",
        jars.ensure("3.9.1"),
        str(Path(__file__).with_name("CopyOracle.java")),
        str(directory),
        str(TICK_MS),
    ]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield CopyOracle(process)
        finally:
            process.kill()
