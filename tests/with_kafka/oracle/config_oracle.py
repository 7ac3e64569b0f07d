"""Runs ConfigOracle.java, which reads configuration files with Kafka's own classes."""

import json
import os
import subprocess
from pathlib import Path

from pykraft.lab import jars
from tests.support.jvm import quick_java

SOURCE = Path(__file__).parent / "ConfigOracle.java"
TIMEOUT_S = 300


def read_by_kafka(version, paths, environment=None, keys=()):
    """Return what Kafka's classes read from these properties files. `keys` are the arguments of ConfigOracle.java."""
    done = subprocess.run(
        [*quick_java(), "-cp", jars.ensure(version), str(SOURCE), *keys],
        input="".join(f"{path}\n" for path in paths),
        env=os.environ | (environment or {}),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return [json.loads(line.removeprefix("result ")) for line in done.stdout.split("\n") if line.startswith("result ")]
