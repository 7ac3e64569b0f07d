"""`python -m tests.support.environments lowest|newest`: runs the non-JVM tests in a new virtual environment.

`lowest` has the lowest version of each dependency that pyproject.toml declares. `newest` has the newest Python on the
PATH and the newest version of each dependency. Further arguments go to pytest. Without any, the tiers `fast` and
`integration` run.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.support.workers import host, within_cgroups, workers

HOME: Final = Path(__file__).parents[2]
KINDS: Final = ("lowest", "newest")
LINTERS: Final = ("import-linter",)
"""Development tools that are not installed, because no test runs them."""


def group_requirements(group: str) -> Iterator[str]:
    """Yield the requirements of a dependency group, and of the groups that it includes."""
    for entry in tomllib.loads((HOME / "pyproject.toml").read_text())["dependency-groups"][group]:
        yield from [entry] if isinstance(entry, str) else group_requirements(entry["include-group"])


def requirements(kind: str) -> list[str]:
    """Return the pip requirements for the `lowest` or `newest` environment.

    `lowest` pins the dependencies to their minimum versions. It pins pytest too, because users run pykraft's pytest
    plugin.
    """
    content = tomllib.loads((HOME / "pyproject.toml").read_text())
    project = content["project"]
    used = [*project["dependencies"], *(each for extra in project["optional-dependencies"].values() for each in extra)]
    tools = [tool for tool in group_requirements("dev") if not tool.startswith(LINTERS)]
    if kind == "lowest":
        used = [each.replace(">=", "==") for each in (*used, *(each for each in tools if each.startswith("pytest>=")))]
    return list(dict.fromkeys([*used, *tools]))


def newest_python() -> str:
    """Return the newest python3.N on the PATH that runs, or this interpreter. pyenv's shims may be inactive."""
    for minor in range(sys.version_info.minor + 20, sys.version_info.minor, -1):
        if (path := shutil.which(f"python3.{minor}")) and not subprocess.call([path, "-V"], stderr=subprocess.DEVNULL):
            return path
    return sys.executable


def _default_arguments() -> list[str]:
    """Return pytest's arguments for all tests without a JVM, with as many workers as `tools/test` starts."""
    _, without_jvm, _ = workers(within_cgroups(host()))
    return ["--tier=fast", "--tier=integration", f"--numprocesses={without_jvm}", "--dist=worksteal"]


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.support.environments", description=__doc__)
    parser.add_argument("kind", choices=KINDS)
    options, given = parser.parse_known_args()
    with tempfile.TemporaryDirectory(prefix=f"pykraft-{options.kind}-") as directory:
        python, wanted = f"{directory}/bin/python", requirements(options.kind)
        install = [python, "-m", "pip", "install", "--quiet", "--no-compile"]
        for command in (
            [newest_python() if options.kind == "newest" else sys.executable, "-m", "venv", directory],
            [*install, "--editable", ".", *wanted],
            # One example of the manual needs this plugin. As in tools/setup, the other tests must not load it.
            [*install, "--no-deps", "--target", f"{directory}/pytest-asyncio", "pytest-asyncio"],
            [python, "--version"],
            [python, "-m", "pip", "freeze", "--exclude-editable"],
        ):
            subprocess.run(command, cwd=HOME, check=True)
        environment = os.environ | {"PYKRAFT_PROFILE": ""}  # The nightly repetitions have jobs of their own.
        pytest = [python, "-m", "pytest", "--quiet", *(given or _default_arguments())]
        return 1 if subprocess.call(pytest, cwd=HOME, env=environment) else 0


if __name__ == "__main__":
    sys.exit(main())
