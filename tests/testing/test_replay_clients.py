"""Tests that admin clients can inspect a metadata log replay through its `bootstrap_servers`."""

import re

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.admin import AdminClient, NewTopic

from pykraft.broker.registry import handled_apis
from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.conformance.endpoint.messages import message
from pykraft.lab import tools
from pykraft.lab.admin import AdminShell
from pykraft.protocol.api import ApiKey, release_apis
from pykraft.protocol.errors import ErrorCode
from pykraft.testing import EXAMPLE_LOG, controller, replay, simulated_brokers
from tests.testing.migration.twins import ask, set_acl, set_quota

REASSIGN = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand"


def partitions_of(r):
    def read(image):
        return {
            (name, index): (state.leader, list(state.isr))
            for name, topic in image.topics_by_name.items()
            for index, state in topic.partitions.items()
        }

    return r.read(read)


@pytest.mark.integration
def test_after_each_replay_step_an_admin_client_sees_the_current_partitions_and_only_the_replay_address(kraft_replay):
    r = kraft_replay(EXAMPLE_LOG, isolate=False)
    admin = AdminClient({"bootstrap.servers": r.bootstrap_servers})
    error = admin.create_topics([NewTopic("new", 1, 1)])["new"].exception(60)
    assert error.args[0].code() == KafkaError.POLICY_VIOLATION
    while r.step():
        seen = AdminClient({"bootstrap.servers": r.bootstrap_servers}).list_topics(timeout=60)
        assert {f"{broker.host}:{broker.port}" for broker in seen.brokers.values()} == {r.bootstrap_servers}
        assert partitions_of(r) == {
            (name, index): (state.leader, state.isrs)
            for name, topic in seen.topics.items()
            for index, state in topic.partitions.items()
        }
    r.restart()
    missing = ask(r.bootstrap_servers, message(ApiKey.METADATA, topics=[{"name": "new"}]), 9)
    assert missing.topics[0].error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_a_request_for_what_a_log_lacks_gets_an_error_and_a_warning_that_says_so(kraft_replay, caplog):
    r = kraft_replay(EXAMPLE_LOG)
    listed = {each.api_key for each in ask(r.bootstrap_servers, message(ApiKey.API_VERSIONS), 0).api_keys}
    specs, logins = release_apis("3.9.1"), {ApiKey.SASL_HANDSHAKE, ApiKey.SASL_AUTHENTICATE}
    unlisted = (handled_apis().keys() & specs.keys()) - listed - logins - set(REJECTED_APIS)
    assert unlisted >= {ApiKey.LIST_OFFSETS, ApiKey.LIST_GROUPS, ApiKey.DESCRIBE_LOG_DIRS}
    for key in unlisted:
        fields = {"acks": 1} if key is ApiKey.PRODUCE else {}
        ask(r.bootstrap_servers, message(key, **fields), specs[key].max_version)
    assert len([each for each in caplog.messages if "pykraft cluster --from-log" in each]) == len(unlisted)
    offsets = message(ApiKey.LIST_OFFSETS, topics=[{"name": "orders", "partitions": [{"partition_index": 0}]}])
    assert ask(r.bootstrap_servers, offsets, 7).topics[0].partitions[0].error_code == ErrorCode.UNSUPPORTED_VERSION
    assert ask(r.bootstrap_servers, message(ApiKey.LIST_GROUPS), 4).error_code == ErrorCode.UNSUPPORTED_VERSION


def test_every_offered_api_is_served(kraft_replay, caplog):
    r = kraft_replay(EXAMPLE_LOG, start=200)
    for api in ask(r.bootstrap_servers, message(ApiKey.API_VERSIONS), 0).api_keys:
        if api.api_key != ApiKey.DESCRIBE_ACLS:  # Its default filter is invalid.
            ask(r.bootstrap_servers, message(ApiKey(api.api_key)), api.max_version)
    assert [record for record in caplog.records if record.exc_info] == []


@pytest.fixture
def tool(tmp_path, kafka_class_path):
    """Yield a function that runs one of Kafka's command-line tools against a metadata log replay."""
    with replay(EXAMPLE_LOG) as idle, AdminShell(tmp_path, idle.bootstrap_servers) as shell:
        yield lambda r, main, words: shell.run_tool(main, "--bootstrap-server", r.bootstrap_servers, *words.split())


@pytest.mark.oracle
def test_kafka_topics_describe_shows_the_current_partitions_right_after_each_replay_step(kraft_replay, tool):
    r = kraft_replay(EXAMPLE_LOG)
    assert tool(r, tools.TOPICS, "--describe")[:2] == (0, "")
    for offset in (55, 75, 86, 210, r.last_offset):
        r.advance(offset)
        output = tool(r, tools.TOPICS, "--describe").stdout.replace("Leader: none", "Leader: -1")
        rows = re.findall(r"Topic: (\S+)\tPartition: (\d+)\tLeader: (\S+)\t.*?Isr: (\S+)", output)
        seen = {(name, int(index)): (int(leader), [*map(int, isr.split(","))]) for name, index, leader, isr in rows}
        assert seen == partitions_of(r)
    refused = tool(r, tools.TOPICS, "--delete --topic orders")
    assert (refused.code, "takes no changes" in refused.stdout) == (1, True)


@pytest.mark.oracle
def test_kafkas_tools_show_configs_acls_and_reassignments(tmp_path, kraft_replay, tool):
    authorizer = {
        "authorizer_class_name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super_users": "User:ANONYMOUS",
    }
    with controller(data_directory=tmp_path / "log", **authorizer) as c, simulated_brokers(c, [11, 12]):
        c.create_topic("orders", assignments=[[11]])
        before = c.read(lambda image: image.offset)
        c.alter_configs({"retention.ms": "4711"}, topic="orders")
        c.alter_configs({"log.cleaner.threads": "2"}, broker=12)
        set_acl(c, True)
        set_quota(c, 2048.0)
        c.reassign("orders", 0, [12])
        after = c.read(lambda image: image.offset)
    shown = {
        "retention.ms=4711": (tools.CONFIGS, "--describe --topic orders"),
        "log.cleaner.threads=2": (tools.CONFIGS, "--describe --entity-type brokers"),
        "producer_byte_rate=2048": (tools.CONFIGS, "--describe --entity-type clients"),
        "User:alice": (tools.ACLS, "--list"),
        "adding: 12": (REASSIGN, "--list"),
    }
    r = kraft_replay(tmp_path / "log")
    for offset in (before, after):
        r.advance(offset)
        for text, command in shown.items():
            result = tool(r, *command)
            assert (result.code, text in result.stdout) == (0, offset == after), result
