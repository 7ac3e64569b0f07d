"""Tests when `migration run` records the cluster's behaviour and compares it with the pre-migration baseline.

Each run gets a new `BehaviourCheck`, as it would in a new process.
"""

import itertools
from types import SimpleNamespace

import pytest
import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.migration.behaviour.baseline import ROOT
from pykraft.toolkit.migration.behaviour.observation import Observation
from pykraft.toolkit.migration.behaviour.observer import Logins
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.orchestrator import behaviour_check
from pykraft.toolkit.migration.orchestrator.behaviour_check import CONFIRM_S, BehaviourCheck, Nodes, Occasion
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK
from pykraft.toolkit.migration.orchestrator.runner import Outcome, Runner, approve_all, dry_run
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import set_data
from pykraft.zookeeper.port import ANY_VERSION
from tests.toolkit.migration.behaviour.observations import observation, stored
from tests.toolkit.migration.orchestrator.model_cluster import TO_KRAFT, Cluster

DUAL_WRITE, KRAFT_BROKERS = FORWARD[:2], FORWARD[:3]
NO_DENIAL = ("acl", "TOPIC:LITERAL:orders", None, None)
NO_DENIAL_ID = "changed:acl:TOPIC:LITERAL:orders:User:eve:DENY:READ"


class ObservedCluster:
    """A model cluster with a fake ZooKeeper that stores its pre-migration behaviour.

    `behave(steps)` returns the behaviour that is observed after that many migration steps, and `store()` what
    ZooKeeper or the log holds.
    """

    is_compared = True

    def __init__(self) -> None:
        self.plan, self.model, self.zookeeper = SimpleNamespace(settle_s=0), Cluster(), FakeZooKeeper()
        self.port = self.zookeeper.connect()
        self.behave = lambda _steps: observation()
        self.store = stored
        self.notices = []

    def begin(self, accept=()) -> None:
        async def observe(_target):
            return self.behave(len(self.model.done))

        async def read_stored(*_):
            return self.store()

        self.acceptances, self.output = Acceptances(accept), ""
        self.check = BehaviourCheck(Logins(), self.acceptances)
        self.check.observe, self.check.read_stored = observe, read_stored

    async def run(self, phases, accept=()) -> Outcome:
        self.begin(accept)
        lines = []
        result = await Runner(self, self, phases, reporter=lines.append, approver=approve_all, timeout_s=60).run()
        self.output = "\n".join(lines)
        return result.outcome

    async def review(self, occasion):
        async def image():
            return MetadataImage()

        nodes = Nodes(KafkaConfig.of({}), ["c:1"], SimpleNamespace(image=image))
        return await self.check.review(self.port, self.model.facts(), nodes, occasion)

    def worded(self, step):
        return step

    async def poll(self, **_options):
        return self.model.facts()

    async def execute(self, step) -> None:
        self.model.execute(step)

    async def prepare(self, _step) -> bool:
        return True

    def differences(self, *_change) -> list:
        return []

    changes = differences

    async def clean_up(self) -> None:
        await self.check.forget(self.port)

    async def notify(self, message: str) -> None:
        self.notices.append(message)


@pytest.fixture
def cluster(monkeypatch) -> ObservedCluster:
    async def nothing_is_lost(*_):  # `test_copy_check.py` has a real copy.
        return [], []

    monkeypatch.setattr(behaviour_check, "lost_in_copy", nothing_is_lost)
    return ObservedCluster()


@pytest.mark.parametrize("steps", range(4, 10))
async def test_changed_cluster_behaviour_stops_the_migration_but_not_a_rollback(autojump_clock, cluster, steps):
    cluster.behave = lambda done: observation(NO_DENIAL) if done >= steps else observation()
    assert await cluster.run(FORWARD) is Outcome.DIFFERS
    assert cluster.model.done == TO_KRAFT[:steps]
    assert f"id: {NO_DENIAL_ID}" in cluster.output
    assert NO_DENIAL_ID in cluster.notices[-1]
    assert await cluster.run(ROLLBACK) is Outcome.REACHED
    assert "WARNING changed: the ACL User:eve:DENY:READ on TOPIC:LITERAL:orders is present" in cluster.output
    assert ROOT not in cluster.zookeeper.tree.nodes
    cluster.model, cluster.behave = Cluster(), lambda _: observation(("address", "1", "rack", "b"))
    assert await cluster.run(FORWARD) is Outcome.REACHED, "a new attempt has a new baseline"


async def test_a_resumed_migration_detects_cluster_behaviour_that_changed_in_the_meantime(autojump_clock, cluster):
    cluster.begin()
    assert not (await dry_run(cluster, FORWARD)).waiting_for
    assert ROOT not in cluster.zookeeper.tree.nodes
    assert await cluster.run(DUAL_WRITE) is Outcome.REACHED
    cluster.behave = lambda _: observation(NO_DENIAL)
    assert NO_DENIAL_ID in (await dry_run(cluster, FORWARD)).waiting_for[0]
    assert await cluster.run(DUAL_WRITE) is Outcome.DIFFERS
    assert await cluster.run(FORWARD, accept=[NO_DENIAL_ID]) is Outcome.REACHED
    assert "changed" not in cluster.output


async def test_the_migration_continues_if_the_cluster_differs_from_the_baseline_only_briefly(autojump_clock, cluster):
    assert await cluster.run(DUAL_WRITE) is Outcome.REACHED
    stale = [observation(NO_DENIAL)] * 2
    cluster.behave = lambda _: stale.pop() if stale else observation()
    assert await cluster.run(KRAFT_BROKERS) is Outcome.REACHED


