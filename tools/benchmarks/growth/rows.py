"""The table of features. A row says what to do, on which stage, with which shapes, and how its cost may grow."""

import json
import os
import time
from collections.abc import Callable, Collection
from contextlib import ExitStack
from dataclasses import replace
from typing import Final, NamedTuple

from pykraft import open_log, testing
from pykraft.broker.storage.record_batch import encode_batch
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.protocol.message import Message
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequestData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_client_quotas_request import ComponentData, DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_log_dirs_request import DescribableLogDirTopic, DescribeLogDirsRequestData
from pykraft.protocol.messages.describe_topic_partitions_request import DescribeTopicPartitionsRequestData, TopicRequest
from pykraft.protocol.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequestData,
    UserName,
)
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.messages.list_groups_request import ListGroupsRequestData
from pykraft.protocol.messages.list_offsets_request import (
    ListOffsetsPartition,
    ListOffsetsRequestData,
    ListOffsetsTopic,
)
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData, TopicProduceData
from tools.benchmarks.growth import stages as on
from tools.benchmarks.growth.chaos import migration_run
from tools.benchmarks.growth.processes import TIMEOUT_S, Cost, cost_of, forked, processor_s, run, running
from tools.benchmarks.growth.shapes import SHAPES, TOPIC
from tools.benchmarks.growth.stages import Stage, Target
from tools.benchmarks.start import resident_mb

LINEAR: Final = 13.0
"""By how much the processor time of a job may grow if the job is ten times as large."""
FIXED: Final = 2.0
"""By how much the processor time of a job of fixed size may grow in a cluster or log that is ten times as large."""

Work = Callable[[Target], object]


class Row(NamedTuple):
    """A feature, measured once for each shape. `why` explains why its growth cannot stay below `growth_max`."""

    name: str
    stage: Stage
    shapes: Collection[str]
    growth_max: float
    work: Work
    why: str = ""


ALL: Final = tuple(SHAPES)
TOPICS, ACLS, USERS = ("small topics",), ("ACLs",), ("users",)
WIDE: Final = (*TOPICS, "huge topic")
LONG: Final = (*TOPICS, "segments", "outage")
OWN: Final = ("",)
"""The shapes of a stage that generates its own input."""


def command(line: str, *, is_forked: bool = True) -> Work:
    """Run a command. `{log}` is the log, `{new}` an unused path, and `{t}` the Target."""

    def work(target: Target) -> Cost:
        words = line.format(log=target.log, new=target.new_path(), t=target).split()
        return forked(run, *words) if is_forked else run(*words)

    return work


def log_command(line: str, shapes: Collection[str] = ALL, growth_max: float = LINEAR, why: str = "") -> Row:
    name = " ".join(word for word in line.split() if "{" not in word)
    return Row(f"log {name}", on.files, shapes, growth_max, command(f"log {line}"), why)


def route(stage: Stage, shapes: Collection[str], growth_max: float, request: str, body: object = None) -> Row:
    return Row(request, stage, shapes, growth_max, lambda t: t.http(request, body, may_miss="later" in request))


def page(shapes: Collection[str], growth_max: float, query: str) -> Row:
    return Row(f"page ?{query}", on.viewed, shapes, growth_max, lambda t: t.page(query))


def admin(
    stage: Stage, shapes: Collection[str], growth_max: float, request: Message, version: int, detail: str = ""
) -> Row:
    name = f"{type(request).__name__.removesuffix('RequestData')} {detail}".strip()
    return Row(name, stage, shapes, growth_max, lambda t: t.ask(request, version))


def start_of(stage: Stage) -> Work:
    """Set up another stage, and take it down."""

    def work(target: Target) -> Cost | None:
        with ExitStack() as stack:
            stage(other := replace(target, stack=stack))
            return None if other.pid == os.getpid() else _whole_cost(other.pid)

    return work


