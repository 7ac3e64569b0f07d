"""Runs `pykraft chaos` with the applications in this directory."""

import json
import os
import subprocess
import sys
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from tests.support.command import PYKRAFT

HERE = Path(__file__).parent


def python_application(*words):
    return [sys.executable, str(HERE / "application.py"), *words]


def java_application(directory, clients_class_path=None):
    """Return the command that runs the Java application, by default with the client of `jars.DEFAULT_VERSION`."""
    libraries = jars.ensure()
    classes = jars.compile_sources(jars.DEFAULT_VERSION, HERE / "java", libraries)
    class_path = f"{clients_class_path or libraries}{os.pathsep}{classes}"
    return jvm_command(
        jars.DEFAULT_VERSION, directory, "Application", [], class_path=class_path, heap_mb=64, log_level="ERROR"
    )


def findings(*arguments, **options):
    return verdict_of(*arguments, **options)["findings"]


def verdict_of(directory, application, *options, topic="orders:3", **environment):
    """Run `pykraft chaos` and return its parsed JSON. Non-string `environment` values are passed as JSON."""
    texts = {name: each if isinstance(each, str) else json.dumps(each) for name, each in environment.items()}
    command = [*PYKRAFT, "chaos", "--json", "--topic", topic, *map(str, options), "--"]
    done = subprocess.run(
        [*command, *application], cwd=directory, env=os.environ | texts, capture_output=True, text=True
    )
    assert done.returncode in (0, 1), done.stderr
    sys.stdout.write(done.stderr + done.stdout)  # pytest shows them if the test fails.
    verdict = json.loads(done.stdout)
    assert done.returncode == bool(verdict["findings"])
    assert all(run["figures"]["producers"] or run["figures"]["inputs"] for run in verdict["runs"])
    return verdict


def kinds(found):
    return {each["kind"] for each in found}
