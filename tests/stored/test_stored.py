"""The files that pykraft has stored can still be read. tests/data/stored/README.md describes the samples."""

import gzip
import json
import re
import shutil
import subprocess
import sys
import tomllib
import zlib
from pathlib import Path
from xml.etree import ElementTree as ET

import msgspec
import pytest

import pykraft
from pykraft.chaos.schedule import load_schedule
from pykraft.config.kafka_config import KafkaConfig
from pykraft.conformance import report
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.journal.file import read_journal
from pykraft.lab.guard import start_time
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.testing import controller, kafka_migration, quorum
from pykraft.testing.fake_zookeeper import FakeZooKeeper
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.recovery.arguments import parts_of
from pykraft.toolkit.log.recovery.survey_file import read_survey
from pykraft.toolkit.migration.behaviour.baseline import read_baseline
from pykraft.toolkit.migration.orchestrator.coordination import znodes
from pykraft.toolkit.migration.orchestrator.plans.node_files import NodeFile
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from pykraft.zookeeper.port import Create
from tests.stored.clusters import CLUSTER_ID, create_topic, failing_run, rehearsal_arguments, trimmed_migration
from tests.support.command import DEADLINE_S, started
from tests.support.in_process import in_memory_zookeeper, run
from tests.support.raw_request import send_request

DATA = Path(__file__).parents[1] / "data"
STORED = DATA / "stored"
PROPERTIES = "# Zürich\nbroker.id=0\nzookeeper.connect=zk:2181\n"
GCM = {"password_encoder_secret": "s", "password_encoder_cipher_algorithm": "AES/GCM/NoPadding"}
SPELLINGS = ("/config/users/alice@example.com", "/config/users/alice%40example.com")


def samples(*formats):
    """Run a test once for each sample of these formats. The fixture `stored` is a copy of that sample."""
    found = [f"{name}/{each.name}" for name in formats for each in sorted((STORED / name).iterdir())]
    return pytest.mark.parametrize("stored", found, indirect=True)


@pytest.fixture
def stored(request, tmp_path):
    return Path(shutil.copytree(STORED / request.param, tmp_path / "stored"))


def assert_is_the_sample_cluster(image, host):
    assert [listener.host for listener in image.brokers[7].listeners] == [host]
    assert [each.replicas for each in image.topics_by_name["orders"].partitions.values()] == [(7,), (7,)]
    assert image.topic_configs("orders") == {"retention.ms": "1000"}


@samples("data-directory")
@pytest.mark.parametrize(("name", "host"), [("data", "broker"), ("edited", "renamed")])
def test_stored_segments_and_checkpoints_are_read_and_verified(stored, name, host):
    (segment,), (checkpoint,) = (list(stored.glob(f"{name}/*/*.{suffix}")) for suffix in ("log", "checkpoint"))
    for path in (stored / name, segment, checkpoint):
        assert_is_the_sample_cluster(pykraft.open_log(path).image(), host)
    assert run("log", "verify", stored / name).code == 0


@samples("data-directory")
@pytest.mark.parametrize(("name", "host"), [("data", "broker"), ("edited", "renamed")])
def test_a_controller_resumes_from_a_stored_data_directory(stored, name, host):
    """The controller must read its cluster id from meta.properties and its last epoch from quorum-state."""
    epoch = json.loads((stored / name / "__cluster_metadata-0" / "quorum-state").read_text())["leaderEpoch"]
    with controller(data_directory=stored / name) as c:
        assert c.cluster_id == CLUSTER_ID
        assert c.wait_event("leader")["epoch"] > epoch
        c.read(lambda image: assert_is_the_sample_cluster(image, host))


def includes(new, old):
    """Return whether the JSON value `new` equals `old`, apart from additional keys."""
    if isinstance(old, dict):
        return isinstance(new, dict) and all(key in new and includes(new[key], old[key]) for key in old)
    if isinstance(old, list):
        return isinstance(new, list) and len(new) == len(old) and all(map(includes, new, old, strict=True))
    return new == old


