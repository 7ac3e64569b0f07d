"""On a full disk the controller reports the error and acknowledges nothing unstored. It restarts once there is room."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from pykraft.core.log.metadata_log import MetadataLog
from tests.support.command import PYKRAFT, started

FILE_BYTES_MAX = 16_384
DEADLINE_S = 30


def command(data: Path) -> list[str]:
    return [
        *PYKRAFT,
        "controller",
        "--data",
        str(data),
        "--listen",
        "127.0.0.1:0",
        "--override",
        "metadata.max.idle.interval.ms=1",
    ]


@pytest.mark.integration
@pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit")
def test_a_full_disk_stops_the_controller_cleanly_and_loses_nothing(tmp_path: Path) -> None:
    ended = subprocess.run(
        ["prlimit", f"--fsize={FILE_BYTES_MAX}", *command(tmp_path)],
        capture_output=True,
        text=True,
        timeout=DEADLINE_S,
        check=False,
        # Otherwise a .pyc file cut off at the limit would stay and break every later run.
        env={**os.environ, "PYTHONDONTWRITEBYTECODE": "1"},
    )
    assert ended.returncode == 2
    assert "File too large" in ended.stderr
    assert "nothing of this was acknowledged; start again once the disk has room" in ended.stderr
    assert "Traceback" not in ended.stderr
    with MetadataLog.open(tmp_path) as log:
        kept, end_offset = log.read(0, FILE_BYTES_MAX), log.end_offset
        assert log.recovery.torn_tail is None
        assert len(kept) > FILE_BYTES_MAX - 200
    with started(program=command(tmp_path)) as again:
        assert again.ready["event"] == "ready"
    with MetadataLog.open(tmp_path) as log:
        assert log.end_offset > end_offset
        assert log.read(0, FILE_BYTES_MAX * 100).startswith(kept)
