"""The openings of histories, which lead to states that random steps rarely reach.

An opening begins with five active brokers and no topics, and gives the brokers roles, usually at random. It checks
nothing, and goes on whatever the controller responds. The comments describe the states that a controller like Kafka's
reaches. `situations` lists the most important of them, so that a report can say which ones a run has missed.

A topic is given as the replicas of each partition, of which the first is the initial leader. A `Partition` keeps the
state in which it was looked up, so an opening looks its partitions up again for each request.
"""

from collections.abc import Mapping
from functools import partial
from typing import Final

from pykraft.conformance.controller.histories.generator import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.generator.configs import MIN_ISR, UNCLEAN
from pykraft.conformance.controller.histories.generator.history import History
from pykraft.conformance.controller.histories.generator.partitions import (
    cancel,
    catch_up,
    change_isrs,
    elect,
    reassign,
    reassign_all,
)
from pykraft.conformance.controller.histories.generator.steps import Action
from pykraft.core.controller.alter_configs import OpType
from pykraft.core.controller.election import ElectionType
from pykraft.core.image.model import DIRECTORY_LOST, ConfigResource, PartitionRegistration, ResourceType

CLEAN: Final = {MIN_ISR: "1", UNCLEAN: "false"}
"""Kafka's default topic configs for elections. They are set explicitly, because the target may have other defaults."""
PROPOSED_PARTITIONS_MAX: Final = 4
"""The most partitions for which an inactive broker is proposed as an ISR member."""
STALE_PROPOSALS: Final = 3
"""For how many partitions a restarted broker is proposed with an outdated broker epoch."""
GROWTHS_PER_ROUND: Final = 3
"""How many random CreatePartitions requests follow each round of topic creations."""
CONFIG_ROUNDS: Final = 14
ACCESS_ROUNDS: Final = 20
WEEK_MS: Final = "604800000"
"""Kafka's default retention. A controller must store it like any other value."""


def _no_followers(_: PartitionRegistration) -> list[int]:
    """Make `change_isrs` ask for an ISR of only the leader."""
    return []


async def _try_to_use(history: History, inactive: int) -> None:
    """Try each way of making an inactive broker a leader or an ISR member, none of which may succeed."""
    active_partner = [each for each in history.active_ids() if each != inactive][:1]  # Empty if no broker is active.
    hosted = [each for each in history.partitions() if inactive in each.state.replicas]
    half_of_hosted = hosted[::2]  # The other half stays leaderless if it is, for the rest of the opening.

    # In the partitions that it has.
    await change_isrs(history, hosted[:PROPOSED_PARTITIONS_MAX], lambda state: [*state.isr, inactive])
    await elect(history, hosted, ElectionType.PREFERRED)
    await elect(history, half_of_hosted, ElectionType.UNCLEAN)

    # As the only or the preferred replica of a new topic.
    for replicas in [inactive], [inactive, *active_partner]:
        name = await topics.create(history, [replicas], {})
        await topics.delete(history, name)

    # In an added partition, as the target of a reassignment, and by the controller's own placement.
    active_pair = history.active_ids()[:2]
    name = await topics.create(history, [active_pair], {})
    await topics.add_partition(history, name, [inactive, *active_partner])
    await reassign_all(history, history.partitions(name), [inactive])
    await topics.delete(history, name)
    await topics.any_placement(history)


