"""The openings of histories, which lead to states that random steps rarely reach.

An opening begins with five active brokers, and gives them random roles. It checks nothing, and goes on whatever the
controller responds.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from itertools import permutations
from typing import Final

from pykraft.conformance.controller.histories.generator import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.generator.configs import MIN_ISR, UNCLEAN
from pykraft.conformance.controller.histories.generator.history import History
from pykraft.conformance.controller.histories.generator.partitions import catch_up, change_isrs, elect, reassign
from pykraft.conformance.controller.histories.generator.steps import Action
from pykraft.controller.alter_configs import OpType
from pykraft.controller.election import ElectionType
from pykraft.image.model import DIRECTORY_LOST, ConfigResource, PartitionRegistration, ResourceType

CLEAN: Final = {MIN_ISR: "1", UNCLEAN: "false"}


async def _try_to_use(history: History, broker_id: int) -> None:
    """Try each way of making a broker a leader or an ISR member. This is for a broker that is not active."""
    others = [each for each in history.active_ids() if each != broker_id][:1]
    hosted = [each for each in history.partitions() if broker_id in each.state.replicas]
    await change_isrs(history, hosted[:4], lambda state: [*state.isr, broker_id])
    await elect(history, hosted, ElectionType.PREFERRED)
    await elect(history, hosted[::2], ElectionType.UNCLEAN)
    for replicas in [broker_id], [broker_id, *others]:
        name = await topics.create(history, [replicas], {})
        await topics.delete(history, name)
    name = await topics.create(history, [history.active_ids()[:2]], {})
    await topics.add_partition(history, name, [broker_id, *others])
    await reassign(history, [(each, [broker_id]) for each in history.partitions(name)])
    await topics.delete(history, name)
    await topics.any_placement(history)


async def _recovery(history: History) -> None:
    """Lose the only in-sync replica, elect others uncleanly, and let them recover or fail in turn."""
    a, b, c, d, _ = history.shuffled(history.own.broker_ids)
    replicas = [[a, b, c], [a, c, b], [a, b, d], [a, d, c]]
    name = await topics.create(history, replicas, CLEAN)
    await topics.create(history, replicas[:2], CLEAN | {UNCLEAN: "true"})
    switched = await topics.create(history, replicas[:2], CLEAN)
    await change_isrs(history, history.partitions(), lambda _: [])
    await brokers.fence(history, a)
    await elect(history, history.partitions(), ElectionType.PREFERRED)
    await elect(history, history.partitions(name), ElectionType.UNCLEAN)
    await change_isrs(history, history.partitions(name)[:1], lambda _: [b, c], is_recovering=True)
    await change_isrs(history, history.partitions(name)[:1], lambda _: [], is_recovering=True)
    await change_isrs(history, history.partitions(name)[:2], lambda _: [])
    await change_isrs(history, history.partitions(name)[:1], lambda _: [], is_recovering=True)
    await reassign(history, [(each, [d, c, b]) for each in history.partitions(name)[3:]])
    await configs.change(history, ConfigResource(ResourceType.TOPIC, switched), UNCLEAN, OpType.SET, "true")
    await brokers.fence(history, b)
    await brokers.revive_all(history)
    await catch_up(history, history.partitions(name)[:2])
    for _ in range(12):
        await partitions.any_invalid_isr_change(history)


async def _begin_reassignments(history: History, roles: list[int], settings: Mapping[str, str], *, lags: bool) -> str:
    """Create a topic, and begin a reassignment of each shape. With `lags`, the second replica is out of sync."""
    a, b, c, d, e = roles
    targets = [[a, b, d], [b, d], [d, e], [a, b], [b], [e, a, b, c, d], [d, b, c], [c, b, a], [b, d, e]]
    name = await topics.create(history, [[a, b, c]] * len(targets), settings)
    if lags:
        await change_isrs(history, history.partitions(name), lambda _: [c])
    await reassign(history, zip(history.partitions(name), targets, strict=False))
    await partitions.any_listing(history)
    return name


def _with_next_added_replica(state: PartitionRegistration) -> list[int]:
    missing = sorted(set(state.adding_replicas) - set(state.isr))
    return [*state.isr, *missing[:1]]


async def _reassignments(history: History) -> None:
    """Complete reassignments one replica at a time, with and without a replica that lags."""
    for lags in history.shuffled([False, True]):
        roles = history.shuffled(history.own.broker_ids)
        name = await _begin_reassignments(history, roles, CLEAN, lags=lags)
        for _ in range(2):
            await change_isrs(history, history.partitions(name), _with_next_added_replica)
        await partitions.any_listing(history)
        await catch_up(history, history.partitions(name))
        await elect(history, history.partitions(name), ElectionType.PREFERRED)
    await topics.delete(history, await _begin_reassignments(history, roles, CLEAN, lags=True))
    for _ in range(2):
        await partitions.any_listing(history)


async def _interrupted_reassignments(history: History) -> None:
    """Cancel and replace reassignments, also when only an added replica is left in the ISR."""
    a, b, c, d, e = roles = history.shuffled(history.own.broker_ids)
    name = await _begin_reassignments(history, roles, CLEAN, lags=history.chance(0.5))
    await reassign(history, [(each, [c, e]) for each in history.partitions(name)[:2]])
    await reassign(history, [(each, None) for each in history.partitions(name)[1:]])
    await topics.delete(history, name)
    for unclean in "false", "true":
        await topics.create(history, [[a, b], [a, c], [c, a], [a, b]], CLEAN | {UNCLEAN: unclean})
    await reassign(history, [(each, [d, e]) for each in history.partitions()])
    await change_isrs(history, history.partitions(), lambda state: [d] if b in state.isr else [a, c, d])
    await brokers.fence(history, a)
    await reassign(history, [(each, None) for each in history.partitions() if each.number < 3])


async def _outage(history: History, *, is_clean: bool) -> None:
    """Stop all replicas in turn, and restart them. `is_clean` is for the last, and the others are of both kinds."""
    a, b, c = stopped = history.shuffled(history.own.broker_ids)[:3]
    await topics.create(history, list(permutations(stopped))[::2], CLEAN | {MIN_ISR: "2"})
    strict = await topics.create(history, [[a, b, c], [c, b, a]], CLEAN | {MIN_ISR: "3"})
    await topics.create(history, [[a, b], [c, a], [b, c]], history.rng.choice([{}, CLEAN | {MIN_ISR: "4"}]))
    await topics.create(history, [[a], [b], [c]], CLEAN)
    await change_isrs(history, history.partitions(strict), lambda _: [])
    await change_isrs(history, history.partitions(strict), lambda _: [b])
    await catch_up(history, history.partitions(strict)[:1])
    for broker_id in stopped:
        await brokers.fence(history, broker_id)
    if is_clean:
        await _try_to_use(history, c)
    for broker_id, clean in (c, is_clean), (a, True), (b, False):
        await brokers.restart(history, broker_id, is_clean=clean)
    for broker in history.brokers():
        if broker.id == c:
            await brokers.heartbeat(history, c, current_metadata_offset=brokers.offset_before_registration(broker))
    await brokers.register_again(history, a)
    for broker_id in *history.shuffled([a, b]), c:
        await brokers.unfence(history, broker_id)
    await configs.change(history, ConfigResource(ResourceType.TOPIC, strict), MIN_ISR, OpType.SET, "1")
    for each in history.partitions()[:3]:
        await partitions.alter(history, each.state.leader, [partitions.proposing(each, each.state.replicas)], b)


async def _shutdowns(history: History) -> None:
    """Shut brokers down while the log grows and other brokers lag, are fenced or shut down too."""
    a, b, c, d, e = history.shuffled(history.own.broker_ids)
    await topics.create(history, [[a, b, c], [b, a, c], [a, c, e], [c, d, a]], CLEAN)
    await topics.create(history, [[a], [b]], CLEAN)
    await brokers.report_offsets(history, history.image.offset)
    await brokers.fence(history, e)
    await brokers.heartbeat(history, a, want_shut_down=True)
    handed_over = history.image.offset
    await _try_to_use(history, a)
    await brokers.heartbeat(history, b, want_shut_down=True)
    for broker_id in c, d:
        await brokers.heartbeat(history, a)
        await brokers.heartbeat(history, broker_id, current_metadata_offset=handed_over)
    await brokers.heartbeat(history, a)
    await brokers.register(history, b)
    await brokers.register_again(history, b)
    await brokers.shut_down(history, d)
    await brokers.shut_down(history, b)
    await brokers.revive_all(history)
    await brokers.register_again(history, c)


async def _decommissioning(history: History) -> None:
    """Unregister a leader and a fenced broker, go on without them, and use their ids again."""
    a, b, *others = history.own.broker_ids
    c, d, e = history.shuffled(others)
    name = await topics.create(history, [[c, a, b], [a, c, d], [d, c, e], [e, a, b]], CLEAN | {MIN_ISR: "2"})
    await topics.create(history, [[c], [d]], CLEAN)
    await brokers.fence(history, d)
    for _ in range(4):
        await brokers.any_registration(history)
    for broker_id in c, d, c:
        await brokers.unregister(history, broker_id)
    await _try_to_use(history, c)
    await reassign(history, [(each, [a, b, e]) for each in history.partitions(name)[:2]])
    await catch_up(history, history.partitions(name))
    await brokers.shut_down(history, e)
    await brokers.unregister(history, e)
    await brokers.revive_all(history)
    for _ in range(3):
        await brokers.any_producer_ids(history)


async def _directories(history: History) -> None:
    """Spread replicas over a broker's directories, let one fail, and restart the broker without it and with it."""
    a, b, c, _, owner = history.own.broker_ids
    failing, *sound = (history.own.directory(owner, number) for number in history.shuffled(range(3)))
    name = await topics.create(history, [[owner, a], [owner, b], [a, owner], [b, owner]] * 2, CLEAN)
    await topics.create(history, [[owner]] * 2, CLEAN)
    if not history.image.metadata_version.is_directory_assignment_supported:
        return
    spread = [(each, sound[0] if each.number % 2 else failing) for each in history.partitions() if each.number < 7]
    await brokers.assign(history, owner, spread)
    await reassign(history, [(each, [c, *each.state.replicas[::-1]]) for each in history.partitions(name)[4:6]])
    await change_isrs(history, history.partitions(name)[:1], lambda _: [])
    await brokers.heartbeat(history, owner, offline_log_dirs=[failing])
    await brokers.heartbeat(history, owner, offline_log_dirs=[failing, sound[1]])
    late = zip(history.partitions(name)[1::6], history.shuffled([failing, DIRECTORY_LOST]), strict=False)
    await brokers.assign(history, owner, list(late))
    for election_type in ElectionType:
        await elect(history, history.partitions(), election_type)
    for directories in sound, [*sound, failing]:
        await brokers.fence(history, owner)
        await brokers.restart(history, owner, is_clean=True, log_dirs=directories)
        await brokers.unfence(history, owner)


