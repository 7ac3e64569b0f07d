"""A rollback writes the changes that its controllers acknowledged and had not written, and nothing else."""

import json
from collections import Counter
from contextlib import ExitStack
from random import Random

import pytest
import trio

from pykraft.common.blocking import run_blocking
from pykraft.errors import root_causes
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.testing import ControllerError, kafka_migration
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.orchestrator import agents, migrate
from pykraft.toolkit.migration.orchestrator.actions import zookeeper_handback
from pykraft.toolkit.migration.orchestrator.actions.zookeeper_handback import LostChangesError, ZooKeeperHandback
from pykraft.toolkit.migration.orchestrator.cluster import INTERRUPTED_HANDBACK
from pykraft.toolkit.migration.orchestrator.decisions.steps import ROLLBACK_GOAL
from pykraft.toolkit.migration.orchestrator.runner import Outcome
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import PERM_READ, ZkAcl
from pykraft.zookeeper.fake.server import FakeZooKeeperPort, Fault, FaultKind, On
from pykraft.zookeeper.port import Check, SetData, failed_index
from tests.support.profile import seeds
from tests.support.waiting import until
from tests.testing.migration import ledger
from tests.testing.migration.rollback_by_hand import finish_a_rollback_by_hand
from tests.toolkit.migration.orchestrator.running_agents import poll_quickly, with_agents

pytestmark = pytest.mark.integration

DEADLINE_S = 60
ORDERS_CONFIG, ACLS = paths.topic_config("orders"), f"{paths.ACLS_LITERAL}/Topic"
BY_A_TOOL = znodes.encode_config({"retention.ms": "-1"})


class KilledError(BaseException):
    """Ends the orchestrator as SIGKILL would."""


@pytest.fixture
def dual_write(monkeypatch):
    """Yield a function that starts a simulated migration, and takes it to dual write."""
    monkeypatch.setattr("pykraft.toolkit.migration.orchestrator.observation.checks.MISSING_SETTLE_S", 1)
    with ExitStack() as stack:

        def start(**options):
            options = {"like_kafka": True, "topics": {"orders": 2, "old": 1}, **options}
            m = stack.enter_context(kafka_migration(simulated=True, **options))
            m.advance("dual-write")
            return m

        yield start


def leader(m):
    return m.controller.leader if len(m.controllers) > 1 else m.controller


def change(m, kind, name, exists=True):
    request, code_of = kind(name, exists)
    assert code_of(run_blocking(ledger.ask, leader(m).address, request)) == 0


def at_the_last_stop(m, before=lambda: None, after=lambda: None):
    """Let `before` make changes that dual write does not reach, just as the quorum loses its majority."""
    nodes, stops = stages_of(m).nodes, Counter()
    execute = nodes.execute

    def change_unwritten():
        c = leader(m)
        c.migration.hold(before="DUAL_WRITE")
        before()
        # A NoOpRecord follows, so that a Fetch beyond the changes has ended and is in the journal.
        offset = c.read(lambda image: image.offset)

        def is_read(request):
            fetch = request.message
            is_anonymous = fetch.replica_id == fetch.replica_state.replica_id == -1
            return is_anonymous and fetch.topics[0].partitions[0].fetch_offset > offset

        c.wait_request("Fetch", when=is_read, timeout_s=DEADLINE_S)

    async def execute_around(command):
        stops[command.split()[0]] += 1
        is_last = command.startswith("stop") and stops["stop"] == (len(m.controllers) + 1) // 2
        if is_last:
            await trio.to_thread.run_sync(change_unwritten)
        code = await execute(command)
        if is_last:
            nodes.execute = execute
            after()
        return code

    nodes.execute = execute_around


def roll_back(m, accept=(), timeout_s=DEADLINE_S):
    """Run the rollback of `pykraft migration rollback`, and return its outcome and its output."""
    lines = []
    return stages_of(m).run(ROLLBACK_GOAL, lines.append, timeout_s, accept).outcome, "\n".join(lines)


def kill():
    raise KilledError


def killed_rollback(m, accept=()):
    """Run a rollback, and return whether it was killed."""
    try:
        assert roll_back(m, accept)[0] is Outcome.REACHED
    except BaseException as error:
        if not any(isinstance(each, KilledError) for each in root_causes(error)):
            raise
        return True
    return False


def shown(m):
    return run_blocking(ledger.shown_by, m.brokers[0].address)


def has_kraft_controller(m):
    return znodes.decode_controller(m.zookeeper.get(paths.CONTROLLER)).is_kraft


