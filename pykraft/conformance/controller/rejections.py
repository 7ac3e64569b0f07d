"""Sends requests that a controller must reject, and checks them for side effects with `changing_nothing`."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Any

from pykraft.conformance.case import SkippedError, expect_equal, expect_rejection
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.message import Message
from pykraft.protocol.uuids import random_uuid, uuid_to_text


def _own_metadata(controller: Controller, image: MetadataImage) -> dict[str, object]:
    """Return the state of the suite's own brokers, partitions, configs and producer ids, by label.

    Other clients may be changing the rest of the metadata. ACLs, quotas and credentials are not included.
    """
    found: dict[str, object] = {f"broker {key}": image.brokers.get(key) for key in controller.broker_ids}
    for name, topic in image.topics_by_name.items():
        if name.startswith(controller.prefix):
            found |= {f"partition {name}-{index}": state for index, state in topic.partitions.items()}
    for resource, configs in image.configs.items():
        if resource.name.startswith(controller.prefix) or f"broker {resource.name}" in found:
            found |= {f"{key} of {resource.name}": value for key, value in configs.items()}
    if image.producer_ids.broker_id in controller.broker_ids:
        found["next producer id"] = image.producer_ids.next_producer_id
    return {subject: value for subject, value in found.items() if value is not None}


@asynccontextmanager
async def changing_nothing(controller: Controller) -> AsyncIterator[None]:
    """Raise FailedError if the block changes the suite's own brokers, partitions, configs or producer ids.

    ACLs, quotas and credentials are not compared. The check runs only with the richer set-up (`controller.is_varied`),
    and only if the metadata log can be read.
    """
    image = await controller.image_if_served() if controller.is_varied else None
    before = None if image is None else _own_metadata(controller, image)
    yield
    if before is not None and (image := await controller.image_if_served()) is not None:
        expect_equal("unchanged", before, _own_metadata(controller, image))


async def responses_to(controller: Controller, requests: Mapping[str, Message]) -> dict[str, Any]:
    """Send requests that must change nothing, and return the responses by label and version. Raises FailedError."""
    responses = {}
    async with changing_nothing(controller):
        for label, request in requests.items():
            for version in controller.tried_versions(request.API_KEY):
                part = f"{label}, v{version}" if controller.is_varied else label
                responses[part] = await controller.send(request, version)
    return responses


async def error_codes(controller: Controller, requests: Mapping[str, Message]) -> dict[str, int]:
    """Send requests that must change nothing, and return their top-level error codes by label and version."""
    return {label: response.error_code for label, response in (await responses_to(controller, requests)).items()}


async def rejects(controller: Controller, request: Message, error_code: int, **wanted: object) -> None:
    """Check that a request is rejected in each tested version.

    If the rejection does not match `error_code` or the `wanted` fields, the case only gets a warning.
    """
    for response in (await responses_to(controller, {"": request})).values():
        expect_rejection(response, error_code, **wanted)


async def other_cluster_ids(controller: Controller) -> list[str]:
    """Return wrong cluster ids: a random one, an empty one and, if the real id is known, near misses of it."""
    ids = [uuid_to_text(random_uuid(controller.random)), ""]
    with suppress(SkippedError):
        own = await controller.cluster_id()
        similar = own.swapcase(), own[:-1], f"{own}A", f"{own[:-1]}A", f"{own[:-1]}Q"
        ids += [cluster_id for cluster_id in similar if cluster_id != own]
    return ids
