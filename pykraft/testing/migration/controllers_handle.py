"""The handle with which a test changes the mode and the disks of a migration's controllers."""

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, Literal

from pykraft.common.path_checks import exists
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.mistakes import Explained
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.layout import kafka_settings
from pykraft.testing.migration.nodes import edit_config
from pykraft.testing.migration.real_nodes import START_TIMEOUT_S
from pykraft.testing.migration.stages import Stages
from pykraft.testing.migration.thread_controllers import ThreadControllers
from pykraft.toolkit.migration.orchestrator.plans.node_files import NodeFile
from pykraft.toolkit.migration.orchestrator.plans.node_properties import BEFORE_MIGRATION, Kind, Mode
from pykraft.toolkit.migration.settings.setting_readers import ZOOKEEPER_CONNECT

type ControllerMode = Literal["migration", "kraft"]
_MODES: Final[Mapping[str, Mode]] = {"migration": Mode.MIGRATION, "kraft": Mode.KRAFT}


class MigratingControllers(Explained):
    """Stops, starts and reconfigures the controllers of a `KafkaMigration`, whether pykraft's or Apache Kafka's.

    `m.controllers` acts on all controllers together. `m.controllers[3000]` and iteration give the same interface for a
    single controller. The methods do not check that the cluster is ready for the operation. Fault rules stay in place
    across all operations.
    """

    def __init__(self, stages: Stages, node_ids: Iterable[int]) -> None:
        self._stages = stages
        self._nodes = stages.nodes
        self._group = stages.nodes.groups[Kind.CONTROLLER]
        self.node_ids = list(node_ids)
        """The ids of these controllers."""

    def __repr__(self) -> str:
        return f"<controllers {self.node_ids}>"

    def __getitem__(self, node_id: int) -> MigratingControllers:
        if node_id not in self.node_ids:
            raise FaultError(f"there is no controller {node_id!r}: the ids are {self.node_ids}")
        return MigratingControllers(self._stages, [node_id])

    def __iter__(self) -> Iterator[MigratingControllers]:
        return (self[node_id] for node_id in self.node_ids)

    def __len__(self) -> int:
        return len(self.node_ids)

    @property
    def mode(self) -> ControllerMode:
        """`kraft` once all of these controllers were started without their migration settings, else `migration`."""
        return "kraft" if all(self._mode(node_id) is Mode.KRAFT for node_id in self.node_ids) else "migration"

    @property
    def is_running(self) -> bool:
        """Whether any of these controllers runs."""
        return any(map(self._group.runs, self.node_ids))

    @property
    def log_dirs(self) -> list[Path]:
        """The directory of each controller, with its meta.properties and its metadata log."""
        return [Path(self._nodes.config(node_id).metadata_log_directory or "") for node_id in self.node_ids]

    def restart(
        self,
        mode: ControllerMode | None = None,
        *,
        wait: bool = True,
        timeout_s: float = START_TIMEOUT_S,
        **overrides: object,
    ) -> None:
        """Stop the running controllers, then start all controllers in `mode`. By default, each keeps its mode.

        The mode `kraft` removes the migration settings, as finalizing does. An unformatted disk is formatted first.
        `overrides` are Kafka settings with `_` for `.`, which also apply to later starts. With a real ZooKeeper,
        `zookeeper_connect` can name a proxy in front of it. With `wait`, the call blocks until the controllers have
        started, unless too few are running to form a majority.

        Raises FaultError for an unknown mode, and the error of a controller that does not start.
        """
        _check_mode(mode)
        address = overrides.pop("zookeeper_connect", None) if isinstance(self._nodes.zookeeper, str) else None
        settings = kafka_settings(overrides, is_checked=isinstance(self._group, ThreadControllers))
        connect = {} if address is None else {ZOOKEEPER_CONNECT: str(address)}
        self.stop()
        for node_id, directory in zip(self.node_ids, self.log_dirs, strict=True):
            path = self._nodes.path(node_id)
            edit_config(path, {**settings, **connect})
            # A restart replaces an address that the backup lacks, since the migration must have filled it in.
            if connect and exists(backup := path.with_name(path.name + BEFORE_MIGRATION)):
                edit_config(backup, connect)
            wanted = self._mode(node_id) if mode is None else _MODES[mode]
            self._stages.restart(node_id, wanted, is_new=read_meta_properties(directory) is None)
        voters = list(self._group)
        started = [node_id for node_id in voters if node_id in self.node_ids or self._group.runs(node_id)]
        if wait and 2 * len(started) > len(voters):
            for node_id in self.node_ids:
                self._group.wait_started(node_id, timeout_s)

    def replace(
        self, mode: ControllerMode | None = None, *, wait: bool = True, timeout_s: float = START_TIMEOUT_S
    ) -> None:
        """Like `restart`, but erase and reformat the controllers' disks while they are stopped."""
        _check_mode(mode)
        self.stop()
        for node_id in self.node_ids:
            self._group.format(node_id)
        self.restart(mode, wait=wait, timeout_s=timeout_s)

    def start(self, *, wait: bool = True, timeout_s: float = START_TIMEOUT_S) -> None:
        """Start the controllers that do not run, as `restart` does."""
        stopped = [node_id for node_id in self.node_ids if not self._group.runs(node_id)]
        MigratingControllers(self._stages, stopped).restart(wait=wait, timeout_s=timeout_s)

    def stop(self) -> None:
        """Shut the controllers down, as SIGTERM does. If a controller has already failed, discard its error."""
        for node_id in self.node_ids:
            if self._group.runs(node_id):
                self._group.stop(node_id)
            else:
                with suppress(ControllerError):
                    self._group.stop(node_id)

    def kill(self) -> None:
        """End the controllers, as SIGKILL does."""
        for node_id in self.node_ids:
            self._group.kill(node_id)

    def _mode(self, node_id: int) -> Mode:
        """Return a controller's configured mode; migration mode if it has not been started or was rolled back."""
        file = NodeFile(self._nodes.path(node_id), Kind.CONTROLLER).read()
        return max(file.mode(runs=False), Mode.MIGRATION)


def _check_mode(mode: str | None) -> None:
    if mode is not None and mode not in _MODES:
        raise unknown("mode of a migrating controller", mode, _MODES)
