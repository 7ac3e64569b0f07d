"""Consumer groups of KIP-848, with confluent-kafka and Java. The nightly run also has these cases on Kafka 4.4.0."""

import os
import subprocess
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from pykraft.broker.coordinator.records import partition_for
from pykraft.conformance.endpoint.messages import message
from pykraft.lab import jars, tools
from pykraft.lab.admin import AdminShell
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode as E
from tests.client_libraries.members import SESSION_MS, Consumer, RawGroup
from tests.client_libraries.outcomes import only, settle
from tests.client_libraries.targets import DEADLINE_S, SETTINGS
from tests.lab.helpers import ensure_more
from tests.support.jvm import quick_java
from tests.support.waiting import until, until_equal

VERSION = "4.4.0"
HEARTBEAT_MS = 400
"""The heartbeat interval. librdkafka reconnects if a response takes longer than this."""
pytestmark = pytest.mark.cluster(
    release=VERSION,
    group_consumer_heartbeat_interval_ms=HEARTBEAT_MS,
    group_consumer_min_heartbeat_interval_ms=HEARTBEAT_MS,
    group_consumer_session_timeout_ms=SESSION_MS,
    group_consumer_min_session_timeout_ms=2 * HEARTBEAT_MS,
    group_consumer_assignment_interval_ms=100,
)


class RawConsumerGroup(RawGroup):
    def state(self):
        return self.send(message(ApiKey.CONSUMER_GROUP_DESCRIBE, group_ids=[self.id]), 1).groups[0]

    def wait_stable(self, members):
        until_equal(lambda: (len((state := self.state()).members), state.group_state), (members, "Stable"))
        return self.state()

    def beat(self, member_id, epoch, **fields):
        fields |= {"group_id": self.id, "member_id": member_id, "member_epoch": epoch}
        return self.send(message(ApiKey.CONSUMER_GROUP_HEARTBEAT, **fields), 1)

    def enter(self, member_id, topic, rebalance_timeout_ms=SESSION_MS):
        fields = {"subscribed_topic_names": [topic], "topic_partitions": []}
        return self.beat(member_id, 0, rebalance_timeout_ms=rebalance_timeout_ms, **fields)


@pytest.fixture
def group(target, name):
    return RawConsumerGroup(target, name)


@pytest.fixture
def topic(target):
    return target.create_topic(partitions=4)


@pytest.fixture
def consume(clients, group, topic):
    def start(kind="confluent", topic=topic, **options):
        options = {"group_protocol": "consumer"} | options
        return stack.enter_context(closing(Consumer(clients, kind, group.id, topic, **options)))

    with ExitStack() as stack:
        yield start


def produce(clients, topic, *values):
    producer = clients.confluent_producer()
    for number, value in enumerate(values):
        producer.produce(topic, value, partition=number)
    assert producer.flush(DEADLINE_S) == 0


def shares(*consumers):
    """Return the sorted partition counts of the consumers, and the number of distinct partitions among them."""
    return sorted(len(each.partitions) for each in consumers), len(set().union(*(c.partitions for c in consumers)))


def test_a_group_resumes_from_its_committed_offsets(clients, group, topic, consume):
    produce(clients, topic, b"a", b"b")
    first = consume()
    until_equal(lambda: sorted(first.values), [b"a", b"b"])
    first.commit()
    assert group.commit(topic, 0, version=9) == E.UNKNOWN_MEMBER_ID
    first.close()
    until_equal(lambda: group.state().group_state, "Empty")
    assert group.offsets() == {(topic, 0): 1, (topic, 1): 1}
    produce(clients, topic, b"c")
    second = consume()
    until_equal(lambda: second.values, [b"c"])


@pytest.mark.parametrize("assignor", ["uniform", pytest.param("range", marks=pytest.mark.nightly)])
def test_members_share_the_partitions_as_they_come_and_go(assignor, clients, group, topic, consume):
    from confluent_kafka.admin import NewPartitions

    consumers = [consume(group_remote_assignor=assignor) for _ in range(3)]
    until_equal(lambda: shares(*consumers), ([1, 1, 2], 4))
    assert group.wait_stable(3).assignor_name == assignor
    consumers.pop().close()
    until_equal(lambda: shares(*consumers), ([2, 2], 4))
    only(clients.confluent_admin().create_partitions([NewPartitions(topic, 5)]))
    until_equal(lambda: shares(*consumers), ([2, 3], 5))


