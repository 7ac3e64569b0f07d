"""Tests the controllers and brokers of Kafka's releases, and pykraft, and writes the results to docs/conformance/.

Kafka's reports go into the package, pykraft/conformance/reference/, where `conformance matrix --against` finds them.
Each target is started on its own. Reports are kept in `.conformance/` under a digest of the code that they depend on,
so an interrupted run resumes, and a run after a code change starts over. Brokers are tested in several parts of a
minute or two each.
"""

import argparse
import gzip
import hashlib
import os
import re
import shlex
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

import msgspec
import trio

from pykraft.conformance import reference
from pykraft.conformance.abilities import abilities
from pykraft.conformance.case import Option
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.causes import causes
from pykraft.conformance.controller.migration.znodes import Znodes
from pykraft.conformance.matrix import LEGEND, Matrix
from pykraft.conformance.report import Report, load, summary
from pykraft.core.controller.releases import Release
from pykraft.lab import jars
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.lab.jvm import jvm_command
from pykraft.lab.prepare import prepare
from pykraft.zookeeper import paths
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper

ROOT: Final = Path(__file__).parents[2]
REPORTS: Final = ROOT / ".conformance"
PUBLISHED: Final = ROOT / "docs" / "conformance"
NODE_ID: Final = 3000
SNAPSHOT_BYTES: Final = 5000
RUNS_AT_ONCE: Final = 4
"""A run of the suite mostly waits for its target, so two cores are enough for this many."""
START_S_MAX: Final = 120.0
START: Final = "./kafka-server-start.sh"
KAFKA: Final = ("3.4.1", "3.7.2", "3.9.1", "4.1.2", "4.4.0")
MIGRATION: Final = ("C-MIG",)
MIGRATION_SETTINGS: Final = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "delegation.token.secret.key": "conformance",
}
"""The controller settings with which no migration case is skipped."""


class Column(NamedTuple):
    """A column of the conformance matrix: Kafka or pykraft, and the Kafka version that it is or imitates."""

    name: str
    version: str

    @property
    def is_kafka(self) -> bool:
        return self.name.startswith("kafka")


class Table(NamedTuple):
    """A table of conformance results: one package of cases, run against several implementations.

    `started` runs an implementation and yields the command-line arguments that test it.
    """

    title: str
    about: str
    cases: str
    parts: Sequence[Sequence[str]]
    """The groups of conformance cases for each separate run of the suite. An empty entry runs all groups."""
    columns: Sequence[Column]
    started: Callable[[Column, Path], AbstractContextManager[list[str]]]

    def parts_of(self, column: Column) -> list[Sequence[str]]:
        """Return the groups of conformance cases for each separate run against an implementation.

        The run with the migration cases is left out for a release without ZooKeeper support.
        """
        return [each for each in self.parts if each != MIGRATION or Release.from_text(column.version).has_zookeeper]


@contextmanager
def _controller(column: Column, directory: Path) -> Iterator[list[str]]:
    """Run a controller that writes snapshots and is in its second epoch, and yield the arguments that test it."""
    cluster_id = new_cluster_id()
    with Lab(directory, column.version) as lab:

        def start(snapshot_bytes: int = SNAPSHOT_BYTES) -> Node:
            extra = {"metadata.log.max.record.bytes.between.snapshots": snapshot_bytes}
            if column.is_kafka:
                return lab.kraft_controller(NODE_ID, cluster_id, extra=extra)
            return lab.pykraft(NODE_ID, cluster_id=cluster_id, release=column.version, extra=extra)

        # Kafka tells where an epoch ended only if its oldest snapshot is not of a later one: else C-FET-20 is skipped.
        first = start(snapshot_bytes=1)
        first.process.wait_for(lambda: any(first.folder.rglob("*[1-9]*.checkpoint")), "written a snapshot", START_S_MAX)
        options = ["--bootstrap-controller", start().address, "--cluster-id", cluster_id, "--disruptive"]
        if not column.is_kafka:
            options += ["--known-failures", "/dev/null"]  # Those of Apache Kafka excuse nothing here.
        yield ["controller", *options]


