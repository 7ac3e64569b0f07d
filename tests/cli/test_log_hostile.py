"""`pykraft log` on invalid input prints a one-line error and exits with the documented code, without a traceback.

PYKRAFT_PROFILE=nightly generates more logs.
"""

import contextlib
import io
import os
import shutil
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pykraft.cli.main import main
from pykraft.core.log.batch import HEADER_SIZE, LENGTH_OVERHEAD, batch_crc, iter_headers
from tests.support.profile import MANY_EXAMPLES
from tests.toolkit.log.samples import CONTROLLER_DATA, CONTROLLER_LOG, RELEASES, SEGMENT, recorded

EXAMPLES: Final = 2_000 if MANY_EXAMPLES else 40
BATCHES_MAX: Final = 30
CHECKPOINT: Final = "00000000000000000012-0000000001.checkpoint"
NAMES: Final = (SEGMENT, "00000000000000000012.log", CHECKPOINT, "00000000000000000000-0000000000.checkpoint")
SOURCES: Final = [path.read_bytes() for release in RELEASES for path in recorded(release)]
CUTS: Final = [[position + header.size for position, header in iter_headers(each)] for each in SOURCES]
TIMEOUT_S = 60


def run(*arguments: str) -> tuple[int, str, str]:
    """(exit code, stdout, stderr) of a command run in this process."""
    out = io.TextIOWrapper(io.BytesIO())
    err = io.StringIO()
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        code = main(["log", *arguments])
        out.flush()
    return code, out.buffer.getvalue().decode(), err.getvalue()


def refused(*arguments: str) -> str:
    """Run a log command that must exit with 2, and return its one-line error."""
    code, out, err = run(*arguments)
    assert (code, out) == (2, "")
    assert err.startswith("pykraft log: ")
    assert err.count("\n") == 1
    return err


# -- drawn logs ------------------------------------------------------------------------------------------------------


@st.composite
def mutated(draw: st.DrawFn) -> bytes:
    """Draw the start of a recorded file with random damage. In most examples the CRCs are then recomputed."""
    number = draw(st.integers(0, len(SOURCES) - 1))
    data = bytearray(SOURCES[number][: draw(st.sampled_from(CUTS[number][:BATCHES_MAX]))])
    places = st.integers(0, len(data) - 1)
    for _ in range(draw(st.integers(0, 4))):
        at = draw(places)
        match draw(st.sampled_from(("set", "set", "set", "length", "cut out", "put in", "end"))):
            case "set":
                data[at : at + 1] = bytes([draw(st.sampled_from((0, 1, 0x7F, 0x80, 0xFF)) | st.integers(0, 255))])
            case "length":
                data[at : at + 4] = b"\x7f\xff\xff\xff"
            case "cut out":
                del data[at : at + draw(st.integers(1, 60))]
            case "put in":
                data[at:at] = draw(st.binary(max_size=30))
            case _:
                del data[at:]
    if draw(st.integers(0, 3)):
        mend_crcs(data)
    return bytes(data)


def mend_crcs(data: bytearray) -> None:
    position = 0
    while position + HEADER_SIZE <= len(data):
        size = int.from_bytes(data[position + 8 : position + 12], "big", signed=True) + LENGTH_OVERHEAD
        if size < HEADER_SIZE or position + size > len(data):
            break
        struct.pack_into(">I", data, position + 17, batch_crc(bytes(data), position, size))
        position += size


@contextlib.contextmanager
def written(files: dict[str, bytes]) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary) / "in"
        directory.mkdir()
        for name, content in files.items():
            (directory / name).write_bytes(content)
        yield directory


BESIDE: Final = st.fixed_dictionaries(
    {},
    optional={
        "quorum-state": st.sampled_from((b"", b"{}", b"[" * 100_000, b"\xff\xfe", b'{"data_version":9}', b"null")),
        "leader-epoch-checkpoint": st.sampled_from((b"", b"\xff", b"0\n99999999999999\n", b"0\n1\n0 x\n")),
    },
)


