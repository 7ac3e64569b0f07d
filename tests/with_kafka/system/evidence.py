"""Reads a system test's output directory to determine whether it passed, and whether pykraft or Kafka was tested."""

import json
from textwrap import shorten

from tests.with_kafka.system.hosts import CONTROLLER_LOGS, DRIVER

CONTROLLER_MARKS = {"pykraft": "This node runs pykraft's controller", "Kafka": "Creating new QuorumController"}
EXCEPTION_CHARACTERS_MAX = 300


def failure(directory, controller):
    """Return None if the system test passed and really ran `controller` ("pykraft" or "Kafka"), or else the reason."""
    reports = directory.glob(f"{DRIVER}/mnt/*--*/report.json")
    tests = [test for report in reports for test in json.loads(report.read_text())["results"]]
    if not tests:
        output = (directory / "sandbox.log").read_text(errors="replace").strip()
        return "ducktape gave no result; see sandbox.log and driver/driver.log. " + output.rpartition("\n")[2]
    for test in tests:
        if test["test_status"] != "PASS":
            exception = test["summary"].strip().partition("\n")[0]
            return f"{test['test_status']}: {shorten(exception, EXCEPTION_CHARACTERS_MAX)}"
    logs = sorted(directory.glob(f"*/{CONTROLLER_LOGS}/*.log"))
    if not logs:
        return "the test started no KRaft controller: choose a variant with ISOLATED_KRAFT"
    for log in logs:
        text = log.read_text(errors="replace")
        found = [name for name, mark in CONTROLLER_MARKS.items() if mark in text]
        if found != [controller]:
            return f"{log.relative_to(directory)} does not show that only {controller}'s controller ran"
    return None
