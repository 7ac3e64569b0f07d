"""The simulated brokers of a migration serve producers and consumers in every mode, as those of a test cluster do."""

import asyncio
import json
import logging
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import pytest
from confluent_kafka import Producer

from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.protocol.messages.init_producer_id_request import InitProducerIdRequestData
from pykraft.testing import FaultError, RejectedError, UnmetRuleError, kafka_migration
from pykraft.zookeeper import paths, znodes
from tests.client_libraries.raw_records import batch, produce_request
from tests.support.waiting import until
from tests.testing.migration.broker_faults import wait_in_sync
from tests.testing.migration.tool_stories import error_names
from tests.testing.migration.twins import TIMEOUT_S, ask, in_zookeeper

with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    import aiokafka
    import kafka

pytestmark = pytest.mark.integration

STAGES = "quorum", "dual-write", "kraft-brokers"


def start(**options):
    return kafka_migration(**{"simulated": True, "like_kafka": False, "topics": {"orders": 1}} | options)


@pytest.fixture
def m():
    with start() as migration:
        yield migration


def values(m, topic="orders"):
    return [each.value.decode() for each in m.records(topic)]


def write_errors(broker, topic="orders"):
    return error_names(ask(broker.address, produce_request(topic, batch(b"x"), acks=1), 9))


def sizes(broker):
    """Return the size of the broker's replicas in each log directory."""
    results = ask(broker.address, DescribeLogDirsRequestData(topics=None), 4).results
    return [[each.partition_size for topic in result.topics for each in topic.partitions] for result in results]


def test_records_survive_every_stage_and_a_rollback_without_a_warning(m, caplog):
    caplog.set_level(logging.WARNING)
    steps = [*STAGES, "rollback", "finalized"]
    for step in steps:
        m.produce("orders", step)
        m.produce(f"before-{step}", "x")
        m.rollback() if step == "rollback" else m.advance(step)
    assert (values(m), [values(m, f"before-{step}") for step in steps]) == (steps, [["x"]] * len(steps))
    assert caplog.text == ""


def test_the_wait_for_the_last_of_three_controllers_is_no_warning(caplog):
    caplog.set_level(logging.INFO, logger="pykraft.server.migration.runner")
    with start(controllers=3) as m:
        m.advance("quorum")
    waits = [each for each in caplog.records if each.getMessage().startswith("The migration waits")]
    assert {each.levelname for each in waits} <= {"INFO"}


def test_kafka_python_and_aiokafka_write_read_and_commit_in_every_mode(m):
    servers = {"bootstrap_servers": m.bootstrap_servers}
    reading = {**servers, "auto_offset_reset": "earliest", "enable_auto_commit": False, "fetch_max_wait_ms": 50}

    async def with_aiokafka(value):
        async with aiokafka.AIOKafkaProducer(**servers, transactional_id="aio") as producer, producer.transaction():
            await producer.send_and_wait("orders", value)
        async with aiokafka.AIOKafkaConsumer("orders", group_id="g", **reading) as consumer:
            record = await asyncio.wait_for(consumer.getone(), TIMEOUT_S)
            await consumer.commit({aiokafka.TopicPartition("orders", 0): record.offset + 1})
        return record.value

    for stage in STAGES:
        m.advance(stage)
        with closing(kafka.KafkaProducer(**servers)) as producer:
            producer.send("orders", stage.encode()).get(TIMEOUT_S)
        with closing(kafka.KafkaConsumer("orders", group_id="g", **reading)) as consumer:
            assert next(consumer).value == stage.encode()
            consumer.commit()
        assert asyncio.run(with_aiokafka(b"aio " + stage.encode())) == b"aio " + stage.encode()
        m.wait_consumed("g")


@pytest.mark.parametrize("stage", STAGES)
def test_a_replaced_disk_is_empty_and_is_filled_from_the_leader(m, stage):
    m.advance(stage)
    m.produce("orders", "tea")
    [[size]] = sizes(m.broker(2))
    m.broker(2).stop()
    with m.inject("pause_replication", broker=2):
        m.broker(2).replace()
        until(lambda: sizes(m.broker(2)) == [[0]], "the broker has an empty replica")
    wait_in_sync(m)
    assert sizes(m.broker(2)) == [[size]] != [[0]]


def test_under_zookeepers_controller_the_leader_changes_the_isr_by_what_its_follower_has_fetched():
    with start(replica_lag_time_max_ms=300) as m:
        with m.inject("pause_replication", broker=2):
            m.produce("orders", "tea")
            assert in_zookeeper(m) == (1, [1])
        until(lambda: in_zookeeper(m) == (1, [1, 2]), "the follower is back")


