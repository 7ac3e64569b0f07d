"""Lists everything that a nightly run can test: pytest's tests, Kafka's test classes, and some long commands."""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import NamedTuple

from tests.support import environments
from tests.support.profile import nightly_environment
from tests.with_kafka.suite import class_paths, table

HOME = Path(__file__).parents[3]
REPEATED = [f"{kind}/kafka-{version}" for kind in ("controllers", "brokers") for version in ("3.9.1", "4.4.0")]
"""The Kafka targets on which the conformance suite is repeated, to check that its results are stable."""
CONFORMANCE_PARTS, CONFORMANCE_RUNS_PER_PART = 10, 2


class Entry(NamedTuple):
    """One test with one parameter set.

    `command` has the Python arguments that run it. If that is empty, `name` is a pytest node id. Entries with the same
    `sequence` share a cluster and may depend on their order, so they only run together.
    """

    tier: str
    name: str
    sequence: str = ""
    command: tuple[str, ...] = ()

    @property
    def function(self):
        """The test's name without the bracketed pytest parameters."""
        return self.name.partition("[")[0]

    @property
    def file(self):
        return self.name.partition("::")[0]


def entries():
    """Return every test and command that a nightly run can execute. Exits with pytest's output if collection fails."""
    return [*collected(nightly_environment(0)), *_commands()]


def selected(entries, words, tier_names):
    """Return the entries whose tier or name matches one of `words`, plus the tests that share a cluster with them."""
    tiers, parts = set(words) & set(tier_names), set(words) - set(tier_names)
    wanted = {
        each.sequence or each.name
        for each in entries
        if not words or each.tier in tiers or any(part in each.name for part in parts)
    }
    return [each for each in entries if (each.sequence or each.name) in wanted]


def collected(variables):
    """Return pytest's tests in the profile that these environment variables choose."""
    with tempfile.NamedTemporaryFile() as listing:
        done = subprocess.run(
            [sys.executable, "-m", "pytest", "-qq", "--collect-only", f"--listing={listing.name}"],
            cwd=HOME,
            env=os.environ | variables,
            capture_output=True,
            text=True,
        )
        if done.returncode:
            sys.exit(f"{done.stdout}{done.stderr}pytest could not collect the tests")
        return [Entry(*each) for each in json.loads(Path(listing.name).read_text())]


def _commands():
    for kind in environments.KINDS:
        yield Entry("dependencies", f"{kind} dependencies", command=("-m", "tests.support.environments", kind))
    for part in range(CONFORMANCE_PARTS):
        for name in REPEATED:
            command = (
                "-m",
                "tools.manual.conformance_matrix",
                "--only",
                name,
                "--repeat",
                str(CONFORMANCE_RUNS_PER_PART),
            )
            yield Entry("conformance", f"published verdicts[{name}-{part}]", command=command)
    tables = {version: ("--version", version) for version in class_paths.JUNIT}
    tables |= {each + table.WITH_BROKERS: ("--version", each, "--cluster") for each in class_paths.WITH_BROKERS}
    for name, options in tables.items():
        for row in table.read(name).values():
            if row.mark != table.JUDGES_BROKERS:
                command = ("-m", "tests.with_kafka.suite", *options, row.name)
                yield Entry("suite", f"Kafka's tests {name}[{row.name}]", command=command)
