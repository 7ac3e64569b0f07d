"""Runs Apache Kafka's system tests with pykraft as their controller, on isolated hosts. It needs root.

Without TEST, it runs the selected tests that have not passed yet, so the same command continues an interrupted run.
Delete .system/results to begin anew. The controllers get the options in PYKRAFT_OPTS.
"""

import argparse
import json
import os
import signal
import sys
from collections import Counter
from dataclasses import replace
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.errors import LabError
from tests.support import results
from tests.support.results import FAILED, PASSED, SKIPPED, Result
from tests.with_kafka.suite import table
from tests.with_kafka.system import installation, runner, selection

RESULTS = runner.WORK / "results"


def main():
    """Run the system tests. Return 1 if a test failed, 2 if the tests cannot run, and 130 after an interrupt."""
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, signal.default_int_handler)
    options = _options()
    try:
        installation.source_version(options.source)
        names = selection.choose(options.tests) or list(selection.rows())
        runner.check_machine()
        with jars.locked(runner.WORK / "lock"):
            outcomes = _run(names, options)
    except LabError as error:
        _progress(f"tools/test system: {error}")
        return 2
    except KeyboardInterrupt:
        _progress("Interrupted. Without TEST, the command continues with the tests that have not passed.")
        return 130
    report = json.dumps([result._asdict() for result in outcomes]) if options.json else _summary(outcomes)
    sys.stdout.write(f"{report}\n")
    return int(any(result.outcome == FAILED for result in outcomes))


def _options():
    parser = argparse.ArgumentParser(
        prog="tools/test system",
        description=__doc__,
        epilog="example: tools/test system ../kafka test_isolated_mode_reconfig",
    )
    option = parser.add_argument
    option("source", type=Path, metavar="KAFKA_SOURCE", help="a git clone of Apache Kafka, at its branch 3.9")
    option(
        "tests",
        nargs="*",
        metavar="TEST",
        help="part of a name in tests/with_kafka/system/selected.txt, or a name like those",
    )
    option("--kafka", action="store_true", help="with Kafka's own controller, as a control")
    option("--keep", action="store_true", help="write the results into tests/with_kafka/system/selected.txt")
    option("--json", action="store_true", help="print the results as JSON")
    options = parser.parse_intermixed_args()
    options.is_experiment = bool(os.environ.get("PYKRAFT_OPTS"))
    if options.is_experiment and (options.kafka or options.keep):
        parser.error("--kafka and --keep do not work with PYKRAFT_OPTS: unset the variable")
    options.controller = "Kafka" if options.kafka else "pykraft"
    return options


def _run(names, options):
    outcomes = {} if options.tests else _settled(names, options)
    if pending := [name for name in names if name not in outcomes]:
        runner.install(options.source.resolve(), pending, _progress)
    for name in pending:
        _progress(f"test {len(outcomes) + 1} of {len(names)}")
        result = outcomes[name] = runner.run(name, options.controller, _progress)
        _progress(f"  {result.outcome} in {result.ended_s - result.begun_s:.0f} s {result.detail}")
        if not options.is_experiment:
            results.append(RESULTS, result)
    if options.keep:
        for result in outcomes.values():
            _keep(result)
    return [outcomes[name] for name in names]


def _settled(names, options):
    """Return results, by name, for the tests that need not run because they are excluded or passed last time.

    Earlier passes are ignored if `options.is_experiment` is set.
    """
    earlier = results.read(RESULTS) if RESULTS.exists() and not options.is_experiment else []
    last = {result.name: result for result in earlier if result.tier == options.controller}
    settled = {name: last[name] for name in names if name in last and last[name].outcome == PASSED}
    if settled:
        _progress(f"{len(settled)} tests passed earlier, perhaps at other commits. To repeat them, delete {RESULTS}")
    for name in names:
        if reason := selection.reason_to_leave_out(name):
            settled[name] = Result(options.controller, name, SKIPPED, 0, 0, reason)
    return settled


def _keep(result):
    row = selection.rows().get(result.name)
    if row is not None and result.outcome != SKIPPED:
        passes = {result.tier.lower(): str(int(result.outcome == PASSED))}
        table.keep(selection.TABLE, replace(row, **passes), selection.HERE)


def _summary(outcomes):
    lines = [f"{result.outcome}: {result.name}\n  {result.detail}" for result in outcomes if result.outcome != PASSED]
    counts = Counter(result.outcome for result in outcomes)
    return "\n".join([*lines, f"{counts[PASSED]} passed, {counts[FAILED]} failed, {counts[SKIPPED]} skipped"])


def _progress(line):
    sys.stderr.write(f"{line}\n")


if __name__ == "__main__":
    sys.exit(main())
