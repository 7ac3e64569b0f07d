"""`pykraft migration` and `pykraft zk` on live controllers and a ZooKeeper in memory."""

import json
import re
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from itertools import chain, combinations
from pathlib import Path
from ssl import SSLContext
from typing import Any

import msgspec
import pytest
import trio

import pykraft.testing
from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.client.metadata_log import LogReader
from pykraft.client.quorum import connected_to_leader
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.image.snapshot import snapshot_records
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.testing import ControllerError
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.migration.log_history.leaders_log import CONTROLLER_TIMEOUT_S, LeadersLog
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts, metrics
from pykraft.zookeeper.fake.server import FakeZooKeeper, FakeZooKeeperPort
from pykraft.zookeeper.port import ANY_VERSION, SetData
from tests.core.migration.migrating_controller import load, make
from tests.zookeeper.fixture_trees import tree

NODE_ID = 3000
CLUSTER_ID = "X-9PC9aZTaKjyjLnbX3gmA"
NOWHERE = "127.0.0.1:1"
TOPIC_ID = bytes(15) + b"\x07"
COPIED = (
    (FeatureLevelRecord(name="metadata.version", feature_level=21), 0),
    (ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION), 0),
    (TopicRecord(name="orders", topic_id=TOPIC_ID), 0),
    (
        PartitionRecord(
            partition_id=0, topic_id=TOPIC_ID, replicas=[1], isr=[1], leader=1, leader_epoch=0, partition_epoch=0
        ),
        0,
    ),
)


def zk_broker(broker: int) -> tuple[Any, int]:
    end = BrokerEndpoint(name="PLAINTEXT", host="h", port=9092, security_protocol=0)
    return RegisterBrokerRecord(
        broker_id=broker,
        is_migrating_zk_broker=True,
        broker_epoch=4,
        fenced=False,
        end_points=[end],
        incarnation_id=bytes(15) + bytes([broker]),
    ), 3


def format_directory(data: Path) -> None:
    data.mkdir()
    write_meta_properties(data, MetaProperties(CLUSTER_ID, NODE_ID, bytes(15) + b"\x09"))


def append(data: Path, *records: tuple[Any, int]) -> Path:
    """Append records to a stopped controller's log, formatting the data directory first if it is missing."""
    if not data.exists():
        format_directory(data)
    log = MetadataLog.open(data)
    values = [encode_record(message, version) for message, version in records]
    log.append([encode_batch(values, base_offset=log.end_offset, leader_epoch=max(1, log.last_epoch), timestamp_ms=1)])
    log.close()
    return data


def migrated(data: Path, zookeeper: str | None = NOWHERE) -> Any:
    """Return a controller on `data` whose ZooKeeper is unreachable by default, so its migration cannot proceed."""
    return pykraft.testing.controller(
        node_id=NODE_ID, data_directory=data, zookeeper=zookeeper, metadata_max_idle_interval_ms=50
    )


@pytest.fixture
def zookeeper(monkeypatch: pytest.MonkeyPatch) -> FakeZooKeeper:
    """An in-memory ZooKeeper that the commands reach whatever --zookeeper says."""
    server = FakeZooKeeper()

    @asynccontextmanager
    async def fake(connect: str, tls: SSLContext | None, **options: object) -> AsyncIterator[FakeZooKeeperPort]:
        port = server.connect()
        yield port
        port.close()

    monkeypatch.setattr(zk_connection, "zookeeper", fake)
    return server


Run = Callable[..., tuple[int, str]]


@pytest.fixture
def run(capfd: pytest.CaptureFixture[str]) -> Run:
    """A function that runs `pykraft …` and returns its exit code and its combined stdout and stderr."""

    def run(*arguments: str) -> tuple[int, str]:
        capfd.readouterr()
        code = main([*arguments])
        printed = capfd.readouterr()
        return code, printed.out + printed.err

    return run


def migration_znode(offset: int, epoch: int = 1) -> str:
    return json.dumps(
        {
            "version": 0,
            "kraft_controller_id": NODE_ID,
            "kraft_controller_epoch": epoch,
            "kraft_metadata_offset": offset,
            "kraft_metadata_epoch": epoch,
        }
    )


def controller_znode(broker: int, kraft_epoch: int) -> str:
    return json.dumps({"version": 2, "brokerid": broker, "timestamp": "1", "kraftControllerEpoch": kraft_epoch})


def stages(printed: str) -> dict[str, str]:
    return {stage["stage"]: stage["state"] for stage in json.loads(printed)["stages"]}


