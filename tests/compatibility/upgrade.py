"""Run a release's own tests, the examples of its manual and the frozen tests against today's package.

The release's files come from git, so a shallow clone needs `git fetch --unshallow`. Other arguments go to pytest: paths
as in the release, -k, --tier, -n. Without a path, all tests run but the unit tests of internal modules.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from pykraft.lab import jars
from tools.commits import ROOT, unpack
from tools.releases import RELEASES, since

FROZEN = Path("tests/compatibility/frozen")
INTERNAL = ("codegen", "common", "controller", "image", "log", "oracle", "raft", "simulator", "suite", "tools")
"""The directories in tests/ with unit tests of internal modules, or of the project's own tools."""


def assemble(directory, release, package_commit):
    """Write the files of a release, with the package of a commit or else of this checkout, and with frozen tests."""
    unpack(release.commit, directory, ".", ":!pykraft")
    if package_commit is None:
        shutil.copytree(ROOT / "pykraft", directory / "pykraft", ignore=shutil.ignore_patterns("__pycache__"))
    else:
        unpack(package_commit, directory, "pykraft")
    (directory / FROZEN).mkdir(parents=True, exist_ok=True)
    up_to_release = RELEASES[: RELEASES.index(release) + 1]
    for name in "__init__.py", *(f"test_{earlier.commit}.py" for earlier in up_to_release):
        if not (directory / FROZEN / name).exists():  # The release's own copy cannot have been edited since.
            shutil.copy(ROOT / FROZEN / name, directory / FROZEN)


def main():
    parser = argparse.ArgumentParser(
        "tools/test upgrade",
        description=__doc__,
        epilog=f"example: tools/test upgrade --from 0.4.0 {FROZEN} -k rollback. Exits with 1 unless all pass.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--from",
        dest="release",
        choices=[release.version for release in since("0.2.0")],
        default=RELEASES[-1].version,
        help="the release whose tests run (default: %(default)s)",
    )
    parser.add_argument("--against", metavar="COMMIT", help="test this commit's package instead of the checkout's")
    options, for_pytest = parser.parse_known_args()
    release = since(options.release)[0]
    with tempfile.TemporaryDirectory(prefix="pykraft-upgrade-") as directory:
        assemble(Path(directory), release, options.against)
        command = [sys.executable, "-m", "pytest", "--continue-on-collection-errors", "--tb=short", "--dist=loadfile"]
        command += [f"--ignore=tests/{name}" for name in INTERNAL]
        environment = os.environ | {"PYTHONPATH": directory, "PYKRAFT_JARS": str(jars.cache_folder())}
        code = subprocess.call([*command, *for_pytest], cwd=directory, env=environment)
    subject = f"tests of {release.version} against {options.against or 'this checkout'}"
    if code == 0:
        sys.stdout.write(f"PASSED: {subject}\n")
        return 0
    sys.stdout.write(
        f"FAILED: {subject}. Fix each failure, or show that it concerns internals, wording or a corrected wrong"
        f" result. `--against {release.commit}` shows whether it fails on the release too.\n"
    )
    return 1


if __name__ == "__main__":
    sys.exit(main())
