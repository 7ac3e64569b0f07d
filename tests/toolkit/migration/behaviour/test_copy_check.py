"""`migration run` stops for what the copy from ZooKeeper has lost, and not for what a client has changed meanwhile."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from pykraft.common.blocking import run_blocking
from pykraft.core.migration import zk_records
from pykraft.server.migration import jobs
from pykraft.testing import kafka_migration
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.behaviour import observer
from pykraft.toolkit.migration.orchestrator.runner import Outcome
from pykraft.zookeeper import paths
from tests.support.waiting import until
from tests.testing.migration import ledger

pytestmark = pytest.mark.integration
KINDS = ledger.topic, ledger.config, ledger.acl, ledger.quota, ledger.user
LOSSES = {
    "AccessControlEntryRecord": "changed:acl:TOPIC:LITERAL:lost:User:eve:DENY:READ",
    "ClientQuotaRecord": "changed:quota:client-id=lost:producer_byte_rate",
    "UserScramCredentialRecord": "changed:scram:lost:SCRAM-SHA-256",
    "ConfigRecord": "changed:topic-config:lost:retention.bytes",
    "TopicRecord": "changed:topic:lost:id",
}


@pytest.fixture
def m(monkeypatch):
    async def no_logs(*_):
        """The simulated brokers have no messages to compare."""

    monkeypatch.setattr(observer._Observer, "_end_offsets", no_logs)
    monkeypatch.setattr(observer._Observer, "_check_topic_ids", no_logs)
    with kafka_migration(simulated=True, like_kafka=False) as m:
        stages_of(m)._is_compared = True
        yield m


def change(m, kinds, name, exists=True):
    for kind in kinds:
        until(lambda kind=kind: run_blocking(ledger.Ledger(m).change, kind, name, exists), kind.__name__, deadline_s=60)


def run(m, goal):
    """Return the outcome of a run, and the ids of its differences."""
    lines = []
    outcome = stages_of(m).run(goal, lines.append, 60).outcome
    return outcome, {line.split()[-1] for line in "\n".join(lines).splitlines() if "id: changed" in line}


def before_the_copy(m, action):
    """Call `action` after the last comparison before the copy, when the last broker is about to restart."""
    nodes = stages_of(m).nodes

    def on_restart(node_id):
        if [broker.mode for broker in m.brokers] == ["migration"] * 2 and node_id < 3000:
            nodes.on_restart = lambda _: None
            action()

    nodes.on_restart = on_restart


def lose(monkeypatch, record):
    def is_lost(each):
        return type(each.message).__name__ == record and "lost" in repr(each.message)

    def topic_records(name, topic):
        records = zk_records.topic_records(name, topic)
        return [] if is_lost(records[0]) else [r for r in records if not is_lost(r)]

    def other_records(*arguments):
        batches = ([each for each in batch if not is_lost(each)] for batch in zk_records.other_records(*arguments))
        return [batch for batch in batches if batch]

    async def no_dry_run(*_):
        """The dry run of the copy expects a record for each topic."""

    monkeypatch.setattr("pykraft.server.migration.copy_source.check_copy", no_dry_run)
    monkeypatch.setattr(jobs, "topic_records", topic_records)
    monkeypatch.setattr(jobs, "other_records", other_records)


@pytest.mark.parametrize("record", LOSSES)
def test_what_the_copy_has_lost_stops_the_run_until_it_is_repaired(m, monkeypatch, record):
    for name in "lost", "client":
        change(m, KINDS, name)
    lose(monkeypatch, record)
    before_the_copy(m, lambda: change(m, KINDS[1:], "client", False))
    for _ in range(2):
        outcome, ids = run(m, "kraft-brokers")
        assert (outcome, LOSSES[record] in ids, [each for each in ids if "lost" not in each]) == (
            Outcome.DIFFERS,
            True,
            [],
        )
    change(m, KINDS[record != "TopicRecord" :], "lost")
    assert run(m, "kraft-brokers") == (Outcome.REACHED, set())


def test_the_changes_of_clients_just_before_and_after_the_copy_stop_no_run(m):
    change(m, [ledger.user], ledger.first_user())
    for name in "before", "after":
        change(m, KINDS, name)
    before_the_copy(m, lambda: change(m, KINDS[::-1], "before", False))
    m.controller.migration.hold(before="SYNC_KRAFT_TO_ZK")

    def delete_after_the_copy():
        m.controller.migration.wait_held(timeout_s=60)
        for kind in KINDS[::-1]:
            request, code_of = kind("after", False)
            assert code_of(run_blocking(ledger.ask, m.controller.address, request)) == 0
        m.controller.migration.go()

    with ThreadPoolExecutor(1) as thread:
        m.advance("quorum")
        deleted = thread.submit(delete_after_the_copy)
        assert run(m, "finalized") == (Outcome.REACHED, set())
        deleted.result()


def test_a_clients_change_whose_notification_the_brokers_have_purged_is_only_a_warning(m):
    """Brokers purge a notification after 15 minutes, and the last broker can take longer to catch up."""
    change(m, [ledger.acl], "before")
    lines = []

    def change_and_purge():
        change(m, [ledger.acl], "before", False)
        for name in m.zookeeper.get_children(paths.ACL_CHANGES_LITERAL):
            m.zookeeper.delete(f"{paths.ACL_CHANGES_LITERAL}/{name}")

    before_the_copy(m, change_and_purge)
    assert stages_of(m).run("dual-write", lines.append, 60).outcome is Outcome.REACHED
    assert [each for each in lines if "purged" in each and "TOPIC:LITERAL:before" in each]
