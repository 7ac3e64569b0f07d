"""Reads the configs of Kafka's releases from their jars. As a program, it writes release_definitions.tsv."""

import subprocess
from collections import defaultdict
from pathlib import Path

from pykraft.core.controller.configs.release_definitions import TABLE
from pykraft.lab import jars
from pykraft.protocol.api import releases
from tests.support.jvm import quick_java


def kafkas_lines(version):
    command = [*quick_java(), "-cp", jars.ensure(version), str(Path(__file__).with_name("BrokerConfigs.java"))]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()


def table(lines_by_version):
    """Return the text of release_definitions.tsv: each config definition with the releases that have it."""
    found = defaultdict(list)
    for version, lines in lines_by_version.items():
        for line in lines:
            found[line].append(jars.release(version))
    return "".join(f"{line}\t{' '.join(found[line])}\n" for line in sorted(found))


if __name__ == "__main__":
    TABLE.write_text(table({each: kafkas_lines(each) for each in releases()}), "utf-8")
