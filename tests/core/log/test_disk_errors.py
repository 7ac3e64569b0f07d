"""Tests the log's handling of disk errors, directory lock conflicts and snapshot operations after `close`."""

import errno
import fcntl
import os
import sys
from pathlib import Path
from unittest.mock import patch

import pytest

from pykraft.core.log import files
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogClosedError, LogLockedError, LogStateError, LogWriteError, UnusableDirectoryError
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.core.log.metadata_log import MetadataLog
from tests.core.log.samples import TIMESTAMP_MS, batch

pytestmark = pytest.mark.usefixtures("no_waiting_for_the_disk")


def failing(owner, function):
    return patch.object(owner, function, side_effect=OSError(errno.EIO, "the disk is broken"))


def write_snapshot(log, offset=3):
    log.add_snapshot(log.begin_snapshot(OffsetAndEpoch(offset, 1), TIMESTAMP_MS))


def receive_snapshot(log):
    log.receive_snapshot(OffsetAndEpoch(9, 1), 0, b"chunk", is_last=False)


def clean(log):
    log.clean(retention_bytes=0, retention_ms=-1, now_ms=TIMESTAMP_MS)


@pytest.fixture
def log(tmp_path):
    with MetadataLog.open(tmp_path) as opened:
        opened.append([batch(0), batch(1), batch(2)])
        write_snapshot(opened, 1)
        write_snapshot(opened, 2)
        yield opened


@pytest.mark.parametrize(
    ("action", "owner", "function"),
    [
        (write_snapshot, os, "open"),
        (write_snapshot, os, "fsync"),
        (receive_snapshot, os, "open"),
        (clean, Path, "stat"),
    ],
)
def test_the_log_stays_usable_after_a_disk_error_in_a_snapshot_operation(log, action, owner, function):
    before = set(log.directory.iterdir())
    with failing(owner, function), pytest.raises(LogWriteError, match="the disk is broken") as failed:
        action(log)
    assert failed.value.usable
    assert set(log.directory.iterdir()) == before
    write_snapshot(log)
    assert log.snapshots == [(1, 1), (2, 1), (3, 1)]


@pytest.mark.parametrize("action", [receive_snapshot, clean])
def test_a_closed_log_changes_no_file(log, action):
    log.close()
    before = set(log.directory.iterdir())
    with pytest.raises(LogClosedError):
        action(log)
    assert set(log.directory.iterdir()) == before


@pytest.mark.parametrize(("owner", "function"), [(fcntl, "lockf"), (os, "fsync")])
def test_a_directory_is_not_locked_after_a_failed_open(tmp_path, owner, function):
    with failing(owner, function), pytest.raises(UnusableDirectoryError, match="the disk is broken"):
        MetadataLog.open(tmp_path)
    with MetadataLog.open(tmp_path) as log:
        assert log.end_offset == 0


def test_releasing_a_lock_twice_does_not_release_the_next_holders_lock(tmp_path):
    first = files.DirectoryLock(tmp_path)
    first.release()
    second = files.DirectoryLock(tmp_path)
    first.release()
    with pytest.raises(LogLockedError):
        files.DirectoryLock(tmp_path)
    second.release()


def lock_of(pid):
    return files._LINUX_FLOCK.pack(fcntl.F_WRLCK, 0, 0, 0, pid)


@pytest.mark.parametrize(
    ("platform", "lock", "holder"),
    [
        ("darwin", lock_of(1), "another process"),
        ("linux", OSError(), "another process"),
        ("linux", lock_of(0), "another process"),
        ("linux", lock_of(2**30), f"process {2**30}"),
    ],
    ids=["macos", "query-fails", "other-namespace", "holder-has-exited"],
)
def test_locking_a_locked_directory_fails_even_if_the_holding_process_cannot_be_identified(
    tmp_path, platform, lock, holder
):
    with (
        patch.object(sys, "platform", platform),
        patch.object(fcntl, "lockf", side_effect=BlockingIOError),
        patch.object(fcntl, "fcntl", side_effect=[lock]),
        pytest.raises(LogLockedError, match=holder),
    ):
        files.DirectoryLock(tmp_path)


def test_an_unreadable_file_does_not_count_as_missing(tmp_path):
    looped = tmp_path / "meta.properties"
    looped.symlink_to(looped)
    with pytest.raises(LogStateError, match=looped.name):
        files.read_state_file(looped)
    with pytest.raises(OSError, match=looped.name):
        read_meta_properties(tmp_path)


def test_meta_properties_without_a_node_id_are_read_back(tmp_path):
    write_meta_properties(tmp_path, MetaProperties("cluster", None))
    assert read_meta_properties(tmp_path) == MetaProperties("cluster", None)
