"""Encodes and decodes messages with Kafka's generated classes, in one Java process for each list of commands."""

import subprocess
from pathlib import Path
from typing import Final

from tests.support.jvm import quick_java

SOURCE: Final = Path(__file__).parent / "CodecOracle.java"
TIMEOUT_S: Final = 300


def ask(class_path: str, questions: list[str]) -> list[list[str]]:
    """Run commands in CodecOracle.java, and return the fields of each result. That file describes both formats."""
    done = subprocess.run(
        [*quick_java(), "-Xmx512m", "-cp", class_path, str(SOURCE)],
        input="\n".join(questions) + "\n",
        capture_output=True,
        text=True,
        encoding="utf-8",
        timeout=TIMEOUT_S,
        check=False,
    )
    if done.returncode:
        raise AssertionError(f"the oracle ended with {done.returncode}:\n{done.stderr}")
    # Not splitlines: Java's JSON leaves the line separators of Unicode as they are.
    results = [line.split("\t") for line in done.stdout.removesuffix("\n").split("\n")]
    assert len(results) == len(questions)
    return results
