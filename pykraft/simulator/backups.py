"""Migrations whose controllers are restored from a backup, and then restarted again and again.

ZooKeeper loses no topic until the operator accepts the loss, and the quorum writes ZooKeeper again once the operator
has done so, or has brought the newest disks back. Each log has its own committed records, so `Invariants` is
backed up with the disks.
"""

from __future__ import annotations

import copy
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

import msgspec
import trio

from pykraft.migration import refused_logs
from pykraft.simulator.disk import Disk, Record
from pykraft.simulator.invariants import Invariants
from pykraft.simulator.migration import MigrationSimulation
from pykraft.simulator.simulation import Node
from pykraft.simulator.zookeeper_facts import first_difference
from pykraft.zookeeper import paths, znodes

SIZES: Final = (1, 3)
COPY_S_MAX: Final = 60.0
"""The faults may keep a quorum from ever copying ZooKeeper. Its seed then has no backup."""
CHECK_S: Final = 0.1
RUN_S_MAX: Final = (0.05, 1.0, 3.0)
"""Between two restarts. The shortest run ends before a leader has read ZooKeeper."""
RESTARTS_MAX: Final = 4


class Backup(NamedTuple):
    """The disks of all voters at one moment, and what was known of them."""

    disks: dict[int, Disk]
    invariants: Invariants


class BackupSimulation(MigrationSimulation):
    """`run` plays one seed to its end. `story` names what the operator has done, and the windows that were open."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed, SIZES)
        self.story: set[str] = set()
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
        with trio.move_on_after(COPY_S_MAX) as waiting:
            await self._until(self._has_copy)
        if waiting.cancelled_caught:
            return
        await self._run_for_a_while()
        backup = self._back_up()
        await self._run_for_a_while()
        await self._stop_all()
        newest = self._back_up()
        await self._run_from(backup, "restores a backup", may_pass=self._is_in_a_window(backup))
        if self._has_claimed():
            self._tell("the backup has passed")
        elif self._random.random() < 0.5:
            self._accept_the_loss()
            self._start_all()
            await self._run_for_a_while()
            await self._stop_all()
        else:
            refused = self._back_up()
            is_stored = refused_logs.PATH in self._zookeeper.tree.nodes
            await self._run_from(newest, "brings the newest disks")
            if is_stored and self._random.random() < 0.5:
                newest = self._back_up()
                await self._run_from(refused, "brings the refused disks again")
                if not self._has_claimed():
                    await self._run_from(newest, "brings the newest disks")
        self._start_all()

    async def _run_from(self, backup: Backup, action: str, *, may_pass: bool = False) -> None:
        """Give the stopped voters these disks, let them run, and stop them. With `may_pass` they may lose topics."""
        self._tell(action)
        disks, self._invariants = _copied(backup)
        for node in self._nodes.values():
            node.disk = disks[node.id]
        self._topic_ids, self._read = set(), 0
        self._zk_epoch_at_restore, self._migration_at_restore = self._zk_epoch(), self._migration()
        self._may_lose_topics = may_pass
        self._start_all()
        await self._run_for_a_while()
        await self._stop_all()

    async def _run_for_a_while(self) -> None:
        for restart in range(self._random.randint(1, RESTARTS_MAX)):
            if restart:
                self._crash_all()
                self._start_all()
            await trio.sleep(self._random.uniform(0, self._random.choice(RUN_S_MAX)))

    def _back_up(self) -> Backup:
        return _copied(Backup({node.id: node.disk for node in self._nodes.values()}, self._invariants))

    def _accept_the_loss(self) -> None:
        self._tell("accepts the loss")
        self._may_lose_topics = True
        znode = self._zookeeper.tree.nodes[paths.MIGRATION]
        znode.data = msgspec.json.encode(msgspec.json.decode(znode.data or b"") | {"kraft_metadata_epoch": 0})

    def _tell(self, text: str) -> None:
        self.story.add(text)
        self.note(None, f"operator: {text}")

    async def _stop_all(self) -> None:
        """Stop the voters for as long as it takes to copy their disks, which is longer than any request travels."""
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
        """As `MigrationSimulation.carry`, and count the request until it has arrived."""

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
        """A log that reaches the epoch of the lost log's last claim continues it, in the same ZooKeeper epoch."""
        return self._zk_epoch() != self._zk_epoch_at_restore or self._migration() != self._migration_at_restore

    def _is_in_a_window(self, backup: Backup) -> bool:
        """Return whether the manual says that a backup may pass although ZooKeeper has later changes."""
        stored = self._migration()
        claim = znodes.decode_controller(self._zookeeper.tree.nodes[paths.CONTROLLER].data)
        has_stored_offset_and_epoch = any(
            disk.end_offset > stored.kraft_metadata_offset and disk.last_epoch >= stored.kraft_controller_epoch
            for disk in backup.disks.values()
        )
        if has_stored_offset_and_epoch:
            self._tell("window: the backup has the stored epoch and offset")
        elif claim.kraft_controller_epoch != stored.kraft_controller_epoch:
            self._tell("window: /controller has another claim than /migration")
        else:
            return False
        return True

    def is_from_lost_log(self, zk_epoch: int) -> bool:
        """As `Network.is_from_lost_log`."""
        return zk_epoch == self._zk_epoch_at_restore

    def on_topic_replaced(self, node_id: int, name: str, topic_id: str) -> None:
        """As `MigrationSimulation.on_topic_replaced`, unless the loss is accepted or a window is open."""
        if not self._may_lose_topics:
            super().on_topic_replaced(node_id, name, topic_id)

    async def _what_is_missing(self) -> str | None:
        """Brokers and clients have been told things that a restored log lacks, so only ZooKeeper is compared."""
        return await self._active()[0].writer.read(lambda image: first_difference(image, self._zookeeper.tree))


def _copied(backup: Backup) -> Backup:
    """Return an independent copy. Records never change, so the copy shares them."""
    records: list[Record] = [record for disk in backup.disks.values() for record in disk.records]
    return copy.deepcopy(backup, {id(record): record for record in records})
