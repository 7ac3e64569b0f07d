"""Data reaches the disk before the name or the offset that promises it."""

import os

from pykraft.log.files import replace_file


def test_a_state_file_is_synced_before_it_replaces_the_old_one_and_its_directory_afterwards(tmp_path, monkeypatch):
    path, synced = tmp_path / "quorum-state", []
    path.write_text("old")
    monkeypatch.setattr(os, "fsync", lambda fd: synced.append((os.fstat(fd).st_ino, path.read_text())))
    replace_file(path, "new")
    assert synced == [(path.stat().st_ino, "old"), (tmp_path.stat().st_ino, "new")]