async def _recovery(history: History) -> None:
    """Build partitions that are RECOVERING after an unclean election (KIP-704).

    A controller must keep that state through reassignments and further elections, until the leader reports its end.
    The broker `lost` is the only in-sync replica of every partition when it is fenced. Three successors take over,
    of which `short_lived` is fenced too.
    """
    lost, short_lived, steady, moving, _ = history.shuffled(history.own.broker_ids)
    # An unclean election chooses each partition's second replica.
    two_partitions = [[lost, short_lived, steady], [lost, steady, short_lived]]
    four_partitions = [*two_partitions, [lost, short_lived, moving], [lost, moving, steady]]
    recovers_in_steps, recovers_at_once, _loses_recovering_leader, is_reassigned = range(4)

    # Each topic gets its unclean election in another way: by ElectLeaders, by its config, and by a later config change.
    name = await topics.create(history, four_partitions, CLEAN)
    await topics.create(history, two_partitions, CLEAN | {UNCLEAN: "true"})
    switched = await topics.create(history, two_partitions, CLEAN)
    await change_isrs(history, history.partitions(), _no_followers)
    await brokers.fence(history, lost)
    await elect(history, history.partitions(), ElectionType.PREFERRED)  # This must elect nobody.
    await elect(history, history.partitions(name), ElectionType.UNCLEAN)

    # The first report is invalid, because a recovering leader has no followers. The third ends the recovery without
    # changing the ISR. The fourth is invalid again, because a leader cannot return to RECOVERING.
    chosen = partial(history.numbered, name)
    await change_isrs(history, chosen(recovers_in_steps), lambda _: [short_lived, steady], is_recovering=True)
    await change_isrs(history, chosen(recovers_in_steps), _no_followers, is_recovering=True)
    await change_isrs(history, chosen(recovers_in_steps, recovers_at_once), _no_followers)
    await change_isrs(history, chosen(recovers_in_steps), _no_followers, is_recovering=True)

    # The other two partitions are still RECOVERING when one is reassigned and the other loses its leader.
    await reassign_all(history, chosen(is_reassigned), [moving, steady, short_lived])
    await configs.change(history, ConfigResource(ResourceType.TOPIC, switched), UNCLEAN, OpType.SET, "true")
    await brokers.fence(history, short_lived)

    # With both recovered and recovering partitions at hand, try each mistake of AlterPartition.
    await brokers.revive_all(history)
    await catch_up(history, chosen(recovers_in_steps, recovers_at_once))
    for _ in range(partitions.ISR_MISTAKES):
        await partitions.any_invalid_isr_change(history)


async def _begin_reassignments(history: History, roles: list[int], *, lags: bool) -> str:
    """Create a topic, begin a reassignment of another shape in each partition, and return the topic's name.

    The first three `roles` are the replicas, and the last two can be added. With `lags`, `laggard` is out of sync.
    """
    leader, laggard, follower, new, other_new = roles
    targets = [
        [leader, laggard, new],  # Replaces a follower.
        [laggard, new],  # Removes more replicas than it adds, among them the leader.
        [new, other_new],  # Keeps no replica.
        [leader, laggard],  # Only removes a follower.
        [laggard],  # Keeps only the replica that may be out of sync.
        [other_new, leader, laggard, follower, new],  # Only adds replicas, one as the preferred leader.
        [new, laggard, follower],  # Replaces the leader.
        [follower, laggard, leader],  # Only changes the order.
        [laggard, new, other_new],  # Replaces the leader and a follower.
    ]
    name = await topics.create(history, [[leader, laggard, follower]] * len(targets), CLEAN)
    if lags:
        await change_isrs(history, history.partitions(name), lambda _: [follower])
    await reassign(history, zip(history.partitions(name), targets, strict=False))
    await partitions.any_listing(history)
    return name


def _with_next_added_replica(state: PartitionRegistration) -> list[int]:
    """Return the ISR with one more of the replicas that a reassignment adds, if any is missing."""
    missing = sorted(set(state.adding_replicas) - set(state.isr))
    return [*state.isr, *missing[:1]]


async def _reassignments(history: History) -> None:
    """Take reassignments of every shape through each stage, with and without an original replica that lags.

    A controller that ends a reassignment one stage early can remove the only replicas with all records. Kafka's
    releases differ in whether they wait for the lagging replica.
    """
    for lags in history.shuffled([False, True]):
        roles = history.shuffled(history.own.broker_ids)
        name = await _begin_reassignments(history, roles, lags=lags)
        for _ in "the first added replica catches up", "the second one does":
            await change_isrs(history, history.partitions(name), _with_next_added_replica)
        await partitions.any_listing(history)
        await catch_up(history, history.partitions(name))  # The lagging replica is the last to join.
        await elect(history, history.partitions(name), ElectionType.PREFERRED)

    # The reassignments of a deleted topic must disappear from the listings.
    await topics.delete(history, await _begin_reassignments(history, roles, lags=True))
    await partitions.any_listing(history)
    await partitions.any_listing(history)


