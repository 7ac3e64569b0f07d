"""Run a release's own tests, the examples of its manual and the frozen tests against today's package.

The release's files come from git, so a shallow clone needs `git fetch --unshallow`. Other arguments go to pytest: paths
as in the release, -k, --tier, -n. Without a path, all tests run but the unit tests of internal modules, and those
in tests/compatibility/left_out/. Of a release before the last one, only the frozen tests run.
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
from tests.compatibility.skip_listed import LEFT_OUT_LIST, LEFT_OUT_PREFIX
from tools.release_history.commits import ROOT, unpack
from tools.release_history.releases import RELEASES, since

FROZEN = Path("tests/compatibility/frozen")
LEFT_OUT = Path("tests/compatibility/left_out")
INTERNAL = ("codegen", "common", "controller", "image", "log", "oracle", "raft", "simulator", "suite", "tools")
"""The directories in the last release's tests/ with unit tests of internal modules, or of the project's own tools."""
PLUGIN_FILES = "tests/compatibility/moved_names.py", "tests/compatibility/skip_listed.py", "tests/support/left_out.py"
"""The pytest plugins that are copied into an earlier release's tests, and a helper module that they need."""


def assemble(directory, release, package_commit):
    """Unpack `release` into `directory`, replacing its pykraft package with the version under test.

    The package comes from `package_commit`, or from this checkout if that is None. The tests in frozen/, the pytest
    plugins and the list of excluded tests are copied too.
    """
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
    for path in PLUGIN_FILES:
        (directory / path).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / path, directory / path)
    if (listing := ROOT / LEFT_OUT / f"{release.commit}.txt").exists():
        shutil.copy(listing, directory / LEFT_OUT_LIST)


def count_tests(report):
    """Return the (run, skipped, excluded) test counts of a JUnit report. Excluded tests are those in left_out/."""
    cases = ET.parse(report).findall(".//testcase") if report.exists() else []
    reasons = [skip.get("message", "") for case in cases for skip in case.findall("skipped")]
    left_out = sum(reason.startswith(LEFT_OUT_PREFIX) for reason in reasons)
    return len(cases) - len(reasons), len(reasons) - left_out, left_out


def verdict(subject, exit_code, report):
    """Return the PASSED or FAILED summary. A run without tests fails, although pytest may exit with 0 then."""
    ran, skipped, left_out = count_tests(report)
    not_run = f"{skipped} skipped, {left_out} left out for a listed reason"
    if not ran:
        return f"FAILED: none of the {subject} has run: {not_run}. pytest's output says why."
    if exit_code == 0:
        return f"PASSED: {subject}: {ran} passed, {not_run}"
    return (
        f"FAILED: {subject}. Fix each failure, or show that it concerns internals, wording or a corrected wrong"
        f" result, and list it in {LEFT_OUT}/. `--against` with the release's commit shows whether it fails on the"
        " release too."
    )


def main():
    parser = argparse.ArgumentParser(
        "tools/test upgrade",
        description=__doc__,
        epilog="example: tools/test upgrade --from 0.4.0. Exits with 1 if a test fails or none runs.",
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
    kind = "tests" if release == RELEASES[-1] else "frozen tests"
    subject = f"{kind} of {release.version} ({release.commit}) against {options.against or 'this checkout'}"
    with tempfile.TemporaryDirectory(prefix="pykraft-upgrade-") as directory:
        assemble(Path(directory), release, options.against)
        command = [sys.executable, "-m", "pytest", "--continue-on-collection-errors", "--tb=short", "--dist=loadfile"]
        command += [f"--ignore={parent}/{name}" for parent in ("tests", "tests/with_kafka") for name in INTERNAL]
        if release != RELEASES[-1]:
            command += [f"--override-ini=testpaths={FROZEN}"]
        elif options.against is None:
            command += ["-p", "tests.compatibility.skip_listed", "-p", "tests.compatibility.moved_names"]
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
