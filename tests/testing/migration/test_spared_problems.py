"""A test of a migration does not pass on a problem that only pykraft's controller avoids."""

import subprocess
import sys
from xml.etree import ElementTree as ET

import pytest

from pykraft.core.controller.migration_differences import Difference, Entry

USERS_TESTS = """
import pytest
from pykraft import testing

simulated = pytest.mark.kafka_migration(simulated=True, brokers=1)

def create_topic(m, error="NoAuth"):
    m.advance("dual-write")
    m.controller.on_zookeeper("create", "/brokers/topics/*", error=error)
    m.controller.create_topic("orders")
    assert m.zk_diff(timeout_s=60) == []

@simulated
def test_unstated(kafka_migration):
    create_topic(kafka_migration)

@pytest.mark.kafka_migration(simulated=True, brokers=1, like_kafka=False)
def test_stated(kafka_migration):
    create_topic(kafka_migration)

def test_factory(kafka_migration_factory):
    create_topic(kafka_migration_factory(simulated=True, brokers=1))

@simulated
def test_no_loss(kafka_migration):
    create_topic(kafka_migration, "ConnectionLoss")
    kafka_migration.rollback()

@simulated
def test_old_tool(kafka_migration):
    m, c = kafka_migration, kafka_migration.controller
    m.advance("dual-write")
    m.zookeeper.create("/config/topics/x", '{"version": 1, "config": {}}')
    m.zookeeper.create("/brokers/topics/x", '{"version": 1, "partitions": {"0": [1]}}')
    c.restart()
    c.migration.wait("DUAL_WRITE", timeout_s=60)

@simulated
def test_block(kafka_migration):
    with testing.kafka_migration(simulated=True, brokers=1) as m:
        create_topic(m)

@simulated
def test_skipped(kafka_migration):
    create_topic(kafka_migration)
    pytest.skip()

@pytest.fixture
def late(kafka_migration):
    yield
    create_topic(kafka_migration)

@simulated
def test_teardown(late):
    pass
"""


@pytest.mark.integration
def test_an_avoided_problem_fails_only_a_test_whose_fixture_does_not_state_like_kafka(tmp_path):
    (tmp_path / "test_it.py").write_text(USERS_TESTS)
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--junit-xml=report.xml", "."]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    cases = {case.get("name"): [*case] for case in ET.parse(tmp_path / "report.xml").iter("testcase")}
    assert {name: [each.tag for each in results] for name, results in cases.items()} == {
        "test_unstated": ["failure"],
        "test_stated": [],
        "test_factory": ["failure"],
        "test_no_loss": [],
        "test_old_tool": ["failure"],
        "test_block": [],
        "test_skipped": ["skipped"],
        "test_teardown": ["error"],
    }, printed
    assert all(word in cases["test_unstated"][0].text for word in ("lost-write", "orders", "like_kafka=False"))
    assert "topic-without-id" in cases["test_old_tool"][0].text


def test_a_new_kind_of_problem_fails_a_test_unless_it_is_ordinary_or_not_reproduced():
    new = Entry("Kafka stalls.", "pykraft goes on.", "dual write stops")
    assert new.fails_a_test
    assert not new._replace(is_ordinary=True).fails_a_test
    assert not new._replace(not_reproduced="It is a race.").fails_a_test
    failing = {each.label for each in Difference if each.value.fails_a_test}
    assert {"lost-write", "last-quota", "older-log", "acl-with-slash", "unreadable-znode", "failed-copy"} <= failing
    assert failing.isdisjoint({"fenced-broker-listed", "stray-replica", "zookeeper-first", "controller-epoch"})
