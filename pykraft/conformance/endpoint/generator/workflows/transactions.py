"""Scripted request sequences in which transactions interact with each other, group members and topic changes."""

from dataclasses import replace
from typing import Final

from pykraft.conformance.endpoint.generator.episodes import PARTITIONS, RECOVERABLE
from pykraft.conformance.endpoint.generator.workflows.application import (
    LATEST,
    Application,
    Member,
    Producer,
    successful,
)
from pykraft.conformance.endpoint.generator.workflows.groups import join_consumer_group
from pykraft.conformance.endpoint.messages import FieldValues
from pykraft.protocol.api import ApiKey

K = ApiKey
_DAY_MS: Final = 86_400_000
_PIPELINE_TRANSACTIONS: Final = 5


def interleave_transactions_in_a_partition(app: Application) -> None:
    first, second = Producer(app, "tx-0").init(), Producer(app, "tx-1").init()
    app.produce()
    first.write()
    second.write()
    first.send(first.write())
    app.produce(app.batch([500]))
    app.read_committed()
    app.fetch(4, isolation_level=1)
    app.list_offsets(LATEST)
    app.list_offsets(app.builder.now_ms + 500, since=2, isolation_level=1)
    app.describe_producers()
    second.end(commits=False)
    app.read_committed()
    second.write()
    first.end(commits=False)
    app.read_committed()
    first.write()
    first.end(commits=True)
    first.write()
    second.end(commits=True)
    first.end(commits=False)
    for offset in 0, 5, 7, 9, 10, 12, 13, 17:
        app.fetch(offset, isolation_level=1)
    for offset in 2, 4, 6:
        app.fetch(offset, isolation_level=1, partition_max_bytes=1)
    app.fetch()
    app.describe_producers()
    app.call(K.DELETE_RECORDS, offset=6)
    app.fetch(6, isolation_level=1)


def replace_a_producer_in_its_transaction(app: Application) -> None:
    zombie = Producer(app, "tx-0").init()
    zombie.write()
    if app.offers(K.TXN_OFFSET_COMMIT):
        zombie.send_offset(5)
    successor = Producer(app, "tx-0").init(transaction_timeout_ms=100_000)
    successor.describe()
    app.read_committed()
    app.fetch_offsets()
    zombie.write()
    successor.write(1)
    zombie.write(1)
    zombie.end(commits=True)
    zombie.end(commits=False)
    successor.write()
    successor.end(commits=True)
    app.read_committed([0, 1])
    app.fetch_offsets()
    app.call(K.ADD_OFFSETS_TO_TXN, **zombie.identity)
    app.call(K.INIT_PRODUCER_ID, since=3, **zombie.identity)


def retry_the_requests_of_a_transaction(app: Application) -> None:
    producer = Producer(app, "tx-0").init()
    for commits in True, False:
        producer.write()
        if not app.uses_transactions_v2:
            producer.add(0)
            producer.add(1)
        before = producer.copy()
        producer.end(commits=commits)
        before.copy().end(commits=commits)
        before.copy().end(commits=not commits)
        app.read_committed([0, 1])
    producer.end(commits=False)
    producer.copy().init()
    producer.init(note=RECOVERABLE).write()
    late = producer.copy()
    producer.end(commits=True)
    late.write()
    app.read_committed()


def list_transactions_with_filters(app: Application) -> None:
    ongoing, idle = Producer(app, "tx-0").init(), Producer(app, "tx-1").init()
    ongoing.write()
    app.call(K.LIST_TRANSACTIONS, state_filters=["Ongoing", "Unheard"])
    app.call(K.LIST_TRANSACTIONS, state_filters=["Unheard"])
    app.call(K.LIST_TRANSACTIONS, state_filters=["Ongoing"], producer_id_filters=[idle.id])
    app.call(K.LIST_TRANSACTIONS, since=1, state_filters=["Ongoing"], duration_filter=_DAY_MS)
    app.call(K.LIST_TRANSACTIONS, since=2, transactional_id_pattern=f"{app.prefix}.*1")
    replace(ongoing, id=idle.id, epoch=idle.epoch).end(commits=True)
    app.read_committed()


