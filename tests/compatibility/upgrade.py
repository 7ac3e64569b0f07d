"""Run a release's own tests, the examples of its manual and the frozen tests against today's package.

The release's files come from git, so a shallow clone needs `git fetch --unshallow`. Other arguments go to pytest: paths
as in the release, -k, --tier, -n. Without a path, all tests run but the unit tests of internal modules, and those
in tests/compatibility/left_out/.
"""

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from xml.etree import ElementTree as ET

from pykraft.lab import jars
from tests.compatibility.skip_listed import LEFT_OUT_LIST, LEFT_OUT_PREFIX
from tools.commits import ROOT, unpack
from tools.releases import RELEASES, since

FROZEN = Path("tests/compatibility/frozen")
LEFT_OUT = Path("tests/compatibility/left_out")
WIRE = Path("tests/wire")
INTERNAL = ("codegen", "common", "controller", "image", "log", "oracle", "raft", "simulator", "suite", "tools")
"""The directories in tests/ with unit tests of internal modules, or of the project's own tools."""
WHOLE_TREE = re.compile(r"tree = await dump_tree\(self\.\w+\)$", re.MULTILINE)
WITHOUT_CLAIM_RECORD = r'\g<0>; tree.pop("/pykraft-claiming-log", None)'
PLUGIN_FILES = (
    "tests/log_level.py",
    "tests/compatibility/moved_helpers.py",
    "tests/compatibility/moved_names.py",
    "tests/compatibility/skip_listed.py",
    "tests/lab/helpers.py",
    "tests/left_out.py",
    "tests/server/channels.py",
)
"""The pytest plugins, and the modules that they import."""
COMMIT_AS_ADMIN = "only(self.admin.alter_consumer_group_offsets([offsets]))"
COMMIT_AS_CONSUMER = """from contextlib import closing
        with closing(Consumer({**self._settings("admin"), "group.id": offsets.group_id})) as consumer:
            consumer.commit(offsets=offsets.topic_partitions, asynchronous=False)"""
FIRST_TRANSACTION = 'begin, end = kinds.index("BeginTransactionRecord"), kinds.index("EndTransactionRecord")'
COPY_TRANSACTION = (
    'begin = [fields.get("name") for _, fields in self._records].index("ZK Migration");'
    ' end = kinds.index("EndTransactionRecord", begin)'
)
LAST_WITH_MOVED_HELPERS = "0.5.0"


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
    for path in PLUGIN_FILES:
        shutil.copy(ROOT / path, directory / path)
    if (listing := ROOT / LEFT_OUT / f"{release.commit}.txt").exists():
        shutil.copy(listing, directory / LEFT_OUT_LIST)
    # Up to 0.5.0 the browser's event loop ran until the session ended, and failed each later test that uses asyncio.
    browser_fixtures = directory / "tests/ui/conftest.py"
    browser_fixtures.write_text(browser_fixtures.read_text().replace('scope="session"', 'scope="module"'))
    # Up to 0.6.0 this set-up times out if Kafka is slow to create __consumer_offsets. The step does not use pykraft.
    if (questions := directory / "tests/kafka/operators_questions.py").exists():
        questions.write_text(questions.read_text().replace(COMMIT_AS_ADMIN, COMMIT_AS_CONSUMER))
    # Up to 0.8.0 the comparisons with Kafka's controller do not expect the znode in which a claim records its log.
    for reader in directory.glob("tests/migration/*/cluster.py"):
        reader.write_text(WHOLE_TREE.sub(WITHOUT_CLAIM_RECORD, reader.read_text()))
    # Up to 0.8.0 this takes the log's first transaction for the copy. Which one that is depends on Kafka's snapshots.
    if (stories := directory / "tests/migration/stories/cluster.py").exists():
        stories.write_text(stories.read_text().replace(FIRST_TRANSACTION, COPY_TRANSACTION))
    # These helpers of 0.8.0 extend the endpoint suite's generator by its former names. Today's send the same requests.
    if package_commit is None and release.version == "0.8.0":
        shutil.copytree(
            ROOT / WIRE, directory / WIRE, ignore=shutil.ignore_patterns("test_*", "__pycache__"), dirs_exist_ok=True
        )


def count_tests(report):
    """Return the numbers of tests that have run, were skipped and were left out, from pytest's JUnit report."""
    cases = ET.parse(report).findall(".//testcase") if report.exists() else []
    reasons = [skip.get("message", "") for case in cases for skip in case.findall("skipped")]
    left_out = sum(reason.startswith(LEFT_OUT_PREFIX) for reason in reasons)
    return len(cases) - len(reasons), len(reasons) - left_out, left_out


def verdict(subject, exit_code, report):
    """Return the last line. pytest also exits with 0 if it has skipped every test, or has only collected them."""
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
        command += ["-p", "tests.log_level"]
        if options.against is None:
            command += ["-p", "tests.compatibility.skip_listed", "-p", "tests.compatibility.moved_names"]
            if release not in since(LAST_WITH_MOVED_HELPERS)[1:]:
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