async def _names(history: History) -> None:
    """Create, delete and create again a topic of each name, and send each invalid topic beside a valid one."""
    names = history.shuffled(history.own.topics)
    for order in names, names[::-1], names:
        for name in order:
            await topics.send_creation(history, [topics.any_topic(history, name)])
        for _ in range(3):
            await topics.any_added_partitions(history)
        await topics.delete(history, *names)
    rejected, accepted = history.own.topics[:2]
    for entries in topics.invalid_variants(history, rejected):
        await topics.send_creation(history, history.shuffled([*entries, topics.any_topic(history, accepted)]))
        await topics.delete(history, accepted)
    for validate_only in True, False, True:
        await topics.send_creation(history, [topics.any_topic(history, rejected)], validate_only=validate_only)


async def _configs(history: History) -> None:
    """Edit lists, set values that are already set, and configure a topic that is then created again."""
    replicas = [history.own.broker_ids[:3]]
    await topics.create(history, replicas, configs.any_topic_settings(history))
    name = await topics.create(history, replicas, {configs.RETENTION: "-1"})
    topic, broker = ConfigResource(ResourceType.TOPIC, name), history.own.broker_resources[0]
    for operation, value in (
        (OpType.SUBTRACT, "0:1"),
        (OpType.APPEND, "0:11,1:1"),
        (OpType.APPEND, "0:1,1:1,2:1"),
        (OpType.SUBTRACT, "2:1,0:1,3:1"),
        (OpType.SUBTRACT, "0:11,1:1"),
    ):
        await configs.change(history, topic, configs.THROTTLED, operation, value)
    await configs.change(history, topic, configs.CLEANUP, OpType.APPEND, "compact")
    for resource, key in (topic, configs.RETENTION), (broker, "log.retention.ms"):
        for _ in range(2):
            await configs.change(history, resource, key, OpType.SET, "604800000")
        await configs.replace_all(history, resource, {key: "604800000"})
    await topics.delete(history, name)
    await configs.change(history, topic, configs.RETENTION, OpType.SET, "-1")
    await topics.send_creation(history, [topics.assigned(name, replicas, {})])
    await configs.change(history, topic, configs.RETENTION, OpType.SET, "604800000")
    for action in history.shuffled([configs.any_change, configs.any_change, configs.any_replacement] * 14):
        await action(history)


async def _access(history: History) -> None:
    """Change the same few ACLs, quotas and credentials many times."""
    actions = [access.any_acl_creation, access.any_acl_deletion, access.any_quota_change, access.any_credential_change]
    for action in history.shuffled(actions * 20):
        await action(history)


OPENINGS: Final[Mapping[str, Action]] = {
    "unclean restarts": partial(_outage, is_clean=False),
    "clean restarts": partial(_outage, is_clean=True),
    "directories": _directories,
    "shutdowns": _shutdowns,
    "recovery": _recovery,
    "reassignments": _reassignments,
    "interrupted reassignments": _interrupted_reassignments,
    "decommissioning": _decommissioning,
    "names": _names,
    "configs": _configs,
    "access": _access,
}
"""The opening of each history, by the history's name. Those that may have to wait for a session come first."""
