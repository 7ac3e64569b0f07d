"""A standby controller replays the committed log into its image, and registers with the active controller.

Source: metadata/.../image/loader/MetadataLoader.java, core/.../ControllerRegistrationManager.scala.
"""

import logging
from collections.abc import Callable
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.core.controller.releases import EVERY_FEATURE
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ControllerRegistration
from pykraft.protocol.errors import error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import controller_registration_request
from pykraft.server.image_loader import ImageLoader
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.server.writer import Writer

log = logging.getLogger(__name__)

ANNOUNCEMENT_INTERVAL_S: Final = 1.0
"""How long a standby waits after sending a ControllerRegistration or voter change request before it sends another."""
LAST_REGISTRATION_TIMEOUT_S: Final = 5.0
"""How long a removed voter delays its shutdown for its last registration. It may have to wait for an election."""
LAST_REGISTRATION_BACKOFF_S: Final = 0.1


class Standby:
    """Replays the committed log and registers this controller while another node is the leader.

    `missing_registration(image)` returns the registration that this node still has to send, or None.
    `on_caught_up` is called whenever the image has metadata and has reached the high watermark.
    """

    def __init__(
        self,
        *,
        quorum: QuorumDriver,
        writer: Writer,
        loader: ImageLoader,
        missing_registration: Callable[[MetadataImage], ControllerRegistration | None],
        on_caught_up: Callable[[], None],
    ) -> None:
        self._on_caught_up = on_caught_up
        self._quorum = quorum
        self._writer = writer
        self._loader = loader
        self._missing_registration = missing_registration

    async def run(self) -> None:
        """Replay the committed log until cancelled.

        On cancellation, a node that was removed from the voter set registers once more, so that its registration does
        not block later feature upgrades.
        """
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._announce)
                while True:
                    high_watermark = self._quorum.high_watermark
                    await self._writer.follow(self._catch_up)
                    if high_watermark == self._quorum.high_watermark:
                        await self._quorum.wait_progress()
        finally:
            if self._quorum.kraft_version:
                with trio.CancelScope(shield=True):
                    await self._register_as_removed()

    async def _register_as_removed(self) -> None:
        """If this node is no longer a voter, update its registration to advertise every feature level.

        Otherwise the registration could block feature upgrades: Kafka checks every registered controller, even a
        decommissioned one, and cannot unregister any before 4.4.
        """
        if not await self._quorum.is_removed():
            return
        node_id = self._quorum.node_id
        known = (await self._loader.load(self._quorum.high_watermark or 0)).controllers.get(node_id)
        if known is None or known.features == EVERY_FEATURE:
            return
        log.info("Controller %d is not a voter: updating its registration before it shuts down.", node_id)
        with trio.move_on_after(LAST_REGISTRATION_TIMEOUT_S):
            request = _request(replace(known, features=EVERY_FEATURE))
            while not (self._quorum.follows and await self._send(request)):  # noqa: ASYNC110  each try is a request
                await trio.sleep(LAST_REGISTRATION_BACKOFF_S)
            return
        log.warning(
            "Controller %d was removed from the voters, but no leader accepted its last registration within %g s. Its"
            " old registration blocks upgrades of metadata.version: start this controller again, without --join, and"
            " keep it running until `pykraft outgrow` no longer waits for it.",
            node_id,
            LAST_REGISTRATION_TIMEOUT_S,
        )

    async def _catch_up(self, image: MetadataImage, publish: Callable[[], None]) -> MetadataImage:
        high_watermark = self._quorum.high_watermark
        image = await self._loader.catch_up(image, publish, high_watermark or 0)
        if high_watermark is not None and image.features:
            self._on_caught_up()  # The writer publishes the image before any other task runs.
        return image

    async def _announce(self) -> None:
        """Keep this controller's registration and its entry in the voter set up to date."""
        while True:
            missing = await self._writer.read(self._missing_registration)
            request = self._quorum.announcement() if missing is None else _request(missing)
            if request is None or not self._quorum.follows or self._writer.is_active:
                await self._quorum.wait_progress()
                continue
            await self._send(request)
            await trio.sleep(ANNOUNCEMENT_INTERVAL_S)

    async def _send(self, request: Message) -> bool:
        """Send a request to the leader and return whether it succeeded."""
        try:
            error_code = await self._quorum.announce(request)
        except VoterUnreachableError as error:
            log.debug("%s", error)
            return False
        if error_code:
            name = type(request).__name__.removesuffix("RequestData")
            log.info("The leader rejected this controller's %s with %s.", name, error_name(error_code))
        return not error_code


def _request(
    registration: ControllerRegistration,
) -> controller_registration_request.ControllerRegistrationRequestData:
    m = controller_registration_request
    return m.ControllerRegistrationRequestData(
        controller_id=registration.id,
        incarnation_id=registration.incarnation_id,
        zk_migration_ready=registration.zk_migration_ready,
        listeners=[
            m.Listener(each.name, each.host, each.port, each.security_protocol) for each in registration.listeners
        ],
        features=[m.Feature(each.name, each.min_version, each.max_version) for each in registration.features],
    )