def test_a_static_member_that_rejoins_gets_its_previous_partitions(clients, group, topic, consume):
    static, other = consume(instance_id="one"), consume()
    until_equal(lambda: shares(static, other), ([2, 2], 4))
    epoch, partitions = group.wait_stable(2).group_epoch, static.partitions
    twin = clients.confluent_consumer({"group.protocol": "consumer", "group.instance.id": "one"})
    twin.subscribe([topic])
    assert "instance ID is still used" in twin.poll(DEADLINE_S).error().str()
    static.close()
    until_equal(lambda: min(each.member_epoch for each in group.state().members), -2)
    returned = consume(instance_id="one")
    until_equal(lambda: returned.partitions, partitions)
    assert group.wait_stable(2).group_epoch == epoch


def test_a_regex_subscription_picks_up_new_topics(target, clients, name, consume):
    produce(clients, target.create_topic(name=f"{name}-1"), b"old")
    consumer = consume(topic=f"^{name}-[[:digit:]]")
    until_equal(lambda: consumer.values, [b"old"])
    produce(clients, target.create_topic(name=f"{name}-1x"), b"other")
    produce(clients, target.create_topic(name=f"{name}-2"), b"new")
    until_equal(lambda: consumer.values, [b"old", b"new"])


@pytest.mark.parametrize(
    ("conf", "pattern", "words"),
    [({}, "^a{1001}", "regular expression"), ({"group.remote.assignor": "x"}, "t", "assignor")],
)
def test_poll_returns_an_error_for_an_invalid_subscription(conf, pattern, words, clients, group):
    consumer = clients.confluent_consumer({"group.protocol": "consumer"} | conf)
    consumer.subscribe([pattern])
    assert words in consumer.poll(DEADLINE_S).error().str()


@pytest.mark.parametrize("kind", ["confluent", pytest.param("aiokafka", marks=pytest.mark.nightly)])
def test_a_running_group_switches_from_the_classic_to_the_consumer_protocol_and_back(
    kind, clients, group, topic, consume
):
    old = consume(kind, group_protocol="classic")
    until_equal(lambda: shares(old), ([4], 4))
    new = consume()
    until_equal(lambda: shares(old, new), ([2, 2], 4))
    assert sorted(each.member_type for each in group.wait_stable(2).members) == [0, 1]
    produce(clients, topic, b"a", b"b", b"c", b"d")
    until_equal(lambda: sorted(old.values + new.values), [b"a", b"b", b"c", b"d"])
    old.commit()
    new.commit()
    new.close()
    until_equal(lambda: shares(old), ([4], 4))
    group.wait_state("Stable", 1)
    assert group.state().error_code == E.GROUP_ID_NOT_FOUND
    assert group.offsets() == {(topic, each): 1 for each in range(4)}


def test_the_admin_client_describes_lists_and_deletes_a_consumer_group(clients, group, topic, consume):
    from confluent_kafka import ConsumerGroupType, KafkaException

    admin, consumer = clients.confluent_admin(), consume()
    group.wait_stable(1)
    described = only(admin.describe_consumer_groups([group.id]))
    assert (described.type, described.partition_assignor) == (ConsumerGroupType.CONSUMER, "uniform")
    assert len(described.members[0].target_assignment.topic_partitions) == 4

    def is_listed(kind):
        return group.id in [each.group_id for each in admin.list_consumer_groups(types={kind}).result().valid]

    assert (is_listed(ConsumerGroupType.CONSUMER), is_listed(ConsumerGroupType.CLASSIC)) == (True, False)
    with pytest.raises(KafkaException, match="NON_EMPTY_GROUP"):
        only(admin.delete_consumer_groups([group.id]))
    consumer.close()
    until_equal(lambda: group.state().group_state, "Empty")
    only(admin.delete_consumer_groups([group.id]))
    assert not is_listed(ConsumerGroupType.CONSUMER)


