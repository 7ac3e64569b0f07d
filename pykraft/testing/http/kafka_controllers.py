"""The routes that list nodes and metadata under Apache Kafka's controllers, which are asked over the network."""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Final, cast

from pykraft.common.polling import poll
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.testing.controllers.quorum_handle import Quorum
from pykraft.testing.http import responses
from pykraft.testing.http.controllers import controller_state
from pykraft.testing.http.entities import BROKERS, TOPICS, Entities
from pykraft.testing.http.lists import Waiting, filters, selector
from pykraft.testing.http.responses import Json
from pykraft.testing.http.routes import Arguments, Given, Routes, about
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.records.secrets import json_without_secrets

OF_KAFKA: Final = Routes("Apache Kafka's controllers")
POLL_INTERVAL_S: Final = 0.2


@OF_KAFKA.add("GET /controllers", example={"running": True}, arguments=filters(responses.Controller))
def list_controllers(handle: Quorum, arguments: Waiting, given: Given) -> list[responses.Controller]:
    """List the controllers."""
    return _polled(lambda: [*map(controller_state, handle.controllers.values())], arguments, given)


@OF_KAFKA.add("GET /brokers", example={"id": 2, "fenced": False, "wait_s": 10}, arguments=filters(responses.Broker))
def list_brokers(handle: Quorum, arguments: Waiting, given: Given) -> list[responses.Broker]:
    """List the registered brokers."""
    return _polled(partial(handle.read, partial(_as_json, BROKERS)), arguments, given)


@OF_KAFKA.add("GET /topics", example={"name": "orders"}, arguments=filters(responses.Topic))
def list_topics(handle: Quorum, arguments: Waiting, given: Given) -> list[responses.Topic]:
    """List the topics with their partitions and configs."""
    return _polled(partial(handle.read, partial(_as_json, TOPICS)), arguments, given)


@OF_KAFKA.add("GET /image")
def read_image(handle: Quorum, arguments: Arguments) -> Annotated[Json, about("the metadata", {"offset": 9})]:
    """Return all committed metadata as `pykraft log image` prints it, with secrets hidden."""
    return cast("Json", json_without_secrets((), handle.read(image_to_json)))


def _as_json(kind: Entities, image: MetadataImage) -> list[Json]:
    return [kind.to_json(kind.copy(image, key)) for key in sorted(kind.keys(image))]


def _polled(items: Callable[[], list[Any]], arguments: Waiting, given: Given) -> list[Any]:
    select: Callable[[list[Any]], list[Any]] = selector(arguments, given)
    found = poll(
        lambda: select(items()),
        arguments.wait_s or 0,
        until=lambda found: len(found) >= arguments.needed,
        interval_s=POLL_INTERVAL_S,
    )
    return list(arguments.require(found, items))