@pytest.mark.integration
@pytest.mark.timeout(3_600)
@given(st.dictionaries(st.sampled_from(NAMES), mutated() | st.binary(max_size=200), min_size=1), BESIDE, st.booleans())
@settings(max_examples=EXAMPLES)
def test_no_command_prints_a_traceback_for_a_mutated_log(
    files: dict[str, bytes], beside: dict[str, bytes], whole: bool
) -> None:
    with written(files | beside) as directory:
        log = str(directory if whole else directory / min(files))
        target = str(directory.parent / "copy")
        edits = [["--anonymise", "--map-id", "1=7"], ["--drop", "NO_OP_RECORD", "--drop", "3-5", "--renumber"]]
        commands = [
            ["dump", log],
            ["dump", "--release", "4.1", log],
            ["dump", "--json", log],
            ["verify", log],
            ["verify", "--json", log],
            ["explain", log, "7"],
            ["image", log],
            ["image", "--until", "7", log],
            ["diff", f"{log}@5", log],
            *(["edit", log, target, *each] for each in edits),
            ["export", log, "--parquet", target],
        ]
        codes = {}
        for command in commands:
            code, out, err = run(*command)
            assert code in (0, 1, 2)
            if code == 2:
                assert err.startswith("pykraft log: ")
                assert err.count("\n") == 1
                assert not Path(target).exists() or command[0] == "export"
            if command[0] == "verify":
                assert bool(out) == (code == 1)
            if Path(target).is_dir():
                shutil.rmtree(target)
            else:
                Path(target).unlink(missing_ok=True)
            codes[command[0], len(command)] = code
        if codes["verify", 2] == 0:
            assert codes["image", 2] == 0
        if codes["image", 2] == 2:
            refused("serve", log, "--cluster-id", "x")


# -- each by itself --------------------------------------------------------------------------------------------------

READERS: Final = (
    ["verify"],
    ["image"],
    ["image", "--until", "3"],
    ["explain", "3"],
    ["export", "--parquet", "{}"],
    ["serve", "--cluster-id", "x"],
    ["bisect"],
)
"""The subcommands that read a whole log, with the arguments that precede its path."""


def words(reader: list[str], log: Path) -> list[str]:
    tail = ["--", "true"] if reader == ["bisect"] else []
    return [reader[0], str(log), *(word.replace("{}", f"{log}.tables") for word in reader[1:]), *tail]


@pytest.mark.parametrize("reader", READERS, ids=" ".join)
def test_a_path_without_a_log_is_refused(tmp_path: Path, reader: list[str]) -> None:
    foreign = tmp_path / "notes.txt"
    foreign.write_text("notes")
    assert "holds neither segments nor checkpoints" in refused(*words(reader, tmp_path))
    assert "is not a metadata log: it has only 5 bytes" in refused(*words(reader, foreign))
    assert "does not exist" in refused(*words(reader, tmp_path / "absent"))


DAMAGED: Final = {
    "foreign": (b"PK\x03\x04" * 40, "magic"),
    "huge": (bytes(8) + b"\x7f\xff\xff\xff" + CONTROLLER_LOG.read_bytes()[12:], "a size of 2147483659 bytes"),
    "negative": (bytes(8) + b"\x80\0\0\0" + CONTROLLER_LOG.read_bytes()[12:], "a size of -2147483636 bytes"),
}


@pytest.mark.parametrize("reader", READERS[1:], ids=" ".join)
@pytest.mark.parametrize(("content", "reason"), DAMAGED.values(), ids=list(DAMAGED))
def test_corruption_is_reported_with_its_byte_position_and_offset(
    tmp_path: Path, reader: list[str], content: bytes, reason: str
) -> None:
    path = tmp_path / SEGMENT
    path.write_bytes(content)
    stderr = refused(*words(reader, path))
    if reader[0] != "explain":  # It goes by the lengths alone, and says that no batch holds the offset.
        assert f"{path} is corrupt at byte 0, offset 0: " in stderr
        assert reason in stderr
    code, out, _ = run("verify", str(path))
    assert (code, out.count("\n")) == (1, 1)
    assert f"{path}: offset" in out


