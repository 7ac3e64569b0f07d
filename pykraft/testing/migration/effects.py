"""Carries out the faults of `pykraft.chaos.faults` in a simulated migration, and refuses those that cannot work."""

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.chaos import faults as f
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.errors import FaultError
from pykraft.faults.rule import Rules
from pykraft.testing.clusters.chaos.effects import Effect, FaultEffects
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.simulated_brokers import SimulatedBrokers

_REFUSED: Final[dict[type[f.Fault], str]] = {
    f.AddBroker: "call add_broker()",
    f.RemoveBroker: "the migration waits for each broker that it began with",
}
_REFUSED_OPTIONS: Final = {
    "release": "call broker(id).restart(release=…)",
    "api_versions": "call broker(id).restart(release=…)",
    "port": "a broker's port is in its server.properties",
}


class MigrationEffects(FaultEffects):
    """The effects of faults on the brokers of a simulated migration, under either kind of controller."""

    def __init__(
        self, handle: Controller | Quorum, group: SimulatedBrokers, wait_for_metadata: Callable[[], None]
    ) -> None:
        super().__init__(handle, group.all, wait_for_metadata)
        self._group = group

    @property
    def rules(self) -> Rules:
        """The rules for the requests that the brokers receive."""
        return self._group.requests.rules

    def plan(self, fault: f.Fault) -> Effect:  # type: ignore[override]  # the base class dispatches by type
        """Validate a fault and choose its targets. Raises FaultError, also for one that the present modes lack."""
        if advice := _REFUSED.get(type(fault)):
            raise FaultError(f"{fault.name} is not a fault of a migration: {advice}")
        for option, advice in _REFUSED_OPTIONS.items():
            if getattr(fault, option, None) is not None:
                raise FaultError(f"{fault.name} has no option {option} in a migration: {advice}")
        if isinstance(fault, f.AT_THE_KRAFT_CONTROLLER) and self._group.sessions.has_controller:
            raise FaultError(
                f'{fault.name} needs the KRaft controller in charge: call advance("dual-write"), or use an admin client'
            )
        if isinstance(fault, f.KillController) and not self._handle.is_running:
            raise FaultError(
                f"{fault.name} needs a running KRaft controller; ZooKeeper's controller ends with its broker"
            )
        if isinstance(fault, f.FailLogDir):
            for broker in (self._brokers[each] for each in self.targets.brokers(fault)):
                if broker.is_zk_broker and len(clients_of(broker).log_dirs.ids) > 1:
                    raise FaultError(f"{fault.name} of one of several directories needs a broker in KRaft mode")
        effect: Effect = super().plan(fault)
        if not isinstance(fault, f.AT_THE_KRAFT_CONTROLLER):
            return effect
        return effect._replace(begin=self._known_after(effect.begin), end=effect.end and self._known_after(effect.end))

    def _known_after(self, step: Callable[[], str | None]) -> Callable[[], str | None]:
        """Return a step that also waits for the brokers, as the set-up calls of a cluster do by themselves."""

        def run() -> str | None:
            note = step()
            self._wait_for_metadata()
            return note

        return run

    def _check_software(self, release: str, api_versions: dict[str, int] | None) -> None:
        """Accept a broker's release, which no fault of a migration changes."""

    def _launch(self, broker: SimulatedBroker) -> None:
        """Start a broker without a wait for its old session, during which it would serve clients empty metadata."""
        with suppress(ControllerError):  # Another fault has just stopped the controller.
            self._group.wait_session_end(broker.broker_id)
        broker.start()

    @property
    def _has_controller(self) -> bool:
        return self._group.sessions.has_controller or super()._has_controller

    @property
    def _may_get_controller(self) -> bool:
        return self._group.sessions.has_controller or super()._may_get_controller

    def _image(self) -> MetadataImage:
        return self._brokers.image() if self._is_under_zookeeper else super()._image()

    def _is_fenced(self, broker_id: int) -> bool:
        if self._is_under_zookeeper:
            return not self._brokers[broker_id].running or broker_id not in self._brokers.image().brokers
        return super()._is_fenced(broker_id)

    @property
    def _is_under_zookeeper(self) -> bool:
        return self._group.sessions.has_controller or not self._handle.is_running