async def _interrupted_reassignments(history: History) -> None:
    """Replace and cancel running reassignments, and build partitions in which only an added replica is in sync.

    A cancellation removes the added replicas. In such a partition it loses records, so a controller may accept it only
    if the topic allows unclean elections.
    """
    leader, laggard, follower, new, other_new = roles = history.shuffled(history.own.broker_ids)
    name = await _begin_reassignments(history, roles, lags=history.chance(0.5))
    only_replaced, replaced_and_cancelled = 0, 1
    await reassign_all(history, history.numbered(name, only_replaced, replaced_and_cancelled), [follower, other_new])
    await cancel(history, [each for each in history.partitions(name) if each.number != only_replaced])
    await topics.delete(history, name)

    replicas = [[leader, laggard], [leader, follower], [follower, leader], [leader, laggard]]
    left_to_random_steps = len(replicas) - 1
    for unclean in "false", "true":
        await topics.create(history, replicas, CLEAN | {UNCLEAN: unclean})
    await reassign_all(history, history.partitions(), [new, other_new])
    # `new` catches up and `laggard` drops out. No reassignment ends, because `other_new` never catches up.
    await change_isrs(
        history, history.partitions(), lambda state: [new] if laggard in state.isr else [leader, follower, new]
    )
    # This leaves only `new` in sync in the partitions of `laggard`. Those of `follower` can be cancelled safely.
    await brokers.fence(history, leader)
    await cancel(history, [each for each in history.partitions() if each.number != left_to_random_steps])


async def _outage(history: History, *, is_clean: bool) -> None:
    """Build partitions whose replicas have all stopped, and restart those brokers.

    Which replica may lead afterwards depends on the order of the stops, on min.insync.replicas, and on who has shut
    down cleanly (KIP-966). The broker `clean` stops first, `crashed` second, and `last` is the last leader. `is_clean`
    says whether `last` can prove a clean shutdown.
    """
    clean, crashed, last, _, _ = history.shuffled(history.own.broker_ids)
    # min.insync.replicas is below the replication factor, equal to it, and above it or the target's default.
    each_leads_once = [[clean, crashed, last], [crashed, clean, last], [last, clean, crashed]]
    await topics.create(history, each_leads_once, CLEAN | {MIN_ISR: "2"})
    strict = await topics.create(history, [[clean, crashed, last], [last, crashed, clean]], CLEAN | {MIN_ISR: "3"})
    pairs = [[clean, crashed], [last, clean], [crashed, last]]
    await topics.create(history, pairs, history.rng.choice([{}, CLEAN | {MIN_ISR: "4"}]))
    await topics.create(history, [[clean], [crashed], [last]], CLEAN)

    # The followers of `strict` become eligible leaders, and one rejoins. Only partition 0 gets a full ISR again.
    await change_isrs(history, history.partitions(strict), _no_followers)
    await change_isrs(history, history.partitions(strict), lambda _: [crashed])
    await catch_up(history, history.numbered(strict, 0))

    for broker_id in clean, crashed, last:
        await brokers.fence(history, broker_id)
    if is_clean:  # One of the two histories with this opening is enough.
        await _try_to_use(history, last)

    # Neither a registration nor the heartbeat of a broker that has not caught up may give a partition a leader.
    await brokers.restart(history, last, is_clean=is_clean)
    await brokers.restart(history, clean, is_clean=True)
    await brokers.restart(history, crashed, is_clean=False)
    if registration := history.image.brokers.get(last):
        await brokers.heartbeat(history, last, current_metadata_offset=brokers.offset_before_registration(registration))
    await brokers.register_again(history, clean)  # A retry must not count as an unclean restart.

    # The last leader returns last, so that the controller has the chance to elect a replica that lacks records.
    for broker_id in *history.shuffled([clean, crashed]), last:
        await brokers.unfence(history, broker_id)
    # A lower minimum lets the leader commit alone, so the other replicas must stop being eligible.
    await configs.change(history, ConfigResource(ResourceType.TOPIC, strict), MIN_ISR, OpType.SET, "1")
    # A leader may have seen only the earlier incarnation of `crashed` catch up (KIP-903).
    for each in history.partitions()[:STALE_PROPOSALS]:
        full_isr = partitions.proposing(each, each.state.replicas)
        await partitions.alter(history, each.state.leader, [full_isr], stale_broker=crashed)


