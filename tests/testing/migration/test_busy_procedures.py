"""Seeded migrations, failovers and rollbacks beside admin clients, judged by the ledger of those clients."""

from random import Random

import pytest

from pykraft.testing import kafka_migration
from pykraft.zookeeper import paths, znodes
from tests.support.profile import seeds
from tests.support.waiting import until
from tests.testing.migration.ledger import AUTHORIZER, Ledger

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
    with kafka_migration(simulated=True, controllers=controllers, like_kafka=False, **AUTHORIZER) as m:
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
