"""Test nodes skip fsync in a temporary directory, but not in a data directory that the user supplies."""

import os

import pytest

from pykraft import testing
from pykraft.core.log import metadata_log
from pykraft.core.log.files import is_synced, without_sync
from pykraft.testing import ControllerError
from pykraft.testing.controllers.quorum_handle import Quorum, quorum_nodes
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def syncs(monkeypatch):
    synced = []
    monkeypatch.setattr(os, "fsync", synced.append)
    monkeypatch.setattr(metadata_log, "sync_data", synced.append)
    return synced


@pytest.mark.parametrize("fixture", ["kraft_controller", "kraft_quorum", "kraft_cluster"])
def test_starting_a_fixture_calls_no_fsync(request, syncs, fixture):
    request.getfixturevalue(fixture)
    assert syncs == []


@pytest.mark.kafka_migration(simulated=True, controllers=3)
def test_a_migration_in_pytests_temporary_directory_calls_no_fsync(kafka_migration, syncs):
    kafka_migration.advance("dual-write")
    assert syncs == []


def test_starting_a_replay_and_formatting_a_broker_directory_do_not_call_fsync(kraft_replay, syncs):
    kraft_replay(DATA / "incident/follower").broker_properties(11)
    assert syncs == []


def test_commits_in_a_user_supplied_data_directory_are_fsynced(tmp_path, syncs):
    with testing.controller(), testing.controller(data_directory=tmp_path) as c:
        syncs.clear()
        with testing.simulated_brokers(c, [2]):
            assert syncs


def test_the_without_sync_context_manager_disables_fsync_only_inside_the_given_directory(tmp_path):
    paths = [tmp_path / name for name in ("own", "own/log", "own-2", "own/../other", ".")]
    with without_sync(tmp_path / "own"):
        assert [is_synced(path) for path in paths] == [False, False, True, True, True]
    assert all(map(is_synced, paths))


def test_a_quorum_start_timeout_on_a_slow_disk_reports_the_directory_and_the_timeout_settings(tmp_path):
    q = Quorum.of(quorum_nodes(tmp_path, controller_quorum_election_timeout_ms=150))
    for controller in q.controllers.values():
        controller.on_disk("replace", delay_s=0.4, times=None)
    try:
        with pytest.raises(ControllerError, match=rf"{tmp_path}.*election.timeout.ms \(now 150\).*fetch.timeout.ms"):
            q.start(timeout_s=0.5)
    finally:
        q.stop()
