"""pykraft's controller keeps the changes that are in flight when it takes over from ZooKeeper, and when it stops."""

import pytest

from pykraft.common.blocking import run_blocking
from pykraft.testing import kafka_migration
from pykraft.zookeeper import acl_znodes, paths, znodes
from tests.support.waiting import until
from tests.testing.migration import ledger

pytestmark = pytest.mark.integration

DEADLINE_S = 60
ACLS = f"{paths.ACLS_LITERAL}/Topic"


def migration(like_kafka=False, **options):
    return kafka_migration(simulated=True, like_kafka=like_kafka, topics={"orders": 1}, **options)


def znodes_after(m, changes):
    """Make changes through ZooKeeper's controller, and return Kafka's znodes of configs, ACLs and topics."""
    clients = ledger.Ledger(m)
    for each in changes:
        assert run_blocking(clients.change, *each)
    roots = ACLS, paths.CONFIG_TOPICS, paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.BROKER_TOPICS
    return {
        f"{root}/{name}": m.zookeeper.get(f"{root}/{name}") for root in roots for name in m.zookeeper.get_children(root)
    }


def copy_and_hold(m):
    m.advance("quorum")
    m.controller.migration.hold(before="SYNC_KRAFT_TO_ZK")
    for broker in m.brokers:
        broker.restart("migration", wait=False)
    m.controller.migration.wait_held(timeout_s=DEADLINE_S)


def write(m, before, after):
    for path in before.keys() - after.keys():
        m.zookeeper.delete(path)
    for path, data in after.items():
        if path not in before:
            m.zookeeper.create(path, data)
        elif data != before[path] and not path.startswith(paths.BROKER_TOPICS):
            m.zookeeper.set(path, data)


def end_the_sync(m):
    m.controller.migration.go()
    m.advance("dual-write")
    assert m.zk_diff(timeout_s=DEADLINE_S) == []


@pytest.mark.parametrize("like_kafka", [False, True])
def test_a_write_that_arrives_between_the_copy_and_the_sync_is_erased_only_by_kafkas_controller(like_kafka):
    kinds = ledger.acl, ledger.quota, ledger.user
    early = [*((kind, "old") for kind in kinds), (ledger.config, "orders")]
    late = [*((kind, name, False) for kind, name in early), *((kind, "new") for kind in (*kinds, ledger.topic))]
    with migration() as model:  # It shows what the request handlers of ZooKeeper's controller write.
        before, after = znodes_after(model, early), znodes_after(model, late)
    with migration(like_kafka) as m:
        znodes_after(m, early)
        copy_and_hold(m)
        write(m, before, after)
        end_the_sync(m)
        m.advance("kraft-brokers")
        kept = early if like_kafka else [(kind, "new") for kind in (*kinds, ledger.topic)]
        expected = {("topic", "orders"), *((kind.__name__, name) for kind, name in kept)}
        assert run_blocking(ledger.shown_by, m.brokers[0].address) == expected


def test_a_late_block_of_producer_ids_is_not_given_again():
    with migration() as m:
        copy_and_hold(m)
        block = znodes.ProducerIdBlock(broker=1, block_start=7000, block_end=7999)
        m.zookeeper.set(paths.PRODUCER_ID_BLOCK, znodes.encode_producer_id_block(block))
        end_the_sync(m)
        assert m.controller.read(lambda image: image.producer_ids.next_producer_id) == 8000


def test_a_change_since_the_copy_wins_over_a_late_write_and_a_malformed_znode_deletes_nothing():
    with migration() as m:
        before = znodes_after(m, [(ledger.acl, "old")])
        copy_and_hold(m)
        m.zookeeper.set(paths.topic_config("orders"), znodes.encode_config({"retention.ms": "1", "segment.ms": "2000"}))
        m.zookeeper.set(f"{ACLS}/old", "{")
        m.controller.alter_configs({"retention.ms": 3}, topic="orders")
        end_the_sync(m)
        configs = m.controller.read(lambda image: image.topic_configs("orders"))
        assert (configs["retention.ms"], configs["segment.ms"]) == ("3", "2000")
        entries = [
            acl_znodes.decode_acl_entries("", each) for each in (m.zookeeper.get(f"{ACLS}/old"), before[f"{ACLS}/old"])
        ]
        assert entries[0] == entries[1]


def test_a_tools_write_during_dual_write_never_reaches_the_log():
    with migration() as m:
        m.advance("dual-write")
        m.zookeeper.create(paths.client_config("tool"), znodes.encode_config({"producer_byte_rate": "1"}))
        m.controller.restart()
        m.controller.migration.wait("DUAL_WRITE", DEADLINE_S)
        assert (m.controller.read(lambda image: image.client_quotas), m.zk_diff(timeout_s=DEADLINE_S)) == ({}, [])


@pytest.mark.parametrize(
    ("end", "like_kafka", "is_written"), [("stop", False, True), ("kill", False, False), ("stop", True, False)]
)
def test_only_the_orderly_stop_of_pykrafts_own_controller_finishes_its_dual_writes(
    monkeypatch, end, like_kafka, is_written
):
    monkeypatch.setattr("pykraft.server.node.LAST_WRITES_MS_MAX", 1000 * DEADLINE_S)
    with migration(like_kafka) as m:
        m.advance("dual-write")
        delay_s = 0.5 if is_written else 10 * DEADLINE_S
        rule = m.controller.on_zookeeper("create", "/brokers/topics/*", delay_s=delay_s, times=None)
        m.controller.create_topic("first")
        until(lambda: rule.applied, "the write is in flight", deadline_s=DEADLINE_S)
        m.controller.create_topic("second")
        getattr(m.controllers, end)()
        topics = m.zookeeper.get_children(paths.BROKER_TOPICS)
        assert ["first" in topics, "second" in topics] == [is_written] * 2


def test_an_orderly_stop_gives_up_a_write_that_does_not_end_and_says_so(monkeypatch, caplog):
    monkeypatch.setattr("pykraft.server.node.LAST_WRITES_MS_MAX", 100)
    with migration() as m:
        m.advance("dual-write")
        rule = m.controller.on_zookeeper("create", "/brokers/topics/*", hold=True)
        m.controller.create_topic("held")
        rule.wait(DEADLINE_S)
        m.controllers.stop()
        assert "ZooKeeper may lack its last changes" in caplog.text