@pytest.mark.parametrize("controllers", [1, 3])
def test_every_kind_of_change_that_zookeeper_lacks_at_the_stop_is_written_and_named(dual_write, controllers):
    m, blocks = dual_write(controllers=controllers), []
    for kind in ledger.acl, ledger.quota, ledger.user:
        change(m, kind, "old")

    def last_changes():
        for kind in ledger.topic, ledger.config, ledger.acl, ledger.quota, ledger.user:
            change(m, kind, "new")
        for kind in ledger.topic, ledger.acl, ledger.quota, ledger.user:
            change(m, kind, "old", False)
        m.controller.create_partitions("orders", 3)
        request = AllocateProducerIdsRequestData(1, m.controller.read(lambda image: image.brokers[1].epoch))
        blocks.extend(run_blocking(ledger.ask, leader(m).address, request) for _ in range(2))

    at_the_last_stop(m, last_changes)
    outcome, output = roll_back(m)
    assert outcome is Outcome.REACHED
    assert shown(m) == {("topic", "orders"), *((kind, "new") for kind in ("topic", "config", "acl", "quota", "user"))}
    assert m.zookeeper.get_children(paths.topic_partitions("orders")) == ["0", "1", "2"]
    taken = znodes.decode_producer_id_block(m.zookeeper.get(paths.PRODUCER_ID_BLOCK))
    assert taken.block_end >= blocks[-1].producer_id_start + blocks[-1].producer_id_len - 1
    assert [each for each in ("CreateTopic new", "DeleteTopic old", "DeleteAcl Topic:old") if each not in output] == []


def test_a_secret_is_written_encrypted(dual_write):
    m = dual_write(password_encoder_secret="shared")
    secret = {"listener.name.other.ssl.key.password": "hunter2"}
    at_the_last_stop(m, lambda: m.controller.alter_configs(secret, broker=1))
    outcome, output = roll_back(m)
    stored = m.zookeeper.get(paths.broker_config(1)).decode()
    assert (outcome, "encryptedPassword" in stored, "hunter2" in stored + output) == (Outcome.REACHED, True, False)


@pytest.mark.parametrize("accepted", ["zookeeper-lacks", "zookeeper-lacks:topics/orders"])
def test_an_accepted_difference_and_a_znode_that_the_log_has_not_changed_are_left_alone(dual_write, accepted):
    m = dual_write()
    m.zookeeper.set(ORDERS_CONFIG, BY_A_TOOL)

    def last_changes():
        m.controller.alter_configs({"retention.ms": 1}, topic="orders")
        m.zookeeper.set(paths.topic_config("old"), BY_A_TOOL)
        m.controller.create_partitions("old", 2)
        change(m, ledger.acl, "new")

    at_the_last_stop(m, last_changes)
    outcome, output = roll_back(m, [accepted])
    assert (outcome, m.zookeeper.get_children(ACLS)) == (Outcome.REACHED, ["new"])
    assert m.zookeeper.get(ORDERS_CONFIG) == m.zookeeper.get(paths.topic_config("old")) == BY_A_TOOL
    assert f"the last changes of {ORDERS_CONFIG} are not written" in output


@pytest.mark.parametrize("cause", ["a later offset", "a broker has taken over"])
def test_nothing_is_written_if_zookeeper_may_be_newer_than_the_log_that_was_read(dual_write, cause):
    m = dual_write()

    def overtake():
        if cause == "a later offset":
            stored = json.loads(m.zookeeper.get(paths.MIGRATION))
            m.zookeeper.set(paths.MIGRATION, json.dumps(stored | {"kraft_metadata_offset": 10**6}))
        else:
            m.zookeeper.delete(paths.CONTROLLER)
            m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), DEADLINE_S)

    at_the_last_stop(m, lambda: m.controller.delete_topic("old"), overtake)
    outcome, output = roll_back(m)
    assert (outcome, ("topic", "old") in shown(m)) == (Outcome.REACHED, True)
    assert "may lack a change from the last moment" in output


def test_a_write_that_the_stopped_controller_has_in_flight_cannot_undo_a_later_change(dual_write, monkeypatch):
    m, late, multi = dual_write(), [], FakeZooKeeperPort.multi

    def send_a_write():
        version = m.zookeeper.tree.nodes[paths.MIGRATION].version
        late.extend([Check(paths.MIGRATION, version), SetData(ORDERS_CONFIG, BY_A_TOOL, -1)])

    async def deliver_it_after_the_last_writes(port, ops):
        results = await multi(port, ops)
        if late and any(op.path == ORDERS_CONFIG for op in ops):
            late[:] = [failed_index(await multi(port, late))]
        return results

    monkeypatch.setattr(FakeZooKeeperPort, "multi", deliver_it_after_the_last_writes)
    at_the_last_stop(m, lambda: change(m, ledger.config, "orders"), send_a_write)
    assert roll_back(m)[0] is Outcome.REACHED
    assert (late, ("config", "orders") in shown(m)) == ([0], True)