async def _shutdowns(history: History) -> None:
    """Keep two controlled shutdowns open at once, while the log grows and the active brokers lag behind it.

    Kafka lets `first` stop once all active brokers have read the records that moved its leaderships. It waits neither
    for later records (KAFKA-14292), nor for `fenced`, nor for `second`, which is shutting down too. The broker `third`
    shuts down afterwards, and `staying` never does.
    """
    first, second, staying, third, fenced = history.shuffled(history.own.broker_ids)
    replicated = [[first, second, staying], [second, first, staying], [first, staying, fenced], [staying, third, first]]
    await topics.create(history, replicated, CLEAN)
    await topics.create(history, [[first], [second]], CLEAN)  # No other broker can take these over.
    await brokers.report_offsets(history, history.image.offset)
    await brokers.fence(history, fenced)

    await brokers.heartbeat(history, first, want_shut_down=True)
    handed_over = history.image.offset
    await _try_to_use(history, first)  # This also makes the log grow.
    await brokers.heartbeat(history, second, want_shut_down=True)
    # `first` asks again before each active broker reports, and may stop only after both reports.
    for broker_id in staying, third:
        await brokers.heartbeat(history, first)
        await brokers.heartbeat(history, broker_id, current_metadata_offset=handed_over)
    await brokers.heartbeat(history, first)

    # `second` is still shutting down, so only its own incarnation may register.
    await brokers.register(history, second)
    await brokers.register_again(history, second)
    await brokers.shut_down(history, third)
    await brokers.shut_down(history, second)

    # The new incarnations must not inherit the shutdowns. Then an active broker repeats its registration.
    await brokers.revive_all(history)
    await brokers.register_again(history, staying)


async def _decommissioning(history: History) -> None:
    """Build partitions with replicas on brokers that are no longer registered, and then register those ids again.

    A controller easily assumes that every replica has a registration. The brokers `active`, `fenced` and `stopped` are
    named after their state when they are unregistered. The other two stay, because random steps give them configs.
    """
    kept, other_kept, *removable = history.own.broker_ids
    active, fenced, stopped = history.shuffled(removable)
    evacuated = [[active, kept, other_kept], [kept, active, fenced]]
    left_in_place = [[fenced, active, stopped], [stopped, kept, other_kept]]
    name = await topics.create(history, evacuated + left_in_place, CLEAN | {MIN_ISR: "2"})
    await topics.create(history, [[active], [fenced]], CLEAN)  # These lose their last in-sync replica.
    await brokers.fence(history, fenced)
    # Only the id of a fenced broker gets past the check for duplicates, to the other checks of a registration.
    for _ in range(brokers.REGISTRATION_VARIANTS):
        await brokers.any_registration(history)

    for broker_id in active, fenced, active:  # The repeated request must be rejected.
        await brokers.unregister(history, broker_id)
    await _try_to_use(history, active)
    await reassign_all(history, history.partitions(name)[: len(evacuated)], [kept, other_kept, stopped])
    await catch_up(history, history.partitions(name))
    await brokers.shut_down(history, stopped)
    await brokers.unregister(history, stopped)

    await brokers.revive_all(history)
    for _ in brokers.PRODUCER_ID_EPOCH_ERRORS:  # Random steps alone may miss AllocateProducerIds.
        await brokers.any_producer_ids(history)


async def _directories(history: History) -> None:
    """Build an active broker with some of its replicas in a failed log directory (KIP-858).

    Exactly those replicas must lose their leaderships, and must not be elected until the directory is back. `owner` is
    the history's only broker with three directories. It leads half of the partitions that it shares with a partner.
    """
    partner, other_partner, added, _, owner = history.own.broker_ids
    failing, sound, empty = (history.own.directory(owner, number) for number in history.shuffled(range(3)))
    pairs = [[owner, partner], [owner, other_partner], [partner, owner], [other_partner, owner]]
    name = await topics.create(history, pairs * 2, CLEAN)
    await topics.create(history, [[owner]] * 2, CLEAN)
    if not history.image.metadata_version.is_directory_assignment_supported:
        return

    # Partitions with an even number go to the directory that will fail. These partitions of `name` have a further role:
    alone_in_isr, moved_late, reassigned_in_failing, reassigned_in_sound, assigned_late = 0, 1, 4, 5, 7
    assigned = [each for each in history.partitions() if each.number != assigned_late]
    await brokers.assign(history, owner, [(each, sound if each.number % 2 else failing) for each in assigned])
    # The replica of `owner` moves to the end of the list, and its directory must move with it.
    reassigned = history.numbered(name, reassigned_in_failing, reassigned_in_sound)
    await reassign(history, [(each, [added, *reversed(each.state.replicas)]) for each in reassigned])
    await change_isrs(history, history.numbered(name, alone_in_isr), _no_followers)

    # The second report repeats the first failure, and adds a directory without replicas.
    await brokers.heartbeat(history, owner, offline_log_dirs=[failing])
    await brokers.heartbeat(history, owner, offline_log_dirs=[failing, empty])
    # A replica also goes offline if it is reported in a directory that has failed before, or as lost.
    late, offline = history.numbered(name, moved_late, assigned_late), history.shuffled([failing, DIRECTORY_LOST])
    await brokers.assign(history, owner, list(zip(late, offline, strict=False)))
    for election_type in ElectionType:
        await elect(history, history.partitions(), election_type)

    # The replicas in `failing` stay offline after the first restart, and may lead again after the second.
    for directories in [sound, empty], [sound, empty, failing]:
        await brokers.fence(history, owner)
        await brokers.restart(history, owner, is_clean=True, log_dirs=directories)
        await brokers.unfence(history, owner)


