"""The Java processes with Kafka's broker code, which run one command at a time."""

import base64
import json
import subprocess
from contextlib import contextmanager
from pathlib import Path

from pykraft.lab import jars
from tests.support.jvm import quick_java


def encoded(request, version):
    """Return a request encoded as the arguments of the Java programs' command `request`."""
    return {"api": request.API_KEY, "version": version, "body": base64.b64encode(request.encode(version)).decode()}


@contextmanager
def java_program(source_name, release, directory):
    """Start a program of this package on a Kafka release. Yield a function that runs one command for a broker."""
    source, errors = Path(__file__).with_name(source_name), directory / "stderr"
    command = [*quick_java(), "-Xmx384m", "-XX:+ExitOnOutOfMemoryError", "-cp", jars.ensure(release), str(source)]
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
