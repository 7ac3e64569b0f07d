"""The Java process with the brokers, which runs one command at a time."""

import json
import subprocess
from contextlib import contextmanager
from pathlib import Path

from pykraft.lab import jars
from tests.jvm import quick_java

VERSION = "3.9.1"
SOURCE = Path(__file__).with_name("ZkBrokers.java")


@contextmanager
def kafkas_brokers(directory):
    """Yield a function that runs a command of ZkBrokers.java for a broker, and returns its result."""
    jars.ensure(VERSION)
    errors = directory / "stderr"
    command = [*quick_java(), "-Xmx384m", "-XX:+ExitOnOutOfMemoryError", "-cp", jars.class_path(VERSION), str(SOURCE)]
    with errors.open("wb") as stderr:
        process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True)

    def run(name, broker_id, **arguments):
        process.stdin.write(json.dumps({"do": name, "broker": broker_id, **arguments}) + "\n")
        process.stdin.flush()
        line = process.stdout.readline()
        assert line, errors.read_text()[-3000:]
        return json.loads(line)

    try:
        yield run
    finally:
        process.kill()
        process.communicate()
