"""The reports of Apache Kafka's releases that come with pykraft, in a directory for each kind of target.

They are stored without the titles and sources of the cases, which `load_reference` takes from the catalogue.
"""

import gzip
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.common.wording import listed
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.report import Report, ReportError, load

DIRECTORY: Final = Path(__file__).parent
SUFFIX: Final = ".json.gz"
ALL: Final = "all"
"""The name that selects the reference reports of all Kafka releases."""
KINDS: Final = {"C": "controllers", "B": "brokers", "Z": "zk-brokers"}
"""The kind of target by the first letter of a case's id."""


def names(kind: str = "*") -> list[str]:
    """Return the names of the reports, such as `kafka-3.9.1`, oldest release first."""
    found = {path.name.removesuffix(SUFFIX) for path in DIRECTORY.glob(f"{kind}/*{SUFFIX}")}
    return sorted(found, key=lambda name: [int(each) for each in name.partition("-")[2].split(".")])


def kinds(reports: Iterable[Report]) -> list[str]:
    """Return the kinds of target that these reports are about."""
    letters = {group[:1] for report in reports for group in report.groups}
    return [kind for letter, kind in KINDS.items() if letter in letters]


def comparable(wanted: Sequence[str], reports: Iterable[Report]) -> dict[str, Report]:
    """Load the bundled Kafka reports named in `wanted`, for comparison with `reports`.

    Returns them by name, for the same kind of target, such as a controller. Raises ReportError.
    """
    if not wanted:
        return {}
    found = kinds(reports)
    if len(found) != 1:
        about = listed(found) or "no known cases"
        raise ReportError(f"--against needs reports of one kind of target, and these are of {about}")
    available = names(found[0])
    if absent := [name for name in wanted if name not in (*available, ALL)]:
        raise ReportError(f"{absent[0]} has no results for {found[0]}: choose among {listed(available)}")
    return {name: load_reference(found[0], name) for name in available if name in wanted or ALL in wanted}


def path_of(kind: str, name: str) -> Path:
    """Return the file of a report."""
    return DIRECTORY / kind / f"{name}{SUFFIX}"


def load_reference(kind: str, name: str) -> Report:
    """Read one report."""
    report = load(path_of(kind, name))
    cases = {case.id: case for group in all_groups() for case in group}
    report.cases = [replace(each, title=cases[each.id].title, source=cases[each.id].source) for each in report.cases]
    return report


def packed(report: Report) -> bytes:
    """Return a report as gzipped JSON without titles and sources. The same report always gives the same bytes."""
    bare = replace(report, cases=[replace(each, title="", source="") for each in report.cases])
    return gzip.compress(msgspec.json.encode(bare), compresslevel=9, mtime=0)