def step(stage: Stage, request: str, body: dict[str, str] | None = None) -> Row:
    """Measure a request that cannot be repeated, each time on a new stage."""

    def work(target: Target) -> Cost:
        with ExitStack() as stack:
            stage(other := replace(target, stack=stack))
            return cost_of(lambda: other.http(request, body), other.pid)

    return Row(" ".join([request, *(body or {}).values()]), on.files, OWN, LINEAR, work)


def and_back(there: str, back: str, growth_max: float = LINEAR) -> Row:
    """Measure a POST in dual write together with the one that undoes it."""

    def work(target: Target) -> None:
        target.http(f"POST {there}")
        target.http(f"POST {back}")
        target.rest()

    return Row(f"POST {there}, {back.rpartition('/')[2]}", on.dual_write_command, OWN, growth_max, work)


def _fail_over(target: Target) -> None:
    old = json.loads(target.http("POST /kill_leader"))["node_id"]
    target.http(f"GET /migration?state=DUAL_WRITE&wait_s={TIMEOUT_S:g}")
    target.http(f"POST /controllers/{old}/start")
    target.rest()


def _whole_cost(pid: int) -> Cost:
    return Cost(processor_s(pid), resident_mb(pid, "VmHWM") - resident_mb(os.getpid()))


def _follow(target: Target) -> Cost:
    with running(target.folder, "log", "follow", target.log, "--from=0", "--json") as process:
        process.wait_line(f'"offset":{target.last_offset},')
        return _whole_cost(process.pid)


def _advance_all(target: Target) -> None:
    with testing.replay(target.log) as replay:
        replay.advance()


def _create_topic(target: Target) -> str:
    target.ask(CreateTopicsRequestData([CreatableTopic(name := target.new_name(), 1, 3)]), 7)
    return name


def _topic_life(target: Target) -> None:
    name = _create_topic(target)
    target.ask(CreatePartitionsRequestData([CreatePartitionsTopic(name, 2, None)], 60_000), 2)
    target.ask(DeleteTopicsRequestData([DeleteTopicState(name)], timeout_ms=60_000), 6)


def _topic_life_of(handle: testing.Controller, name: str) -> None:
    handle.create_topic(name, 1, 3)
    handle.create_partitions(name, 2)
    handle.delete_topic(name)


def _alter_config(target: Target) -> None:
    config = configs.AlterableConfig("retention.ms", 0, str(10**9 + next(target.numbers)))
    resource = configs.AlterConfigsResource(ResourceType.TOPIC, TOPIC, [config])
    target.ask(configs.IncrementalAlterConfigsRequestData([resource]), 1)


def _alter_quota(target: Target) -> None:
    change = quotas.OpData("producer_byte_rate", 1 + next(target.numbers))
    target.ask(
        quotas.AlterClientQuotasRequestData([quotas.EntryData([quotas.EntityData("user", "user-1")], [change])]), 1
    )


def _acl_life(target: Target) -> None:
    target.ask(CreateAclsRequestData([AclCreation(2, "orders", 3, "User:a", "*", 3, 3)]), 3)
    target.ask(DeleteAclsRequestData([DeleteAclsFilter(2, "orders", 3, None, None, 1, 1)]), 3)


def _reassign(target: Target) -> None:
    partition = ReassignablePartition(1, [0, 1, 2] if next(target.numbers) % 2 else [0, 2, 1])
    target.ask(AlterPartitionReassignmentsRequestData(topics=[ReassignableTopic(TOPIC, [partition])]), 0)