@samples("zookeeper-dump")
def test_a_stored_zookeeper_dump_loads_and_new_dumps_keep_its_keys(stored):
    """pykraft reads only raw dumps. Users' programs read the typed JSON lines, so these must keep all their keys."""
    raw = json.loads((stored / "zk-raw.json").read_text())
    typed = [json.loads(line) for line in (stored / "zk-typed.jsonl").read_text().splitlines()]
    assert raw.keys() == json.loads((DATA / "zookeeper/zookeeper-before.json").read_text()).keys()
    with in_memory_zookeeper(stored / "zk-raw.json") as (_, zookeeper):
        (raw_again,) = run("zk", "dump", "--zookeeper", zookeeper, "--raw").documents()
        typed_again = run("zk", "dump", "--zookeeper", zookeeper, "--path", "/brokers").documents()
    assert raw_again.keys() == raw.keys()
    assert includes(raw_again, raw)
    assert includes(typed_again, typed)
    assert {each["format"] for each in (*raw_again.values(), *typed_again)} == {1}


@pytest.mark.integration
@samples("migration-plan")
def test_migration_rehearse_accepts_a_stored_plan_and_raw_zookeeper_dump(stored):
    plan = stored / "plan.toml"
    assert tomllib.loads(plan.read_text())["controllers"]["hosts"] == {"3000": "c1"}
    result = run(
        "migration", "rehearse", plan, "--json", *rehearsal_arguments(STORED / "zookeeper-dump/1/zk-raw.json", stored)
    )
    assert includes(result.documents(), [{"reached": True, "stages": [{"stage": "quorum", "restarts": 1}]}])


@pytest.mark.integration
@samples("log-tables")
def test_exported_parquet_tables_keep_the_columns_and_rows_of_stored_tables(stored):
    """Users' queries read the exported Parquet tables, so today's must have the same columns, types and rows."""
    parquet = pytest.importorskip("pyarrow.parquet")
    assert run("log", "export", "--parquet", stored / "again", stored / "data").code == 0
    assert parquet.read_table(stored / "tables" / "topic_record.parquet")["name"].to_pylist() == ["orders"]
    for path in (stored / "tables").iterdir():
        old, new = parquet.read_table(path), parquet.read_table(stored / "again" / path.name)
        assert includes(new.to_pylist(), old.to_pylist())
        assert all(new.schema.field(each.name).type == each.type for each in old.schema if not each.type.num_fields)


@samples("lab")
def test_lab_down_stops_the_processes_in_a_stored_lab_json(stored):
    """The process that the stored lab.json names has ended, so a child of this test takes its place."""
    state = json.loads((stored / "lab.json").read_text())
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        if sys.platform == "linux":  # As it was computed for the stored file.
            began = Path(f"/proc/{child.pid}/stat").read_text().rpartition(")")[2].split()[19]
        else:
            began = start_time(child.pid)
        state["processes"][0] |= {"pid": child.pid, "began": began}
        (stored / "lab.json").write_text(json.dumps(state))
        result = run("lab", "down", "--data", stored)
        assert (result.code, child.poll()) == (0, -15)
    assert "broker-0" in result.output


@samples("journal")
def test_a_stored_journal_is_read_with_its_requests_responses_and_faults(stored):
    with (stored / "controller.journal").open("rb") as stream:
        requests = list(read_journal(stream, "sample", on_gap=pytest.fail))
    assert [each.api for each in requests] == ["BrokerRegistration", "BrokerHeartbeat", "CreateTopics", "CreateTopics"]
    assert requests[0].message.broker_id == 7
    assert [each.response.topics[0].error_code for each in requests[2:]] == [41, 0]
    assert [bool(each.faults) for each in requests[2:]] == [True, False]


@pytest.mark.integration
@samples("fault-plan")
def test_a_controller_applies_a_stored_fault_plan(stored):
    arguments = ("--cluster-id", CLUSTER_ID, "--faults", stored / "faults.toml", "--control", "127.0.0.1:0")
    with started("controller", "--listen", "127.0.0.1:0", "--data", stored / "new", *arguments) as running:
        ready = running.ready
        create_topic(ready["listener"])
        rules = run("faults", "list", "--json", "--control", ready["control"]).documents()
    assert [rule["applied"] for rule in rules] == [1, 0]
    assert "fsync" in rules[1]["description"]