@pytest.mark.parametrize("lost_responses", [0, 1])
def test_a_change_that_cannot_be_written_fails_the_rollback_after_a_broker_has_taken_over(
    dual_write, monkeypatch, lost_responses
):
    m, fault = dual_write(), Fault(FaultKind.LOSE_AFTER_APPLY, On.WRITE, paths.MIGRATION, times=lost_responses)

    def release(*arguments, release=zookeeper_handback.release):
        stages_of(m).nodes.zookeeper.inject(fault)
        return release(*arguments)

    monkeypatch.setattr(zookeeper_handback, "release", release)
    at_the_last_stop(m, lambda: [change(m, ledger.acl, name) for name in ("team/billing", "new")])
    with pytest.raises(ControllerError, match="Topic:team/billing"):
        m.rollback()
    m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), DEADLINE_S)
    assert (has_kraft_controller(m), m.zookeeper.get_children(ACLS)) == (False, ["new"])
    m.rollback()
    assert {broker.mode for broker in m.brokers} == {"zookeeper"}


def test_the_command_that_has_asked_agents_for_a_rollback_fails_with_the_names_too(dual_write, monkeypatch, capsys):
    m = dual_write()
    poll_quickly(monkeypatch)
    at_the_last_stop(m, lambda: change(m, ledger.acl, "team/billing"))

    async def use(ask):
        lines = []
        assert (await ask(reporter=lines.append)).outcome is Outcome.REFUSED
        assert "Topic:team/billing" in lines[-1]
        assert (await ask()).outcome is Outcome.REACHED

    with_agents(stages_of(m).nodes, use, ROLLBACK_GOAL)


def test_a_controller_that_falls_further_behind_does_not_hold_up_the_rollback(dual_write):
    m = dual_write()
    m.controller.on_zookeeper("set", paths.MIGRATION, delay_s=0.2, times=None)
    for number in range(1000):  # Dual write would need minutes for these.
        change(m, ledger.acl, f"backlog-{number}")
    outcome, output = roll_back(m, timeout_s=30)
    assert (outcome, len(m.zookeeper.get_children(ACLS))) == (Outcome.REACHED, 1000), output


@pytest.mark.parametrize("controllers", [1, 3])
def test_after_a_kill_between_stop_and_handback_the_next_run_reads_the_log_again(dual_write, controllers):
    m = dual_write(controllers=controllers)
    at_the_last_stop(m, lambda: change(m, ledger.acl, "new"), kill)
    assert killed_rollback(m)
    if controllers == 1:  # Of three, the leader still runs, and has no majority.
        m.controller.migration.go()
    outcome, output = roll_back(m)
    assert (outcome, m.zookeeper.get_children(ACLS)) == (Outcome.REACHED, ["new"]), output


def test_after_such_a_kill_no_controller_is_started_that_would_erase_an_accepted_difference(dual_write):
    m, accept = dual_write(), ["zookeeper-lacks:topics/orders"]
    m.zookeeper.set(ORDERS_CONFIG, BY_A_TOOL)
    at_the_last_stop(m, after=kill)
    assert killed_rollback(m, accept)
    until(lambda: "log-unreadable" in roll_back(m, accept, timeout_s=0)[1], "the rollback waits", deadline_s=DEADLINE_S)
    assert roll_back(m, [*accept, "log-unreadable"])[0] is Outcome.REACHED
    assert m.zookeeper.get(ORDERS_CONFIG) == BY_A_TOOL


@pytest.mark.parametrize("seed", seeds(2, nightly=40))
def test_a_rollback_that_is_killed_at_random_moments_loses_nothing_and_ends(dual_write, monkeypatch, seed):
    rng, multi = Random(seed), FakeZooKeeperPort.multi
    m = dual_write(controllers=(1, 3)[seed % 2], like_kafka=False)
    m.controller.on_zookeeper("set", paths.MIGRATION, delay_s=0.05, times=None)
    nodes, clients, points_left, orchestrator = stages_of(m).nodes, ledger.Ledger(m, seed), [0], []
    execute = nodes.execute

    def pass_a_point():
        points_left[0] -= 1
        if points_left[0] == 0:
            kill()

    async def execute_or_die(command):
        orchestrator[:] = [trio.lowlevel.current_trio_token()]
        if is_point := not command.startswith("check"):
            pass_a_point()
        code = await execute(command)
        if is_point:
            pass_a_point()
        return code

    async def write_and_die(port, ops):
        results = await multi(port, ops)
        if orchestrator == [trio.lowlevel.current_trio_token()]:
            pass_a_point()
        return results

    nodes.execute = execute_or_die
    monkeypatch.setattr(FakeZooKeeperPort, "multi", write_and_die)
    with clients.changing(pause_s=0.05):
        until(lambda: clients.acknowledged > 10, "changes are acknowledged", deadline_s=DEADLINE_S)
        for _ in range(3):
            points_left[0] = rng.randint(2, 5 * len(m.controllers) + 3)
            killed_rollback(m)
        points_left[0] = 0
        outcome, output = roll_back(m)
    assert (outcome, clients.lost()) == (Outcome.REACHED, []), output
    assert {("topic", "orders"), ("topic", "old")} <= shown(m)


