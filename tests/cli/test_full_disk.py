"""A command that cannot write a file reports its path and leaves no partial file.

A file size limit simulates the full disk.
"""

import errno
import resource
import subprocess
import tempfile
from functools import partial

import pytest

from pykraft.cli.log import edit
from pykraft.cli.main import main
from pykraft.testing import controller
from tests.support.command import DEADLINE_S, PYKRAFT
from tests.toolkit.log.logs import UNCHECKED, Log, topic
from tests.toolkit.log.samples import CONTROLLER_DATA

pytestmark = pytest.mark.integration


def on_full_disk(*words, room_bytes=500):
    """Run a command with files limited to `room_bytes`, assert that it exits with 2, and return its stderr."""
    limit = partial(resource.setrlimit, resource.RLIMIT_FSIZE, (room_bytes, room_bytes))
    command = [PYKRAFT[0], "-B", *PYKRAFT[1:], *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, preexec_fn=limit, timeout=DEADLINE_S, check=False)
    assert done.returncode == 2, done.stderr
    return done.stderr


@pytest.mark.parametrize(
    "words", ["edit LOG", "view LOG --export", "export LOG --parquet", "survey LOG --to", "recover LOG --to"]
)
def test_a_log_command_on_a_full_disk_names_its_output_path_and_leaves_no_partial_file(words, tmp_path):
    if "--parquet" in words:
        pytest.importorskip("pyarrow")
    given = [CONTROLLER_DATA if word == "LOG" else word for word in words.split()]
    given[2:2] = UNCHECKED if given[0] == "recover" else ()
    room_bytes = 30_000 if "--export" in words else 500  # A page needs a temporary file first.
    (line,) = on_full_disk("log", *given, tmp_path / "target", room_bytes=room_bytes).splitlines()
    assert str(tmp_path / "target") in line
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


def test_log_view_export_on_a_full_disk_reports_the_temporary_directory(tmp_path):
    (line,) = on_full_disk("log", "view", CONTROLLER_DATA, "--export", tmp_path / "page.html").splitlines()
    assert line.endswith(repr(tempfile.gettempdir()))


def test_an_anonymised_copy_is_removed_if_the_pseudonym_file_cannot_be_written(tmp_path, monkeypatch, capsys):
    def fail(path, *_):
        raise OSError(errno.ENOSPC, "No space left on device", str(path))

    monkeypatch.setattr(edit, "write_whole", fail)
    table = ("--pseudonyms", str(tmp_path / "names"))
    assert main(["log", "edit", "--anonymise", *table, str(CONTROLLER_DATA), str(tmp_path / "copy")]) == 2
    assert str(tmp_path / "names") in capsys.readouterr().err
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("is_formatted", [False, True])
def test_a_controller_that_cannot_start_on_a_full_disk_names_its_data_directory(tmp_path, is_formatted):
    if is_formatted:
        with controller(data_directory=tmp_path):
            pass
    stderr = on_full_disk("controller", "--listen", "127.0.0.1:0", "--data", tmp_path, room_bytes=10)
    assert any("CRITICAL" in line and str(tmp_path) in line for line in stderr.splitlines()), stderr


def test_exporting_a_damaged_log_keeps_the_rows_before_the_damage(tmp_path):
    parquet, log = pytest.importorskip("pyarrow.parquet"), Log(tmp_path / "log")
    for number in range(30):
        log.add(*topic(f"topic-{number}", [1, 2]))
    (segment,) = log.path.glob("*.log")
    segment.write_bytes(segment.read_bytes().replace(b"topic-25", b"topic-xx"))
    assert main(["log", "export", str(log.path), "--parquet", str(tmp_path / "out")]) == 2
    assert parquet.read_table(tmp_path / "out" / "topic_record.parquet").num_rows == 25