@pytest.mark.integration
@samples("conformance-report")
@pytest.mark.parametrize("name", ["report.json", "report.json.gz"])
def test_a_stored_conformance_report_can_be_shown_and_replayed(stored, name):
    matrix = run("conformance", "matrix", stored / name, "--json")
    assert re.search(r'"C-PID-01".*?"fail"', matrix.output, re.DOTALL)
    with controller(cluster_id=json.loads((stored / "report.json").read_text())["target"]["cluster_id"]) as c:
        run("conformance", "replay", stored / name, "--case", "C-REG-01", "--to", c.address)
        assert c.requests("BrokerRegistration")


@pytest.mark.integration
@samples("conformance-report")
def test_stored_known_failures_still_apply_and_junit_xml_keeps_its_test_names(stored):
    """The `classname` values in the JUnit XML must stay the same, because CI servers identify tests by them."""

    def tests(path):
        return {case.get("classname"): case.find("failure") is not None for case in ET.parse(path).iter("testcase")}

    with controller() as c:
        c.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR", times=None)
        cases = (
            "conformance",
            "controller",
            "--bootstrap-controller",
            c.address,
            "--case",
            "C-REG-01",
            "--case",
            "C-PID-01",
        )
        assert run(*cases, "--junit-xml", stored / "again.xml").code == 1
        assert run(*cases, "--known-failures", stored / "known.txt").code == 0
    assert tests(stored / "again.xml") == tests(stored / "junit.xml")
    assert sorted(tests(stored / "junit.xml").values()) == [False, True]


@samples("node-files")
def test_stored_migration_state_files_beside_server_properties_are_read(stored):
    properties = NodeFile(stored / "server.properties", Kind.BROKER).read()
    assert (properties.before, properties.is_due) == (PROPERTIES, True)
    assert properties.text == PROPERTIES + "zookeeper.metadata.migration.enable=true\n"


@samples("migration-znodes")
def test_stored_migration_znodes_are_decoded_and_encoded_without_loss(stored):
    contents = json.loads((stored / "znodes.json").read_text())
    state, owner, report = (
        znodes.decode(path, contents[path].encode(), kind)
        for path, kind in [
            (znodes.ROOT, znodes.SharedState),
            (znodes.LOCK, znodes.LockOwner),
            (znodes.report_path(0), znodes.AgentReport),
        ]
    )
    assert (state.node_id, state.mode, state.controller) == (
        0,
        Mode.MIGRATION,
        {"controller.listener.names": "CONTROLLER"},
    )
    assert owner.who.startswith("host, process ")
    assert (report.runs, report.settings.kind, report.settings.is_due) == (True, Kind.BROKER, True)
    for path, content in [(znodes.ROOT, state), (znodes.LOCK, owner), (znodes.report_path(0), report)]:
        assert includes(json.loads(znodes.encode(content)), json.loads(contents[path]))


@samples("copied-logs")
@pytest.mark.parametrize("name", ["fetched", "recovered"])
def test_stored_fetched_and_recovered_logs_can_be_read_and_verified(stored, name):
    assert_is_the_sample_cluster(pykraft.open_log(stored / name).image(), "broker")
    assert run("log", "verify", stored / name).code == 0


@pytest.mark.integration
@samples("copied-logs")
@pytest.mark.parametrize(("start", "name"), [(controller, "recovered"), (quorum, "quorum")])
def test_controllers_start_on_stored_data_directories_with_their_metadata(stored, start, name):
    with start(data_directory=stored / name) as handle:
        assert handle.cluster_id == CLUSTER_ID
        handle.read(lambda image: assert_is_the_sample_cluster(image, "broker"))


@samples("survey")
def test_log_recover_accepts_a_stored_survey(stored, monkeypatch):
    monkeypatch.chdir(stored)
    [found] = run("log", "recover", "broker.survey", "--node-id", 1, "--to", "new", "--json").documents()
    assert (found["checked_replicas"], found["saved_replicas"]) == (2, [])
    assert_is_the_sample_cluster(pykraft.open_log("new").image(), "broker")