async def _names(history: History) -> None:
    """Use topic names again after a deletion, a rejection and a validation, none of which may leave anything behind.

    A leftover in an index of names blocks the next topic (KAFKA-14337), and a leftover config is inherited by it.
    """
    names = history.shuffled(history.own.topics)
    # Of two colliding names, only the earlier one is accepted, so the reverse order gives the other one its turn.
    for order in names, reversed(names), names:
        for name in order:
            await topics.send_creation(history, [topics.any_topic(history, name)])
        for _ in range(GROWTHS_PER_ROUND):
            await topics.any_added_partitions(history)
        await topics.delete(history, *names)

    # Beside a valid topic, the request writes records, which must include none of the invalid topic (KAFKA-14612).
    rejected, accepted = history.own.topics[:2]
    for entries in topics.invalid_variants(history, rejected):
        await topics.send_creation(history, history.shuffled([*entries, topics.any_topic(history, accepted)]))
        await topics.delete(history, accepted)
    # The name must still be free after all rejections and a validation. The last validation finds it taken.
    for validate_only in True, False, True:
        await topics.send_creation(history, [topics.any_topic(history, rejected)], validate_only=validate_only)


async def _configs(history: History) -> None:
    """Make the config changes whose result depends on the earlier value, or on an earlier topic of the same name."""
    replicas = [history.own.broker_ids[:3]]  # One partition, whose brokers do not matter.
    await topics.create(history, replicas, configs.any_topic_settings(history))  # A bystander, which must not change.
    name = await topics.create(history, replicas, {configs.RETENTION: "-1"})
    topic, broker = ConfigResource(ResourceType.TOPIC, name), history.own.broker_resources[0]

    for operation, value in (
        (OpType.SUBTRACT, "0:1"),  # The list is not set yet.
        (OpType.APPEND, "0:11,1:1"),
        (OpType.APPEND, "0:1,1:1,2:1"),  # One item is a prefix of an existing one, and one exists.
        (OpType.SUBTRACT, "2:1,0:1,3:1"),  # One item is missing, and 0:11 must stay.
        (OpType.SUBTRACT, "0:11,1:1"),  # The list becomes empty.
    ):
        await configs.change(history, topic, configs.THROTTLED, operation, value)
    await configs.change(history, topic, configs.CLEANUP, OpType.APPEND, "compact")  # This list's default is not empty.

    # A broker's config needs a record even if its value stays the same (KAFKA-14136), with either API.
    for resource, key in (topic, configs.RETENTION), (broker, "log.retention.ms"):
        for _ in "a new value", "the same value":
            await configs.change(history, resource, key, OpType.SET, WEEK_MS)
        await configs.replace_all(history, resource, {key: WEEK_MS})

    # A deleted topic takes no config. A controller that remembers its value would skip the last change as needless.
    await topics.delete(history, name)
    await configs.change(history, topic, configs.RETENTION, OpType.SET, "-1")
    await topics.send_creation(history, [topics.assigned(name, replicas, {})])
    await configs.change(history, topic, configs.RETENTION, OpType.SET, WEEK_MS)

    for action in history.shuffled([configs.any_change, configs.any_change, configs.any_replacement] * CONFIG_ROUNDS):
        await action(history)


async def _access(history: History) -> None:
    """Change the same few ACLs, quotas and credentials many times, so that requests meet what earlier ones created.

    In the other histories these steps are too rare to overwrite, repeat or delete much.
    """
    actions = [access.any_acl_creation, access.any_acl_deletion, access.any_quota_change, access.any_credential_change]
    for action in history.shuffled(actions * ACCESS_ROUNDS):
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