def migrating_controller(lab: Lab, column: Column) -> list[str]:
    """Start an empty ZooKeeper and a controller that migrates from it.

    Return the `pykraft conformance` arguments for testing that controller.
    """
    cluster_id, zookeeper = new_cluster_id(), lab.zookeeper().address

    async def write_cluster_id() -> None:
        async with open_zookeeper(ZooKeeperConfig(connect=zookeeper)) as port:
            await Znodes(port).write({paths.CLUSTER_ID: {"version": "1", "id": cluster_id}})

    trio.run(write_cluster_id)
    options = ["--zookeeper", zookeeper, "--cluster-id", cluster_id, "--disruptive"]
    if column.is_kafka:
        node = lab.kraft_controller(NODE_ID, cluster_id, zookeeper=zookeeper, extra=MIGRATION_SETTINGS)
    else:
        node = lab.pykraft(NODE_ID, zookeeper=zookeeper, release=column.version, extra=MIGRATION_SETTINGS)
        options += ["--known-failures", "/dev/null"]
    return ["controller", "--bootstrap-controller", node.address, *options]


@contextmanager
def _migration(column: Column, directory: Path) -> Iterator[list[str]]:
    with Lab(directory, column.version) if column.is_kafka else Lab(directory) as lab:
        yield migrating_controller(lab, column)


@contextmanager
def _broker(column: Column, directory: Path, *, has_zookeeper: bool = False) -> Iterator[list[str]]:
    """Write a broker start script, start ZooKeeper if needed, and yield the arguments that test the broker."""
    command = jvm_command(column.version, directory, "kafka.Kafka", [], class_path=jars.class_path(column.version))
    start = directory / START
    start.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
    start.chmod(0o755)
    with Lab(directory, column.version) as lab:
        options = ["--mode", "zk", "--zookeeper", lab.zookeeper().address] if has_zookeeper else ["--slow"]
        yield ["broker", *options, "--", START, "{properties}"]


TABLES: Final[Mapping[str, Table]] = {
    "controllers": Table(
        "Controllers",
        "C-FOL needs several controllers, which these runs do not have. C-MIG has its own run, with `--zookeeper`"
        " and `--disruptive`. There is no `--restart-command`, so the cases that need an election run only where a Vote"
        " forces one.",
        "controller",
        [(), MIGRATION],
        [
            *(Column(f"kafka-{each}", each) for each in KAFKA),
            Column("pykraft-3.9", "3.9"),
            Column("pykraft-4.4", "4.4"),
        ],
        _controller,
    ),
    "brokers": Table(
        "Brokers",
        "pykraft acts as the controller.",
        "broker",
        [
            ("B-REG", "B-HB"),
            ("B-FET",),
            ("B-APP", "B-ISR", "B-FWD", "B-PID"),
            ("B-LDR", "B-FLT"),
            ("B-CON",),
            ("B-BAT", "B-SNP"),
            ("B-DIR", "B-SHD"),
        ],
        [Column(f"kafka-{each}", each) for each in KAFKA],
        _broker,
    ),
    "zk-brokers": Table(
        "Brokers in ZooKeeper mode",
        "Each broker is migrated to a pykraft controller during the run.",
        "zk_broker",
        [()],
        [Column(f"kafka-{each}", each) for each in KAFKA if not jars.has_no_zookeeper(each)],
        partial(_broker, has_zookeeper=True),
    ),
}
PAGE: Final = """# Conformance results

The results of [`pykraft conformance`](../conformance.md) for Apache Kafka's releases, and for pykraft as a replacement
for two of them. A row in bold shows the passed cases out of those that ran. Only the groups and cases that did not
pass everywhere are listed; [the rules](rules/README.md) has every case.
`tools/generate` writes this page from the reports of `tools/conformance`: do not edit it.

{legend}.

{tables}
## Requests and responses

This command writes the whole table as HTML, with a page for each case. A case that did not pass everywhere has all its
requests and responses there, and each run its command.

```sh
pykraft conformance matrix docs/conformance/controllers/*.json.gz --against all --html pages
```

## Runs

{runs}
"""


