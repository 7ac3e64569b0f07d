"""The Java classes that the lab compiles are readable by other users, like the cached jars."""

import shutil

from pykraft.lab import jars, programs


def test_the_compiled_classes_directory_has_mode_755(tmp_path, monkeypatch):
    monkeypatch.setattr(programs, "require", lambda _: [shutil.which("true")])
    jars.compile_into(tmp_path / "classes", tmp_path, "")
    assert (tmp_path / "classes").stat().st_mode & 0o777 == 0o755
