"""`pykraft log`: what its subcommands print, and their exit codes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.cli.log import SUBCOMMANDS
from pykraft.cli.main import main
from pykraft.toolkit.log.checks.verify import UNFINISHED
from pykraft.toolkit.log.files.reader import StoredLog
from tests.support.command import PYKRAFT
from tests.toolkit.log.samples import (
    CONTROLLER_DATA,
    CONTROLLER_LOG,
    RELEASES,
    SEGMENT,
    partitions_log,
    recorded,
    recorded_text,
)

TIMEOUT_S = 60
MIDWAY = "2026-11-21T09:57:55"


@pytest.mark.parametrize("name", SUBCOMMANDS)
def test_each_subcommands_help_has_an_example(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main(["log", name, "--help"])
    assert ended.value.code == 0
    assert f"pykraft log {name} " in capsys.readouterr().out.partition("example")[2]


@pytest.mark.parametrize("release", RELEASES)
def test_dump_prints_the_same_text_as_kafkas_tool(
    release: str, capfdbinary: pytest.CaptureFixture[bytes], monkeypatch: pytest.MonkeyPatch
) -> None:
    paths = recorded(release)
    monkeypatch.chdir(paths[0].parent)
    assert main(["log", "dump", "--release", release[:3], *(path.name for path in paths)]) == 0
    assert capfdbinary.readouterr().out.decode() == recorded_text(release)


def test_dump_exits_1_at_an_invalid_record_size(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    damaged = bytearray(CONTROLLER_LOG.read_bytes())
    damaged[91 + 61] = 0x7F  # the length of a record
    (tmp_path / SEGMENT).write_bytes(damaged)
    assert main(["log", "dump", str(tmp_path / SEGMENT)]) == 1
    printed = capfd.readouterr()
    assert printed.out.splitlines()[-1].endswith("isvalid: false")
    assert "Invalid record size" in printed.err


def test_dump_refuses_files_that_are_not_logs_and_unknown_releases(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["log", "dump", str(CONTROLLER_DATA / "meta.properties")]) == 2
    assert main(["log", "dump", "--json", str(CONTROLLER_DATA / "meta.properties")]) == 2
    assert main(["log", "dump", str(CONTROLLER_DATA / "meta.properties"), str(CONTROLLER_LOG)]) == 0
    assert "Ignoring unknown file" in capfd.readouterr().err
    (tmp_path / "x.log").write_bytes(b"")
    assert main(["log", "dump", str(tmp_path / "x.log")]) == 2
    assert main(["log", "dump", str(tmp_path / "absent.log")]) == 2
    assert main(["log", "dump", "--release", "1.0", str(CONTROLLER_LOG)]) == 2
    assert "use one of 3.4" in capfd.readouterr().err


def test_dump_warns_of_non_consecutive_offsets(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    content = CONTROLLER_LOG.read_bytes()
    path = tmp_path / SEGMENT
    path.write_bytes(content[:91] + content[236:400])
    assert main(["log", "dump", str(path)]) == 0
    assert capfd.readouterr().err == f"Non-consecutive offsets in {path}\n  0 is followed by 5\n"


def test_dump_of_a_data_directory_covers_its_checkpoints_and_segments(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    assert main(["log", "dump", str(CONTROLLER_DATA)]) == 0
    printed = capfd.readouterr().out
    assert [line for line in printed.splitlines() if line.startswith("Dumping")] == [
        f"Dumping {CONTROLLER_DATA / 'bootstrap.checkpoint'}",
        f"Dumping {CONTROLLER_LOG}",
    ]
    assert main(["log", "dump", str(tmp_path)]) == 2
    assert "holds neither segments nor checkpoints" in capfd.readouterr().err


def test_a_segment_file_is_read_whatever_its_file_name(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    copy = tmp_path / "from-production"
    copy.write_bytes(CONTROLLER_LOG.read_bytes())
    for path in (CONTROLLER_LOG, copy):
        assert main(["log", "image", str(path)]) == 0
    printed = capfd.readouterr().out
    assert printed[: len(printed) // 2] == printed[len(printed) // 2 :]
    assert main(["log", "dump", str(copy)]) == 0
    assert capfd.readouterr().out.startswith(f"Dumping {copy}\nLog starting offset: 0\n")
    assert main(["log", "verify", str(copy)]) == 0


@pytest.mark.sample("-")
@pytest.mark.integration
@pytest.mark.parametrize("path", ["-", "/dev/fd/0"])
def test_a_log_can_be_read_from_stdin(path: str) -> None:
    for arguments in (
        ["dump", path],
        ["image", path],
        ["diff", f"{path}", str(CONTROLLER_LOG)],
        ["explain", path, "5"],
    ):
        command = [*PYKRAFT, "log", *arguments]
        done = subprocess.run(
            command, input=CONTROLLER_LOG.read_bytes(), capture_output=True, timeout=TIMEOUT_S, check=False
        )
        assert (done.returncode, done.stderr) == (0, b""), arguments
        assert bool(done.stdout) == (arguments[0] != "diff")


@pytest.mark.integration
def test_dump_exits_0_silently_when_its_output_pipe_is_closed(tmp_path: Path) -> None:
    (tmp_path / SEGMENT).write_bytes(partitions_log(20, 1000)[0])
    command = [*PYKRAFT, "log", "dump", str(tmp_path / SEGMENT)]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        assert process.stdout is not None
        assert process.stderr is not None
        assert process.stdout.readline().startswith(b"Dumping")
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(TIMEOUT_S) == 0


def test_verify_passes_an_intact_log_and_reports_a_truncated_one(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["log", "verify", str(CONTROLLER_DATA)]) == 0
    assert capsys.readouterr() == ("", "1 file, 98 batches, 155 records: no findings\n")
    path = tmp_path / SEGMENT
    path.write_bytes(CONTROLLER_LOG.read_bytes()[:-1])
    assert main(["log", "verify", str(path)]) == 1
    text = f"the batch needs 72 bytes, the file ends after 71: {UNFINISHED}"
    assert capsys.readouterr().out == f"{path}: offset 154, byte 11270: {text}\n"
    assert main(["log", "verify", "--json", str(path)]) == 1
    assert json.loads(capsys.readouterr().out) == {
        "file": str(path),
        "offset": 154,
        "position": 11270,
        "finding": text,
    }
    assert main(["log", "verify", str(tmp_path / "absent")]) == 2


def test_explain_prints_the_bytes_and_fields_of_the_batch_at_an_offset(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["log", "explain", str(CONTROLLER_DATA), "6"]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert lines[0] == f"{CONTROLLER_LOG}, batch at byte 400, 72 bytes"
    assert lines[1].split() == ["400", "0000000000000006", "base_offset", "6"]
    assert main(["log", "explain", "--json", str(CONTROLLER_LOG), "6"]) == 0
    assert json.loads(capsys.readouterr().out.splitlines()[0])["bytes"] == "0000000000000006"
    assert main(["log", "explain", str(CONTROLLER_LOG), "999"]) == 2


def test_bisect_accepts_timestamps_for_from_and_until(capsys) -> None:
    offset = StoredLog.at(CONTROLLER_DATA).image(MIDWAY).offset
    assert 0 < offset < 154
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--until", MIDWAY, "--", "true"]) == 1
    assert f"the last offset, {offset}:" in capsys.readouterr().err
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--from", MIDWAY, "--", "false"]) == 1
    out, err = capsys.readouterr()
    assert not out
    assert f"fails at the first offset, {offset}," in err


def test_a_log_position_can_be_a_time_of_day_or_a_duration_before_the_end(capsys) -> None:
    log = StoredLog.at(CONTROLLER_DATA)
    *_, last = log
    offset = max(each.offset for each in log if each.timestamp_ms <= last.timestamp_ms - 10_000)
    assert main(["log", "image", "--until", "-10s", str(CONTROLLER_DATA)]) == 0
    assert json.loads(capsys.readouterr().out)["offset"] == offset
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--until", "-10s", "--", "true"]) == 1
    assert f"the last offset, {offset}:" in capsys.readouterr().err
    assert main(["log", "diff", f"{CONTROLLER_DATA}@{MIDWAY}", f"{CONTROLLER_DATA}@{MIDWAY.partition('T')[2]}"]) == 0


def test_diff_compares_saved_images_and_log_positions(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    for point in ("67", MIDWAY):
        assert main(["log", "image", "--until", point, str(CONTROLLER_DATA)]) == 0
        (tmp_path / f"{point}.json").write_text(capsys.readouterr().out)
    assert main(["log", "diff", str(tmp_path / "67.json"), f"{CONTROLLER_DATA}@67"]) == 0
    assert capsys.readouterr().out == ""
    assert main(["log", "diff", f"{CONTROLLER_DATA}@67", f"{CONTROLLER_LOG}"]) == 1
    assert '+ scramCredentials.alice/1: {"iterations":4096,' in capsys.readouterr().out
    assert main(["log", "diff", "--json", f"{CONTROLLER_LOG}@140", f"{CONTROLLER_LOG}@154"]) == 1
    assert all(json.loads(line)["path"] for line in capsys.readouterr().out.splitlines())
    assert main(["log", "image", "--until", "yesterday", str(CONTROLLER_DATA)]) == 2


@pytest.mark.integration
def test_bisect_finds_the_first_offset_at_which_a_command_fails(capsys: pytest.CaptureFixture[str]) -> None:
    check = "import json, os; assert 'during-dual-write' not in json.load(open(os.environ['PYKRAFT_IMAGE']))['topics']"
    arguments = ["log", "bisect", "--json", str(CONTROLLER_DATA), "--", sys.executable, "-c", check]
    assert main(arguments) == 0
    found = json.loads(capsys.readouterr().out)
    assert (found["offset"], found["topic"]) == (127, "during-dual-write")
    assert "during-dual-write" in found["records"][0]
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--", "true"]) == 1
    assert "succeeds at the last offset, 154: set --until" in capsys.readouterr().err
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--from", "100", "--", "false"]) == 1
    assert "fails at the first offset, 113, and at all others" in capsys.readouterr().err
    assert main(["log", "bisect", str(CONTROLLER_DATA), "--", "/no/such/program"]) == 2
    with pytest.raises(SystemExit, match="2"):
        main(["log", "bisect", str(CONTROLLER_DATA)])


def test_edit_drops_records_and_refuses_invalid_options(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    target = str(tmp_path / "copy")
    assert main(["log", "edit", "--json", str(CONTROLLER_DATA), target, "--drop", "NO_OP_RECORD", "--renumber"]) == 0
    assert json.loads(capsys.readouterr().out)["dropped"] == 81
    assert main(["log", "edit", str(CONTROLLER_DATA), target]) == 2
    for wrong in (["--map-id", "x=1"], ["--map-host", "a"], ["--map-host", "a=b:c"], ["--drop", "?"]):
        assert main(["log", "edit", str(CONTROLLER_DATA), str(tmp_path / "other"), *wrong]) == 2
    assert not (tmp_path / "other").exists()


def test_log_serve_exits_2_for_an_invalid_listen_or_pace_option() -> None:
    assert main(["log", "serve", str(CONTROLLER_DATA), "--listen", "here"]) == 2
    assert main(["log", "serve", str(CONTROLLER_DATA), "--pace", "0"]) == 2


@pytest.mark.integration
@pytest.mark.parametrize("until", [[], ["--until", MIDWAY]])
def test_serve_reports_its_end_offset_and_exits_0_on_sigterm(until: list[str]) -> None:
    end_offset = StoredLog.at(CONTROLLER_DATA).image(MIDWAY).offset + 1 if until else 155
    command = [*PYKRAFT, "log", "serve", str(CONTROLLER_DATA), "--map-id", "0=5", *until]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, env=dict(os.environ)) as process:
        assert process.stdout is not None
        ready = json.loads(process.stdout.readline())
        assert (ready["event"], ready["node_id"], ready["end_offset"]) == ("ready", 3000, end_offset)
        process.terminate()
        assert process.wait(TIMEOUT_S) == 0


@pytest.mark.integration
def test_log_view_shows_how_many_partitions_are_offline_and_under_replicated(tmp_path):
    page = tmp_path / "page.html"
    incident = Path(__file__).parents[1] / "data/incident/follower"
    assert main(["log", "view", "--export", str(page), str(incident)]) == 0
    assert "1 partition offline" in page.read_text()
    assert "more partitions under-replicated" in page.read_text()
