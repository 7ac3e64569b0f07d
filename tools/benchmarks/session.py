"""Benchmark a pytest session with one `kraft_cluster` test, with and without --assert=plain.

pykraft is freshly installed from its wheel, with bytecode as pip writes it. The sessions write no bytecode themselves,
so each behaves like the first session after an installation.
"""

import argparse
import sys
import time

from tools.benchmarks.compare import Figure, progress, report, work_folder
from tools.installation.bytecode import compile_all
from tools.installation.installed import install, run

OPTIONS = {"pykraft": [], "plain": ["--assert=plain"]}


def main() -> int:
    """Benchmark a pytest session with one cluster test, print the results, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=5, help="runs of each session, alternating (5)")
    parser.add_argument("--json", action="store_true", help="the figures as JSON on stdout")
    args = parser.parse_args()
    figure = Figure("a session with one test", "s", ratio_max=1.25, baseline="plain")
    with work_folder() as home, work_folder() as project:
        progress("building and installing the wheel")
        environment = install(home, "pytest") | {"PYTHONDONTWRITEBYTECODE": "1"}
        compile_all(next(home.glob("lib/*/site-packages/pykraft")))
        (project / "test_one.py").write_text("def test_one(kraft_cluster): pass\n")
        for number in range(1, args.runs + 1):
            for name, options in OPTIONS.items():
                begun_s = time.monotonic()
                session = run("python", "-m", "pytest", "-q", *options, cwd=project, env=environment)
                figure.values[name].append(time.monotonic() - begun_s)
                if session.returncode:
                    raise SystemExit(f"the session has failed:\n{session.stdout}")
                progress(f"run {number} {name:<8} {figure.values[name][-1]:6.3f} s")
    return report("first pytest session", [figure], as_json=args.json, notes={"baseline": "--assert=plain"})


if __name__ == "__main__":
    sys.exit(main())
