"""Runs `pykraft conformance endpoint` in the test's process."""

from pykraft.cli.main import main
from pykraft.conformance.report import load

SHORT = ("--duration", "0")
"""Arguments that limit the suite to its first round of generated requests."""


def run(directory, address, *arguments):
    """Run the endpoint suite against `address`, and return the exit code and the report."""
    path = directory / "report.json"
    words = ["--bootstrap-server", address, "--timeout", "60", "--report", path, *arguments]
    return main(["conformance", "endpoint", *map(str, words)]), load(path)


def compared(report):
    return {each.api for each in report.coverage if each.requests}


def stopped_clients(report, *abilities):
    return {client for case in report.cases if case.stops for name in abilities for client in case.stops.get(name, ())}
