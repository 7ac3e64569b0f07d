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
from xml.etree import ElementTree as ET

from pykraft.lab import jars
from tools.commits import ROOT, unpack
from tools.releases import RELEASES, since

FROZEN = Path("tests/compatibility/frozen")
INTERNAL = ("codegen", "common", "controller", "image", "log", "oracle", "raft", "simulator", "suite", "tools")
"""The directories in tests/ with unit tests of internal modules, or of the project's own tools."""
MOVED_HELPERS = ("tests/compatibility/moved_helpers.py", "tests/lab/helpers.py", "tests/server/channels.py")
"""A pytest plugin, and the modules that it imports."""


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
    for path in MOVED_HELPERS:
        shutil.copy(ROOT / path, directory / path)


def count_tests(report):
    """Return the numbers of tests that have run and that were skipped, from pytest's JUnit report."""
    cases = ET.parse(report).findall(".//testcase") if report.exists() else []
    skipped = sum(case.find("skipped") is not None for case in cases)
    return len(cases) - skipped, skipped


def verdict(subject, exit_code, report):
    """Return the last line. pytest also exits with 0 if it has skipped every test, or has only collected them."""
    ran, skipped = count_tests(report)
    if not ran:
        return f"FAILED: none of the {subject} has run, and {skipped} were skipped. pytest's output says why."
    if exit_code == 0:
        return f"PASSED: {subject}: {ran} passed, {skipped} skipped"
    return (
        f"FAILED: {subject}. Fix each failure, or show that it concerns internals, wording or a corrected wrong"
        " result. `--against` with the release's commit shows whether it fails on the release too."
    )


def main():
    parser = argparse.ArgumentParser(
        "tools/test upgrade",
        description=__doc__,
        epilog=f"example: tools/test upgrade --from 0.4.0 {FROZEN}. Exits with 1 if a test fails or none runs.",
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
    parser.add_argument("--junit-xml", "--junitxml", type=Path, metavar="FILE", help="keep pytest's JUnit report")
    options, for_pytest = parser.parse_known_args()
    release = since(options.release)[0]
    subject = f"tests of {release.version} ({release.commit}) against {options.against or 'this checkout'}"
    with tempfile.TemporaryDirectory(prefix="pykraft-upgrade-") as directory:
        assemble(Path(directory), release, options.against)
        command = [sys.executable, "-m", "pytest", "--continue-on-collection-errors", "--tb=short", "--dist=loadfile"]
        command += [f"--ignore=tests/{name}" for name in INTERNAL]
        if options.against is None:
            command += ["-p", "tests.compatibility.moved_helpers"]
        environment = os.environ | {"PYTHONPATH": directory, "PYKRAFT_JARS": str(jars.cache_folder())}
        report = Path(directory, "junit.xml")
        code = subprocess.call([*command, f"--junit-xml={report}", *for_pytest], cwd=directory, env=environment)
        last_line = verdict(subject, code, report)
        if options.junit_xml and report.exists():
            Path(options.junit_xml).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(report, options.junit_xml)
    sys.stdout.write(f"{last_line}\n")
    return 0 if last_line.startswith("PASSED") else 1


if __name__ == "__main__":
    sys.exit(main())
