"""Lists the image's topics or brokers for a route, and waits for them, without keeping the controller busy.

The route works on copies: at first of the entities that the request can select, and during a wait of those that each
commit has changed. So a wait sees even a state that lasts for one commit. Only the copies of a commit are made in the
controller's thread.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterable
from itertools import islice
from typing import Any, Final, NamedTuple

from pykraft.common import real_time
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType, TopicImage
from pykraft.protocol.uuids import uuid_from_text
from pykraft.testing.controllers.handle import Handle, group_of, read_in_thread
from pykraft.testing.http.lists import INSTEAD_SHOWN_MAX, Waiting, encoded, selector
from pykraft.testing.http.responses import Json
from pykraft.testing.http.routes import Given
from pykraft.toolkit.log.records.image_json import broker_to_json, topic_to_json
from pykraft.toolkit.log.records.secrets import json_without_secrets


class Entities(NamedTuple):
    """How to find, copy and convert one kind of entity. A key is a topic's name or a broker's id.

    `named` returns the keys that a request's filters leave, or None if it has no filter that names an entity.
    """

    keys: Callable[[MetadataImage], dict[Any, Any]]
    named: Callable[[MetadataImage, Waiting, Given], Collection[Any] | None]
    changed: Callable[[MetadataDelta], Iterable[Any]]
    copy: Callable[[MetadataImage, Any], Any]
    to_json: Callable[[Any], Json]


def _named_topics(image: MetadataImage, arguments: Waiting, given: Given) -> list[str] | None:
    if "name" in given:
        return [given["name"]]
    if "id" not in given:
        return None
    try:
        return [image.topics_by_id[uuid_from_text(given["id"])].name]
    except KeyError, ValueError:
        return []


def _changed_topics(delta: MetadataDelta) -> set[str]:
    configured = {each.name for each in delta.configs if each.type == ResourceType.TOPIC}
    return configured | {each.name for each in delta.topics.values()}


def _copied_topic(image: MetadataImage, name: str) -> tuple[TopicImage, dict[str, str]]:
    topic = image.topics_by_name[name]
    return TopicImage(name, topic.id, dict(topic.partitions)), dict(image.topic_configs(name))


def _topic_json(copied: tuple[TopicImage, dict[str, str]]) -> Json:
    topic, configs = copied
    shown = json_without_secrets(("configs", f"TOPIC/{topic.name}"), dict(sorted(configs.items())))
    return {"name": topic.name, **topic_to_json(topic), "configs": shown}


TOPICS: Final = Entities(lambda image: image.topics_by_name, _named_topics, _changed_topics, _copied_topic, _topic_json)
BROKERS: Final = Entities(
    lambda image: image.brokers,
    lambda image, arguments, given: [getattr(arguments, "id", None)] if "id" in given else None,
    lambda delta: delta.brokers,
    lambda image, key: image.brokers[key],
    lambda broker: {"id": broker.id, **broker_to_json(broker)},
)


class _Copies:
    """Some entities as of an offset, with None for one that does not exist. `detached` does not copy them again."""

    def __init__(self, kind: Entities, image: MetadataImage, keys: Iterable[Any]) -> None:
        present = kind.keys(image)
        self.offset = image.offset
        self.by_key = {key: kind.copy(image, key) if key in present else None for key in keys}


def list_entities(handle: Handle, kind: Entities, arguments: Waiting, given: Given) -> list[Any]:
    """Return the entities that match a request's filters, as encoded JSON. Raises HttpError, PykraftError."""
    group, select = group_of(handle), selector(arguments, given)
    is_filtered = bool(given.keys() - Waiting.__struct_fields__)
    commits, found, offset = deque[_Copies](), dict[Any, Any](), -2

    def copy_candidates(image: MetadataImage) -> _Copies:
        named = kind.named(image, arguments, given)
        return _Copies(kind, image, kind.keys(image) if named is None else named)

    def copy_changed(image: MetadataImage, delta: MetadataDelta) -> None:
        named = kind.named(image, arguments, given)
        if changed := [key for key in kind.changed(delta) if named is None or key in named]:
            commits.append(_Copies(kind, image, changed))
            group.state.history.changes.notify()

    def has_enough() -> bool:
        nonlocal offset
        while commits:
            if (commit := commits.popleft()).offset <= offset:
                continue
            offset = commit.offset
            for key, each in commit.by_key.items():
                if each is not None and (not is_filtered or select([kind.to_json(each)])):
                    found[key] = each
                else:
                    found.pop(key, None)
            if len(found) >= arguments.needed:
                return True
        return False

    def instead() -> list[Json]:
        last = handle.read(lambda image: _Copies(kind, image, islice(reversed(kind.keys(image)), INSTEAD_SHOWN_MAX)))
        return [kind.to_json(each) for _, each in sorted(last.by_key.items())]

    with group.state.timeline.watching(copy_changed):
        deadline_s = real_time.monotonic() + (arguments.wait_s or 0)
        group.wait_for(group.available, arguments.wait_s or 0)
        commits.appendleft(read_in_thread(handle, copy_candidates))
        group.wait_for(has_enough, deadline_s - real_time.monotonic())
    return [encoded(kind.to_json(found[key])) for key in arguments.require(sorted(found), instead)]