@samples("baseline")
async def test_a_stored_migration_baseline_is_read_without_loss(stored):
    znodes = {path: bytes.fromhex(data) for path, data in json.loads((stored / "baseline.json").read_text()).items()}
    port = FakeZooKeeper().connect()
    await port.multi([Create(path, data) for path, data in sorted(znodes.items())])
    written = json.loads(zlib.decompress(znodes[max(znodes)]))
    assert written["observation"]["end_offsets"]["orders"]["offsets"] == [5, -1]
    assert includes(msgspec.to_builtins(await read_baseline(port)), written)


@pytest.mark.integration
@samples("generated-plan")
def test_migration_rehearse_accepts_a_stored_plan_with_generated_controller_files(stored):
    plan = stored / "generated" / "plan.toml"
    generated = KafkaConfig.read(plan.parent / read_plan(plan).controllers.path(3000))
    assert generated["default.replication.factor"] == "2"
    result = run(
        "migration", "rehearse", plan, "--json", *rehearsal_arguments(STORED / "zookeeper-dump/1/zk-raw.json", stored)
    )
    assert includes(result.documents(), [{"reached": True}])


@samples("schedules")
def test_stored_chaos_schedules_load_without_loss(stored):
    paths = list(stored.iterdir())
    assert paths
    for path in paths:
        written = tomllib.loads(path.read_text())
        assert written["step"]
        assert includes(tomllib.loads(load_schedule(path).to_toml()), written)


@samples("text-dump")
def test_a_stored_text_dump_opens_as_a_log(stored):
    text, segment = pykraft.open_log(stored / "dump.txt"), pykraft.open_log(next(stored.glob("data/*/*.log")))
    assert_is_the_sample_cluster(text.image(), "broker")
    assert [(each.offset, each.epoch) for each in text] == [(each.offset, each.epoch) for each in segment]


@samples("endpoint-report")
def test_a_stored_endpoint_conformance_report_loads_without_loss(stored):
    path = stored / "endpoint-report.json"
    written = json.loads(path.read_text())
    assert written["causes"]
    assert includes(json.loads(msgspec.json.encode(report.load(path))), written)
    assert written["causes"][0]["cases"][0] in run("conformance", "matrix", path, "--json").output


@pytest.mark.integration
@samples("endpoint-report")
def test_a_stored_known_failures_file_makes_a_failing_endpoint_conformance_run_exit_with_0(stored):
    with failing_run() as command:
        assert run(*command).code == 1
        assert run(*command, "--known-failures", stored / "endpoint-known.txt").code == 0


@samples("pseudonyms")
def test_the_pseudonyms_file_keeps_its_format(stored):
    """Users' programs read the file of pseudonyms, so today's lines must have the same keys and kinds."""
    run(
        "log",
        "edit",
        "--anonymise",
        "--pseudonyms",
        stored / "again.jsonl",
        STORED / "data-directory/1/data",
        stored / "again",
    )
    for table, copy in ("pseudonyms.jsonl", "anonymous"), ("again.jsonl", "again"):
        lines = map(json.loads, (stored / table).read_text().splitlines())
        pseudonyms = {(line["kind"], line["name"]): line["pseudonym"] for line in lines}
        image = pykraft.open_log(stored / copy).image()
        assert list(image.topics_by_name) == [pseudonyms["topic", "orders"]]
        assert image.brokers[7].listeners[0].host == pseudonyms["host", "broker"]


@samples("survey-with-config")
@pytest.mark.parametrize("trust", ["own", "same-id", "unconfirmed"])
def test_a_stored_disk_survey_loads_with_its_broker_settings_and_their_origin(stored, trust):
    (disk,) = read_survey(*parts_of(stored / f"{trust}.survey")).disks
    assert (disk.config_file, disk.settings.get("log.retention.ms")) == (trust, "5000")


@samples("survey")
def test_a_stored_disk_survey_without_a_properties_file_has_no_broker_settings(stored):
    (disk,) = read_survey(*parts_of(stored / "broker.survey")).disks
    assert (disk.config_file, disk.settings.get("log.retention.ms")) == (None, None)


@samples("report-with-stops", "report-with-note", "report-with-cut-traffic", "report-with-listed-pass")
def test_a_stored_conformance_report_keeps_its_optional_fields(stored):
    (path,) = stored.iterdir()
    assert includes(json.loads(msgspec.json.encode(report.load(path))), json.loads(gzip.decompress(path.read_bytes())))


