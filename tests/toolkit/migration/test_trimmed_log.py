"""Tests `migration status` and `run` with simulated brokers, after the controller has trimmed its log."""

import re
from functools import partial
from itertools import chain, repeat
from unittest import mock

import pytest
import trio

from pykraft.client import log_copy
from pykraft.client.metadata_log import SnapshotNotFoundError
from pykraft.client.quorum import NodeRequestError
from pykraft.common.address import HostPort
from pykraft.core.image.model import ResourceType
from pykraft.core.log.batch import encode_batch
from pykraft.protocol.api import response_class
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.server import snapshots
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.migration.stages import Stages
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import blocker
from pykraft.toolkit.migration.log_history import leaders_log, past_records
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator import agents, runner
from pykraft.toolkit.migration.orchestrator.actions.managed_node import CommandError
from pykraft.toolkit.migration.orchestrator.migrate import migrate
from pykraft.toolkit.migration.tasks import background_tasks
from pykraft.transport import BlockingConnection
from tests.support.waiting import until
from tests.toolkit.migration.dual_write import DEADLINE_S, SNAPSHOTS, dry_run_of, idle_until_a_snapshot
from tests.toolkit.migration.orchestrator.running_agents import poll_quickly

pytestmark = pytest.mark.integration
ID = "not-compared:replayed-log"
GOAL = "kraft-brokers"


@pytest.fixture
def m(migrated, monkeypatch):
    """Return a migration whose controller keeps trimming its log, and has trimmed the recreation of a topic."""
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 20)
    m = migrated("dual-write", controller_settings=SNAPSHOTS | {"metadata.max.retention.bytes": 1})
    m.controller.alter_configs({"retention.ms": 10_000}, topic="orders")
    m.controller.delete_topic("orders")
    m.controller.create_topic("orders", partitions=2, replication_factor=2)
    wait_trimmed(m)
    m._stages.nodes.restarts.clear()
    return m


def wait_trimmed(m):
    offset, (directory,) = m.controller.read(lambda image: image.offset), m.controllers.log_dirs

    def oldest_snapshot():
        return min((int(each.name[:20]) for each in directory.glob("*/0*.checkpoint")), default=0)

    first = until(oldest_snapshot, "there is a snapshot", deadline_s=DEADLINE_S)
    until(lambda: oldest_snapshot() > max(first, offset + 1), "the log is trimmed", deadline_s=DEADLINE_S)


def test_the_status_blocks_and_the_run_restarts_each_broker_once_more_although_the_trimming_goes_on(m, status):
    found = status(m)
    assert (found["verdict"], [each["id"] for each in found["findings"]]) == ("blocked", [ID])
    assert list(found["findings"][0]) == ["code", "severity", "subject", "problem", "remedy", "id"]
    assert status(m, "--accept", ID)["verdict"] == "on track"
    planned, prompts, lines = dry_run_of(m), [], []
    assert "broker 1 and 2" in found[GOAL]["detail"]
    assert all("__cluster_metadata-0" in text for text in (found[GOAL]["detail"], str(planned)))

    async def approve(request):
        prompts.append(request.text)
        if len(prompts) == 2:
            await trio.to_thread.run_sync(wait_trimmed, m)
        return True

    assert m._stages.run(GOAL, lines.append, DEADLINE_S, approver=approve).reached
    assert ["first restarts each such broker" in line for line in lines if ID in line] == [True]
    assert prompts == [f"{GOAL}: {each.description}" for each in planned.changes]
    assert (["once more" in each for each in prompts], m._stages.nodes.restarts) == ([1, 0, 1, 0], {1: 2, 2: 2})


@pytest.mark.parametrize("way_out", ["rollback", pytest.param("accept", marks=pytest.mark.nightly)])
def test_a_restart_without_effect_is_repeated_once_and_holds_up_no_way_out(m, way_out):
    nodes = m._stages.nodes
    execute, ignored = nodes.execute, []

    async def ignore_restarts(command):
        if not command.startswith("restart"):
            return await execute(command)
        ignored.append(command)
        return 0

    with mock.patch.object(runner, "NORMAL_RESTART_S", 0), mock.patch.object(nodes, "execute", ignore_restarts):
        assert m._stages.run(GOAL, print, 5).outcome == "timed-out"
    assert ignored == ["restart 1"] * 2
    goal, accept = ("back", []) if way_out == "rollback" else (GOAL, [ID])
    assert (m._stages.run(goal, print, DEADLINE_S, accept).reached, nodes.restarts) == (True, {1: 1, 2: 1})