@pytest.mark.parametrize(
    "content", [b"", bytes(100), CONTROLLER_LOG.read_bytes()[:40], CONTROLLER_LOG.read_bytes()[:70]]
)
def test_a_segment_without_a_complete_batch_is_treated_as_an_empty_log(tmp_path: Path, content: bytes) -> None:
    """A controller that is killed during its first append leaves a segment without a whole batch."""
    (tmp_path / SEGMENT).write_bytes(content)
    assert run("verify", str(tmp_path))[0] == (1 if content else 2)
    assert run("image", str(tmp_path))[0] == 0
    assert "offset 3" in refused("explain", str(tmp_path), "3")
    assert "names no leader" in refused("serve", str(tmp_path), "--cluster-id", "x")


def test_a_directory_or_symlink_loop_named_like_a_segment_is_refused(tmp_path: Path) -> None:
    (tmp_path / SEGMENT).mkdir()
    assert "directory" in refused("image", str(tmp_path)).lower()
    (tmp_path / "loop").mkdir()
    (tmp_path / "loop" / SEGMENT).symlink_to(tmp_path / "loop" / SEGMENT)
    assert "symbolic links" in refused("image", str(tmp_path / "loop"))


@pytest.mark.parametrize("properties", [b"\\u12", b"version=x"])
def test_serve_refuses_an_invalid_meta_properties(tmp_path: Path, properties: bytes) -> None:
    shutil.copytree(CONTROLLER_DATA, tmp_path / "data")
    (tmp_path / "data/meta.properties").write_bytes(properties)
    assert "meta.properties" in refused("serve", str(tmp_path / "data"))


@pytest.mark.parametrize("until", ["9" * 5_000, "-1", "٣", "soon", "24:00"])
def test_the_until_option_refuses_a_value_that_is_neither_an_offset_nor_a_time(until: str) -> None:
    assert "is neither an offset nor a time" in refused("image", f"--until={until}", str(CONTROLLER_DATA))


@pytest.mark.parametrize(
    "option",
    [
        "--map-id=1=99999999999",
        "--map-id=1=٣",
        f"--map-id=1={'9' * 5_000}",
        "--map-host=a=b:70000",
        "--map-host=a",
        f"--drop={'9' * 5_000}",
    ],
)
def test_an_invalid_edit_is_refused_and_writes_nothing(tmp_path: Path, option: str) -> None:
    refused("edit", str(CONTROLLER_DATA), str(tmp_path / "copy"), option)
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize("content", ["[" * 100_000, "[]", "{", '{"a":' * 900 + "1" + "}" * 900, "\xff"])
def test_diff_does_not_crash_on_an_invalid_image_file(tmp_path: Path, content: str) -> None:
    path = tmp_path / "image.json"
    path.write_bytes(content.encode("latin-1"))
    code, _, err = run("diff", str(path), str(CONTROLLER_DATA))
    assert code in (1, 2)
    assert err.count("\n") == (code == 2)


@pytest.mark.integration
@pytest.mark.skipif(sys.platform == "darwin", reason="macOS refuses a file name that is not UTF-8")
def test_a_path_that_is_not_utf_8_works_with_ascii_output(tmp_path: Path) -> None:
    """File names need not be valid UTF-8, and the output encoding may be limited to ASCII."""
    path = os.fsencode(tmp_path) + b"/\xff"
    Path(os.fsdecode(path)).mkdir()
    shutil.copy(CONTROLLER_LOG, Path(os.fsdecode(path)) / SEGMENT)
    environment = {**os.environ, "PYTHONIOENCODING": "ascii"}
    for arguments in ([b"dump"], [b"verify"], [b"image"], [b"explain", b"5"]):
        command = [sys.executable.encode(), b"-m", b"pykraft", b"log", arguments[0], path, *arguments[1:]]
        done = subprocess.run(command, env=environment, capture_output=True, timeout=TIMEOUT_S, check=False)
        assert (done.returncode, b"Traceback" in done.stderr) == (0, False), done.stderr
