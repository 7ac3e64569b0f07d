"""Migrations and rollbacks of real brokers beside admin clients, judged by the ledger of those clients."""

import io
import secrets
import sys
import threading
from contextlib import ExitStack

import pytest

from pykraft.testing import kafka_migration
from pykraft.testing.migration.handle import stages_of
from pykraft.testing.migration.nodes import edit_config
from pykraft.toolkit.migration.orchestrator.decisions.steps import ROLLBACK_GOAL
from pykraft.toolkit.migration.orchestrator.runner import Outcome
from tests.support import operating
from tests.support.profile import chosen
from tests.support.relays import slow_zookeeper
from tests.testing.migration.ledger import Ledger

from .dual_write_cluster import DEADLINE_S, FIRST_USER, before_the_copy, pykraft, until


@pytest.fixture
def start(tmp_path):
    """Yield a function that starts a real cluster, and returns it with the address of a slow way to its ZooKeeper."""
    with ExitStack() as stack:

        def start(delay_s_of=lambda frame: 0, **options):
            m = stack.enter_context(kafka_migration(tmp_path / "lab", **options))
            port = int(m.zookeeper.address.rpartition(":")[2])
            return m, stack.enter_context(slow_zookeeper(port, delay_s_of))

        yield start


def let_clients_work(ledger, changes):
    count = ledger.acknowledged + changes
    until(lambda: ledger.acknowledged >= count, "changes are acknowledged")


@pytest.mark.parametrize(
    ("controller", "controllers", "delay_s"),
    chosen(
        ("kafka", 1, 0.1),
        nightly=[
            *(("kafka", 1, delay_s) for delay_s in (0.01, 0.3)),
            *(("kafka", 3, delay_s) for delay_s in (0.01, 0.1, 0.3)),
            *(("pykraft", count, delay_s) for count in (1, 3) for delay_s in (0.1, 0.5)),
        ],
    ),
)
def test_a_rollback_behind_a_slow_zookeeper_loses_no_acknowledged_change(start, controller, controllers, delay_s):
    is_slow, delayed = threading.Event(), []

    def delay_s_of(frame):
        delayed.append(is_slow.is_set())
        return delay_s * delayed[-1]

    m, proxy = start(delay_s_of, controller=controller, controllers=controllers)
    m.advance("quorum")
    m.controllers.restart(zookeeper_connect=proxy)
    m.advance("dual-write")
    ledger, lines = Ledger(m), []
    with ledger.changing(pause_s=0.3, with_producers=True):
        let_clients_work(ledger, 10)
        is_slow.set()
        let_clients_work(ledger, 40)
        outcome = stages_of(m).run(ROLLBACK_GOAL, lines.append, DEADLINE_S).outcome
        let_clients_work(ledger, 10)
    sys.stdout.write("\n".join([f"{ledger.acknowledged} changes", *lines, ""]))
    assert (outcome, any(delayed), ledger.lost(DEADLINE_S)) == (Outcome.REACHED, True, [])


@pytest.mark.nightly
def test_a_write_of_zookeepers_controller_that_is_in_flight_at_the_claim_reaches_the_log(start):
    znodes = b"/kafka-acl/", b"/config/clients/", b"/config/users/"
    m, proxy = start(lambda frame: 0.5 * any(each in frame for each in znodes))
    m.advance("quorum")
    first = int(m.zookeeper.get("/controller").partition(b'"brokerid":')[2].partition(b",")[0])
    edit_config(stages_of(m).nodes.path(first), {"zookeeper.connect": proxy})
    m.broker(first).restart("migration")
    migration, ledger = m.controller.migration, Ledger(m)
    migration.hold(before="SYNC_KRAFT_TO_ZK")
    with ledger.changing(pause_s=0.01):
        m.broker(3 - first).restart("migration", wait=False)
        migration.wait_held(timeout_s=DEADLINE_S)
        threading.Timer(2, migration.go).start()  # The copy of a large cluster takes as long.
        m.advance("dual-write")
    assert (m.zk_diff(timeout_s=60), ledger.lost(DEADLINE_S)) == ([], [])


@pytest.mark.nightly
@pytest.mark.parametrize("controller", ["kafka", "pykraft"])
def test_a_run_beside_admin_clients_needs_no_accepted_finding(start, controller, monkeypatch):
    m, _ = start(controller=controller)
    nodes, ledger = stages_of(m).nodes, Ledger(m)
    brokers, controllers, plan = nodes.plan.brokers, nodes.plan.controllers, nodes.directory / "busy.toml"
    monkeypatch.setattr("sys.stdin", io.StringIO("finalize\n"))
    with operating.operated(nodes.operate) as operator, ledger.changing(pause_s=0.5, with_producers=True):
        lines = [
            f'zookeeper = "{m.zookeeper.address}"',
            "settle_s = 1",
            "[brokers]",
            operating.nodes(operator, brokers.properties, operating.BROKER, *brokers.hosts),
            "[controllers]",
            operating.nodes(operator, controllers.properties, operating.CONTROLLER, *controllers.hosts),
        ]
        plan.write_text("\n".join(lines))
        let_clients_work(ledger, 20)
        command = "migration", "run", plan, "--until", "finalized", "--approve", "never", "--timeout", DEADLINE_S
        code, _, output = pykraft(*command)
    sys.stdout.write(f"{ledger.acknowledged} changes\n{output}")
    assert (code, "changed:" in output, ledger.lost(DEADLINE_S)) == (0, False, [])
    assert ("pause admin clients" in output) == (controller == "kafka")


@pytest.mark.nightly
def test_a_user_that_is_deleted_during_the_last_brokers_restart_locks_no_other_user_out(tmp_path):
    with before_the_copy(tmp_path) as cluster:
        cluster.copy()
        stop = cluster.brokers[2].stop

        def delete_the_user_first():
            cluster.brokers[2].stop = stop
            cluster.delete_first_user()
            stop()

        cluster.brokers[2].stop = delete_the_user_first

        def waits_for_the_repair():
            code, output = cluster.run("--timeout", 15)
            assert code == 1
            return "replayed-log:broker-users:2" in output and output

        assert f"give {FIRST_USER} a" in until(waits_for_the_repair, "the run finds the broker without users")
        cluster.set_password(FIRST_USER, secrets.token_hex())
        assert (cluster.run()[0], cluster.restarts) == (0, {1: 1, 2: 2})
        assert cluster.require_on_track() == []