def main() -> int:
    """Run the conformance cases on each implementation that lacks a current report, and publish the results.

    With --repeat, rerun the cases instead, and return 1 if a verdict differs from the published one.
    """
    targets = {f"{name}/{column.name}": (table, column) for name, table in TABLES.items() for column in table.columns}
    names = list(targets)
    parser = argparse.ArgumentParser(
        prog="tools/conformance",
        description=(__doc__ or "").partition("\n")[0],
        epilog="example: tools/conformance --only brokers/kafka-3.9.1",
    )
    parser.add_argument("--only", metavar="NAME", choices=names, help=f"test only this target: {', '.join(names)}")
    parser.add_argument(
        "--repeat",
        type=int,
        metavar="N",
        help="publish nothing: test N times, and exit with 1 unless every verdict is the published one each time",
    )
    args = parser.parse_args()
    chosen = {name: target for name, target in targets.items() if args.only in (None, name)}
    if not args.repeat:
        _write_reports(list(chosen.values()))
        _publish()
        return 0
    differing = 0
    for name, (table, column) in chosen.items():
        _print_progress(name)
        differing += _repeat(table, column, load(_path(name.partition("/")[0], column)), args.repeat)
    return 1 if differing else 0


def _write_reports(targets: Sequence[tuple[Table, Column]]) -> None:
    """Write the missing reports of all parts of the targets. A failure or Ctrl-C starts no further part."""
    pool = ThreadPoolExecutor(RUNS_AT_ONCE)
    try:
        runs = {
            pool.submit(_write_report, table, column, groups, report): " ".join([table.cases, column.name, *groups])
            for table, column in targets
            for groups, report in zip(table.parts_of(column), _reports(table, column), strict=True)
        }
        for number, run in enumerate(as_completed(runs), 1):
            run.result()
            _print_progress(f"{number}/{len(runs)} tested: {runs[run]}")
    finally:
        pool.shutdown(cancel_futures=True)


def _repeat(table: Table, column: Column, earlier: Report, times: int) -> int:
    """Run the conformance cases `times` times, except the slow cases and the migration cases.

    Return how many runs had other verdicts than the report `earlier`, and keep the reports of those runs.
    """
    verdicts = {each.id: each.verdict for each in earlier.cases}
    differing = 0
    REPORTS.mkdir(exist_ok=True)
    with _started(table, column, without=Option.SLOW) as run_suite:
        for number in range(1, times + 1):
            path = REPORTS / f"{table.cases}-{column.name}-{os.getpid()}-{number}.json"
            run_suite((), path)
            report = load(path)
            other = [
                each.id
                for each in report.cases
                if each.reason not in (Option.SLOW, Option.ZOOKEEPER) and each.verdict != verdicts.get(each.id)
            ]
            outcome = f"OTHER VERDICTS of {', '.join(other)}: see {path}" if other else "as published"
            _print_progress(
                f"run {number} of {times}, {report.seconds:.0f} s at a load of {os.getloadavg()[0]:.1f}: {outcome}"
            )
            if other:
                differing += 1
            else:
                path.unlink()
    _print_progress(f"{times - differing} of {times} runs gave the published verdicts")
    return differing


def _write_report(table: Table, column: Column, groups: Sequence[str], report: Path) -> None:
    """Run some groups of cases and write their report, unless the report already exists."""
    if report.exists():
        _print_progress(f"  tested before: {report}")
        return
    report.parent.mkdir(parents=True, exist_ok=True)
    unfinished = report.with_suffix(".unfinished")
    with _started(table._replace(started=_migration) if groups == MIGRATION else table, column) as run_suite:
        run_suite(groups, unfinished)
    unfinished.rename(report)


@contextmanager
def _started(
    table: Table, column: Column, without: Option | None = None
) -> Iterator[Callable[[Sequence[str], Path], None]]:
    """Start the Kafka or pykraft version in `column`, and yield a function that runs conformance cases on it.

    That function takes the case groups and the report's path. It exits if the cases cannot be run.
    """
    if column.is_kafka:
        prepare(column.version, _print_progress)
    with TemporaryDirectory(prefix="pykraft-") as directory, table.started(column, Path(directory)) as (kind, *options):

        def run_suite(groups: Sequence[str], report: Path) -> None:
            command = [sys.executable, "-m", "pykraft", "conformance", kind, "--release", column.version]
            command += [word for group in groups for word in ("--case", group)]
            command += ["--report", str(report), *(word for word in options if word != without)]
            environment = os.environ | {"PYTHONPATH": str(ROOT)}
            done = subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False)
            _print_progress(done.stdout + done.stderr)
            if done.returncode not in (0, 1):
                raise SystemExit(f"{column.name} could not be tested: see above")

        yield run_suite