def test_a_broker_that_is_cut_off_loses_its_zookeeper_session_and_leads_until_it_learns_that():
    with start(zookeeper_session_timeout_ms=100) as m:
        with m.inject("cut_off", broker=1):
            until(lambda: in_zookeeper(m) == (2, [2]), "the other broker leads")
            assert write_errors(m.broker(1)) == []
            m.produce("orders", "kept")
        until(lambda: in_zookeeper(m) == (2, [1, 2]), "the broker is back")
        assert (write_errors(m.broker(1)), values(m)) == (["NOT_LEADER_OR_FOLLOWER"], ["kept"])


@pytest.mark.parametrize(
    ("api", "error"), [("LeaderAndIsr", "NOT_LEADER_OR_FOLLOWER"), ("UpdateMetadata", "UNKNOWN_TOPIC_OR_PARTITION")]
)
def test_a_leader_that_has_missed_one_of_the_two_requests_rejects_writes(m, api, error):
    m.advance("dual-write")
    of_topic = {"broker": 2, "topic_states": {"topic_name": "new"}}
    m.controller.on(api, error="STALE_CONTROLLER_EPOCH", times=None, **of_topic)
    m.controller.create_topic("new", assignments=[[2]])
    for each in "LeaderAndIsr", "UpdateMetadata":
        m.controller.wait_request(each, timeout_s=TIMEOUT_S, **of_topic)
    assert write_errors(m.broker(2), "new") == [error]


def test_stop_replica_deletes_the_records(m):
    m.advance("dual-write")
    m.produce("orders", "tea")
    rule = m.controller.on("StopReplica", broker=2, hold=True)
    m.controller.reassign("orders", 0, [1])
    until(lambda: rule.held, "the request is held")
    assert sizes(m.broker(2)) == sizes(m.broker(1))
    rule.release()
    until(lambda: sizes(m.broker(2)) == [[]], "the replica is gone")


def test_producer_ids_come_from_zookeeper_then_from_the_log_and_after_a_rollback_from_zookeeper_again(m):
    def next_id():
        response = ask(m.broker(2).address, InitProducerIdRequestData(None, 60_000), 4)
        assert response.error_code == 0
        return response.producer_id

    first = next_id()
    assert znodes.decode_producer_id_block(m.zookeeper.get(paths.PRODUCER_ID_BLOCK)).broker == 2
    m.advance("dual-write")
    second = next_id()
    assert len(m.controller.requests("AllocateProducerIds")) == 1
    m.rollback()
    third, block = next_id(), znodes.decode_producer_id_block(m.zookeeper.get(paths.PRODUCER_ID_BLOCK))
    assert (first, second, third) == (0, 1000, block.block_start)
    assert third > second


@pytest.mark.parametrize("is_cut_off", [False, True], ids=["ZooKeeper is stopped", "the broker is cut off"])
def test_a_request_for_producer_ids_waits_until_the_controller_can_allocate_them(m, is_cut_off):
    with ThreadPoolExecutor() as pool, ExitStack() as fault:
        if is_cut_off:
            fault.enter_context(m.inject("cut_off", broker=2))
        else:
            m.zookeeper.stop()
            fault.callback(m.zookeeper.start)
        response = pool.submit(ask, m.broker(2).address, InitProducerIdRequestData(None, 60_000), 4)
        with pytest.raises(TimeoutError):
            response.result(0.2)
        fault.close()
        assert (response.result().error_code, response.result().producer_id) == (0, 0)


def test_a_replica_obeys_a_topic_config_in_zookeeper_after_its_notification_unless_a_value_is_invalid(m):
    config, change = {"max.message.bytes": "100"}, {"version": 2, "entity_path": "topics/orders"}
    m.zookeeper.set(paths.topic_config("orders"), json.dumps({"version": 1, "config": config | {"segment.ms": "soon"}}))
    m.zookeeper.create(f"{paths.CONFIG_CHANGE_PREFIX}0000000098", json.dumps(change))
    m.produce("orders", "x" * 200)
    m.zookeeper.set(paths.topic_config("orders"), json.dumps({"version": 1, "config": config}))
    m.produce("orders", "x" * 200)
    m.zookeeper.create(f"{paths.CONFIG_CHANGE_PREFIX}0000000099", json.dumps(change))

    def is_rejected():
        try:
            m.produce("orders", "x" * 200)
        except RejectedError as error:
            return error.code.name == "MESSAGE_TOO_LARGE"
        return False

    until(is_rejected, "the leader has the config")


