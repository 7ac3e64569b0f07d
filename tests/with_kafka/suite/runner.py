"""Runs some of Kafka's test classes in a JVM and reads JUnit's report."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final
from xml.etree import ElementTree as ET

import trio

from pykraft.core.controller.releases import RELEASES
from pykraft.lab import jars
from tests.support.defects.startup import sitecustomize
from tests.with_kafka.suite.class_paths import HERE

JVM_TIMEOUT_S: Final = 3600
TEST_TIMEOUT_S: Final = 240
FOR_SHORT_RUNS: Final = (
    "-XX:+UseSerialGC",
    "-XX:+UnlockDiagnosticVMOptions",
    f"-XX:CompilerDirectivesFile={HERE / 'compilers.json'}",
)
"""JVM options that use the optimizing compiler only for arithmetic, which the RSA keys of TLS tests need."""
FOR_KERBEROS: Final = ("--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED",)
"""The JVM options that the Kerberos server of some tests needs, as in Kafka's build."""
JUNIT: Final = "org.junit.platform.console.ConsoleLauncher"
REPEATED_MAX: Final = 10
"""Failed tests are retried only if there are at most this many, as in Kafka's own build (its Jenkinsfile)."""
CAUGHT_DEFECT: Final = "(caught defect)"
"""The name of a pseudo-test that fails if pykraft logs an internal error.

It is added to each Java test class that shared the affected JVM.
"""
DEFECTS_FILE: Final = "caught-defects.txt"
_METHOD: Final = re.compile(r"^unique-id: .*\[(?:method|test-template):([^]]+)]", re.MULTILINE)


@dataclass(frozen=True)
class Setup:
    """The class path for Kafka's Java tests, and whether pykraft replaces the brokers as well as the controller."""

    class_path: str
    has_pykrafts_brokers: bool = False


@dataclass
class Outcome:
    """The results of a Java test class: the number of passed tests, and the failed and skipped tests with reasons.

    `flaky` maps tests that passed only on retry to their first failure. `methods` has the JUnit selectors for rerunning
    the failed tests.
    """

    passed: int = 0
    failed: dict[str, str] = field(default_factory=dict)
    left_out: dict[str, str] = field(default_factory=dict)
    duration_s: float = 0.0
    flaky: dict[str, str] = field(default_factory=dict)
    methods: list[str] = field(default_factory=list)

    def repeated(self, again: Outcome) -> Outcome:
        """Return the outcome after a rerun of the failed tests. They count as flaky passes only if all passed."""
        if again.failed or again.passed < len(self.failed):
            return self
        return replace(self, passed=self.passed + len(self.failed), failed={}, flaky=self.failed, methods=[])


async def run_classes(setup: Setup, names: Sequence[str], folder: Path) -> dict[str, Outcome]:
    """Run Java test classes, or single tests given as `CLASS#METHOD(PARAMETER TYPES)`, in one JVM.

    If at most REPEATED_MAX test methods fail, they are retried once in a new JVM, as in Kafka's build, because some of
    them race with the brokers. Reports and logs go to `folder`. No process is left running afterwards.
    """
    outcomes = await _run_once(setup, names, folder)
    methods = sorted({method for outcome in outcomes.values() for method in outcome.methods})
    if 0 < len(methods) <= REPEATED_MAX:
        again = await _run_once(setup, methods, folder / "again")
        outcomes |= {name: each.repeated(again[each.methods[0]]) for name, each in outcomes.items() if each.methods}
    for defects in (folder / DEFECTS_FILE, folder / "again" / DEFECTS_FILE):
        if await trio.Path(defects).exists():
            for outcome in outcomes.values():
                outcome.failed[CAUGHT_DEFECT] = f"pykraft caught a defect of its own during this JVM, see {defects}"
    return outcomes


