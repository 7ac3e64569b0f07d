"""Installs pykraft from its wheel as a user would, without the checkout and the development tools."""

import os
import subprocess
import sys
import sysconfig
import tomllib
import venv
from importlib.metadata import distribution
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement

ROOT = Path(__file__).parents[2]


def run(*command: str | Path, **options: Any) -> subprocess.CompletedProcess[str]:
    """Run a command, and return its exit code and all its output."""
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)


def install(home: Path, *others: str) -> dict[str, str]:
    """Install pykraft's wheel, its dependencies and `others` in a new virtual environment at `home`.

    Return the environment variables that activate it. Nothing is downloaded: the dependencies are symlinked from the
    current environment.
    """
    venv.create(home, symlinks=True)
    built = run(sys.executable, "-m", "hatchling", "build", "--target", "wheel", "--directory", home, cwd=ROOT)
    assert built.returncode == 0, built.stdout
    options = ["--no-index", "--no-deps", "--no-compile", "--disable-pip-version-check"]
    variables = {name: value for name, value in os.environ.items() if not name.startswith("PYTHON")}
    pip: list[str | Path] = [
        sys.executable,
        "-m",
        "pip",
        "--python",
        home / "bin/python",
        "install",
        *options,
        *home.glob("*.whl"),
    ]
    installed = run(*pip, env=variables)
    assert installed.returncode == 0, installed.stdout
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(home)}))
    needed = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]["dependencies"]
    needed += others
    while needed:
        requirement = Requirement(needed.pop())
        if requirement.marker is None or requirement.marker.evaluate({"extra": ""}):
            found = distribution(requirement.name)
            needed += found.requires or []
            for name in {each.parts[0] for each in found.files or ()} - {"..", "__pycache__"}:
                if not (packages / name).exists():
                    (packages / name).symlink_to(str(found.locate_file(name)))
    origin = run(home / "bin/python", "-c", "import pykraft; print(pykraft.__file__)", cwd=home, env=variables)
    assert Path(origin.stdout.strip()).is_relative_to(home), origin.stdout
    return variables | {"PATH": f"{home / 'bin'}{os.pathsep}{variables['PATH']}"}
