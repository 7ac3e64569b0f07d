"""Seeded migrations, failovers and rollbacks beside clients, judged by the ledgers of those clients."""

from random import Random

import pytest

from pykraft.testing import kafka_migration
from pykraft.zookeeper import paths, znodes
from tests.support.profile import seeds
from tests.support.waiting import until
from tests.testing.migration import broker_faults
from tests.testing.migration.ledger import Ledger
from tests.testing.migration.messages import PLAIN, READERS, TOPICS, Messages

pytestmark = pytest.mark.integration
STEP_S = 120


def fail_over(m, rng):
    leader = m.controllers[m.controller.leader.node_id if len(m.controllers) > 1 else m.controllers.node_ids[0]]
    leader.kill() if rng.random() < 0.5 else leader.stop()
    leader.start()
    m.controller.migration.wait("DUAL_WRITE", STEP_S)


@pytest.mark.parametrize("seed", seeds(4, nightly=200))
def test_no_procedure_loses_an_acknowledged_change_or_gives_a_producer_id_twice(seed):
    rng = Random(seed)
    controllers, delay_s = (1, 3)[seed % 2], (0.2, 0.05, 0)[seed // 2 % 3]
    with kafka_migration(simulated=True, controllers=controllers, like_kafka=False) as m:
        ledger = Ledger(m, seed)

        def let_clients_work():
            count = ledger.acknowledged + 5
            until(lambda: ledger.acknowledged >= count, "changes are acknowledged", deadline_s=STEP_S, poll_s=0.02)

        if delay_s:
            m.controller.on_zookeeper("set", paths.MIGRATION, delay_s=delay_s, times=None)
        with ledger.changing(pause_s=0.05):
            for _attempt in range(rng.choice((1, 1, 2))):
                m.advance(rng.choice(("dual-write", "kraft-brokers")), timeout_s=STEP_S)
                let_clients_work()
                if rng.random() < 0.5:
                    fail_over(m, rng)
                    let_clients_work()
                m.rollback(timeout_s=STEP_S)
                block = znodes.decode_producer_id_block(m.zookeeper.get(paths.PRODUCER_ID_BLOCK))
                assert [each for each in ledger.producer_ids if each.stop > block.block_end + 1] == []
            if rng.random() < 0.3:
                m.advance("finalized", timeout_s=STEP_S)
                let_clients_work()
        assert ledger.lost() == []
        assert ledger.producer_ids


@pytest.mark.parametrize("seed", seeds(2, nightly=200))
def test_no_procedure_loses_a_record_an_offset_or_a_transaction(seed):
    rng = Random(seed)
    options = {"brokers": (2, 3)[seed % 2], "controllers": rng.choice((1, 1, 3)), "like_kafka": False}
    with kafka_migration(simulated=True, topics=TOPICS, **options) as m, Messages(m) as messages:

        def disturb():
            messages.let_work()
            faults, modes = [broker_faults.kill, broker_faults.replace_disk], {each.mode for each in m.brokers}
            faults += [broker_faults.hold_leader_and_isr] * (modes == {"migration"})
            rng.choice(faults)(m, rng.choice(m.brokers).broker_id)
            if m.controllers.mode == "migration" and modes != {"zookeeper"} and rng.random() < 0.5:
                fail_over(m, rng)

        with messages.working(Random(seed), pause_s=0.02):
            disturb()
            m.advance(rng.choice(("dual-write", "kraft-brokers")), timeout_s=STEP_S)
            disturb()
            m.rollback(timeout_s=STEP_S) if seed % 4 < 2 else m.advance("finalized", timeout_s=STEP_S)
            disturb()
            messages.let_work()
        assert (messages.lost(), messages.fatal_errors) == ([], [])


def test_the_ledger_finds_the_records_that_only_a_killed_leader_had_acknowledged():
    with kafka_migration(simulated=True, topics=TOPICS) as m, Messages(m, acks="1") as messages:
        messages.write(2)
        assert messages.lost() == []
        with m.inject("pause_replication", broker=2):
            messages.write(2)
            m.broker(1).kill()
        m.broker(1).start()
        assert messages.lost(settle_s=0) == [("record", b"3"), ("record", b"4")]


def test_the_ledger_finds_what_a_rollback_by_hand_loses_if_zookeeper_has_a_stale_isr():
    with kafka_migration(simulated=True, topics=TOPICS, like_kafka=False) as m, Messages(m) as messages:
        m.advance("kraft-brokers")
        messages.write(2)
        messages.read_all()
        messages.begin()
        messages.end(commits=True)
        broker_faults.wait_in_sync(m)
        assert (messages.lost(), m.zk_diff(timeout_s=STEP_S)) == ([], [])

        m.controller.migration.hold(before="DUAL_WRITE")
        m.broker(2).stop()
        messages.write(2)
        messages.read_all()
        messages.begin()
        messages.end(commits=True)
        m.broker(1).stop()
        m.controllers.kill()
        for path in paths.CONTROLLER, paths.MIGRATION:
            m.zookeeper.delete(path)
        for broker_id in 2, 1:
            m.broker(broker_id).restart("zookeeper")
        offsets = [("offset", (READERS, index)) for index in range(TOPICS[PLAIN])]
        assert messages.lost(settle_s=0) == [*offsets, ("record", b"3"), ("record", b"4"), ("transaction", 2)]