def _publish() -> None:
    """Write the conformance reports and their summary, docs/conformance/README.md.

    To save space, the recorded frames of cases that passed on every target are dropped.
    """
    for directory, table in TABLES.items():
        latest = {column.name: _latest(directory, table, column) for column in table.columns}
        found = {name: report for name, report in latest.items() if report is not None}
        if not found:
            continue
        matrix = Matrix(found)
        for result in (each for rows in matrix.groups.values() for row in rows if row.is_same for each in row.results):
            if result is not None:
                result.wire = []
        for column in (each for each in table.columns if each.name in found):
            report, path = found[column.name], _path(directory, column)
            path.parent.mkdir(parents=True, exist_ok=True)
            # Without the time, the same report has the same bytes.
            path.write_bytes(
                reference.packed(report) if column.is_kafka else gzip.compress(msgspec.json.encode(report), mtime=0)
            )
    (PUBLISHED / "README.md").write_text(page(), "utf-8")
    _print_progress(f"written: {PUBLISHED / 'README.md'}")


def _path(directory: str, column: Column) -> Path:
    """Return the file of a published report."""
    if column.is_kafka:
        return reference.path_of(directory, column.name)
    return PUBLISHED / directory / f"{column.name}.json.gz"


def published() -> dict[str, Report]:
    """Load the published conformance reports, by names such as `brokers/kafka-3.9.1`.

    The reports for Kafka do not include the cases' titles and sources.
    """
    paths = {f"{name}/{each.name}": _path(name, each) for name, table in TABLES.items() for each in table.columns}
    return {name: load(path) for name, path in paths.items() if path.exists()}


def page() -> str:
    """Return the Markdown summary of the published conformance reports, with the cases' current titles."""
    tables, found = [], published()
    for directory, table in TABLES.items():
        prefix = f"{directory}/"
        if reports := {name.removeprefix(prefix): each for name, each in found.items() if name.startswith(prefix)}:
            text = Matrix(reports, all_groups()).markdown(brief=True)
            tables.append(f"## {table.title}\n\n{table.about}\n\n{text}")
    runs: dict[str, list[str]] = {}
    for name, report in found.items():
        runs.setdefault(_run(report), []).append(name)
    listed = "\n".join(f"- {about}: {', '.join(names)}" for about, names in runs.items())
    return PAGE.format(legend=LEGEND, tables="\n".join(tables), runs=listed)


def _run(report: Report) -> str:
    about = f"{report.time[:10]}, version {report.suite} of the suite"
    cases = {case.id for group in all_groups() if group.id in report.groups for case in group}
    if later := sorted(cases - {each.id for each in report.cases}):
        about += f", without {', '.join(later)}"
    return about


def _latest(directory: str, table: Table, column: Column) -> Report | None:
    """Return an implementation's latest conformance report, merged from the reports of its separate runs.

    If a run has no report, fall back to the published report, or to None if none is published.
    """
    parts = _reports(table, column)
    if not all(each.exists() for each in parts):
        path = _path(directory, column)
        return load(path) if path.exists() else None
    whole, *others = map(load, parts)
    for each in others:
        whole.cases = list({case.id: case for case in (*whole.cases, *each.cases)}.values())
        whole.seconds += each.seconds
    whole.summary, whole.abilities, whole.causes = summary(whole.cases), abilities(whole.cases), causes(whole.cases)
    whole.command = re.sub(r" --case \S+", "", whole.command)
    return whole


def _reports(table: Table, column: Column) -> list[Path]:
    """Return the paths of an implementation's cached reports, one for each separate run of the suite.

    Their directory is named after a hash of pykraft's source, without the conformance cases that `table` does not use.
    """
    others = {ROOT / "pykraft" / "conformance" / each.cases for each in TABLES.values()}
    if table.cases == "zk_broker":
        others.discard(ROOT / "pykraft" / "conformance" / "broker")  # It has some of these cases.
    others.discard(ROOT / "pykraft" / "conformance" / table.cases)
    found = hashlib.sha256()
    for path in sorted((ROOT / "pykraft").rglob("*.py")):
        if others.isdisjoint(path.parents):
            found.update(path.read_bytes())
    directory = REPORTS / found.hexdigest()[:12]
    return [directory / f"{column.name}-{number}.json" for number in range(1, len(table.parts_of(column)) + 1)]


def _print_progress(text: str) -> None:
    print(text, flush=True)


if __name__ == "__main__":
    sys.exit(main())
