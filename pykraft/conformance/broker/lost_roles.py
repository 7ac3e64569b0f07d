"""The ways in which a broker loses a leadership or a replica, and the table of its `duties` after each of them.

A case checks its cells of the table together. It creates a topic for each loss, prepares the duties, causes the losses,
and then looks at their effects.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from enum import StrEnum
from typing import Final

from pykraft.conformance.broker import duties
from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID
from pykraft.conformance.broker.replicas import freeze_isrs
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import Topic, by_topic, delete_topics, elect, reassign
from pykraft.conformance.case import labelled, recommended, setting_up


class Loss(StrEnum):
    """A way in which a broker loses a leadership or a replica."""

    NEW_LEADER = "a leader change"
    SHUTDOWN = "a leader change during its controlled shutdown"
    REASSIGNMENT = "a reassignment"
    DELETION = "a topic's deletion"
    STOP_AND_DELETE = "StopReplica with DeletePartition"
    STOP = "StopReplica without DeletePartition"


COLUMNS: Final = (
    duties.NEW_PRODUCE,
    duties.NEW_FETCH,
    duties.WAITING_FETCH,
    duties.WAITING_PRODUCE,
    duties.FETCHING,
    duties.ALTERING,
)
TABLE: Final = (
    #                      new Produce new Fetch   waiting     waiting     fetching    retrying
    #                                              Fetch       Produce                 AlterPartition
    (Loss.NEW_LEADER,      "B-APP-02", "B-APP-12", "B-APP-13", "B-APP-13", "B-APP-14", "B-APP-15"),
    (Loss.SHUTDOWN,        "B-SHD-07", "B-SHD-07", "B-SHD-07", "B-SHD-07", None,       None),
    (Loss.REASSIGNMENT,    "B-APP-12", "B-APP-12", "B-APP-13", "B-APP-13", "B-APP-14", "B-APP-15"),
    (Loss.DELETION,        "B-APP-06", "B-APP-12", "B-APP-13", "B-APP-13", "B-APP-14", "B-APP-15"),

    (Loss.NEW_LEADER,      "Z-LSR-02", "Z-STP-11", "Z-STP-12", "Z-STP-12", "Z-STP-13", "Z-STP-14"),
    (Loss.SHUTDOWN,        "Z-STP-15", "Z-STP-15", "Z-STP-15", "Z-STP-15", None,       None),
    (Loss.REASSIGNMENT,    "Z-STP-11", "Z-STP-11", "Z-STP-12", "Z-STP-12", "Z-STP-13", "Z-STP-14"),
    (Loss.DELETION,        "Z-UMR-05", "Z-STP-11", "Z-STP-12", "Z-STP-12", "Z-STP-13", "Z-STP-14"),
    (Loss.STOP_AND_DELETE, "Z-STP-01", "Z-STP-01", "Z-STP-12", "Z-STP-12", "Z-STP-13", "Z-STP-14"),
    (Loss.STOP,            None,       None,       None,       None,       "Z-STP-13", None),
)  # fmt: skip
"""The case that checks each duty after each loss, first in KRaft mode and then in ZooKeeper mode.

A cell is None if the broker has no such duty, or if its exit ends those requests anyway. The duties of one case must
have the same layout. A case with a wider subject, such as B-APP-02, checks its cell itself. So does B-DIR-04 for the
retries of AssignReplicasToDirs, which need a broker with several log directories.
"""

type Causes = Mapping[Loss, Callable[[Sequence[Topic]], Awaitable[None]]]
"""The function that inflicts each loss on the partitions of one topic."""


async def elect_others(partitions: Sequence[Topic]) -> None:
    """Move the broker's leaderships to the peer, or the peer's to the broker and the second peer."""
    broker = partitions[0].broker
    if (await partitions[0].state()).leader == broker.id:
        await elect(partitions, PEER_ID)
    else:
        await elect(partitions[:1], broker.id)
        await elect(partitions[1:], SECOND_PEER_ID)


async def _reassign(partitions: Sequence[Topic]) -> None:
    await reassign(dict.fromkeys(partitions, (PEER_ID,)))
    await partitions[-1].shown(replica_nodes=[PEER_ID])


async def _delete(partitions: Sequence[Topic]) -> None:
    await delete_topics(partitions)
    await partitions[0].broker.eventually(partitions[0].expect_unknown)


BY_THE_CONTROLLER: Final[Causes] = {Loss.NEW_LEADER: elect_others, Loss.REASSIGNMENT: _reassign, Loss.DELETION: _delete}


async def check_cells(case_id: str, causes: Causes, broker: Broker) -> None:
    """Check the cells of TABLE that belong to a case. Raises a FailedError that names the loss and the duty.

    A response that is merely late gives a warning, and the other duties are still checked.
    """
    cells = [(loss, duty) for loss, *ids in TABLE for duty, id_ in zip(COLUMNS, ids, strict=True) if id_ == case_id]
    losses = list(dict.fromkeys(loss for loss, _ in cells))
    due = list(dict.fromkeys(duty for _, duty in cells))
    await broker.serving()
    with setting_up("giving the broker its replicas"):
        partitions = await _create(broker, due[0], len(losses))
    topics = dict(zip(losses, by_topic(partitions), strict=True))
    checks = {}
    for duty in due:
        with setting_up(f"preparing the duty to {duty.name}"):
            checks[duty] = await duty.prepare(broker, partitions)
    for loss in losses:
        with setting_up(f"causing {loss}"):
            await causes[loss](topics[loss])
    late = set()
    for loss, duty in cells:
        if duty in late:  # Each further warning would cost a timeout.
            continue
        try:
            with labelled(f"after {loss}, the broker has to {duty.name}"):
                for partition in topics[loss]:
                    await checks[duty](partition)
        except duties.LateResponseError:
            late.add(duty)
            with recommended():
                raise


async def _create(broker: Broker, duty: duties.Duty, topics: int) -> list[Topic]:
    """Create topics for a duty. A partition that the broker leads gets a record that its in-sync follower lacks."""
    await broker.cluster.peer()
    broker.cluster.replicate(is_enabled=False)
    freeze_isrs(broker)
    partitions = await Topic.create_several(broker, *[duty.layout] * topics)
    for partition in partitions:
        if duty.layout[partition.index] == duties.LED:
            await partition.accepts()
    return partitions