async def _run_once(setup: Setup, names: Sequence[str], directory: Path) -> dict[str, Outcome]:
    await trio.Path(directory).mkdir(parents=True)
    with (directory / "console.txt").open("wb") as console, trio.move_on_after(JVM_TIMEOUT_S):
        process = await trio.lowlevel.open_process(
            _command(setup, names, directory),
            cwd=directory,
            env=os.environ | sitecustomize.environment_for(directory / DEFECTS_FILE),
            stdin=subprocess.DEVNULL,
            stdout=console,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
        try:
            await process.wait()
        finally:
            await _kill_group(process)
    outcomes = read_report(directory / "TEST-junit-jupiter.xml")
    nothing = Outcome(failed={"": f"none of its tests has ended, see {directory / 'console.txt'}"})
    return {name: outcomes.get(name.partition("#")[0], nothing) for name in names}


def _command(setup: Setup, names: Sequence[str], directory: Path) -> list[str]:
    settings = {
        "pykraft.command": Path(sys.executable).parent / "pykraft",
        "pykraft.logs": directory,
        "pykraft.next.release": f"{RELEASES[-1].major}.{RELEASES[-1].minor + 1}",
        "pykraft.left.out": HERE / "left_out.txt",
        "java.io.tmpdir": directory,
        "net.bytebuddy.experimental": "true",  # Otherwise Mockito refuses a JDK that is newer than itself.
    }
    if setup.has_pykrafts_brokers:
        settings |= {
            "pykraft.python": sys.executable,
            "pykraft.nodes": HERE / "nodes.py",
            "pykraft.next.release": "4.0",  # So the cluster has 3.9's metadata.version, which its brokers support.
            "pykraft.left.out": HERE / "left_out_brokers.txt",
        }
    junit = {
        "junit.jupiter.extensions.autodetection.enabled": "true",
        "junit.jupiter.execution.timeout.testable.method.default": f"{TEST_TIMEOUT_S} s",
    }
    return [
        jars.java(),
        *FOR_SHORT_RUNS,
        *FOR_KERBEROS,
        "-Xmx1500m",
        "-cp",
        setup.class_path,
        *(f"-D{key}={value}" for key, value in settings.items()),
        JUNIT,
        "execute",
        "--disable-banner",
        "--disable-ansi-colors",
        "--details=testfeed",
        "--reports-dir",
        str(directory),
        *(f"--config={key}={value}" for key, value in junit.items()),
        *(f"--select-{'method' if '#' in name else 'class'}={name}" for name in names),
    ]


async def _kill_group(process: trio.Process) -> None:
    """End the JVM and the controllers that it started, which are in its process group."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    with trio.CancelScope(shield=True):
        await process.wait()


def read_report(report: Path) -> dict[str, Outcome]:
    """Parse a JUnit XML report, and return the `Outcome` of each test class."""
    outcomes: dict[str, Outcome] = {}
    if not report.exists():
        return outcomes
    for case in ET.parse(report).getroot().iter("testcase"):
        outcome = outcomes.setdefault(case.get("classname", ""), Outcome())
        outcome.duration_s += float(case.get("time", 0))
        problem = next((each for each in case if each.tag in ("failure", "error")), None)
        skipped = case.find("skipped")
        if problem is not None:
            outcome.failed[_display_name(case)] = problem.get("message") or problem.get("type") or ""
            outcome.methods += [f"{case.get('classname')}#{each}" for each in _METHOD.findall(_output(case))]
        elif skipped is not None:
            outcome.left_out[_display_name(case)] = (skipped.text or "").strip()
        else:
            outcome.passed += 1
    return outcomes


def _display_name(case: ET.Element) -> str:
    """Return a test method's name, followed by its parameters as JUnit's `display-name` line gives them."""
    marker = "display-name: "
    method = (case.get("name") or "").partition("(")[0]
    for line in _output(case).splitlines():
        if line.startswith(marker):
            return f"{method} {line.removeprefix(marker).rpartition(' > ')[2]}"
    return method


def _output(case: ET.Element) -> str:
    return "\n".join(output.text or "" for output in case.iter("system-out"))
