"""A plain install needs no compiler: the versions that pip chooses have wheels for Linux, Alpine and macOS 13."""

import json
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

pytestmark = [pytest.mark.nightly, pytest.mark.integration]

PLATFORMS = {
    **{f"alpine-{each}": [f"musllinux_1_{minor}_{each}" for minor in (1, 2)] for each in ("x86_64", "aarch64")},
    **{f"linux-{each}": [f"manylinux2014_{each}", f"manylinux_2_28_{each}"] for each in ("x86_64", "aarch64")},
    **{f"macos-{each}": [f"macosx_13_0_{each}"] for each in ("x86_64", "arm64")},
}


def pip(*arguments):
    done = subprocess.run([sys.executable, "-m", "pip", "-q", *arguments], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def newest():
    """The newest version of each dependency, which pip would choose even if only an older version has a wheel."""
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text("utf-8"))["project"]
    report = json.loads(pip("install", "--dry-run", "--ignore-installed", "--report", "-", *project["dependencies"]))
    return ["{name}=={version}".format(**each["metadata"]) for each in report["install"]]


@pytest.mark.parametrize("platform", PLATFORMS)
def test_every_dependency_has_a_wheel(newest, platform, tmp_path):
    tags = [f"--platform={each}" for each in PLATFORMS[platform]]
    pip("download", "--no-deps", "--only-binary=:all:", f"--dest={tmp_path}", *tags, *newest)
    assert len(list(tmp_path.glob("*.whl"))) == len(newest)
