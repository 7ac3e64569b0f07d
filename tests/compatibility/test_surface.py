"""Tests that the current public API includes that of every release, as listed in its directory under released/."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.migration_tools.codes import Code
from tools.public_api import PARTS, read
from tools.public_api import released as stored
from tools.public_api.compare import breaks
from tools.public_api.released import LISTINGS, listing_of
from tools.release_history.releases import RELEASES, since

ROOT = Path(__file__).parents[2]

FIRST_RELEASE = {"cluster": "0.2.0", "words": "0.2.0", "chaos": "0.3.0", "endpoint": "0.4.0", "launcher": "0.5.0"}
"""The first release of each part of the public API that did not exist from the start."""

MOVED_FIELDS = {
    "messages.describe_share_group_offsets_response.DescribeShareGroupOffsetsResponsePartition",
    "messages.read_share_group_state_summary_response.PartitionResult",
    "messages.share_acknowledge_request.ShareAcknowledgeRequestData",
    "messages.share_acknowledge_response.ShareAcknowledgeResponseData",
    "messages.share_fetch_request.ShareFetchRequestData",
    "messages.streams_group_heartbeat_response.StreamsGroupHeartbeatResponseData",
    "messages.txn_offset_commit_request.TxnOffsetCommitRequestTopic",
    "messages.txn_offset_commit_response.TxnOffsetCommitResponseTopic",
    "messages.write_share_group_state_request.PartitionData",
}
"""Message classes whose field order changed between the releases f04b79b and 9c3c5b1. The later order is kept."""

NO_BREAKS = {
    # Both arguments were internal objects, so only `controller()` could call it.
    "pykraft.testing.Controller.start",
    # The command to run was required then too, by the implementation instead of the parser.
    "pykraft log bisect",
    "pykraft log bisect #2",
}
"""Public API entries that differ from release f04b79b in a way that cannot break a user's program."""

NOW_NONE = dict.fromkeys(
    ["pykraft.testing.cluster", "pykraft.testing.async_cluster"], ("brokers=3", "release='3.9-IV0'")
) | {"pykraft.testing.kafka_migration": ("brokers=2",)}
"""By function, the released parameter defaults that are None in the current signature.

None stands for the same value, but lets the function detect whether the caller passed the argument.
"""


@pytest.mark.integration
@pytest.mark.parametrize("part", PARTS)
def test_no_released_public_api_has_been_removed_or_narrowed(part, tmp_path, monkeypatch):
    monkeypatch.setenv("PYKRAFT_JARS", ".jars")  # A relative path gives the pytest plugin more to configure.
    subprocess.run([sys.executable, "-m", "tools.public_api", ROOT, tmp_path, "--part", part], cwd=ROOT, check=True)
    current = read(tmp_path / f"{part}.txt")
    found = []
    for release in since(FIRST_RELEASE.get(part, "0.1.0")):
        released = listing_of(release.commit, part)
        assert released
        for name in NOW_NONE.keys() & released:
            for default in NOW_NONE[name]:
                released[name] = released[name].replace(default, f"{default.partition('=')[0]}=None")
        accepted = MOVED_FIELDS | NO_BREAKS if release.commit == "f04b79b" else set()
        if (release.commit, part) == ("f04b79b", "abbreviations"):  # --control has two meanings: test_programs.py.
            released["pykraft lab up --controller"] = released["pykraft lab up --controller"].replace(
                " --control ", " "
            )
        found += [
            f"{release.commit}: {name} {why}" for name, why in breaks(released, current).items() if name not in accepted
        ]
    assert not found, "programs written against a release break:\n" + "\n".join(found)


def test_the_allowed_api_breaks_are_exactly_the_differences_between_the_first_two_releases():
    differences = {}
    for part in ("commands", "messages", "names"):
        differences |= breaks(*(listing_of(name, part) for name in ("f04b79b", "9c3c5b1")))
    assert {name for name, why in differences.items() if why != "is gone"} == MOVED_FIELDS | NO_BREAKS
    assert len(MOVED_FIELDS) == 9


def test_an_api_listing_is_stored_as_differences_and_rebuilt_in_full(tmp_path, monkeypatch):
    monkeypatch.setattr(stored, "LISTINGS", tmp_path)
    first = {"kept": "", "changed": "(a)", "returns": "= 1"}
    listings = {"f04b79b": first, "9c3c5b1": {"kept": "", "changed": "(a, b=1)", "new": ""}, "7d269d4d": first}
    for commit, listing in listings.items():
        (tmp_path / commit).mkdir()
        stored.store(commit, "names", listing)
    assert (tmp_path / "9c3c5b1/names.txt").read_text() == "changed\t(a, b=1)\nnew\nreturns\tremoved\n"
    assert {commit: listing_of(commit, "names") for commit in listings} == listings


@pytest.mark.parametrize("directory", [LISTINGS, ROOT / "tests" / "data" / "released"], ids=["listings", "samples"])
def test_every_release_has_api_listings_and_stored_samples(directory):
    assert {path.name for path in directory.iterdir()} == {release.commit for release in RELEASES}


def test_every_finding_code_that_users_can_accept_is_used_by_a_check():
    """Users accept migration findings by code. An unused code may mean that a check reports a different one.

    That breaks users' plans, although the list of public names is unchanged.
    """
    paths = [path for package in ("migration_tools", "rehearsal") for path in ROOT.glob(f"pykraft/{package}/**/*.py")]
    assert {name for path in paths for name in re.findall(r"\bCode\.(\w+)", path.read_text())} == {*Code.__members__}
