"""A test harness that runs the metadata `Writer` on an on-disk log, and helpers that write config records."""

from collections.abc import Callable, Sequence
from pathlib import Path
from random import Random
from typing import Any

import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.server.image_loader import replay
from pykraft.server.writer import Writer

TOPIC = 2


class Harness:
    """A writer on a real log, whose appends can be delayed or made to fail."""

    kraft_version = 0
    voter_ids = (1,)

    def __init__(self, directory: Path, **config: Any) -> None:
        self.log = MetadataLog.open(directory)
        self.appends: list[list[bytes]] = []
        self.gate = trio.Event()
        self.gate.set()
        self.failure: Exception | None = None
        self.published: list[tuple[int, MetadataDelta]] = []
        self.writer = Writer(
            config=ControllerConfig(**config),
            cluster_id="c",
            rng=Random(1),
            log=self,
            reload=self._reload,
            now_ms=lambda: 1_700_000_000_000,
        )
        self.writer.subscribe(self._publish)

    async def start(self, nursery: trio.Nursery) -> Writer:
        await self.writer.lead(with_image(MetadataImage()), 1)
        await nursery.start(self.writer.run)
        return self.writer

    async def append(self, batches: Sequence[bytes]) -> None:
        await self.gate.wait()
        if self.failure is not None:
            raise self.failure
        self.appends.append(list(batches))
        self.log.append(batches)

    async def _reload(self, end_offset, delta_from):
        return replay(self.log, delta_from, end_offset=end_offset)

    def _publish(self, image: MetadataImage, delta: MetadataDelta) -> None:
        self.published.append((image.offset, delta))


def with_image(image):
    """Return a `catch_up` callback for `Writer.lead` that returns `image`."""

    async def catch_up(*_):
        return image

    return catch_up


def config(name: str, value: str | None = "1", topic: str = "t") -> ApiMessageAndVersion:
    return ApiMessageAndVersion(ConfigRecord(resource_type=TOPIC, resource_name=topic, name=name, value=value), 0)


def writes(*records: ApiMessageAndVersion, atomic: bool = True) -> Callable[[OperationContext], ControllerResult[int]]:
    """An operation that writes `records` and returns the offset of the first."""
    return lambda ctx: ControllerResult(ctx.next_offset, list(records), atomic)


def configs(image: MetadataImage, topic: str = "t") -> dict[str, str]:
    return dict(image.configs.get(ConfigResource(TOPIC, topic), {}))
