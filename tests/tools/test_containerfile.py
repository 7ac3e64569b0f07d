"""The recipe for a container image: its linter, and what it runs, without a container."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.integration

ROOT = Path(__file__).parents[2]
RECIPE = ROOT / "Containerfile"
TIMEOUT_S = 60


def test_the_linter_has_nothing_to_say() -> None:
    hadolint = Path(sys.executable).with_name("hadolint")
    done = subprocess.run([hadolint, RECIPE], capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert (done.returncode, done.stdout) == (0, "")


def test_the_controller_starts_and_is_healthy(tmp_path: Path) -> None:
    lines = re.findall(r"^(?:ENTRYPOINT|HEALTHCHECK.* CMD) (.*)$", RECIPE.read_text("utf-8"), re.MULTILINE)
    health, entry = map(json.loads, lines)
    assert entry[0] == "pykraft"
    arguments = [re.sub(r":\d+$", ":0", word).replace("/data", str(tmp_path)) for word in entry[1:]]
    with subprocess.Popen([sys.executable, "-m", "pykraft", *arguments], stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        ready = json.loads(process.stdout.readline())
        check = health[-1].replace("9404", ready["metrics"].rpartition(":")[2])
        healthy = subprocess.run([sys.executable, "-c", check], timeout=TIMEOUT_S, check=False).returncode
        process.terminate()
    assert healthy == 0
