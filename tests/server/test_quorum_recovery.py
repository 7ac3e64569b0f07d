"""Tests that a quorum of real servers commits while a majority is connected, and that its images match the log."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext

import pytest

from pykraft import testing
from pykraft.core.image.errors import ReplayError
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.states import LeaderState
from pykraft.protocol.errors import ErrorCode
from pykraft.server.migration import runner
from pykraft.server.writer import Writer
from tests.server.quorum_stories import NoCommitError, WrongImageError, play
from tests.support.profile import MANY_EXAMPLES, sampled_seeds, seeds
from tests.support.waiting import until

pytestmark = pytest.mark.integration

PARTS = 20 if MANY_EXAMPLES else 1


@pytest.mark.reaches(
    "a leader is lost during a transaction",
    "a voter is behind the leader's first segment",
    "a voter loses its disk",
    "a voter with uncommitted records gets a damaged snapshot",
    "a download before the leader's first commit",
    "a new leader's image is compared with its log",
)
@pytest.mark.parametrize("part", range(PARTS))
def test_a_majority_commits_under_random_faults_and_all_images_match_the_log(part, tmp_path, monkeypatch):
    for seed in sampled_seeds(10, fixed=25, nightly=600)[part::PARTS]:
        play(seed, tmp_path / str(seed), monkeypatch)


@pytest.mark.reaches("a leader is elected again before its copy is cancelled")
def test_a_migration_copies_each_topic_once_although_its_leaders_are_deposed(tmp_path, monkeypatch):
    for seed in seeds(5, nightly=60):
        play(seed, tmp_path / str(seed), monkeypatch, migrates=True)


def test_the_simulation_detects_a_migration_copy_that_continues_in_a_later_epoch(tmp_path, monkeypatch):
    monkeypatch.setattr(runner, "within_epoch", nullcontext)

    def search():
        for seed in range(40):
            play(seed, tmp_path / str(seed), monkeypatch, migrates=True)

    with pytest.raises(WrongImageError, match="aborted copy"):
        search()


def a_snapshot_is_served_only_after_the_first_commit(patch):
    usual = RaftNode._on_fetch_snapshot

    def on_fetch_snapshot(self, event, request):
        response = usual(self, event, request)
        if not self.has_committed_as_leader:
            response.topics[0].partitions[0].error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
        return response

    patch.setattr(RaftNode, "_on_fetch_snapshot", on_fetch_snapshot)


def a_download_does_not_count_for_check_quorum(patch):
    patch.setattr(LeaderState, "fetched_snapshot", lambda *_: None)


def a_deposed_leader_keeps_its_image(patch):
    async def keep(self):
        self._publish_changes()

    patch.setattr(Writer, "_discard_uncommitted", keep)


@pytest.mark.sample(every=3)
@pytest.mark.parametrize(
    ("mistake", "error", "first_seed"),
    [
        (a_snapshot_is_served_only_after_the_first_commit, NoCommitError, 1),
        (a_download_does_not_count_for_check_quorum, NoCommitError, 1),
        (a_deposed_leader_keeps_its_image, (WrongImageError, ReplayError), 2),
    ],
)
def test_the_simulation_detects_each_injected_bug(mistake, error, first_seed, tmp_path, monkeypatch):
    """`first_seed` is known to expose the bug. Later seeds are a fallback, as code changes alter what a seed does."""
    mistake(monkeypatch)

    def search():
        for seed in range(first_seed, first_seed + 40):
            play(seed, tmp_path / str(seed), monkeypatch)

    with pytest.raises(error):
        search()


@pytest.mark.expiry
def test_a_new_leader_sends_its_snapshot_to_a_wiped_voter_to_form_a_majority():
    with testing.quorum(3, metadata_log_max_snapshot_interval_ms=500) as quorum:
        absent = quorum.leader
        kept, empty = (each for each in quorum.controllers.values() if each is not absent)
        until(lambda: list(kept.data_directory.rglob("0*[1-9]*.checkpoint")), "a snapshot", deadline_s=60)
        quorum.stop()
        (empty.data_directory / "__cluster_metadata-0").rename(empty.data_directory.with_name("lost"))
        with ThreadPoolExecutor(2) as pool:  # A start waits for a majority.
            list(pool.map(lambda each: each.start(), (kept, empty)))
        assert quorum.wait_leader(timeout_s=60).node_id == kept.node_id