@samples("voter-with-two-listeners")
def test_a_controller_starts_on_a_stored_log_whose_voter_has_two_listeners(stored):
    assert "SECOND" in run("log", "dump", stored / "voter").output
    with controller(data_directory=stored / "voter") as c:
        c.read(lambda image: assert_is_the_sample_cluster(image, "broker"))


@samples("survey-with-renamed-segment")
def test_a_stored_disk_survey_still_reports_a_renamed_segment(stored):
    (disk,) = read_survey(*parts_of(stored / "renamed.survey")).disks
    assert {replica.name: replica.renamed_before for replica in disk.replicas} == {"orders-0": 1, "orders-1": 0}


@samples("survey-with-damage")
def test_a_stored_disk_survey_still_reports_missing_and_damaged_segments(stored):
    (disk,) = read_survey(*parts_of(stored / "damaged.survey")).disks
    damaged, cleaned = disk.replicas
    assert (damaged.removed_segments, damaged.lacks_epoch_file, damaged.cleaning_before) == ((3,), True, 0)
    assert [(each.is_torn, each.is_cut) for each in damaged.segments] == [(False, False), (True, True)]
    assert (cleaned.removed_segments, cleaned.lacks_epoch_file, cleaned.cleaning_before) == ((), False, 5)


@pytest.mark.integration
@samples("unusual-configs")
def test_a_gcm_encrypted_secret_and_client_ids_made_of_dots_are_migrated(stored):
    contents = json.loads((stored / "unusual-configs.json").read_text())
    assert {"/config/clients/%2E", "/config/clients/%2E%2E"} < contents.keys()
    with kafka_migration(simulated=True, **GCM) as m:
        for path, text in contents.items():
            m.zookeeper.create(path, text)
        m.advance("dual-write")
        copied, configs = m.controller.read(lambda image: (dict(image.client_quotas), list(image.configs.values())))
    assert copied == {(("client-id", name),): {"producer_byte_rate": 1024} for name in (".", "..")}
    assert {"listener.name.tls.ssl.key.password": "changeit"} in configs


@samples("refused-logs")
@pytest.mark.parametrize(("name", "has_numbers"), [("refusal", True), ("refusal-after-claim", False)])
def test_a_stored_refused_logs_znode_rejects_the_metadata_log_that_it_lists_and_accepts_a_newer_one(
    stored, name, has_numbers
):
    contents = json.loads((stored / f"{name}.json").read_text())
    refusal = refused_logs.decode(contents[refused_logs.PATH].encode())
    migration = msgspec.json.decode(contents["/migration"], type=ZkMigrationLeadershipState)

    def is_refused(directory):
        with MetadataLog.open(stored / directory) as log:
            starts = refused_logs.epoch_starts(log.epochs, log.epoch_timestamps_ms())
        return refused_logs.is_refused(starts, refusal, migration)

    assert (refusal.migration is not None) == has_numbers
    assert (is_refused("refused-log"), is_refused("newest-log")) == (True, False)


@samples("survey-with-short-segment")
def test_a_stored_disk_survey_reports_a_segment_shorter_than_its_index_as_truncated(stored):
    (disk,) = read_survey(*parts_of(stored / "short.survey")).disks
    assert [(each.is_torn, each.is_cut) for each in disk.replicas[0].segments] == [(False, True)]


@pytest.mark.integration
@samples("claiming-log")
@pytest.mark.parametrize(("name", "has_previous"), [("first-claim", False), ("second-claim", True)])
def test_dual_write_resumes_on_stored_znodes_and_updates_every_spelling_of_a_users_quota_znode(
    stored, name, has_previous
):
    with in_memory_zookeeper(stored / f"{name}.json") as (zookeeper, _):
        claim = claim_record.decode(zookeeper.get(claim_record.PATH))
        assert (claim.previous is not None) == has_previous
        with controller(data_directory=stored / name, node_id=3000, zookeeper=zookeeper) as c:
            c.migration.wait("DUAL_WRITE", DEADLINE_S)
            assert claim_record.decode(zookeeper.get(claim_record.PATH)).previous == claim.claimant
            alice, rate = quotas.EntityData("user", "alice@example.com"), quotas.OpData("producer_byte_rate", 2048.0)
            send_request(c.address, quotas.AlterClientQuotasRequestData([quotas.EntryData([alice], [rate])]), 1)
            zookeeper.wait(lambda _: all(b"2048" in zookeeper.get(path) for path in SPELLINGS), DEADLINE_S)


