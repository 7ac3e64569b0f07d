"""Generated stories of a tool give the same errors, znodes and watch events in a simulation as on Apache Kafka."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from random import Random

import pytest

from pykraft import testing
from pykraft.common.polling import poll
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from tests.testing.migration.tool_stories import WAIT_MS, Tool, admin_request, znode_writes
from tests.testing.migration.twins import QUICK, TIMEOUT_S

SETTLE_S = 30
ACCEPT = ["no-spare-replica"]
OPTIONS = {**QUICK, "auto_leader_rebalance_enable": False, "zookeeper_session_timeout_ms": 6_000}


def replace_zookeepers_controller(m):
    m.zookeeper.delete("/controller")
    m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), TIMEOUT_S)
    m.brokers[0].restart()


def fail_over(m):
    m.controller.restart()
    m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)


PHASES = [
    # What happens first, whether ZooKeeper's controller then leads, and whether the cluster is in dual write.
    (lambda m: None, True, False),
    (replace_zookeepers_controller, True, False),
    (lambda m: m.advance("quorum", accept=ACCEPT), True, False),
    (lambda m: m.advance("dual-write", accept=ACCEPT), False, True),
    (fail_over, False, True),
    (lambda m: m.advance("kraft-brokers", accept=ACCEPT), False, True),
    (lambda m: m.rollback(accept=ACCEPT), True, False),
    (lambda m: m.advance("finalized", accept=ACCEPT), False, False),
]


def seen_by(tool, *, obeys):
    """Return all that a tool sees, and whether the cluster has finished its work."""
    znodes, described = tool.znodes(), [tool.described(each) for each in tool.m.brokers]
    for each in described:
        del each["leaders"]  # The order of the restarts decides them.
    is_busy = any(sorted(replicas) != isr for replicas, isr in described[0]["partitions"].values())
    is_busy |= described[0] != described[1] or len(described[0]["brokers"]) < 2
    for path, content in znodes.items():
        is_busy |= obeys and (path.startswith("/admin/") or None in content.get("isrs", {}).values())
        is_busy |= obeys and bool(content.get("adding_replicas") or content.get("removing_replicas"))
    return {"is_busy": is_busy, "znodes": znodes, **described[0], "events": tool.events()}


def compare(tools, what, *, obeys, writes, with_events=True):
    def look():
        for tool in tools * writes:
            assert tool.m.zk_diff(timeout_s=TIMEOUT_S) == []
        return [seen_by(each, obeys=obeys) | ({} if with_events else {"events": []}) for each in tools]

    one, other = poll(look, SETTLE_S, until=lambda seen: seen[0] == seen[1] and not seen[0]["is_busy"])
    assert one == other, what
    assert not one["is_busy"], what


def tell(tools, seed, steps):
    """Let both tools do the same in every phase, and return the errors that they have seen."""
    rng, errors = Random(seed), set()
    for number, (begin, obeys, writes) in enumerate(PHASES):
        with ThreadPoolExecutor() as pool:
            list(pool.map(begin, [each.m for each in tools]))
        compare(tools, f"phase {number}", obeys=obeys, writes=writes, with_events=False)
        for tool in tools:  # The order of the restarts has decided who leads.
            tool.send(ElectLeadersRequestData(0, None, WAIT_MS), 2)
        compare(tools, f"elections of phase {number}", obeys=obeys, writes=writes, with_events=False)
        for _ in range(steps):
            by_znodes = obeys and rng.random() < 0.3
            step = (znode_writes(rng),) if by_znodes else admin_request(rng, in_dual_write=writes)
            for tool in tools:
                tool.watch()
            one, other = (each.write(*step) if by_znodes else each.send(*step) for each in tools)
            assert one == other, f"phase {number}: {step}"
            compare(tools, f"phase {number}: {step}", obeys=obeys, writes=writes)
            errors.update(one)
    return errors


def twins(stack, tmp_path, *options):
    clusters = [testing.kafka_migration(tmp_path / str(n), **OPTIONS, **each) for n, each in enumerate(options)]
    return [stack.enter_context(closing(Tool(stack.enter_context(each)))) for each in clusters]


@pytest.mark.integration
def test_two_simulations_agree(tmp_path):
    with ExitStack() as stack:
        errors = tell(twins(stack, tmp_path, {"simulated": True}, {"simulated": True}), 1, steps=8)
    assert errors >= {"TOPIC_ALREADY_EXISTS", "UNKNOWN_TOPIC_OR_PARTITION", "INVALID_REPLICA_ASSIGNMENT"}


@pytest.mark.kafka
@pytest.mark.parametrize("seed", [2, *(pytest.param(each, marks=pytest.mark.nightly) for each in (3, 4))])
def test_a_simulation_agrees_with_kafkas_brokers_and_controller(tmp_path, seed):
    with ExitStack() as stack:
        tools = twins(stack, tmp_path, {"simulated": True, "like_kafka": True}, {"controller": "kafka"})
        assert len(tell(tools, seed, steps=20)) > 8
