"""The selected system tests with their last results, and the reasons for leaving some of them out."""

import re
from pathlib import Path

from pykraft.lab.errors import LabError
from tests.support.left_out import reason_in
from tests.with_kafka.suite import table

HERE = Path(__file__).parent
TABLE = "selected"
LIKE_KAFKA = "+like-kafka"
"""The suffix of a test name that makes its controllers run with --like-kafka."""
IMPLIED_RELEASES = {"test_pre_migration_mode_3_4": "3.4.1"}
"""Maps a system test function to a Kafka release that it starts although none of its parameters names it."""


def rows():
    return table.read(TABLE, HERE)


def choose(words):
    """Return the names of the system tests that the command-line arguments `words` select.

    A word selects the listed test of that name, or else all whose names contain it. A word with no match is taken as a
    ducktape test id if it has `::`, and raises LabError otherwise.
    """
    chosen = []
    for word in words:
        matches = [word] if word in rows() else [name for name in rows() if word in name]
        if not matches and "::" not in word:
            raise LabError(
                f"no selected test contains {word!r}: see {HERE / TABLE}.txt, or write FILE::CLASS.TEST@JSON"
            )
        chosen += matches or [word]
    return list(dict.fromkeys(chosen))


def reason_to_leave_out(name):
    return reason_in((HERE / "left_out.txt").read_text(), name)


def older_releases(name):
    implied = [version for function, version in IMPLIED_RELEASES.items() if function in name]
    return [*re.findall(r'"(\d+(?:\.\d+){2,3})"', name), *implied]