def test_a_member_that_keeps_a_revoked_partition_is_removed(group, topic):
    first = group.enter("slow", topic, rebalance_timeout_ms=HEARTBEAT_MS)
    assert len(first.assignment.topic_partitions[0].partitions) == 4
    group.enter("waiting", topic)
    until_equal(lambda: group.beat("slow", first.member_epoch).error_code, E.UNKNOWN_MEMBER_ID)
    # Kafka describes the group as of its last committed record, which the heartbeat does not wait for.
    until_equal(lambda: [each.member_id for each in group.state().members], ["waiting"])


def test_a_member_expires_after_the_session_timeout_in_its_group_config(target, group, topic):
    configs = [{"name": "consumer.session.timeout.ms", "value": str(2 * HEARTBEAT_MS)}]
    resources = [{"resource_type": 32, "resource_name": group.id, "configs": configs}]
    assert not group.send(message(ApiKey.INCREMENTAL_ALTER_CONFIGS, resources=resources), 1).responses[0].error_code
    settle(target)
    assert not group.enter("silent", topic).error_code
    until(lambda: group.state().group_state == "Empty", "the session's end", deadline_s=SESSION_MS / 2000)


@pytest.mark.faults
def test_a_group_survives_the_shutdown_of_its_coordinator(target, clients, group, topic, consume):
    consumers = consume(), consume(topic=f"^{topic}"), consume(group_protocol="classic")
    until_equal(lambda: shares(*consumers), ([1, 1, 2], 4))
    before = group.wait_stable(3)
    if not target.is_kafka:
        target.handle.compact("__consumer_offsets")
    target.broker(group.coordinator).shut_down()
    group.find_coordinator()
    after = group.state()
    for each in before, after:
        each.members.sort(key=lambda member: member.member_id)
    assert after == before
    produce(clients, topic, b"a", b"b", b"c", b"d")
    until_equal(lambda: sorted(value for each in consumers for value in each.values), [b"a", b"b", b"c", b"d"])
    consumers[0].commit()  # librdkafka leaves the group only if it has found the new coordinator.
    consumers[0].close()
    until_equal(lambda: shares(*consumers[1:]), ([2, 2], 4))


@pytest.mark.pykraft_only
@pytest.mark.parametrize("error", ["FENCED_MEMBER_EPOCH", "UNKNOWN_MEMBER_ID"])
def test_a_member_is_removed_and_rejoins_after_an_injected_heartbeat_error(error, target, group, consume):
    consumer = consume()
    epoch = group.wait_stable(1).group_epoch
    target.handle.on("ConsumerGroupHeartbeat", error=error, times=1)
    until_equal(lambda: group.state().group_epoch, epoch + 2)
    group.wait_stable(1)
    until_equal(lambda: shares(consumer), ([4], 4))


def test_a_transactional_offset_commit_succeeds_for_a_member_and_fails_after_it_has_left(clients, group, topic):
    from confluent_kafka import KafkaException, TopicPartition

    consumer = clients.confluent_consumer({"group.protocol": "consumer", "enable.auto.commit": False})
    consumer.subscribe([topic])
    until(lambda: consumer.poll(0) or consumer.assignment(), "partitions", deadline_s=DEADLINE_S)
    member, producer = consumer.consumer_group_metadata(), clients.confluent_producer({"transactional.id": group.id})
    producer.init_transactions(DEADLINE_S)
    producer.begin_transaction()
    producer.send_offsets_to_transaction([TopicPartition(topic, 0, 5)], member, DEADLINE_S)
    producer.commit_transaction(DEADLINE_S)
    until_equal(group.offsets, {(topic, 0): 5})
    consumer.close()
    until_equal(lambda: group.state().group_state, "Empty")
    producer.begin_transaction()
    with pytest.raises(KafkaException, match="UNKNOWN_MEMBER_ID"):
        producer.send_offsets_to_transaction([TopicPartition(topic, 0, 6)], member, DEADLINE_S)
    producer.abort_transaction(DEADLINE_S)


@pytest.mark.pykraft_only
@pytest.mark.faults
@pytest.mark.cluster(min_insync_replicas=3)
def test_heartbeats_fail_and_change_nothing_if_the_offsets_topic_is_below_min_isr(target, group, topic):
    first = group.enter("first", topic)
    follower = next(each for each in target.broker_ids if each != group.coordinator)
    target.broker(follower).shut_down()
    before = group.state()
    index = partition_for(group.id, SETTINGS["offsets.topic.num.partitions"])
    target.wait_partition("__consumer_offsets", lambda each: follower not in each.isr_nodes, index)
    assert group.enter("second", topic).error_code == E.COORDINATOR_NOT_AVAILABLE
    assert group.state() == before
    assert group.beat("first", first.member_epoch).error_code == E.COORDINATOR_NOT_AVAILABLE
    target.heal()
    assert not group.enter("second", topic).error_code
    assert group.state().group_epoch == first.member_epoch + 1