@pytest.mark.integration
@samples("claiming-log")
@pytest.mark.parametrize("is_void", [False, True])
def test_a_stored_claim_znode_of_another_metadata_log_blocks_dual_write_unless_it_is_stale(stored, is_void):
    with in_memory_zookeeper(stored / "second-claim.json") as (zookeeper, _):
        claim = json.loads(zookeeper.get(claim_record.PATH))
        claim["claimant"]["first_record"]["timestamp_ms"] += 1  # The record is now that of another log.
        claim["timestamp_ms"] -= is_void
        zookeeper.set(claim_record.PATH, json.dumps(claim))
        with controller(data_directory=stored / "second-claim", node_id=3000, zookeeper=zookeeper) as c:
            if is_void:
                c.migration.wait("DUAL_WRITE", DEADLINE_S)
            else:
                c.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=DEADLINE_S)
            assert (c.migration.state == "DUAL_WRITE") == is_void


@samples("report-of-histories")
def test_a_stored_report_of_generated_histories_keeps_its_inconclusive_case(stored):
    path = stored / "report-histories.json.gz"
    loaded = report.load(path)
    assert includes(json.loads(msgspec.json.encode(loaded)), json.loads(gzip.decompress(path.read_bytes())))
    assert any(map(report.is_inconclusive, loaded.cases)) == (loaded.suite == "7")


@pytest.mark.integration
@samples("report-of-histories")
def test_stored_known_failures_with_a_three_digit_id_excuse_that_case(stored):
    with controller() as c:
        c.on("AllocateProducerIds", error="UNKNOWN_SERVER_ERROR", times=None)
        command = "conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-GEN-191"
        assert run(*command, "--known-failures", stored / "known-histories.txt").code == 0


@samples("migration-plan")
def test_a_stored_plan_keeps_the_ids_that_it_accepts(stored):
    ids = [
        *(f"replayed-log:{kind}:a" for kind in ("topic", "deleted-topic", "deleted-user", "lost-user")),
        *(f"{code}:a" for code in ("acl-with-slash", "client-metrics", "escaped-address", "recreated-topic")),
        "wrong-config:1",
        "not-compared:replayed-log",
        "not-compared:topic-config:1",
        "not-compared:replayed-log:users:SCRAM-SHA-256:bob",
        "not-compared:replayed-log:users:unreadable",
        "dual-write-stopped:3000",
    ]
    plan = stored / "plan.toml"
    plan.write_text(f"accept = {json.dumps(ids)}\n{plan.read_text()}")
    assert set(read_plan(plan).accept) == set(ids)


@pytest.mark.integration
@samples("written-position")
def test_a_stored_written_position_refuses_the_backup_that_lacks_it(stored):
    with (
        in_memory_zookeeper(stored / "rejected-write.json") as (zookeeper, _),
        controller(data_directory=stored / "backup", node_id=3000, zookeeper=zookeeper) as c,
    ):
        c.wait_event("kafka_problem_avoided", problem="older-log", timeout_s=DEADLINE_S)
        assert "later" in zookeeper.get_children("/brokers/topics")


@pytest.mark.integration
@samples("rejected-write", "written-position")
def test_dual_write_resumes_on_stored_znodes_that_are_ahead_of_the_migration_znode(stored):
    with in_memory_zookeeper(stored / "rejected-write.json") as (zookeeper, _):
        assert b"777" not in zookeeper.get("/config/topics/orders")
        later = json.loads(zookeeper.get("/brokers/topics/later"))
        with controller(data_directory=stored / "rejected-write", node_id=3000, zookeeper=zookeeper) as c:
            c.migration.wait("DUAL_WRITE", DEADLINE_S)
            assert b"777" in zookeeper.get("/config/topics/orders")
            assert json.loads(zookeeper.get("/brokers/topics/later")) == later