def _produce_to_all(target: Target) -> None:
    batch, led = encode_batch([(None, bytes(100))], time.time_ns() // 1_000_000), dict[int, dict[str, list[int]]]()
    for (name, index), leader in target.handle.broker(1).leaders.items():
        led.setdefault(leader, {}).setdefault(name, []).append(index)
    for leader, topics in led.items():
        data = [
            TopicProduceData(name, partition_data=[PartitionProduceData(each, batch) for each in indexes])
            for name, indexes in topics.items()
        ]
        broker = target.handle.broker(leader)
        target.ask(ProduceRequestData(None, -1, int(TIMEOUT_S * 1000), data), 9, f"{broker.host}:{broker.port}")


def _is_in_sync(image: MetadataImage) -> bool:
    partitions = (each for topic in image.topics_by_name.values() for each in reversed(topic.partitions.values()))
    return all(len(each.isr) == len(each.replicas) for each in partitions)


def _restart_broker(target: Target) -> None:
    target.handle.broker(2).shut_down(TIMEOUT_S)
    target.handle.broker(2).start()
    target.handle.wait(_is_in_sync, TIMEOUT_S)


def _join_group(target: Target) -> None:
    group = target.new_name()
    for member in range(30 * target.scale):
        request = ConsumerGroupHeartbeatRequestData(group, f"member-{member}", 0, None, None, 60_000, ["shared"])
        request.topic_partitions = []
        target.ask(request, 1)


def _offset_at(timestamp_ms: int) -> Message:
    return ListOffsetsRequestData(-1, 0, [ListOffsetsTopic(TOPIC, [ListOffsetsPartition(0, -1, timestamp_ms)])])


def _recover(target: Target) -> Cost:
    return forked(run, "log", "recover", *target.ready["surveys"], "--node-id=9", "--to", target.new_path())


def _at_zookeeper(line: str) -> Work:
    return command(f"{line} --zookeeper={{t.handle.zookeeper.address}}", is_forked=False)


_METADATA: Final = MetadataRequestData([MetadataRequestTopic(name=TOPIC)], False)
_CONFIGS: Final = DescribeConfigsRequestData([DescribeConfigsResource(ResourceType.TOPIC, TOPIC, None)])
_SMALL_ROUTES: Final = "", "brokers", "controllers", "mark", "events", "rules", "check", "requests?api=Vote"
_QUORUM: Final = "--bootstrap-controller={t.handle.controller.address}"

ROWS: Final = (
    log_command("diagnose {log}"),
    log_command("history {log}"),
    log_command("history {log} --broker=1", LONG),
    log_command("dump {log}"),
    log_command("verify {log}"),
    log_command("stats {log}"),
    log_command("image {log}"),
    log_command("diff {log}@100 {log}", LONG),
    log_command("compare {log} {t.log}", LONG),
    log_command("schedule {log} --from=100", ("outage", "flapping")),
    log_command("edit {log} {new} --anonymise", (*TOPICS, *ACLS, *USERS, "segments")),
    log_command("export {log} --parquet {new}", LONG),
    log_command("explain {log} {t.last_offset}", LONG),
    log_command("view {log} --export {new}.html", ("small topics", "outage")),
    Row("log bisect", on.files, LONG, LINEAR, command("log bisect {log} -- true")),
    Row("log follow", on.files, LONG, LINEAR, _follow),
    Row("log serve", on.files, LONG, LINEAR, start_of(on.served)),
    Row("log view", on.files, ALL, LINEAR, start_of(on.viewed)),
    Row("log survey", on.surveyed, OWN, LINEAR, command("log survey {t.ready[data]} --to {new}")),
    Row("log recover", on.surveyed, OWN, LINEAR, _recover),
    Row(
        "log fetch",
        on.controller,
        TOPICS,
        LINEAR,
        command("log fetch --bootstrap-controller={t.ready[listener]} --to {new}"),
    ),
    Row("controller", on.files, ALL, LINEAR, start_of(on.controller)),
    Row("open_log(): records", on.files, LONG, LINEAR, lambda t: sum(1 for _ in open_log(t.log))),
    Row("open_log().image()", on.files, LONG, LINEAR, lambda t: open_log(t.log).image()),
    Row("open_log().history()", on.files, LONG, LINEAR, lambda t: sum(1 for _ in open_log(t.log).history())),
    Row("open_log().diagnose()", on.files, LONG, LINEAR, lambda t: open_log(t.log).diagnose()),
    Row("open_log().stats()", on.files, LONG, LINEAR, lambda t: open_log(t.log).stats()),
    Row("advance() to the end", on.files, LONG, LINEAR, _advance_all),
    Row("step()", on.replay, LONG, FIXED, lambda t: t.handle.step()),
    Row("advance(kind=)", on.replay, LONG, FIXED, lambda t: t.handle.advance(kind="partition-changed")),
    Row("advance(topic=, partition=)", on.replay, TOPICS, FIXED, lambda t: t.handle.advance(topic=TOPIC, partition=0)),
    Row("advance(offset)", on.replay, LONG, FIXED, lambda t: t.handle.advance(t.handle.offset + 1)),
    route(on.served, TOPICS, FIXED, "POST /replay/step", {}),
    route(on.served, TOPICS, FIXED, "POST /replay/advance", {"until": {"topic": TOPIC}}),
    route(on.served, TOPICS, FIXED, "GET /replay"),
    admin(on.served, TOPICS, FIXED, _METADATA, 12, "of one topic"),
    admin(on.served, USERS, FIXED, DescribeUserScramCredentialsRequestData([UserName("user-1")]), 0),
    page(LONG, LINEAR, "tab=partitions"),
    page(("outage",), LINEAR, "only=behind"),
    page(TOPICS, LINEAR, f"story={TOPIC}"),
    page(TOPICS, LINEAR, "find=nothing"),
    page(TOPICS, LINEAR, "since=100"),
    page(TOPICS, LINEAR, "tab=configs"),
    page(ACLS, LINEAR, "tab=acls"),
    page(USERS, LINEAR, "tab=users"),
    page(USERS, LINEAR, "tab=quotas"),
    Row(
        "read() of one topic",
        on.controller_fixture,
        TOPICS,
        FIXED,
        lambda t: t.handle.read(lambda image: image.topics_by_name[TOPIC]),
    ),
    Row(
        "read() of the image",
        on.controller_fixture,
        (*WIDE, *ACLS),
        LINEAR,
        lambda t: t.handle.read(lambda image: image),
    ),
    Row(
        "wait()",
        on.controller_fixture,
        TOPICS,
        FIXED,
        lambda t: t.handle.wait(lambda image: TOPIC in image.topics_by_name),
    ),
    Row(
        "create_topic() and delete_topic()",
        on.controller_fixture,
        WIDE,
        FIXED,
        lambda t: _topic_life_of(t.handle, t.new_name()),
    ),
    Row(
        "alter_configs()",
        on.controller_fixture,
        WIDE,
        FIXED,
        lambda t: t.handle.alter_configs({"retention.ms": next(t.numbers)}, topic=TOPIC),
    ),
    Row(
        "broker_properties()",
        on.controller_fixture,
        TOPICS,
        FIXED,
        lambda t: t.handle.broker_properties(10 + next(t.numbers)),
    ),
    Row("reset()", on.controller_fixture, TOPICS, FIXED, lambda t: t.handle.reset()),
    Row("restart()", on.controller_fixture, TOPICS, LINEAR, lambda t: t.handle.restart()),
    *(route(on.controller, TOPICS, FIXED, f"GET /{path}") for path in _SMALL_ROUTES),
    route(on.controller, TOPICS, FIXED, f"GET /topics?name={TOPIC}"),
    route(on.controller, TOPICS, FIXED, "GET /topics?name=later&wait_s=0.001"),
    route(on.controller, WIDE, LINEAR, "GET /topics"),
    route(on.controller, (*WIDE, *ACLS, *USERS), LINEAR, "GET /image"),
    route(on.controller, TOPICS, FIXED, "POST /alter_configs", {"topic": TOPIC, "configs": {"retention.ms": 1}}),
    route(on.controller, TOPICS, FIXED, "POST /reassign", {"topic": TOPIC, "partition": 2, "replicas": [0, 1, 2]}),
    route(on.controller, TOPICS, FIXED, "POST /broker_properties", {"node_id": 7}),
    Row("CreateTopics, CreatePartitions, DeleteTopics", on.controller, WIDE, FIXED, _topic_life),
    Row("IncrementalAlterConfigs", on.controller, WIDE, FIXED, _alter_config),
    Row("AlterClientQuotas", on.controller, USERS, FIXED, _alter_quota),
    Row("CreateAcls, DeleteAcls", on.controller, ACLS, FIXED, _acl_life),
    Row("AlterPartitionReassignments", on.controller, TOPICS, FIXED, _reassign),
    admin(on.controller, ACLS, FIXED, DescribeAclsRequestData(2, TOPIC, 2, None, None, 1, 1), 3, "of one topic"),
    admin(on.controller, ACLS, LINEAR, DescribeAclsRequestData(1, None, 1, None, None, 1, 1), 3, "of all"),
    admin(on.controller, TOPICS, FIXED, _CONFIGS, 4),
    admin(on.controller, WIDE, FIXED, ListPartitionReassignmentsRequestData(60_000, None), 0),
    admin(on.controller, WIDE, LINEAR, ElectLeadersRequestData(0, None), 2, "of all"),
    Row("cluster(from_log=)", on.files, WIDE, LINEAR, start_of(on.cluster)),
    admin(on.cluster, TOPICS, FIXED, _METADATA, 12, "of one topic"),
    admin(on.cluster, WIDE, LINEAR, MetadataRequestData(None, False), 12, "of all"),
    admin(on.cluster, TOPICS, FIXED, DescribeTopicPartitionsRequestData([TopicRequest(TOPIC)]), 0),
    admin(on.cluster, TOPICS, FIXED, DescribeClusterRequestData(), 1),
    admin(on.cluster, TOPICS, FIXED, _CONFIGS, 4),
    admin(on.cluster, WIDE, FIXED, DescribeLogDirsRequestData([DescribableLogDirTopic(TOPIC, [0])]), 4, "of one"),
    admin(on.cluster, TOPICS, LINEAR, DescribeLogDirsRequestData(None), 4, "of all"),
    admin(on.cluster, TOPICS, FIXED, ListGroupsRequestData(), 4),
    admin(on.cluster, USERS, FIXED, DescribeClientQuotasRequestData([ComponentData("user", 0, "user-1")], True), 1),
    Row("produce()", on.cluster, WIDE, FIXED, lambda t: t.handle.produce(TOPIC, b"value", partition=1)),
    Row("records()", on.cluster, TOPICS, FIXED, lambda t: t.handle.records("topic-1")),
    Row("apply_retention()", on.cluster, TOPICS, FIXED, lambda t: t.handle.apply_retention("topic-1")),
    Row(
        "create_topic() and delete_topic()", on.cluster, TOPICS, FIXED, lambda t: _topic_life_of(t.handle, t.new_name())
    ),
    Row("IncrementalAlterConfigs", on.cluster, TOPICS, FIXED, _alter_config),
    Row("Produce to all partitions", on.cluster, WIDE, LINEAR, _produce_to_all),
    Row("a broker's restart", on.cluster, WIDE, LINEAR, _restart_broker),
    route(on.cluster_command, TOPICS, FIXED, "GET /cluster"),
    route(on.cluster_command, TOPICS, FIXED, "GET /faults"),
    route(on.cluster_command, TOPICS, FIXED, "GET /records?topic=topic-1"),
    route(on.cluster_command, TOPICS, FIXED, "POST /records", {"topic": TOPIC, "value": "value"}),
    admin(on.one_broker, OWN, FIXED, _offset_at(2**62), 7, "by time"),
    admin(on.one_broker, OWN, FIXED, _offset_at(-3), 7, "of the largest timestamp"),
    Row("records()", on.one_broker, OWN, LINEAR, lambda t: t.handle.records(TOPIC)),
    Row(
        "members join a KIP-848 group",
        on.one_broker,
        OWN,
        LINEAR,
        _join_group,
        "before KIP-1263, Kafka too computes the whole assignment anew for each member that joins",
    ),
    Row(
        "record: one request",
        on.recorded,
        USERS,
        FIXED,
        lambda t: t.ask(DescribeClusterRequestData(endpoint_type=2), 1),
    ),
    Row("journal show", on.recorded, USERS, LINEAR, command("journal show {t.ready[journal]}")),
    Row("journal stats", on.recorded, USERS, LINEAR, command("journal stats {t.ready[journal]}")),
    Row("journal diff", on.recorded, USERS, LINEAR, command("journal diff {t.ready[journal]} {t.ready[journal]}")),
    Row(
        "journal view --export",
        on.recorded,
        USERS,
        LINEAR,
        command("journal view {t.ready[journal]} --export {new}.html"),
    ),
    Row(
        "journal replay",
        on.recorded,
        USERS,
        LINEAR,
        command("journal replay {t.ready[journal]} --to={t.ready[controller]}"),
    ),
    Row("kafka_migration() to dual write", on.files, OWN, LINEAR, start_of(on.dual_write)),
    Row("cluster --mode zookeeper", on.files, OWN, LINEAR, start_of(on.migration_command)),
    step(on.migration_command, "POST /migration/advance", {"stage": "dual-write"}),
    step(on.dual_write_command, "POST /migration/advance", {"stage": "finalized"}),
    step(on.dual_write_command, "POST /migration/rollback"),
    route(on.dual_write_command, OWN, FIXED, "GET /cluster"),
    route(on.dual_write_command, OWN, FIXED, "GET /check"),
    route(on.dual_write_command, OWN, LINEAR, "GET /migration/zk_diff"),
    route(on.dual_write_command, OWN, LINEAR, "POST /brokers/1/restart"),
    route(on.dual_write_command, OWN, LINEAR, "POST /controllers/3000/restart"),
    route(on.dual_write_command, OWN, LINEAR, "POST /restart"),
    and_back("/brokers/2/kill", "/brokers/2/start"),
    and_back("/brokers/3/shut_down", "/brokers/3/start"),
    and_back("/zookeeper/stop", "/zookeeper/start"),
    Row("POST /kill_leader, start", on.dual_write_command, OWN, LINEAR, _fail_over),
    Row("chaos --schedule migration", on.files, OWN, LINEAR, migration_run),
    Row("ZooKeeper: get", on.migration, OWN, FIXED, lambda t: t.ready["zookeeper"].get(f"/brokers/topics/{TOPIC}")),
    Row(
        "ZooKeeper: children", on.migration, OWN, LINEAR, lambda t: t.ready["zookeeper"].get_children("/brokers/topics")
    ),
    Row("ZooKeeper: create", on.migration, OWN, FIXED, lambda t: t.ready["zookeeper"].create(f"/{t.new_name()}")),
    admin(on.migration, OWN, FIXED, _METADATA, 12, "of one topic"),
    admin(on.migration, OWN, LINEAR, MetadataRequestData(None, False), 12, "of all"),
    admin(on.migration, OWN, FIXED, _CONFIGS, 4),
    Row("CreateTopics", on.migration, OWN, FIXED, _create_topic),
    Row("zk dump", on.migration, OWN, LINEAR, _at_zookeeper("zk dump")),
    Row("migration preflight", on.migration, OWN, LINEAR, _at_zookeeper("migration preflight --accept=no-properties")),
    Row("zk diff", on.dual_write, OWN, LINEAR, _at_zookeeper(f"zk diff {_QUORUM}")),
    Row("migration status", on.dual_write, OWN, LINEAR, _at_zookeeper(f"migration status {_QUORUM}")),
    admin(on.dual_write, OWN, FIXED, _METADATA, 12, "of one topic"),
    Row("IncrementalAlterConfigs", on.dual_write, OWN, FIXED, _alter_config),
    Row("CreateTopics", on.dual_write, OWN, FIXED, _create_topic),
    Row("zk_diff()", on.dual_write, OWN, LINEAR, lambda t: t.handle.zk_diff()),
    Row(
        "alter_configs()",
        on.dual_write,
        OWN,
        FIXED,
        lambda t: t.handle.controller.alter_configs({"retention.ms": next(t.numbers)}, topic=TOPIC),
    ),
)
