"""`tools/test nightly`: what takes too long for every build, in one list, which goes on where it was stopped.

What passed is kept in `.nightly/`, under the commit with its changes, and does not run again there.
"""

from __future__ import annotations

import hashlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests import environments
from tests.suite import class_paths

HOME: Final = Path(__file__).parents[1]
RESULTS: Final = HOME / ".nightly"
PYTEST: Final = ("-m", "pytest", "--quiet", "--tier")
REPEATED: Final = [f"{kind}/kafka-{version}" for kind in ("controllers", "brokers") for version in ("3.9.1", "4.4.0")]
"""What the conformance suite has to judge alike, run after run."""


def jobs(results: Path) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Each job's name and what Python runs for it, with PYKRAFT_PROFILE=nightly: more releases, seeds and values."""
    for tier in ("fast", "integration"):
        yield tier, (*PYTEST, tier, *environments.PARALLEL)
    for kind in environments.KINDS:
        yield f"{kind} dependencies", ("-m", "tests.environments", kind)
    for tier in ("oracle", "kafka"):
        for file in _files(tier):
            yield f"{tier} {file}", (*PYTEST, tier, file)
    for name in REPEATED:
        yield f"conformance {name}", ("-m", "tools.conformance_matrix", "--only", name, "--repeat", "20")
    for version in class_paths.JUNIT:
        suite = ("-m", "tests.suite", "--all", "--version", version, "--results", str(results / version))
        yield f"suite {version}", suite
    yield "suite with brokers", ("-m", "tests.suite", "--cluster", "--all", "--results", str(results / "brokers"))


def main() -> int:
    """Run every job that has not passed; 1 when one failed."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    results = RESULTS / _state()
    results.mkdir(parents=True, exist_ok=True)
    todo = list(jobs(results))
    lines = []
    for number, (name, command) in enumerate(todo, 1):
        _print(f"nightly {number}/{len(todo)}: {name}")
        lines.append(f"{name:<56} {run(results / (name.replace('/', '-') + '.passed'), command)}")
    _print("\n".join(["", f"nightly, results in {results}", *lines]))
    return 1 if any("FAILED" in line for line in lines) else 0


def run(passed: Path, command: tuple[str, ...]) -> str:
    """Run a job unless it has passed. Its last line says what became of it."""
    if passed.exists():
        return f"{passed.read_text()} (before)"
    begun = time.monotonic()
    last = ""
    with subprocess.Popen(
        [sys.executable, *command], cwd=HOME, env=os.environ | {"PYKRAFT_PROFILE": "nightly"},
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip
        assert process.stdout is not None
        try:
            for line in process.stdout:
                _print(f"  {line.rstrip()}")
                last = line.strip() or last
        except BaseException:
            process.send_signal(signal.SIGINT)  # Pytest then ends the processes of its fixtures, and the suite its own.
            raise
    outcome = f"{last.strip('= ')}, after {time.monotonic() - begun:.0f} s"
    if process.returncode:
        return f"FAILED: {outcome}"
    passed.write_text(outcome)
    return outcome


def _files(tier: str) -> list[str]:
    """The files with tests of this tier."""
    listing = [sys.executable, *PYTEST, tier, "--collect-only"]
    found = subprocess.run(listing, cwd=HOME, capture_output=True, text=True, check=True).stdout.splitlines()
    return sorted({line.partition("::")[0] for line in found if "::" in line})


def _state() -> str:
    """The commit, and a digest of what was changed since."""
    commit = _git("rev-parse", "--short", "HEAD").strip()
    changes = _git("diff", "HEAD")
    return f"{commit}-{hashlib.sha256(changes.encode()).hexdigest()[:8]}" if changes else commit


def _git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], cwd=HOME, capture_output=True, text=True, check=True).stdout


def _print(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
