"""A Kafka release's class data sharing archive is built once, and its JVMs use it where they can."""

from pathlib import Path

import pytest

from pykraft.lab import jars, prepare
from pykraft.lab.errors import LabError
from pykraft.lab.jvm import jvm_command
from tests.lab.helpers import fake_release

VERSION = "3.9.1"


@pytest.fixture
def libs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The class path of a fake Kafka release with no class data sharing archive."""
    monkeypatch.setenv("PYKRAFT_JARS", str(tmp_path / "jars"))
    monkeypatch.setattr(jars, "java", lambda: __file__)
    fake_release(tmp_path / "jars" / VERSION)
    return jars.class_path(VERSION)


def archives(folder: Path, class_path: str) -> list[str]:
    """Return the class data sharing archives that a JVM with this class path would use."""
    command = jvm_command(VERSION, folder, "Main", [], class_path=class_path)
    return [option.partition("=")[2] for option in command if option.startswith("-XX:SharedArchiveFile=")]


def test_prepare_builds_the_class_archive_once_and_matching_class_paths_use_it(
    libs: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    made: list[Path] = []

    def make(_: str, __: Path, archive: Path) -> None:
        archive.write_bytes(b"classes")
        made.append(archive)

    monkeypatch.setattr(prepare, "_record_classes", make)
    assert archives(tmp_path, libs) == []
    prepare.prepare(VERSION)
    prepare.prepare(VERSION)
    assert len(made) == 1
    assert archives(tmp_path, libs) == archives(tmp_path, f"{libs}:more") == [str(jars.class_archive(VERSION))]
    assert archives(tmp_path, f"before:{libs}") == []


def test_prepare_succeeds_even_if_no_class_archive_can_be_built(
    libs: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tries: list[str] = []
    messages: list[str] = []

    def make(version: str, *_: object) -> None:
        tries.append(version)
        if len(tries) == 1:
            raise LabError("the machine was too slow")

    monkeypatch.setattr(prepare, "_record_classes", make)
    prepare.prepare(VERSION, messages.append)
    assert "the machine was too slow" in messages[-1]
    prepare.prepare(VERSION)
    prepare.prepare(VERSION)
    assert len(tries) == 2, "a Java that makes none is asked once"
    assert archives(tmp_path, libs) == []
