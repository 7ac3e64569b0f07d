"""Handles leader changes: the node becomes the active controller, or stops being it.

Source: metadata/.../controller/QuorumController.java (handleLeaderChange, claim, renounce).
"""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from pykraft.core.controller.activation import ActivationError, EarlyFinalizationError
from pykraft.core.controller.controller_registration import own_registration
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.log_lines import LogLine
from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Endpoint, ZkMigrationState
from pykraft.core.log.errors import LogError
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.raft.events import LeaderChanged
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import Uuid
from pykraft.server.bootstrap import activate
from pykraft.server.events import Emit
from pykraft.server.image_loader import ImageLoader
from pykraft.server.scheduler import not_controller
from pykraft.server.storage import StorageError
from pykraft.server.writer import Writer

log = logging.getLogger(__name__)


class LeadershipTask:
    """Activates the controller when this node becomes the leader, and deactivates it when leadership is lost.

    A new leader continues from the image that it built as a standby. `report_ready` is called once, when the node is
    first active or first knows another leader. `on_change` is called after each leader change has taken effect.
    """

    def __init__(
        self,
        *,
        node_id: int,
        incarnation_id: Uuid,
        endpoints: Sequence[Endpoint],
        data_directory: Path,
        opened: MetadataLog,
        loader: ImageLoader,
        writer: Writer,
        report_ready: Callable[[], None],
        on_change: Callable[[int | None, int], None],
        emit: Emit,
        differences: DifferencePolicy = OWN_WAY,
    ) -> None:
        self._node_id = node_id
        self._incarnation_id = incarnation_id
        self._endpoints = endpoints
        self._data_directory = data_directory
        self._log = opened
        self._loader = loader
        self._writer = writer
        self._report_ready = report_ready
        self._on_change = on_change
        self._emit = emit
        self._differences = differences

    async def run(
        self,
        changes: trio.MemoryReceiveChannel[LeaderChanged],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Activate or deactivate the controller at each leader change.

        The task reports started once this node is the active controller, or knows which node is. Raises
        ActivationError, StorageError, LogError or OSError if the activation fails.
        """
        started, had_leader = False, True
        async for change in changes:
            if change.leader_id != self._node_id:
                self._writer.resign()
                # Without a majority the epochs never end: `watch_leader` reports that.
                level = logging.INFO if had_leader or change.leader_id is not None else logging.DEBUG
                log.log(level, "In the new epoch %d, the leader is %s.", change.epoch, change.leader_id)
            elif changes.statistics().current_buffer_used:
                continue  # That epoch is over: the log may end with uncommitted records of another leader.
            else:
                try:
                    await self._lead(change.epoch, changes)
                except EarlyFinalizationError:
                    self._differences.on_avoided(
                        Difference.EARLY_FINALIZATION, "a start without the migration settings"
                    )
                    raise
                except ApiError as error:
                    if error.code is not ErrorCode.NOT_CONTROLLER:
                        raise
                    log.info("Leadership of epoch %d was lost before the controller was active.", change.epoch)
                    continue
            had_leader = change.leader_id is not None
            if not started and change.leader_id is not None:
                self._report_ready()
            if change.leader_id == self._node_id:
                self._emit("leader", epoch=change.epoch)
            self._on_change(change.leader_id, change.epoch)
            if not started and change.leader_id is not None:
                task_status.started()
                started = True

    async def _lead(self, epoch: int, changes: trio.MemoryReceiveChannel[LeaderChanged]) -> None:
        end_offset = self._log.end_offset  # All is committed, and the next append in this epoch is the writer's.

        async def take_over(image: MetadataImage, publish: Callable[[], None]) -> MetadataImage:
            image = await self._loader.take_over(image, publish, end_offset)
            log.info("%s, next write offset %d.", LogLine.BECOMING_ACTIVE.text(epoch=epoch), end_offset)
            if image.zk_migration_state is not ZkMigrationState.NONE:
                log.info("The migration state in the log is %s.", image.zk_migration_state.name)
            return image

        await self._writer.lead(take_over, epoch)
        if changes.statistics().current_buffer_used:  # The epoch has ended during the load, whose result is kept.
            self._writer.resign()
            raise not_controller()
        await self._writer.write(
            lambda ctx: activate(ctx, self._data_directory),
            name="completeActivation",
            runs_in_premigration=True,
            raises=(ActivationError, StorageError, LogError, OSError),
        )
        await self._writer.write(
            lambda ctx: own_registration(ctx, self._incarnation_id, self._endpoints),
            name="registerController",
            runs_in_premigration=True,
        )