def alter_users(m, add="", delete=""):
    request = scram.AlterUserScramCredentialsRequestData(
        deletions=[scram.ScramCredentialDeletion(name, 1) for name in delete],
        upsertions=[scram.ScramCredentialUpsertion(name, 1, 4096, b"s" * 16, b"p" * 32) for name in add],
    )
    with BlockingConnection(*HostPort.parse(m.controller.address), "test", DEADLINE_S) as connection:
        assert not any(each.error_code for each in connection.ask(request, 0, response_class(request.API_KEY)).results)
    assert m.zk_diff(timeout_s=DEADLINE_S) == []


def test_a_deleted_user_blocks_the_run_of_old_brokers_but_no_advance_or_rollback(migrated, status, monkeypatch):
    monkeypatch.setattr(snapshots, "CLEAN_INTERVAL_MS", 20)
    settings, id_ = SNAPSHOTS | {"metadata.max.retention.bytes": 1}, f"{ID}:users:SCRAM-SHA-256:a"
    m = migrated("dual-write", release="3.6.2", controller_release="3.9.1", controller_settings=settings)
    alter_users(m, add="abc")
    alter_users(m, delete="a")
    wait_trimmed(m)
    assert id_ in str(dry_run_of(m).waiting_for)
    assert id_ in status(m)[GOAL]["detail"]
    m.advance(GOAL, timeout_s=DEADLINE_S)
    assert m._stages.run("back", print, DEADLINE_S).reached


def test_the_advance_of_a_test_makes_no_further_restart(m):
    m.advance(GOAL, timeout_s=DEADLINE_S)
    assert m._stages.nodes.restarts == {1: 1, 2: 1}


def test_a_broker_left_down_with_its_kraft_file_starts_in_migration_mode_first(m):
    nodes, modes = m._stages.nodes, []
    nodes.on_restart = mock.Mock(side_effect=CommandError("restart", "restart 1", "failed"))
    with pytest.raises(CommandError):
        m._stages.run(GOAL, print, DEADLINE_S, [ID])
    nodes.on_restart = lambda node_id: modes.append(f"{node_id} {nodes.mode(node_id).label}")
    assert m._stages.run(GOAL, print, DEADLINE_S).reached
    assert modes == ["1 migration", "1 KRaft", "2 migration", "2 KRaft"]


def test_agents_make_the_further_restart(m, monkeypatch):
    nodes, lines, shown = m._stages.nodes, [], []
    poll_quickly(monkeypatch)

    def new_cluster():
        connect = partial(connected, nodes.zookeeper)
        return agents.AgentsCluster(nodes.plan, nodes.directory, connect, execute=nodes.execute)

    async def run():
        async with background_tasks() as nursery, new_cluster().opened() as cluster:
            for node_id in cluster.nodes:
                nursery.start_soon(agents.run_agent, own := new_cluster(), own.nodes[node_id], lines.append)
            never = runner.ApprovalScope.NEVER
            return await migrate(
                cluster, GOAL, reporter=shown.append, approver=runner.approve_all, scope=never, timeout_s=DEADLINE_S
            )

    assert (trio.run(run).reached, nodes.restarts) == (True, {1: 2, 2: 2}), lines
    numbers = [int(number) for number in re.findall(r"step (\d+) of", str(shown))]
    assert numbers == sorted(numbers) != []