@pytest.mark.pykraft_only
def test_offsets_expire_unless_a_member_subscribes_to_their_topic(target, group, topic):
    other, epoch = target.create_topic(), group.enter("m", topic).member_epoch
    for each in topic, other:
        assert group.commit(each, 1, member_id="m", generation=epoch, version=9) == E.NONE
    eight_days_ms = 8 * 24 * 3_600_000
    target.handle.apply_retention("__consumer_offsets", after_ms=eight_days_ms)
    assert group.offsets() == {(topic, 0): 1}
    group.beat("m", -1)
    target.handle.apply_retention("__consumer_offsets", after_ms=eight_days_ms)
    assert (group.offsets(), group.state().error_code) == ({}, E.GROUP_ID_NOT_FOUND)


@pytest.mark.pykraft_only
@pytest.mark.faults
def test_downgrading_group_version_to_0_disables_the_consumer_protocol(target, group, topic):
    assert not group.enter("m", topic).error_code
    updates = [{"feature": "group.version", "max_version_level": 0, "upgrade_type": 2}]
    assert not group.send(message(ApiKey.UPDATE_FEATURES, feature_updates=updates), 1).error_code
    until_equal(lambda: group.enter("m", topic).error_code, E.UNSUPPORTED_VERSION)
    assert group.state().error_code == E.UNSUPPORTED_VERSION


@pytest.mark.oracle
def test_the_java_consumer_and_kafka_consumer_groups_work_with_the_consumer_protocol(
    target, clients, group, topic, consume, tmp_path
):
    jars.ensure(VERSION)
    servers = "--bootstrap-server", target.bootstrap_servers
    produce(clients, topic, b"a", b"b")
    options = "--include", f"{topic}|absent", "--group", group.id, "--from-beginning", "--max-messages", "2"
    protocol = "--command-property", "group.protocol=consumer"
    consumed = tools.run(tools.CONSOLE_CONSUMER, *servers, *options, *protocol, version=VERSION)
    assert sorted(consumed.splitlines()[-2:]) == ["a", "b"]
    with AdminShell(tmp_path, target.bootstrap_servers, version=VERSION) as shell:

        def groups(*arguments):
            output = shell.tool("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand", *servers, *arguments)
            return " ".join(output.split())

        assert f"{group.id} Consumer Empty" in groups("--list", "--type", "--state")
        groups("--group", group.id, "--topic", f"{topic}:0", "--reset-offsets", "--to-earliest", "--execute")
        assert group.offsets()[topic, 0] == 0
        consume()
        epoch = group.wait_stable(1).group_epoch
        described = "--describe", "--group", group.id, "--verbose"
        assert f"uniform Stable {epoch} {epoch} 1" in groups(*described, "--state")
        assert f"4 {epoch} {topic}:0,1,2,3 {epoch} {topic}:0,1,2,3" in groups(*described, "--members")


@pytest.mark.oracle
@pytest.mark.nightly
@pytest.mark.pykraft_only
def test_java_share_and_streams_groups_fail_with_unsupported_version(target, topic, tmp_path):
    streams = ensure_more(VERSION, "streams", [("org.apache.kafka", "kafka-streams", VERSION)])
    source, class_path = Path(__file__).with_name("OtherGroups.java"), f"{jars.ensure(VERSION)}{os.pathsep}{streams}"
    command = [*quick_java(), "-cp", class_path, source, target.bootstrap_servers, topic]
    done = subprocess.run([*command, tmp_path], capture_output=True, text=True, timeout=3 * DEADLINE_S, check=False)
    reasons = dict(line.split(" ", 2)[1:] for line in done.stdout.splitlines() if line.startswith("failed "))
    assert reasons.keys() == {"share", "streams"}, done.stderr
    for kind, reason in reasons.items():
        assert "UnsupportedVersionException" in reason
        assert kind in reason.lower()
