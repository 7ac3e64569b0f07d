"""Simulates migrations whose controllers are started from outdated disks, and then restarted repeatedly.

The outdated disks come from a backup or an earlier migration attempt, or they reappear after the operator gave them up
as lost. No topic may disappear from ZooKeeper until the operator accepts the loss of the newest log. Dual writes must
resume once the operator has done so, or has restored the newest disks.

Each log has its own committed records, so the state of `Invariants` is backed up with the disks.
"""

import copy
import random
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

import msgspec
import trio

from pykraft.simulator.brokers import MigratingBroker
from pykraft.simulator.disk import Disk, Record
from pykraft.simulator.invariants import Invariants
from pykraft.simulator.migration import MigrationSimulation
from pykraft.simulator.simulation import Node
from pykraft.simulator.zookeeper_facts import Comparison
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.small_cluster import BROKERS

SIZES: Final = (1, 3)
COPY_S_MAX: Final = 60.0
"""How long to wait for the copy from ZooKeeper. If faults prevent it, the run takes no backup."""
CHECK_S: Final = 0.1
RUN_S_MAX: Final = (0.05, 1.0, 3.0)
"""Upper limits for the time between two restarts, of which one is picked at random.

The shortest stops the controllers before a leader has read ZooKeeper.
"""
RUNS_MAX: Final = (1, 4)
"""Limits on how many times the quorum is started between two actions of the simulated operator.

Each simulation picks one limit. With few starts, diverged logs often have the same leader epochs.
"""
LONG_RUN_S: Final = 4.0
"""Extra time for which the quorum runs before its metadata log is lost or rolled back.

This lets that log grow longer than its replacement.
"""
EARLIER_ATTEMPT_SHARE: Final = 0.3


class Backup(NamedTuple):
    """A copy of all voters' disks, with the invariant checker's state at that moment."""

    disks: dict[int, Disk]
    invariants: Invariants


