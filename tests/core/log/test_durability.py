"""Data is fsynced before a rename or a returned offset makes it visible."""

import os
import stat
from contextlib import suppress

import pytest

from pykraft.core.log import recovery
from pykraft.core.log.errors import CorruptLogError, LogError
from pykraft.core.log.files import replace_file
from pykraft.core.log.metadata_log import LogConfig, MetadataLog
from pykraft.core.log.new_directory import new_log_directory
from tests.core.log.samples import batch, write_checkpoint


def test_a_state_file_is_synced_before_it_replaces_the_old_one_and_its_directory_afterwards(tmp_path, monkeypatch):
    path, synced = tmp_path / "quorum-state", []
    path.write_text("old")
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, path.read_text())))
    replace_file(path, "new")
    assert synced == [(path.stat().st_ino, "old"), (tmp_path.stat().st_ino, "new")]


def test_a_new_log_directory_is_fsynced_before_its_rename_and_never_replaces_an_existing_one(tmp_path, monkeypatch):
    log, synced = tmp_path / "__cluster_metadata-0", []
    (tmp_path / "lost+found").mkdir()
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, log.exists())))
    with new_log_directory(tmp_path) as part:
        (part / "file").touch()
    assert synced == [(each.stat().st_ino, each == tmp_path) for each in (log / "file", log, tmp_path)]
    assert log.stat().st_mode & 0o777 == 0o700
    with pytest.raises(LogError), new_log_directory(tmp_path):
        pass


def test_a_torn_batch_is_truncated_unless_an_intact_batch_follows_it(tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda fd: None)
    with MetadataLog.open(tmp_path) as log:
        assert log.recovery[:4] == (1, 0, 0, None)
        [path] = log.directory.glob("*.log")
    kept, torn = batch(0, epoch=0), batch(1, [b"x" * 999], epoch=0)[:100]
    path.write_bytes(kept + torn)
    with MetadataLog.open(tmp_path) as log:
        assert (log.recovery[:3], log.recovery.torn_tail.size, path.read_bytes()) == ((1, 1, len(kept)), 100, kept)
    path.write_bytes(kept + torn + batch(2, epoch=0))
    for page_bytes in range(30, 110):  # The batch lies across the end of a page in every way.
        monkeypatch.setattr(recovery, "_PAGE_BYTES", page_bytes)
        with pytest.raises(CorruptLogError):
            MetadataLog.open(tmp_path)


@pytest.mark.parametrize("exists", [False, True])
def test_a_failed_log_creation_leaves_no_new_files(tmp_path, exists):
    target = tmp_path / "above/new"
    if exists:
        target.mkdir(mode=0o700, parents=True)
    with suppress(KeyboardInterrupt), new_log_directory(target) as part:
        (part / "file").touch()
        assert target.stat().st_mode & 0o777 == 0o700
        raise KeyboardInterrupt
    assert list(target.parent.rglob("*")) == [target] * exists


def test_a_short_write_is_continued_until_complete(tmp_path, monkeypatch):
    pwrite = os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, position: pwrite(fd, data[:3], position))
    (tmp_path / "state.tmp").write_text("the longer rest of an earlier attempt")
    replace_file(tmp_path / "state", "0123456789")
    assert (tmp_path / "state").read_text() == "0123456789"


def test_file_creations_and_deletions_are_fsynced_before_the_call_returns(tmp_path, monkeypatch):
    synced_names = {}

    def fsync(fd):
        if stat.S_ISDIR(os.fstat(fd).st_mode):
            synced_names[os.fstat(fd).st_ino] = set(os.listdir(fd))

    def unsynced(directory):
        return {path.name for path in directory.iterdir()} ^ synced_names.get(directory.stat().st_ino, set())

    monkeypatch.setattr(os, "fsync", fsync)
    with MetadataLog.open(tmp_path, LogConfig(segment_ms=1)) as log:
        assert unsynced(tmp_path) == unsynced(log.directory) == set()
        for offset in range(4):
            log.append([batch(offset, at_ms=10 * offset)])
            assert (len(list(log.directory.glob("*.log"))), unsynced(log.directory)) == (offset + 1, set())
        log.truncate(2)
        assert not unsynced(log.directory)
    for offset in (1, 2):
        write_checkpoint(log.directory, offset, 1)
        assert not unsynced(log.directory)
    with MetadataLog.open(tmp_path) as log:
        assert log.clean(retention_bytes=0, retention_ms=-1, now_ms=0)
        assert not unsynced(log.directory)