def test_compaction_and_retention_work_in_dual_write(m):
    m.advance("dual-write")
    for value in "old", "new":
        m.produce("orders", value, key="k")
    m.controller.alter_configs({"cleanup.policy": "compact,delete"}, topic="orders")
    assert (m.compact("orders"), values(m)) == (1, ["new"])
    assert (m.apply_retention("orders", after_ms=86_400_000), values(m)) == (1, [])


def test_a_rule_of_the_migration_meets_a_client_and_the_controller_sees_none_of_its_requests(m):
    m.advance("dual-write")
    m.on("Produce", topic="orders", error="NOT_ENOUGH_REPLICAS")
    producer = Producer({"bootstrap.servers": m.bootstrap_servers})
    producer.produce("orders", b"tea")
    assert (producer.flush(TIMEOUT_S), values(m)) == (0, ["tea"])
    assert [len(m.requests("Produce", error=each)) for each in ("NOT_ENOUGH_REPLICAS", None)] == [1, 2]
    assert m.controller.requests("Produce") == []
    with pytest.raises(FaultError, match=r"LeaderAndIsr .* controller"):
        m.on("LeaderAndIsr", hold=True)


def test_a_rule_for_clients_that_never_fires_fails_the_block():
    with pytest.raises(UnmetRuleError), start() as m:
        m.on("Produce", drop=True)


@pytest.mark.parametrize("stage", STAGES)
def test_faults_by_name_stop_and_start_a_broker_in_its_mode(m, stage):
    m.advance(stage)
    mode = m.broker(1).mode
    with m.inject("shut_down", broker="leader", topic="orders") as fault:
        m.produce("orders", "tea")
        assert fault.brokers == (1,)
    m.inject("rolling_restart")
    assert (values(m), [each.mode for each in m.brokers], len(m.faults)) == (["tea"], [mode] * 2, 2)


@pytest.mark.parametrize("fault", ["kill", "fail_log_dir"])
def test_a_broker_that_a_fault_has_killed_does_not_wait_for_its_session(m, fault):
    """Meanwhile it would serve empty Metadata, after which a consumer of librdkafka can stand still for minutes."""
    m.advance("dual-write")
    refused = {"broker": 1, "error": "DUPLICATE_BROKER_REGISTRATION"}
    before = m.controller.requests("BrokerRegistration", **refused)
    m.inject(fault, broker=1).end()
    assert m.controller.requests("BrokerRegistration", **refused) == before


def test_a_fault_that_cannot_work_is_refused_by_name(m):
    for name, options in [
        ("move_leader", {}),
        ("kill_controller", {}),
        ("add_broker", {}),
        ("restart", {"broker": 1, "port": 0}),
    ]:
        with pytest.raises(FaultError, match=name):
            m.inject(name, **options)
    m.advance("dual-write")
    m.inject("move_leader", topic="orders", to=2)
    assert write_errors(m.broker(2)) == []


def test_replicas_stay_in_their_log_directories():
    with start(log_dirs=2, topics={"orders": 2}) as m:
        m.produce("orders", "tea", partition=1)
        before = sizes(m.broker(2))
        m.advance("finalized")
        assert (sizes(m.broker(2)), [*map(len, before)]) == (before, [1, 1])


def test_only_a_broker_in_migration_mode_says_that_it_is_ready_to_migrate(m):
    m.advance("quorum")
    m.broker(2).restart("migration")
    request = ApiVersionsRequestData("test", "1")
    assert [ask(each.address, request, 3).zk_migration_ready for each in m.brokers] == [False, True]


@pytest.mark.parametrize(("release", "has_authorizer"), [("3.9", True), ("3.4", False)])
def test_the_brokers_have_an_authorizer_if_they_can_migrate_with_one(release, has_authorizer):
    names = ["authorizer.class.name", "offsets.topic.replication.factor", "transaction.state.log.replication.factor"]
    with start(release=release, brokers=4) as m:
        m.advance("dual-write")
        request = DescribeConfigsRequestData([DescribeConfigsResource(4, "1", names)])
        found = {each.name: each.value for each in ask(m.broker(1).address, request, 4).results[0].configs}
    assert [bool(found[names[0]]), found[names[1]], found[names[2]]] == [has_authorizer, "3", "3"]


@pytest.mark.expiry
@pytest.mark.parametrize(("options", "timeout_ms"), [({}, 3000), ({"broker_heartbeat_interval_ms": 2000}, 6000)])
def test_sessions_last_as_long_as_in_a_test_cluster(options, timeout_ms):
    with start(**options) as m:
        assert m.controller.broker_session_timeout_ms == timeout_ms


def test_a_single_controller_has_kill_leader(m):
    m.advance("dual-write")
    killed = m.controller.kill_leader()
    assert not m.controller.is_running
    killed.start()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
