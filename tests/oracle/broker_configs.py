"""Reads the broker configs of Kafka's releases from their jars. As a program, it writes release_definitions.tsv."""

import subprocess
from collections import defaultdict
from pathlib import Path

from pykraft.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.controller.configs.release_definitions import DIFFERENCES, definition_from_columns
from pykraft.lab import jars
from pykraft.protocol.api import releases


def kafkas_lines(version):
    command = [jars.java(), "-cp", jars.ensure(version), str(Path(__file__).with_name("BrokerConfigs.java"))]
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()


def definitions(lines):
    return {line.partition("\t")[0]: definition_from_columns(*line.split("\t")) for line in lines}


def differences(lines_by_version):
    """Return the text of DIFFERENCES."""
    found = defaultdict(list)
    for version, lines in lines_by_version.items():
        known = definitions(lines)
        changed = [
            line for line, each in zip(lines, known.values(), strict=True) if BROKER_CONFIGS.get(each.name) != each
        ]
        for line in [*changed, *(BROKER_CONFIGS.keys() - known.keys())]:
            found[line.rstrip("\t")].append(jars.release(version))
    return "".join(f"{' '.join(found[line])}\t{line}\n" for line in sorted(found))


if __name__ == "__main__":
    DIFFERENCES.write_text(differences({each: kafkas_lines(each) for each in releases()}), "utf-8")