@pytest.mark.parametrize(
    ("command", "action"),
    [
        ("migration", "preflight"),
        ("migration", "status"),
        ("migration", "wait"),
        ("migration", "finalize"),
        ("zk", "dump"),
        ("zk", "diff"),
    ],
)
def test_each_subcommands_help_has_an_example(command: str, action: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        main([command, action, "--help"])
    assert ended.value.code == 0
    assert f"pykraft {command} {action} " in " ".join(capsys.readouterr().out.partition("example")[2].split())


# -- preflight ---------------------------------------------------------------------------------------------------


def test_preflight_prints_blockers_and_warnings(run: Run, zookeeper: FakeZooKeeper, tmp_path: Path) -> None:
    load(zookeeper, tree("before"))
    code, printed = run("migration", "preflight", "--zookeeper", "zk")
    assert (code, printed.splitlines()[-1]) == (1, "2 blockers, 1 warning in zk")
    assert run("migration", "preflight", "--zookeeper", "zk", "--accept", "no-properties")[0] == 0
    assert printed.startswith("WARNING no-spare-replica: doomed has a partition with one replica")
    broker = tmp_path / "broker.properties"
    broker.write_text("broker.id=0\nzookeeper.connect=zk\n")
    code, printed = run("migration", "preflight", "--zookeeper", "zk", "--properties", str(broker), "--json")
    found = json.loads(printed)
    assert (code, found["ready"]) == (1, False)
    codes = [finding["code"] for finding in found["findings"] if finding["severity"] == "blocker"]
    assert codes == [
        "migration-flag",
        "quorum-voters",
        "controller-listener-names",
        *["no-properties"] * 2,
    ]
    ids = [finding["id"] for finding in found["findings"]]
    code, printed = run(
        "migration", "preflight", "--zookeeper", "zk", "--properties", str(broker), "--accept", *ids, "x"
    )
    assert (code, printed.count("ACCEPTED "), "WARNING unmatched-accept: x " in printed) == (0, len(ids), True)
    assert run("migration", "preflight")[0] == 2
    code, printed = run("migration", "preflight", "--properties", str(tmp_path / "no"))
    assert (code, "cannot be read" in printed) == (2, True)


# -- status, wait ------------------------------------------------------------------------------------------------


@pytest.mark.integration
def test_the_log_is_read_from_a_live_controller_with_and_without_a_snapshot(run: Run, tmp_path: Path) -> None:
    data = append(tmp_path / "data", *COPIED, zk_broker(1))
    image = StoredLog.at(data).image()
    for with_snapshot in (False, True):
        if with_snapshot:
            directory = data / METADATA_DIRECTORY
            end = OffsetAndEpoch(image.offset + 1, image.epoch)
            writer = CheckpointWriter(directory, end, last_contained_timestamp_ms=1, timestamp_ms=1)
            writer.append([encode_record(message, version) for message, version in snapshot_records(image)])
            writer.finish()
            for segment in directory.glob("*.log"):
                segment.unlink()
        with migrated(data) as controller:
            read = image_to_json(trio.run(LeadersLog([controller.address]).image))
            own = controller.read(image_to_json)
        for each in (read, own):
            del each["offset"]
        assert read == own


def test_reading_a_log_resumes_in_the_middle_of_a_batch(tmp_path: Path) -> None:
    """The high watermark may be inside a batch, and then the next read gets the rest of that batch."""

    async def read(address: str) -> MetadataImage:
        reader = LogReader(lambda record, offset: None)
        async with connected_to_leader([address], CONTROLLER_TIMEOUT_S) as (node, quorum):
            for committed in range(1, quorum.high_watermark + 1):
                image = await reader.read(node, quorum._replace(high_watermark=committed))
                assert image.offset == committed - 1
        return image

    with migrated(append(tmp_path / "data", *COPIED, zk_broker(1))) as controller:
        pieces = image_to_json(trio.run(read, controller.address))
        whole = image_to_json(trio.run(LeadersLog([controller.address]).image))
    # The controller goes on to write records that change nothing.
    assert pieces | {"offset": 0} == whole | {"offset": 0}


@pytest.mark.integration
def test_status_reports_the_state_of_every_migration_stage(run: Run, zookeeper: FakeZooKeeper, tmp_path: Path) -> None:
    data = append(tmp_path / "data", *COPIED, zk_broker(1))
    make(zookeeper, {"/controller_epoch": "2", "/controller": controller_znode(NODE_ID, 1)})
    with migrated(data) as controller:
        status = ("migration", "status", "--bootstrap-controller", controller.address)
        code, printed = run(*status, "--json")
        assert code == 2, "how far ZooKeeper was written cannot be told"
        assert stages(printed)["dual-write"] == "unknown"

        code, printed = run(*status, "--zookeeper", "zk", "--json")
        assert (code, stages(printed)["dual-write"]) == (1, "blocked")
        make(zookeeper, {"/migration": migration_znode(2)})
        code, printed = run(*status, "--zookeeper", "zk", "--json")
        assert (code, stages(printed)["dual-write"]) == (1, "blocked"), "the claim is that of an earlier leader"
        claim = json.loads(controller_znode(NODE_ID, controller.read(lambda image: image.epoch)))
        zookeeper.set("/controller", json.dumps(claim | {"timestamp": str(time.time_ns() // 1_000_000)}))
        stored = json.loads(migration_znode(2)) | {"kraft_controller_epoch": claim["kraftControllerEpoch"]}
        zookeeper.set("/migration", json.dumps(stored))
        code, printed = run(*status, "--zookeeper", "zk", "--json", "--max-lag", "1")
        found = json.loads(printed)
        assert (code, found["verdict"]) == (0, "on track")
        assert found["dual_write_lag"] == 1, "the PartitionRecord at 3; broker registrations and NoOps do not count"
        assert found["brokers"] == {"zk": [1], "kraft": []}
        assert found["metrics"]["ZkWriteBehindLag"] == 1
        assert stages(printed) == {
            "quorum": "done",
            "controllers": "done",
            "brokers": "done",
            "reassignments": "done",
            "copy": "done",
            "dual-write": "done",
            "kraft-brokers": "waiting",
            "finalized": "waiting",
        }
        code, printed = run(*status, "--zookeeper", "zk")
        assert code == 1
        assert "ZooKeeper is 1 records behind" in printed
        code, printed = run(*status, "--zookeeper", "zk", "--broker-list", "1,2")
        assert code == 1
        assert "broker 2 is not registered" in printed

        wait = ("migration", "wait", "--bootstrap-controller", controller.address, "--zookeeper", "zk")
        assert run(*wait, "--until", "copy")[0] == 0
        code, printed = run(*wait, "--until", "finalized", "--timeout", "0.3")
        assert code == 1
        assert "finalized was not done within 0.3 s" in printed
    assert run(*status, "--json")[0] == 2, "nobody answers"


@pytest.mark.parametrize(
    ("state", "value", "lag"),
    [
        (ZkMigrationState.NONE, 0, 0),
        (ZkMigrationState.MIGRATION, 1, 7),
        (ZkMigrationState.PRE_MIGRATION, 2, 0),
        (ZkMigrationState.POST_MIGRATION, 3, 0),
    ],
)
def test_c39_migration_metrics_have_the_same_names_and_values_as_in_kafka(
    state: ZkMigrationState, value: int, lag: int
) -> None:
    """ZkMigrationState 4 means a ZooKeeper-mode controller: no KRaft controller reports it, and no log holds it."""
    image = MetadataImage()
    image.apply(ZkMigrationStateRecord(zk_migration_state=state), 0, 1)
    for broker_id, in_zk_mode, fenced in ((0, True, True), (1, True, False), (2, False, False)):
        broker = RegisterBrokerRecord(broker_id=broker_id, is_migrating_zk_broker=in_zk_mode, fenced=fenced)
        image.apply(broker, broker_id + 1, 1)
    facts = StatusFacts(image=image, leader_id=1, voters={}, unwritten=7)
    common = {"ZkMigrationState": value, "MigratingZkBrokerCount": 2, "ActiveBrokerCount": 2, "FencedBrokerCount": 1}
    assert metrics(facts) == {**common, "ZkWriteBehindLag": None if lag else 0}
    with_zookeeper = msgspec.structs.replace(facts, zookeeper=ZooKeeperFacts(migration=ZkMigrationLeadershipState()))
    assert metrics(with_zookeeper) == {**common, "ZkWriteBehindLag": lag}
    assert 4 not in list(ZkMigrationState)


@pytest.mark.integration
def test_c16_status_shows_the_copy_as_blocked_by_scram_users_or_tokens_at_metadata_version_3_4(
    run: Run, zookeeper: FakeZooKeeper, tmp_path: Path
) -> None:
    load(zookeeper, tree("before"))
    format_directory(tmp_path / "data")
    with pykraft.testing.controller(
        node_id=NODE_ID, data_directory=tmp_path / "data", zookeeper=NOWHERE, release="3.4-IV0"
    ) as controller:
        status = ("migration", "status", "--bootstrap-controller", controller.address, "--zookeeper", "zk")
        assert re.search(r"copy +BLOCKED +ZooKeeper has the SCRAM credentials of user alice, bob@", run(*status)[1])
        for user in ("alice", "bob%40EXAMPLE.COM"):
            zookeeper.tree.multi([SetData(f"/config/users/{user}", b'{"config":{}}', ANY_VERSION)], 0, ())
        assert re.search(r"copy +BLOCKED +ZooKeeper has the delegation token gIUbD9FlTd65RugLXNZXiQ", run(*status)[1])


@pytest.mark.integration
def test_l19_status_names_what_blocks_the_metadata_copy(run: Run, zookeeper: FakeZooKeeper, tmp_path: Path) -> None:
    load(zookeeper, tree("before"))
    format_directory(tmp_path / "data")
    with migrated(tmp_path / "data") as controller:
        status = ("migration", "status", "--bootstrap-controller", f"{NOWHERE},{controller.address}")
        code, printed = run(*status, "--zookeeper", "zk", "--json")
        assert (code, "has no authorizer.class.name" in printed) == (1, True)
        status += ("--accept", "authorizer:the-active-controller")
        assert stages(run(*status, "--zookeeper", "zk", "--json")[1]) == {
            "quorum": "done",
            "controllers": "done",
            "brokers": "blocked",
            "reassignments": "done",
            "copy": "waiting",
            "dual-write": "waiting",
            "kraft-brokers": "waiting",
            "finalized": "waiting",
        }
        make(zookeeper, {"/brokers/topics/nameless": '{"version":1,"partitions":{"0":[1]}}'})
        copy = next(
            each
            for each in json.loads(run(*status, "--zookeeper", "zk", "--json")[1])["stages"]
            if each["stage"] == "copy"
        )
        assert (copy["state"], copy["detail"][:43]) == ("blocked", "topic nameless has no topic_id in ZooKeeper")
        make(zookeeper, {"/migration": migration_znode(9)})
        assert stages(run(*status, "--zookeeper", "zk", "--json")[1])["copy"] == "blocked"


def test_status_says_when_a_cluster_was_created_in_kraft_mode(run: Run) -> None:
    with pykraft.testing.controller() as controller:
        code, printed = run("migration", "status", "--bootstrap-controller", controller.address)
    assert code == 1
    assert "created in KRaft mode" in printed


# -- finalize ----------------------------------------------------------------------------------------------------

WITHOUT_ZOOKEEPER = "--accept", "not-compared:zookeeper"


@pytest.mark.integration
def test_finalize_refuses_while_a_zookeeper_broker_is_registered(run: Run, tmp_path: Path) -> None:
    data = append(tmp_path / "data", *COPIED, zk_broker(1))
    finalize = ("migration", "finalize", "--data", str(data), *WITHOUT_ZOOKEEPER)
    code, printed = run(*finalize)
    assert code == 1
    assert "refused: broker 1 is still registered in ZooKeeper mode" in printed
    assert StoredLog.at(data).image().zk_migration_state is ZkMigrationState.MIGRATION
    with migrated(data) as controller:
        code, printed = run("migration", "finalize", "--bootstrap-controller", controller.address, "--json")
        assert (code, json.loads(printed)["finalized"]) == (1, False)
    with pytest.raises(ControllerError) as refused, migrated(data, None):
        pass
    assert "broker 1 is still registered in ZooKeeper mode" in str(refused.value)
    append(data, (UnregisterBrokerRecord(broker_id=1, broker_epoch=4), 0), (NoOpRecord(), 0))
    assert run(*finalize)[0] == 0
    assert StoredLog.at(data).image().zk_migration_state is ZkMigrationState.POST_MIGRATION
    assert run(*finalize)[0] == 0, "it is so already"


def test_finalize_can_be_forced_but_refuses_a_directory_in_use(run: Run, tmp_path: Path) -> None:
    data = append(tmp_path / "data", *COPIED, zk_broker(1))
    with migrated(data):
        code, printed = run("migration", "finalize", "--data", str(data), "--force", *WITHOUT_ZOOKEEPER)
        assert code == 2
        assert "in use" in printed or "lock" in printed
    code, printed = run("migration", "finalize", "--data", str(data), "--force", *WITHOUT_ZOOKEEPER)
    assert code == 0
    assert printed.startswith("overridden: broker 1")
    assert StoredLog.at(data).image().zk_migration_state is ZkMigrationState.POST_MIGRATION


def test_each_way_out_of_finalize_waives_only_its_own_check(run: Run, tmp_path: Path) -> None:
    moving = PartitionChangeRecord(partition_id=0, topic_id=TOPIC_ID, replicas=[1, 2], adding_replicas=[2])
    data = append(tmp_path / "data", *COPIED, zk_broker(1), (moving, 0))
    ways_out = [("--force",), ("--accept", "reassignment"), WITHOUT_ZOOKEEPER]
    for first, second in combinations(ways_out, 2):
        code, printed = run("migration", "finalize", "--data", str(data), *first, *second)
        assert (code, printed.count("refused: "), printed.count("overridden: ")) == (1, 1, 2)
        assert StoredLog.at(data).image().zk_migration_state is ZkMigrationState.MIGRATION
    assert run("migration", "finalize", "--data", str(data), *chain(*ways_out))[0] == 0


def test_l25_finalize_deletes_the_controller_znode_only_on_request(
    run: Run, zookeeper: FakeZooKeeper, tmp_path: Path
) -> None:
    """While /controller exists, a broker started in ZooKeeper mode by mistake cannot become the controller."""
    data = append(tmp_path / "data", *COPIED)
    make(zookeeper, {"/controller": controller_znode(NODE_ID, 1)})
    finalize = ("migration", "finalize", "--data", str(data), "--zookeeper", "zk", *WITHOUT_ZOOKEEPER)
    assert run(*finalize)[0] == 0
    assert "/controller" in zookeeper.tree.nodes
    assert run(*finalize, "--delete-controller")[0] == 0
    assert "/controller" not in zookeeper.tree.nodes
    make(zookeeper, {"/controller": controller_znode(1, -1)})
    assert "was not deleted: broker 1 is the controller" in run(*finalize, "--delete-controller")[1]
    assert "/controller" in zookeeper.tree.nodes
    assert run("migration", "finalize", "--data", str(data), "--delete-controller")[0] == 2


# -- zk ----------------------------------------------------------------------------------------------------------


def test_zk_dump_labels_each_znode_with_its_kind(run: Run, zookeeper: FakeZooKeeper) -> None:
    load(zookeeper, tree("before"))
    make(zookeeper, {"/config/topics/broken": "["})
    code, printed = run("zk", "dump", "--zookeeper", "zk")
    lines = {line["path"]: line for line in map(json.loads, printed.splitlines())}
    assert code == 0
    assert set(tree("before")) <= lines.keys()
    assert lines["/controller"]["kind"] == "Controller"
    assert lines["/brokers/topics/orders"]["value"]["partitions"].keys() >= {"0"}
    assert "error" in lines["/config/topics/broken"]
    _, printed = run("zk", "dump", "--zookeeper", "zk", "--path", "/cluster")
    assert [json.loads(line)["path"] for line in printed.splitlines()] == ["/cluster", "/cluster/id"]
    assert json.loads(run("zk", "dump", "--zookeeper", "zk", "--raw")[1]).keys() >= set(tree("before"))


def test_zk_diff_lists_the_writes_that_zookeeper_lacks(run: Run, zookeeper: FakeZooKeeper, tmp_path: Path) -> None:
    data = append(tmp_path / "data", *COPIED)
    diff = ("zk", "diff", "--zookeeper", "zk", "--data", str(data), "--timeout", "0")
    code, printed = run(*diff)
    assert code == 1
    assert "CreateTopic orders" in printed
    for line in run(*diff, "--json")[1].splitlines():
        operation = json.loads(line)
        make(
            zookeeper,
            {
                write["path"]: write.get("data")
                for write in operation["writes"]
                if write["op"] == "Create" and write["path"] not in zookeeper.tree.nodes
            },
        )
    assert run(*diff) == (0, "")


def test_zk_diff_shows_znodes_written_by_other_tools_without_secrets(
    run: Run, zookeeper: FakeZooKeeper, tmp_path: Path
) -> None:
    data = append(tmp_path / "data", *COPIED)
    config = '{"version":1,"config":{"producer_byte_rate":"4711","SCRAM-SHA-256":"salt=hush"}}'
    make(zookeeper, {"/config/users/alice": config, "/admin/reassign_partitions": '{"version":1,"partitions":[]}'})
    _, printed = run("zk", "diff", "--zookeeper", "zk", "--data", str(data), "--timeout", "0")
    assert "4711" in printed
    assert "hush" not in printed
    assert "/admin/reassign_partitions" in printed


def test_zk_dump_prints_one_json_object_per_line(run: Run, zookeeper: FakeZooKeeper) -> None:
    load(zookeeper, tree("after-dual-writes"))
    code, printed = run("zk", "dump", "--zookeeper", "zk")
    assert code == 0
    assert all("error" not in msgspec.json.decode(line) for line in printed.splitlines())