async def test_a_drop_in_a_partitions_end_offset_blocks_the_migration_until_the_operator_accepts_it(
    autojump_clock, cluster
):
    cluster.behave = lambda done: observation(offsets=(100 * done - (101 if done == 7 else 0), 0))
    assert await cluster.run(FORWARD) is Outcome.DIFFERS
    assert "the end offset of orders-0 was 600 and is now 599" in cluster.output
    cluster.behave = lambda _: observation(offsets=(9999, 0))
    assert await cluster.run(FORWARD) is Outcome.DIFFERS
    assert await cluster.run(FORWARD, accept=["changed:end-offset:orders:0"]) is Outcome.REACHED


async def test_changed_cluster_behaviour_is_only_a_warning_once_finalization_has_begun(autojump_clock, cluster):
    cluster.behave = lambda done: observation(NO_DENIAL) if done > 9 else observation()
    assert await cluster.run(FORWARD) is Outcome.REACHED
    assert "WARNING changed: the ACL" in cluster.output


async def test_an_alter_config_policy_is_a_warning_before_the_first_restart(autojump_clock, cluster):
    cluster.behave = lambda _: observation(("broker-config", "1", "alter.config.policy.class.name", "my.Policy"))
    assert await cluster.run(DUAL_WRITE) is Outcome.REACHED
    assert cluster.output.startswith("WARNING wider-policy: alter.config.policy.class.name will also judge")


async def test_a_topic_id_mismatch_stops_the_migration_before_any_node_is_restarted(autojump_clock, cluster):
    cluster.behave = lambda _: Observation(listener="A", wrong_ids={"orders": "the log orders-0 on broker 1"})
    assert await cluster.run(FORWARD) is Outcome.DIFFERS
    assert (cluster.model.done, "id: wrong-topic-id:orders" in cluster.output) == ([], True)


async def test_a_missing_baseline_gives_a_warning_and_later_steps_are_compared_with_a_new_one(autojump_clock, cluster):
    await cluster.run(DUAL_WRITE)
    await cluster.clean_up()
    cluster.behave = lambda done: observation(NO_DENIAL) if done == 9 else observation()
    assert await cluster.run(KRAFT_BROKERS) is Outcome.DIFFERS
    assert cluster.model.done == TO_KRAFT[:9]
    assert cluster.output.count("id: not-compared:earlier-steps") == 1


async def test_brokers_that_could_never_be_queried_cause_a_single_warning(autojump_clock, cluster):
    cluster.behave = lambda _: Observation(gaps={"behaviour": "the brokers cannot be queried (no login)"})
    assert await cluster.run(FORWARD) is Outcome.REACHED
    assert cluster.output.count("id: not-compared") == 1
    assert "broker_command_config" in cluster.output


async def test_unreachable_brokers_block_the_migration_until_the_operator_accepts_the_risk(autojump_clock, cluster):
    def unreachable(_steps):
        raise NodeRequestError("b1:9093 cannot be reached")

    await cluster.run(DUAL_WRITE)
    cluster.behave = unreachable
    assert await cluster.run(KRAFT_BROKERS) is Outcome.TIMED_OUT
    assert cluster.model.done == TO_KRAFT[:6]
    assert await cluster.run(KRAFT_BROKERS, accept=["not-compared:unreachable"]) is Outcome.REACHED
    assert await cluster.run(ROLLBACK) is Outcome.REACHED
    assert "is not compared: b1:9093 cannot be reached" in cluster.output


async def test_a_damaged_baseline_does_not_block_a_rollback(autojump_clock, cluster):
    await cluster.run(DUAL_WRITE)
    await set_data(cluster.port, ROOT, b'{"format":2}', ANY_VERSION)
    assert await cluster.run(ROLLBACK) is Outcome.REACHED
    assert "format version 2" in cluster.output


async def test_values_that_clients_change_between_any_two_readings_stop_no_run(autojump_clock, cluster):
    rates = itertools.count()

    def rate():
        return "quota", "user=ann", "producer_byte_rate", str(next(rates))

    cluster.store, cluster.behave = lambda: stored(rate(), NO_DENIAL), lambda _: observation(rate(), NO_DENIAL)
    assert await cluster.run(FORWARD) is Outcome.REACHED
    assert "changed" not in cluster.output


async def test_an_acl_that_the_brokers_lack_stops_the_run_before_any_restart_but_an_unserved_topic_does_not(
    autojump_clock, cluster
):
    unserved = "topic", "orders", None, None
    cluster.behave = lambda _: observation(NO_DENIAL, unserved)
    assert (await cluster.run(FORWARD), cluster.model.done) == (Outcome.DIFFERS, [])
    cluster.behave = lambda _: observation(unserved)
    assert await cluster.run(FORWARD) is Outcome.REACHED


@pytest.mark.parametrize(("stale_responses", "ids"), [(1, []), (2, [NO_DENIAL_ID])])
async def test_a_later_kraft_broker_is_compared_and_may_catch_up_after_a_slow_observation(
    autojump_clock, cluster, stale_responses, ids
):
    assert await cluster.run(DUAL_WRITE) is Outcome.REACHED
    cluster.model.go(FORWARD, 2)
    stale = [observation(NO_DENIAL)] * stale_responses

    async def observe(target):
        assert target.kraft_brokers == [0, 1]
        await trio.sleep(2 * CONFIRM_S)
        found = observation()
        found.access_by_broker = {0: found.facts, 1: (stale.pop() if stale else found).facts}
        return found

    cluster.check.observe = observe
    assert [each.id for each in await cluster.review(Occasion.CHANGE)] == ids
