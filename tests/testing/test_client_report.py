"""Tests that a failed test's report shows the Kafka client's error in its first lines."""

import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.integration

SUITE = """
import pytest
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AclBinding, AdminClient
from pykraft.testing import cluster

PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}

@pytest.fixture(scope="session")
def c(kraft_cluster_factory):
    settings = PATIENT | {"allow_everyone_if_no_acl_found": True, "default_replication_factor": 3}
    return kraft_cluster_factory(release="4.1", authorizer=True, **settings)

def consumer_of(c, group):
    own = {"group.id": group, "auto.offset.reset": "earliest", "enable.auto.commit": False, "heartbeat.interval.ms": 50}
    consumer = Consumer(c.client_settings("librdkafka") | own)
    consumer.subscribe(["orders"])
    return consumer

def test_too_large(c):
    c.create_topic("orders", configs={"max.message.bytes": 100})
    producer = Producer(c.client_settings("librdkafka") | {"client.id": "shop\\x1b[2J", "log_level": 0})
    for size in 500, 500, 1:
        producer.produce("orders", bytes(size))
        producer.flush(60)
    c.wait_records("orders", count=3, timeout_s=0)

def test_denied(c):
    admin = AdminClient(c.client_settings("librdkafka"))
    [created] = admin.create_acls([AclBinding("group", "audit", "literal", "User:a", "*", "read", "allow")]).values()
    created.result(60)
    with consumer_of(c, "audit") as consumer:
        assert consumer.poll(60).value() == bytes(1)

def test_never_commits(c):
    consumer = consumer_of(c, "billing")
    consumer.poll(60)
    c.wait_request("Heartbeat", count=2, timeout_s=60)
    assert False

def test_own_cluster_that_has_stopped():
    with cluster(1, **PATIENT) as c:
        c.produce("orders", "x")
        with consumer_of(c, "billing") as consumer:
            consumer.poll(60)
        assert False

def test_begins_at_the_end(c):
    with Consumer(c.client_settings("librdkafka") | {"group.id": "late", "client.id": "late"}) as consumer:
        consumer.subscribe(["orders"])
        while len(c.requests("Fetch", client_id="late")) < 2:
            consumer.poll(0.1)
    assert False

def test_lives_across_a_reset():
    with cluster(1, **PATIENT) as c:
        c.produce("orders", "x")
        with consumer_of(c, "billing") as consumer:
            consumer.poll(60)
            c.reset(data=True)
        assert False
"""


def test_a_failed_tests_report_shows_the_client_error_in_its_first_five_lines(tmp_path):
    (tmp_path / "test_user.py").write_text(SUITE)
    output = subprocess.run(
        [sys.executable, "-m", "pytest", "--tb=short"], cwd=tmp_path, capture_output=True, text=True
    ).stdout
    causes = [
        r"MESSAGE_TOO_LARGE for Produce of 'orders', 2 time",
        r"GROUP_AUTHORIZATION_FAILED for FindCoordinator of 'audit'",
        r"group 'billing' is Stable.*committed no offset; its lag is 1 ",
        r"group 'billing' is Empty.*committed no offset",
        r"group 'late' had no commit, and began orders-0 at its end, behind the records up to offset 0: use auto",
        r"group 'billing' had 1 member.s. during reset.data=True.",
    ]
    for cause, report in zip(causes, re.split(r"\n_+ test_\w+ _+\n", output)[1:], strict=True):
        first = re.split(r"\n-+ ", report)[1]
        assert re.search(cause, "\n".join(first.splitlines()[:5])), report
        assert ("at its end" in first) == ("'late'" in cause)
        assert ("MESSAGE_TOO_LARGE" in first) == (cause is causes[0]), "an earlier test's errors stay out"
        assert not re.search(r"Heartbeat v\d+[^:]*: ok|broker \d +→ Fetch v\d+[^:]*: ok|\x1b", report), report


MIGRATION_SUITE = """
from pykraft.testing import kafka_migration

def test_fails_inside_the_block():
    with kafka_migration(simulated=True):
        assert False

def test_still_runs():
    pass
"""


def test_a_failed_tests_report_covers_a_simulated_migration_whose_files_are_gone(tmp_path):
    (tmp_path / "test_user.py").write_text(MIGRATION_SUITE)
    result = subprocess.run([sys.executable, "-m", "pytest"], cwd=tmp_path, capture_output=True, text=True)
    assert result.returncode == pytest.ExitCode.TESTS_FAILED, result.stdout
    assert "clients of the cluster at 127.0.0.1:" in result.stdout
    assert "1 failed, 1 passed" in result.stdout
