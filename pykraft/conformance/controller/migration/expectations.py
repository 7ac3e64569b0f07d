"""Turns differences between the metadata log, ZooKeeper and a broker's view into the failure of a case."""

from typing import Final

from pykraft.conformance.case import expect_equal
from pykraft.toolkit.migration.comparison.znode_check.facts import Differences

ROWS_MAX: Final = 10


def expect_none(found: Differences, where: str) -> None:
    """Raise FailedError if there are differences. It lists at most ROWS_MAX of them."""
    rows = {f"{aspect} {subject}": values for (aspect, subject), values in list(found.items())[:ROWS_MAX]}
    expect_equal(where, {name: pair[0] for name, pair in rows.items()}, {name: pair[1] for name, pair in rows.items()})
