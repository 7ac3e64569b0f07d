"""Builds the services in this directory, and runs `pykraft chaos` with them."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from tests.chaos.runs import verdict_of

HERE = Path(__file__).parent
SERVICE = ("--topic", "invoices:3", "--input", "orders", "--output-topic", "invoices")


def command_of(kind, directory):
    """Return the command of the service in Go or Java, or of a kind of service.py."""
    if kind == "go":
        source = shutil.copytree(HERE / "go", directory / "go")
        for words in ("mod init service", "get github.com/twmb/franz-go@v1.22.6", "build -mod=mod"):
            subprocess.run(["go", *words.split()], cwd=source, check=True)
        return [str(source / "service")]
    if kind == "java":
        version, libraries = jars.DEFAULT_VERSION, jars.ensure()
        path = f"{libraries}{os.pathsep}{jars.compile_sources(version, HERE / 'java', libraries)}"
        return jvm_command(version, directory, "Service", [], class_path=path, heap_mb=64, log_level="ERROR")
    return [sys.executable, str(HERE / "service.py"), kind]


def report_of(directory, command, *options):
    """Return the JSON report of one run that has a verdict."""
    [report] = verdict_of(directory, command, *options)["runs"]
    return report
