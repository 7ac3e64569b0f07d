"""A correct controller or broker passes the conformance suites with the settings of real deployments."""

import json
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

import pykraft.testing
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import FailedError, on
from pykraft.conformance.controller.partitions import expect_partition
from pykraft.conformance.report import Verdict, outcome
from pykraft.core.log.batch import encode_batch
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.fetch_response import PartitionData
from tests.conformance.broker_runs import OTHER_TOPIC_DEFAULTS
from tests.conformance.controller_runs import CASES, RELEASE, run_case

BY_ID = {case.id: case for case in CASES}
CONTROLLER_SETTINGS = {
    "min_insync_replicas": 2,
    "unclean_leader_election_enable": True,
    "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super_users": "User:ANONYMOUS",
}
NEED_A_DISK = "B-FET-15", "B-SHD-05", "B-SHD-06"
DENIAL = on("DeleteTopics", change={"responses": {"error_code": "TOPIC_AUTHORIZATION_FAILED"}})

pytestmark = pytest.mark.integration


def passed_cases(directory, suite, *arguments):
    """Run a suite, require the exit code 0, and return the ids of the cases that passed with their whole set-up."""
    report = directory / "report.json"
    command = [sys.executable, "-m", "pykraft", "conformance", suite, "--strict", "--report", report, *arguments]
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    cases = json.loads(report.read_text())["cases"]
    return {case["id"] for case in cases if case["verdict"] == "pass" and not case.get("reason")}


@pytest.mark.parametrize(
    ("release", "groups"),
    [
        pytest.param("4.1", ("C-HB", "C-ELE", "C-ENV", "C-CFG"), id="4.1-affected groups"),
        pytest.param("4.1", (), id="4.1", marks=pytest.mark.nightly),
        pytest.param("3.9", (), id="3.9", marks=pytest.mark.nightly),
    ],
)
def test_a_controller_with_an_authorizer_and_other_topic_defaults_passes(tmp_path, release, groups):
    settings = CONTROLLER_SETTINGS | {"broker_session_timeout_ms": 9000}
    selection = f"--release={release}", *(f"--case={group}" for group in groups)
    with pykraft.testing.controller(release=release, **settings) as c:
        passed = passed_cases(tmp_path, "controller", "--bootstrap-controller", c.address, *selection)
    assert passed >= {"C-HB-10", "C-HB-11", "C-HB-15", "C-ELE-08", "C-ELE-14", "C-ENV-01", "C-ENV-06", "C-CFG-01"}


@pytest.mark.parametrize(
    "groups", [("B-APP", "B-ISR", "B-LDR"), pytest.param((), marks=pytest.mark.nightly)], ids=["with topics", "all"]
)
def test_a_broker_with_other_topic_defaults_passes(tmp_path, groups):
    broker = sys.executable, Path(__file__).with_name("broker_process.py"), "{properties}", *OTHER_TOPIC_DEFAULTS
    skipped = [f"--skip={case}" for case in NEED_A_DISK]
    selected = [f"--case={group}" for group in groups]
    passed = passed_cases(tmp_path, "broker", "--release=3.9", *selected, *skipped, "--", *broker)
    assert passed >= {"B-APP-01", "B-ISR-01", "B-ISR-02", "B-LDR-03"}


def test_a_controller_that_rejects_topic_configs_is_tested_with_its_own_defaults():
    with pykraft.testing.controller(release=str(RELEASE), min_insync_replicas=2) as c:
        c.on("CreateTopics", when=lambda request: request.message.topics[0].configs, error="INVALID_CONFIG", times=None)
        result = run_case([c], RELEASE, BY_ID["C-HB-09"])
    assert result.verdict is Verdict.PASS, outcome(result)
    assert "min.insync.replicas=1" in result.reason


def test_a_forwarded_deletion_may_be_denied_only_by_a_controller_with_an_authorizer():
    with pykraft.testing.controller(release=str(RELEASE), **CONTROLLER_SETTINGS) as c:
        result = run_case([c], RELEASE, BY_ID["C-ENV-06"], DENIAL)
    assert result.verdict is Verdict.PASS, outcome(result)
    assert "authorizer.class.name" in result.reason
    with pykraft.testing.controller(release=str(RELEASE)) as c:
        assert run_case([c], RELEASE, BY_ID["C-ENV-06"], DENIAL).verdict is Verdict.FAIL
        without_acls = {key: versions for key, versions in RELEASE.apis.items() if key != ApiKey.DESCRIBE_ACLS}
        assert run_case([c], RELEASE, BY_ID["C-ENV-06"], DENIAL, listed=without_acls).verdict is Verdict.FAIL


def test_a_wrong_list_of_eligible_leaders_is_a_failure_that_names_the_field():
    with pytest.raises(FailedError, match="eligibleLeaderReplicas"):
        expect_partition(SimpleNamespace(elr=(7,)), elr=())


BATCH = encode_batch([b"value"], base_offset=0, leader_epoch=0, timestamp_ms=0)


@pytest.mark.parametrize(
    "records", [b"value", BATCH[:-1], BATCH[:-1] + b"\1", b"\xff" * 70 + BATCH], ids=["short", "cut", "crc", "length"]
)
async def test_damaged_fetched_records_are_a_failure_of_the_broker(records):
    async def fetch(_):
        return PartitionData(records=records)

    topic = SimpleNamespace(fetch=fetch, broker=SimpleNamespace(eventually=lambda check: check()))
    with pytest.raises(FailedError, match="damaged"):
        await Topic.has(topic, 0, b"value")