@pytest.mark.integration
@samples("further-restart")
@pytest.mark.parametrize(
    ("moment", "goal", "expected_restarts"),
    [
        ("during", "kraft-brokers", ["migration", "KRaft"]),
        ("after", "kraft-brokers", ["KRaft"]),
        ("during", "back", ["migration", "ZooKeeper"]),
        ("after", "back", ["ZooKeeper"]),
    ],
)
def test_a_run_that_ended_in_the_further_restart_of_a_broker_is_resumed_and_rolled_back(
    stored, monkeypatch, moment, goal, expected_restarts
):
    """The stored state gets the broker epoch of this test's cluster."""
    sample = json.loads((stored / "further-restart.json").read_text())[moment]
    state = json.loads(sample["znode"])
    decoded = znodes.decode(znodes.ROOT, sample["znode"].encode(), znodes.SharedState)
    assert includes(json.loads(znodes.encode(decoded)), state)
    assert (decoded.is_repeat, decoded.last.is_seen) == (moment == "during", False)
    with trimmed_migration() as m:
        monkeypatch.setattr(MetadataLog, "clean", lambda *_, **__: [])  # More trimming needs another restart.
        stages, restarts = stages_of(m), []
        properties = stages.nodes.path(1)
        state["last"]["epoch_before"] = m.controller.read(lambda image: image.brokers[1].epoch)
        if sample["is_due"]:
            shutil.copy(properties, f"{properties}.restart-due")
        else:
            m.broker(1).restart()
        m.zookeeper.set(znodes.ROOT, json.dumps(state))
        stages.nodes.on_restart = lambda node_id: restarts.append((node_id, stages.nodes.mode(node_id).label))
        assert stages.run(goal, print, DEADLINE_S).reached
    assert [mode for node_id, mode in restarts if node_id == 1] == expected_restarts


@samples("trimmed-log")
def test_a_stored_trimmed_log_shows_the_election_and_the_changes_before_its_snapshot(stored):
    log = stored / "trimmed"
    diagnosis = run("log", "diagnose", "--json", log)
    (election,) = (each for each in diagnosis.documents() if each["kind"] == "unclean-election")
    assert diagnosis.code == 1
    assert election["offset"] < pykraft.open_log(log).reader.checkpoints[0].end.offset
    changes = pykraft.open_log(log).history(config="retention.ms")
    assert [(each.kind, each.old, each.new) for each in changes] == [("first-seen", None, "2"), ("config", "2", "3")]


@samples("edited-excerpt")
def test_a_stored_copy_of_an_excerpt_has_all_its_records_and_is_still_an_excerpt(stored):
    log = pykraft.open_log(stored / "excerpt.txt")
    assert {each.offset for each in log} >= {*range(420, 435)}
    with pytest.raises(NotALogError, match="excerpt"):
        log.diagnose()


@samples("written-position")
def test_finalize_and_recover_refuse_a_directory_whose_records_are_in_doubt(stored, capsys):
    data = stored / "rejected-write"
    segment = max(data.rglob("*.log"))
    (index := segment.with_name(f"{10**6:020}.index")).touch()
    assert run("log", "recover", data, "--to", stored / "new", "--unchecked-broker", 7).code == 2
    assert "is missing" in capsys.readouterr().err
    index.unlink()
    segment.rename(segment.with_name(f"{segment.stem} (1).log"))
    before = {path: path.read_bytes() for path in data.rglob("*.log")}
    assert run("migration", "finalize", "--data", data, "--force", "--accept", "not-compared:zookeeper").code == 2
    assert "restore the segment's original name" in capsys.readouterr().err
    assert {path: path.read_bytes() for path in data.rglob("*.log")} == before


@samples("text-dump-of-kafka-4")
def test_a_stored_text_dump_with_records_of_kafka_4_opens_as_a_log(stored):
    log = pykraft.open_log(stored / "dump-new-records.txt")
    assert type([*log][-1].message).__name__ == "ClearElrRecord"
    assert log.image().brokers[7].cordoned_directories == (b"c" * 16,)
