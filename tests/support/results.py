"""The results of tests as JSON lines, which the processes of one run append to one file."""

import json
from pathlib import Path
from typing import NamedTuple

PASSED, FAILED, SKIPPED, NIGHTLY_ONLY = "passed", "failed", "skipped", "nightly"


class Result(NamedTuple):
    """The outcome of a test, or of `count` tests of one of Kafka's classes. Times are in seconds since 1970.

    `detail` is the command that repeats a failed test with its error, the reason of a skipped one, or a warning about a
    passed one.
    """

    tier: str
    name: str
    outcome: str
    begun_s: float
    ended_s: float
    detail: str = ""
    count: int = 1


def append(path, result):
    with Path(path).open("a") as file:
        file.write(f"{json.dumps(result)}\n")


def read(path):
    return [Result(*json.loads(line)) for line in Path(path).read_text().splitlines()]