class BackupSimulation(MigrationSimulation):
    """Simulates one seed of a migration in which an operator restores outdated controller disks.

    `story` is a set of descriptions of the operator's actions.
    """

    def __init__(self, seed: int) -> None:
        super().__init__(seed, SIZES)
        self.story: set[str] = set()
        self._runs_max = self._random.choice(RUNS_MAX)
        self._is_stopped = False
        self._requests_under_way = 0
        self._may_lose_topics = False
        self._zk_epoch_at_restore: int | None = None
        self._migration_at_restore: znodes.Migration | None = None

    async def _run_clients(self) -> None:
        async with trio.open_nursery() as clients:
            clients.start_soon(self._client.run, self)
            await self._operate()
            clients.cancel_scope.cancel()
        self._heal()

    # -- the operator --------------------------------------------------------------------------------------------

    async def _operate(self) -> None:
        if not await self._migrate_for_a_while():
            return
        if self._random.random() < EARLIER_ATTEMPT_SHARE:
            await trio.sleep(LONG_RUN_S)
            await self._stop_all()
            earlier = self._back_up()
            self._begin_another_attempt()
            if not await self._migrate_for_a_while():
                return
            await self._stop_all()
            newest = self._back_up()
            await self._run_from(earlier, "brings the disks of the earlier attempt")
        else:
            backup = self._back_up()
            if self._random.random() < 0.5:
                self._crash_all()
                self._start_all()
                await trio.sleep(LONG_RUN_S)
            await self._run_for_a_while()
            await self._stop_all()
            newest = self._back_up()
            await self._run_from(backup, "restores a backup")
        if self._has_claimed():
            self._note_action("the older disks have passed")
        elif self._random.random() < 0.5:
            await self._go_on_without(newest)
        else:
            await self._go_back_to(newest)
        self._start_all()

    async def _migrate_for_a_while(self) -> bool:
        """Wait until the metadata is copied from ZooKeeper, and then let the quorum run with random restarts.

        Return whether the copy finished within COPY_S_MAX. If not, the second step is skipped.
        """
        with trio.move_on_after(COPY_S_MAX) as waiting:
            await self._until(self._has_copy)
        if not waiting.cancelled_caught:
            await self._run_for_a_while()
        return not waiting.cancelled_caught

    def _begin_another_attempt(self) -> None:
        """Simulate a manual rollback, which leaves pykraft's own znodes behind, and give the voters empty disks."""
        self._note_action("rolls back, and migrates again")
        elected = znodes.Controller(broker_id=BROKERS[0], timestamp_ms=self.wall_ms(), kraft_controller_epoch=-1)
        self._zookeeper.delete(paths.MIGRATION)
        self._zookeeper.set(paths.CONTROLLER, znodes.encode_controller(elected))
        self._zookeeper.set(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(self._zk_epoch() + 1))
        assert self._nursery is not None
        for broker in self._brokers:
            broker.is_silent = True
        self._brokers = [MigratingBroker(each, random.Random(self.new_value())) for each in BROKERS]
        for broker in self._brokers:
            self._nursery.start_soon(broker.run, self)
        disks = {node_id: Disk() for node_id in self._nodes}
        self._insert(Backup(disks, Invariants(disks)))
        self._start_all()

    async def _go_on_without(self, lost: Backup) -> None:
        """Act as an operator who gives up the newest metadata log, and run the quorum on the older disks.

        Afterwards, sometimes restart the quorum on the `lost` disks, as if they had been found again.
        """
        self._accept_the_loss()
        self._start_all()
        await self._run_for_a_while()
        await self._stop_all()
        is_acceptance_used_up = self._migration().kraft_metadata_epoch != 0
        if is_acceptance_used_up and self._random.random() < 0.7:
            await self._try_wrong_disks(lost, "brings the lost disks after the acceptance")

    async def _go_back_to(self, newest: Backup) -> None:
        """Run the quorum on the `newest` disks, after the migration has rejected an outdated metadata log.

        In half of the cases, try the outdated disks once more afterwards.
        """
        refused = self._back_up()
        await self._run_from(newest, "brings the newest disks")
        if self._random.random() < 0.5:
            await self._try_wrong_disks(refused, "brings the refused disks again")

    async def _try_wrong_disks(self, wrong: Backup, action: str) -> None:
        newest = self._back_up()
        await self._run_from(wrong, action)
        if not self._has_claimed():
            await self._run_from(newest, "brings the newest disks")

    async def _run_from(self, backup: Backup, action: str) -> None:
        """Restore the stopped voters from `backup`, run them for a while, and stop them."""
        self._note_action(action)
        self._insert(backup)
        self._zk_epoch_at_restore, self._migration_at_restore = self._zk_epoch(), self._migration()
        self._may_lose_topics = False
        self._start_all()
        await self._run_for_a_while()
        await self._stop_all()

    def _insert(self, backup: Backup) -> None:
        disks, self._invariants = _copied(backup)
        for node in self._nodes.values():
            node.disk = disks[node.id]
        self._topic_ids, self._read = set(), 0

    async def _run_for_a_while(self) -> None:
        for restart in range(self._random.randint(1, self._runs_max)):
            if restart:
                self._crash_all()
                self._start_all()
            await trio.sleep(self._random.uniform(0, self._random.choice(RUN_S_MAX)))

    def _back_up(self) -> Backup:
        return _copied(Backup({node.id: node.disk for node in self._nodes.values()}, self._invariants))

    def _accept_the_loss(self) -> None:
        self._note_action("accepts the loss")
        self._may_lose_topics = True
        znode = self._zookeeper.tree.nodes[paths.MIGRATION]
        znode.data = msgspec.json.encode(msgspec.json.decode(znode.data or b"") | {"kraft_metadata_epoch": 0})

    def _note_action(self, text: str) -> None:
        self.story.add(text)
        self.note(None, f"operator: {text}")

    async def _stop_all(self) -> None:
        """Stop all voters, and wait until none of their requests is still in flight."""
        self._crash_all()
        await trio.sleep(self._faults.delay_ms_max / 1000 + CHECK_S)
        await self._until(lambda: not self._requests_under_way)

    def _crash_all(self) -> None:
        self._is_stopped = True
        for node in self._nodes.values():
            self._crash(node)
            node.is_paused = False

    def _start_all(self) -> None:
        self._is_stopped = False
        for node in self._nodes.values():
            self._start(node)

    def _start(self, node: Node) -> None:
        if not self._is_stopped:
            self.now_ms = self._trio_ms()
            super()._start(node)

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():  # noqa: ASYNC110  the clock is virtual
            await trio.sleep(CHECK_S)

    async def carry(self, node_id: int, request: Callable[[], Awaitable[Any]], *, is_write: bool) -> Any:
        """Deliver a ZooKeeper request, and count it as in flight until it has been handled."""

        async def counted() -> Any:
            try:
                return await request()
            finally:
                self._requests_under_way -= 1

        self._requests_under_way += 1
        return await super().carry(node_id, counted, is_write=is_write)

    # -- what ZooKeeper may lose ---------------------------------------------------------------------------------

    def _migration(self) -> znodes.Migration:
        return znodes.decode_migration(self._zookeeper.tree.nodes[paths.MIGRATION].data)

    def _has_copy(self) -> bool:
        return paths.MIGRATION in self._zookeeper.tree.nodes and self._migration().kraft_metadata_offset > 0

    def _zk_epoch(self) -> int:
        return znodes.decode_controller_epoch(self._zookeeper.tree.nodes[paths.CONTROLLER_EPOCH].data)

    def _has_claimed(self) -> bool:
        """Return whether the restored controllers have changed /controller_epoch or /migration.

        /controller_epoch alone is not enough: a controller leaves it unchanged if /controller already has its id and
        KRaft epoch, which can happen with a restored log.
        """
        return self._zk_epoch() != self._zk_epoch_at_restore or self._migration() != self._migration_at_restore

    def is_from_lost_log(self, zk_epoch: int) -> bool:
        """Return whether this ZooKeeper controller epoch was current when the disks were last replaced."""
        return zk_epoch == self._zk_epoch_at_restore

    def on_topic_replaced(self, node_id: int, name: str, topic_id: str) -> None:
        """Raise InvariantError if a controller removed a topic from ZooKeeper that the committed log never had.

        The check is skipped if the operator has accepted the loss of the newest log.
        """
        if not self._may_lose_topics:
            super().on_topic_replaced(node_id, name, topic_id)

    async def _what_is_missing(self) -> str | None:
        """Describe a difference between the metadata log and ZooKeeper, or return None.

        Brokers and clients are not compared, since they know of changes that a restored log lacks.
        """
        comparison = await self._active()[0].writer.read(lambda image: Comparison(image, self._zookeeper.tree))
        return await comparison.first_difference()


def _copied(backup: Backup) -> Backup:
    """Return a deep copy of a backup. The records are immutable, so they are shared."""
    records: list[Record] = [record for disk in backup.disks.values() for record in disk.records]
    return copy.deepcopy(backup, {id(record): record for record in records})