def commit_offsets_in_and_beside_transactions(app: Application) -> None:
    first, second = Producer(app, "tx-0").init(), Producer(app, "tx-1").init()
    other_group = f"{app.prefix}second"
    app.commit(1)
    first.send_offset(2, committed_metadata="aborted")
    app.fetch_offsets()
    app.fetch_offsets(require_stable=False)
    app.fetch_all_offsets()
    second.send_offset(3, partition_index=1)
    first.end(commits=False)
    app.fetch_offsets()
    first.send_offset(4, partition_index=2)
    first.send_offset(5, partition_index=2, committed_metadata="last")
    first.send_offset(6, group_id=other_group)
    first.end(commits=True)
    app.fetch_offsets(partition_indexes=[0, 1, 2])
    app.fetch_offsets(group_id=other_group)
    second.send_offset(7)
    app.commit(8)
    second.end(commits=True)
    app.fetch_all_offsets()


def _commit_as_each(producer: Producer, member: FieldValues, *zombies: FieldValues) -> None:
    """Commit offsets in one transaction: for partition 0 as `member`, and for partition 1 as each stale member."""
    producer.send_offset(len(producer.app.steps), **member)
    for zombie in zombies:
        producer.send_offset(99, partition_index=1, **zombie)
    producer.end(commits=True)
    producer.app.fetch_offsets()


def fence_a_zombie_of_a_classic_group(app: Application) -> None:
    app.keep_group()
    producer, member, static = Producer(app, "tx-0").init(), Member(app), Member(app, "i1")
    member.join_alone()
    of_old_generation = member.identity
    member.topic = "other"
    member.join_alone()
    _commit_as_each(producer, member.identity, of_old_generation, member.identity | {"member_id": "unknown"})
    _commit_as_each(producer, {})  # A producer from before KIP-447 names no member.
    static.rebalance_with(member, meanwhile=lambda: producer.send_offset(3, **member.identity))
    replaced, static.id = static.identity, ""
    static.rebalance_with(member)
    _commit_as_each(producer, static.identity, replaced)
    producer.send_offset(4, partition_index=1, **member.identity)
    member.leave()
    static.leave()
    _commit_as_each(producer, {}, member.identity)


def fence_a_zombie_of_a_consumer_group(app: Application) -> None:
    producer, joined = Producer(app, "tx-0").init(), successful(join_consumer_group(app, "m0"))
    member = {"member_id": joined.member_id, "generation_id": joined.member_epoch}
    of_other_epoch = member | {"generation_id": joined.member_epoch + 50}
    _commit_as_each(producer, member, of_other_epoch, member | {"member_id": "unknown"})
    producer.send_offset(3)
    app.fetch_offsets(since=9, member_id=joined.member_id, member_epoch=joined.member_epoch)
    app.call(K.CONSUMER_GROUP_HEARTBEAT, member_id=joined.member_id, member_epoch=-1)
    _commit_as_each(producer, {}, member)


def delete_a_topic_in_a_transaction(app: Application) -> None:
    app.create_topic("other")
    producer = Producer(app, "tx-0").init()
    producer.write()
    producer.end(commits=False)
    producer.write()
    producer.write(topic="other")
    app.delete_topic()
    producer.end(commits=True)
    app.read_committed(topic="other")
    app.create_topic()
    Producer(app, "tx-0").init().write()
    successor = Producer(app, "tx-0").init()
    successor.write()
    successor.end(commits=True)
    app.read_committed()


def run_a_pipeline_through_random_events(app: Application) -> None:
    """Run an exactly-once pipeline whose transactions are interrupted by rebalances, restarts or topic changes."""
    app.create_topic("input")
    app.keep_group("input")
    member, producer, partitions = Member(app, topic="input"), Producer(app, "tx-0").init(), PARTITIONS
    member.join_alone()
    for number in range(_PIPELINE_TRANSACTIONS):
        polled_as = member.identity
        producer.write(app.rng.randrange(partitions))
        match app.rng.choice(["rebalance", "new partition", "other producer"]):
            case "rebalance":
                member.join_alone()
            case "new partition":
                app.add_partitions(partitions := partitions + 1)
            case "other producer":
                Producer(app).init().write(partitions - 1)
        producer.write(partitions - 1)
        producer.send_offset(number, topic="input", **polled_as)
        ending = app.rng.choice(["commit", "commit", "abort", "restart"])
        if ending == "restart":
            producer = Producer(app, "tx-0").init()
        else:
            producer.end(commits=ending == "commit")
        app.read_committed(range(partitions))
        app.fetch_offsets(topic="input")
        if app.rng.random() < 0.3:
            app.delete_topic()
            app.create_topic(num_partitions=partitions)
            producer = Producer(app, "tx-0").init()