@pytest.mark.parametrize("replicas", [[2, 1], [1, 2]], ids=["a leader", "a follower"])
def test_a_wrong_config_on_the_last_broker_stops_the_run_before_that_broker_leads_again(migrated, replicas):
    m, lines = migrated("dual-write"), []
    m.controller.delete_topic("orders")
    m.broker(1).restart("kraft")
    m.controller.create_topic("led", assignments=[replicas])

    async def findings(*_):
        return [blocker(Code.WRONG_CONFIG, "orders", "differs", "repair it")] if m.broker(2).mode == "kraft" else []

    def report(line):
        lines.append(line)
        if "wrong-config:orders" in line:
            raise InterruptedError

    def adapt(cluster):
        cluster.config_check = mock.Mock(findings=findings)

    with pytest.raises(InterruptedError):
        Stages(m._stages.nodes, poll_interval_s=0.1, adapt=adapt).run(GOAL, report, DEADLINE_S)
    assert ("BLOCKER" in lines[-1], "leaderships back" in str(lines)) == (True, False)


def test_a_log_start_for_which_kafka_finds_no_snapshot_counts_as_deleted_records(m, status):
    def with_earlier_start(_, response):
        response.responses[0].partitions[0].log_start_offset = 1

    def is_at_start(request):
        return request.message.topics[0].partitions[0].fetch_offset == 2

    def with_a_batch(_, response):
        batch = encode_batch([b"unread"], base_offset=2, leader_epoch=1, timestamp_ms=0)
        response.responses[0].partitions[0].records = batch

    c = m.controller
    c.on("Fetch", when=is_at_start, change=with_a_batch, times=None)
    c.on("Fetch", when=lambda request: not is_at_start(request), change=with_earlier_start, times=None)
    at_start = {"partitions": {"snapshot_id": {"end_offset": 1}}}
    rejected = c.on("FetchSnapshot", topics=at_start, error="UNKNOWN_SERVER_ERROR", times=None)
    found = status(m)
    assert rejected.requests
    assert (found["verdict"], [each["id"] for each in found["findings"]]) == ("blocked", [ID])


def report_a_log_that_starts_now(m, monkeypatch):
    """Make the controller report a log that starts where no snapshot ends, as Kafka's can after a restart."""
    log_start = m.controller.read(lambda image: image.offset)

    def with_later_start(_, response):
        response.responses[0].partitions[0].log_start_offset = log_start

    m.controller.on("Fetch", change=with_later_start, times=None)
    monkeypatch.setattr(log_copy, "EPOCHS_TRIED", 0)  # A snapshot may end there by chance.


@pytest.fixture
def restarted(migrated, monkeypatch):
    m = migrated("dual-write", controller_settings=SNAPSHOTS)
    report_a_log_that_starts_now(m, monkeypatch)
    return m


def ids_after_a_snapshot(m, status):
    for _ in range(2):  # The file of a snapshot exists before the controller serves it.
        idle_until_a_snapshot(m)
    return [each["id"] for each in status(m)["findings"]]


def test_records_before_the_only_known_snapshot_show_that_it_has_a_config_of_a_deleted_topic(restarted, status):
    c = restarted.controller
    c.alter_configs({"retention.ms": 777}, topic="orders")
    for topic in ("new", "recreated"):
        c.create_topic(topic, configs={"segment.ms": 600_000})
    # Like a restarted controller of Kafka's, this one gets a config that no record has set for the present topic.
    stale = ConfigRecord(ResourceType.TOPIC, "recreated", "retention.ms", "1")
    c.read(lambda image: image.apply(stale, image.offset, image.epoch))
    assert ids_after_a_snapshot(restarted, status) == ["replayed-log:topic:recreated", ID]
    c.alter_configs({"retention.ms": 777}, topic="recreated")
    assert ids_after_a_snapshot(restarted, status) == [ID]


def test_deletions_before_the_only_known_snapshot_are_found_while_the_leader_cleans_its_log(
    restarted, status, monkeypatch
):
    c = restarted.controller
    c.create_topic("trimmed")
    later_start = c.read(lambda image: image.offset)
    c.alter_configs({"retention.ms": 777}, topic="orders")
    c.create_topic("gone", configs={"retention.ms": 777})
    for topic in ("orders", "gone"):
        c.delete_topic(topic)
    c.create_topic("orders")

    def first_call(owner, name, result):
        results = chain([result], repeat(mock.DEFAULT))
        monkeypatch.setattr(owner, name, mock.AsyncMock(wraps=getattr(owner, name), side_effect=results))

    first_call(past_records, "fetch", PartitionData(log_start_offset=later_start))
    first_call(log_copy, "save_snapshot", SnapshotNotFoundError("deleted"))
    expected = {"replayed-log:topic:orders", "replayed-log:deleted-topic:gone", ID}
    assert set(ids_after_a_snapshot(restarted, status)) == expected


