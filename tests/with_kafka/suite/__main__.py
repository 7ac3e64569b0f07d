"""`tools/test suite`: Kafka's own integration tests with pykraft as their controller or their cluster."""

import argparse
import shlex
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from pathlib import Path

import trio

from pykraft.lab import jars
from pykraft.lab.errors import LabError
from tests.support import results
from tests.support.results import FAILED, PASSED, Result
from tests.with_kafka.suite import class_paths, table
from tests.with_kafka.suite.runner import CAUGHT_DEFECT, Outcome, Setup, run_classes
from tests.with_kafka.suite.table import Row


def main() -> int:
    """Run the selected Java test classes. Return 1 if a test has failed, and 2 if none can run."""
    # Else the JVMs and their controllers would outlive this process; a shell lets its background jobs ignore SIGINT.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    options = _options()
    rows = table.read(options.table_name)
    rows = {name: rows.get(name, Row(name)) for name in options.classes or rows if _is_wanted(name, rows, options)}
    _print(f"{'tests of Kafka ' + options.version:<88} {'tests':>5} {'Kafka':>5} {'pykraft':>7}  left out      s")
    if options.table:
        _print("\n".join(map(str, [*rows.values(), table.total(rows.values())])))
        return 0
    try:
        of_pykraft = class_paths.pykrafts_brokers if options.cluster else class_paths.pykraft
        setup = Setup((class_paths.kafka if options.kafka else of_pykraft)(options.version), options.cluster)
    except LabError as error:
        sys.stderr.write(f"tests.with_kafka.suite: {error}\n")
        return 2
    begun = time.time()
    directory = Path(tempfile.mkdtemp(prefix="pykraft-suite-"))
    outcomes = trio.run(_run, rows, setup, directory, options)
    failed = sum(len(each.failed) for each in outcomes.values())
    passed = sum(each.passed for each in outcomes.values())
    summary = f"{passed} of {passed + failed} tests passed in {time.time() - begun:.0f} s"
    # List the problems again, because CI may keep only the end of the output.
    if problems := [line for name, outcome in outcomes.items() for line in _problems(name, outcome)]:
        summary = "\n".join([f"logs in {directory}", *problems, f"        {summary}"])
    else:
        shutil.rmtree(directory, ignore_errors=True)
    _print(f"suite   {summary}")
    return 1 if failed else 0


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="tools/test suite",
        description=__doc__,
        epilog="example: tools/test suite --version 4.1.2 kafka.server.CreateTopicsRequestTest",
    )
    option = parser.add_argument
    option("classes", nargs="*", metavar="CLASS", help="or CLASS#METHOD(PARAMETER TYPES) (default: those for CI)")
    option("--all", action="store_true", help="every class that judges the controller: takes hours")
    option("--brokers", action="store_true", help="those that judge brokers and clients, which takes hours")
    option(
        "--cluster", action="store_true", help="with pykraft's brokers too: the classes in classes/VERSION-brokers.txt"
    )
    option("--version", choices=class_paths.JUNIT, default=jars.DEFAULT_VERSION, help="of Kafka (default: %(default)s)")
    option("--kafka", action="store_true", help="with Kafka's own controller, to compare")
    option("--jobs", type=int, default=2, metavar="N", help="JVMs that run at a time (default: %(default)s)")
    option(
        "--together",
        type=int,
        default=3,
        metavar="N",
        help="classes that share a JVM (default: %(default)s)",
    )
    option("--keep", action="store_true", help="write the numbers into tests/with_kafka/suite/classes/VERSION.txt")
    option("--table", action="store_true", help="run nothing: print the numbers that were kept")
    option("--record", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.cluster and options.version not in class_paths.WITH_BROKERS:
        parser.error(f"--cluster needs --version {' or '.join(class_paths.WITH_BROKERS)}")
    options.table_name = options.version + table.WITH_BROKERS * options.cluster
    return options


def _is_wanted(name: str, rows: Mapping[str, Row], options: argparse.Namespace) -> bool:
    if options.classes:
        return True
    if rows[name].mark == table.JUDGES_BROKERS:
        return bool(options.brokers)
    return options.all or (rows[name].mark == table.IN_CI and not options.brokers)


async def _run(
    rows: Mapping[str, Row], setup: Setup, directory: Path, options: argparse.Namespace
) -> dict[str, Outcome]:
    """Run Java test classes in `--jobs` parallel JVMs, and print each class's results when its JVM exits."""
    outcomes: dict[str, Outcome] = {}
    left = list(rows)
    todo = iter([left[start : start + options.together] for start in range(0, len(left), options.together)])

    async def work() -> None:
        for names in todo:
            for name, outcome in (await run_classes(setup, names, directory / names[0])).items():
                outcomes[name] = outcome
                _report(rows[name], outcome, options)
                if options.record:
                    _record(name, outcome, options)

    async with trio.open_nursery() as nursery:
        for _ in range(options.jobs):
            nursery.start_soon(work)
    return outcomes


def _report(row: Row, outcome: Outcome, options: argparse.Namespace) -> None:
    row = row.after(outcome, with_kafka=options.kafka)
    _print(f"{row}  {len(outcome.left_out):>8} {outcome.duration_s:>6.0f}")
    for line in _problems(row.name, outcome):
        _print(line)
    if options.keep and CAUGHT_DEFECT not in outcome.failed:
        table.keep(options.table_name, row)


def _problems(name: str, outcome: Outcome) -> Iterator[str]:
    for word, tests in (("FAILED", outcome.failed), ("FLAKY, passed the second time:", outcome.flaky)):
        for test, message in tests.items():
            yield f"  {word} {name.partition('#')[0]}.{test}: {message.splitlines()[0] if message else ''}"


def _record(name: str, outcome: Outcome, options: argparse.Namespace) -> None:
    """Append a Java test class's results to the file that `tools/test` summarizes at its end."""
    times = time.time() - outcome.duration_s, time.time()
    flags = ["--cluster"] * options.cluster + ["--kafka"] * options.kafka
    command = shlex.join(["tools/test", "suite", "--version", options.version, *flags, name])
    flaky = "\n".join(f"FLAKY, passed the second time: {name}.{test}" for test in outcome.flaky)
    results.append(options.record, Result("suite", name, PASSED, *times, flaky, outcome.passed))
    for test in outcome.failed:
        results.append(options.record, Result("suite", f"{name}.{test}", FAILED, *times, command))


def _print(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