@pytest.mark.parametrize("also_deleted", [[], [paths.MIGRATION]], ids=["/controller", "/controller and /migration"])
def test_a_rollback_that_was_begun_by_hand_ends_with_working_elections(also_deleted):
    with kafka_migration(simulated=True, like_kafka=True, zookeeper_session_timeout_ms=6000) as m:
        finish_a_rollback_by_hand(m, also_deleted)


def test_an_id_that_accepts_an_unwritable_acl_together_with_another_difference_fails_no_rollback(dual_write):
    m = dual_write(like_kafka=False)
    change(m, ledger.acl, "team/billing")
    m.zookeeper.set(ORDERS_CONFIG, BY_A_TOOL)
    assert roll_back(m, ["zookeeper-lacks:Topic:team/billing,topics/orders"])[0] is Outcome.REACHED


def test_an_agent_that_lacks_the_encoders_secret_writes_no_password_and_names_it(dual_write, monkeypatch):
    """The stop of a controller removes the secret that the migration has added to its file."""
    m, lines, key = dual_write(controllers=3, password_encoder_secret="shared"), [], "listener.name.x.ssl.key.password"
    poll_quickly(monkeypatch)
    first_stopped, follow_goal = min({*m.controllers.node_ids} - {leader(m).node_id}), agents._follow_goal

    async def lead_only_there(cluster, *arguments):
        if cluster.own.node_id == first_stopped:
            await follow_goal(cluster, *arguments)

    async def use(ask):
        assert (await ask(reporter=lines.append, timeout_s=30)).outcome is Outcome.REFUSED

    monkeypatch.setattr(agents, "_follow_goal", lead_only_there)
    m.controller.alter_configs({key: "former"}, broker=2)
    at_the_last_stop(m, lambda: [m.controller.alter_configs({key: "hunter2"}, broker=each) for each in (1, 2)])
    with_agents(stages_of(m).nodes, use, ROLLBACK_GOAL)
    assert "brokers/1 and brokers/2" in lines[-1]
    assert [path for path, node in m.zookeeper.tree.nodes.items() if b"hunter2" in (node.data or b"")] == []


def test_the_command_that_watches_agents_does_not_take_their_handback_for_an_interrupted_one(dual_write, monkeypatch):
    m, lines, has_looked = dual_write(), [], trio.Event()
    poll_quickly(monkeypatch)
    look, release = migrate._look, ZooKeeperHandback.release

    async def note_a_look(cluster, *arguments):
        step = await look(cluster, *arguments)
        if cluster.state is not None and cluster.state.has_no_controller:
            has_looked.set()
        return step

    async def release_after_it(*arguments, **options):
        await has_looked.wait()
        return await release(*arguments, **options)

    async def use(ask):
        assert (await ask(reporter=lines.append)).outcome is Outcome.REACHED

    monkeypatch.setattr(migrate, "_look", note_a_look)
    monkeypatch.setattr(ZooKeeperHandback, "release", release_after_it)
    with_agents(stages_of(m).nodes, use, ROLLBACK_GOAL)
    assert [each for each in lines if INTERRUPTED_HANDBACK in each] == []


def test_a_partition_state_that_cannot_be_written_does_not_leave_the_cluster_without_a_controller(dual_write):
    m, state = dual_write(), paths.topic_partition_state("old", 0)

    def close_and_change():
        m.zookeeper.tree.nodes[state].acls = (ZkAcl("world", "anyone", PERM_READ),)
        replicas = m.controller.read(lambda image: image.topics_by_name["old"].partitions[0].replicas)
        m.controller.reassign("old", 0, replicas[::-1])

    at_the_last_stop(m, close_and_change)
    with pytest.raises(LostChangesError, match=state):
        roll_back(m, timeout_s=10)
    m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), DEADLINE_S)
    assert not has_kraft_controller(m)