def test_a_snapshot_that_is_never_served_is_an_error_and_the_next_search_tries_again(restarted, status):
    c = restarted.controller
    c.create_topic("trimmed")
    c.create_topic("gone", configs={"retention.ms": 777})
    c.delete_topic("gone")
    assert "replayed-log:deleted-topic:gone" in ids_after_a_snapshot(restarted, status)
    log = LeadersLog([c.address])
    with (
        mock.patch.object(log_copy, "save_snapshot", side_effect=SnapshotNotFoundError("deleted")),
        pytest.raises(NodeRequestError, match="the history of the metadata log cannot be read"),
    ):
        trio.run(log.read_deletions)
    trio.run(log.read_deletions)
    assert log.delta.stale_configs == {"gone": {"retention.ms"}}


def test_a_topic_that_is_recreated_and_snapshotted_during_the_search_stays_a_finding(restarted, status, monkeypatch):
    c = restarted.controller
    ids_after_a_snapshot(restarted, status)

    def recreate():
        c.alter_configs({"retention.ms": 777}, topic="orders")
        c.delete_topic("orders")
        c.create_topic("orders")
        for _ in range(2):
            idle_until_a_snapshot(restarted)

    async def later_history(*arguments):
        await trio.to_thread.run_sync(recreate)
        return await past_records.whole_history(*arguments)

    monkeypatch.setattr(leaders_log, "whole_history", later_history)
    log = LeadersLog([c.address])
    for _ in range(2):  # The second call fetches the records that the search has already seen.
        trio.run(log.read_deletions)
        assert "retention.ms" in log.delta.stale_configs.get("orders", ())


def test_a_search_after_trimming_adds_its_findings_to_those_that_were_already_read(migrated, monkeypatch):
    m = migrated("dual-write", controller_settings=SNAPSHOTS)
    c, log = m.controller, LeadersLog([m.controller.address])
    for _ in range(2):
        idle_until_a_snapshot(m)
    trio.run(log.read)
    c.alter_configs({"retention.ms": 777}, topic="orders")
    c.delete_topic("orders")
    c.create_topic("orders")

    def trim_and_write_a_faulty_snapshot():
        report_a_log_that_starts_now(m, monkeypatch)
        c.create_topic("recreated")
        stale = ConfigRecord(ResourceType.TOPIC, "recreated", "retention.ms", "1")
        c.read(lambda image: image.apply(stale, image.offset, image.epoch))
        for _ in range(2):
            idle_until_a_snapshot(m)

    async def history_after_trimming(*arguments):
        await trio.to_thread.run_sync(trim_and_write_a_faulty_snapshot)
        return await past_records.whole_history(*arguments)

    monkeypatch.setattr(leaders_log, "whole_history", history_after_trimming)
    for _ in range(2):
        trio.run(log.read_deletions)
        assert log.delta.stale_configs.keys() == {"orders", "recreated"}


def test_a_recreation_that_was_read_stays_a_finding_if_the_leader_trims_it_during_the_search(restarted, monkeypatch):
    c, log = restarted.controller, LeadersLog([restarted.controller.address])
    for _ in range(2):
        idle_until_a_snapshot(restarted)
    trio.run(log.read)
    c.alter_configs({"retention.ms": 777}, topic="orders")
    c.delete_topic("orders")
    c.create_topic("orders")
    trimmed = PartitionData(log_start_offset=c.read(lambda image: image.offset))

    async def later_history(*arguments):
        for _ in range(2):
            await trio.to_thread.run_sync(idle_until_a_snapshot, restarted)
        return await past_records.whole_history(*arguments)

    responses = chain([trimmed], repeat(mock.DEFAULT))
    monkeypatch.setattr(past_records, "fetch", mock.AsyncMock(wraps=past_records.fetch, side_effect=responses))
    monkeypatch.setattr(leaders_log, "whole_history", later_history)
    trio.run(log.read_deletions)
    assert past_records.fetch.called
    assert "retention.ms" in log.delta.stale_configs.get("orders", ())
