"""A controller that does not lead keeps its image as the leader commits it, and tells the leader of itself.

Source: metadata/.../image/loader/MetadataLoader.java, core/.../ControllerRegistrationManager.scala.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from typing import Final, Protocol

import trio

from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ControllerRegistration
from pykraft.log.metadata_log import MetadataLog
from pykraft.protocol.errors import error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import controller_registration_request
from pykraft.server.quorum.leadership import FollowsImage
from pykraft.server.quorum.voter_changes import VoterRequest
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.server.storage import apply_batch
from pykraft.server.writer import Writer

log = logging.getLogger(__name__)

ANNOUNCEMENT_INTERVAL_S: Final = 1.0
"""Between two things that the leader is told."""


class Load(Protocol):
    """Replays the log into a new image."""

    def __call__(self, *, end_offset: int) -> MetadataImage: ...


class Quorum(Protocol):
    """What a standby needs of the quorum; as `QuorumDriver`."""

    @property
    def follows(self) -> bool: ...

    @property
    def high_watermark(self) -> int | None: ...

    async def wait_progress(self) -> None: ...

    def announcement(self) -> VoterRequest | None: ...

    async def announce(self, request: Message, /) -> int: ...


class Standby:
    """Follows what is committed, as long as another node leads.

    `load` replays the log; `followers` are loaded with each new image, and get its changes from the writer.
    `missing_registration` gives that of this node unless the image has it.
    """

    def __init__(
        self,
        *,
        opened: MetadataLog,
        quorum: Quorum,
        writer: Writer,
        load: Load,
        followers: Sequence[FollowsImage],
        missing_registration: Callable[[MetadataImage], ControllerRegistration | None],
    ) -> None:
        self._log = opened
        self._quorum = quorum
        self._writer = writer
        self._load = load
        self._followers = followers
        self._missing_registration = missing_registration
        self._followed: MetadataImage | None = None
        """The image as it was left here; the writer has another one after it has led."""

    async def run(self) -> None:
        """Follow until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._announce)
            while True:
                await self._writer.follow(self._update)
                await self._quorum.wait_progress()

    def _update(self, image: MetadataImage) -> MetadataImage:
        committed = self._quorum.high_watermark or 0
        if image is not self._followed or image.offset + 1 < self._log.start_offset:
            # What this node wrote as the leader may not have been committed.
            image = self._load(end_offset=committed)
            for follower in self._followers:
                follower.load(image)
        elif image.offset + 1 < committed:
            for batch in self._log.iter_batches(image.offset + 1):
                if batch.header.next_offset > committed:
                    break
                apply_batch(image, batch)
        self._followed = image
        return image

    async def _announce(self) -> None:
        """Have the leader record what the log does not say of this controller yet."""
        while True:
            missing = await self._writer.read(self._missing_registration)
            request = self._quorum.announcement() if missing is None else _request(missing)
            if request is None or not self._quorum.follows or self._writer.is_active:
                await self._quorum.wait_progress()
                continue
            try:
                error_code = await self._quorum.announce(request)
                if error_code:
                    log.info(
                        "The leader refuses %s of this controller: %s",
                        type(request).__name__.removesuffix("RequestData"),
                        error_name(error_code),
                    )
            except VoterUnreachableError as error:
                log.debug("%s", error)
            await trio.sleep(ANNOUNCEMENT_INTERVAL_S)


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
