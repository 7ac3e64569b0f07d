"""Copies the mutable parts of a value that was taken from a live metadata image."""

import copy
import dataclasses
from collections.abc import ItemsView, Iterator, KeysView, ValuesView
from types import MappingProxyType, SimpleNamespace
from typing import Any, Final

import msgspec

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType, TopicImage

_SCALARS: Final = frozenset({int, float, bool, str, bytes, type(None)})


def detached[T](value: T) -> T:
    """Return a value that equals `value` and stays as it is when the image changes.

    Images, topics, containers, their views, dataclasses and structs are copied, and iterators are run to their end.
    Immutable parts are shared. Objects of other classes are returned as they are.
    """
    copied: T = _copied(value, {})
    return copied


def copied_image(image: MetadataImage, earlier: MetadataImage | None = None) -> MetadataImage:
    """Copy an image that has no open transaction.

    With `earlier`, the copy shares unchanged topics with that image, so records must not be applied to the copy.
    """
    copied = MetadataImage()
    for name, value in vars(image).items():
        if not name.startswith("_"):
            setattr(copied, name, copy.copy(value))
    copied.configs = {key: dict(values) for key, values in image.configs.items()}
    copied.client_quotas = {key: dict(values) for key, values in image.client_quotas.items()}
    known = {} if earlier is None else earlier.topics_by_id
    for key, topic in image.topics_by_id.items():
        same = known.get(key)
        if same is None or same.partitions != topic.partitions:
            same = TopicImage(topic.name, topic.id, dict(topic.partitions))
        copied.topics_by_id[key] = copied.topics_by_name[topic.name] = same
    return copied


def without_topics(image: MetadataImage) -> MetadataImage:
    """Copy the metadata that ZooKeeper stores, except for topics and their configs, into a new image.

    This is much faster than `detached`.
    """
    copied = MetadataImage()
    copied.configs = {key: dict(each) for key, each in image.configs.items() if key.type != ResourceType.TOPIC}
    copied.client_quotas = {entity: dict(quotas) for entity, quotas in image.client_quotas.items()}
    copied.acls, copied.scram = dict(image.acls), dict(image.scram)
    copied.delegation_tokens, copied.producer_ids = dict(image.delegation_tokens), image.producer_ids
    return copied


def _copied(value: Any, done: dict[int, tuple[object, object]]) -> Any:
    """Copy the mutable parts of a value recursively.

    `done` maps an object's id to (original, copy), so that an object that occurs twice is copied once.
    """
    if type(value) in _SCALARS or (isinstance(value, msgspec.Struct) and value.__struct_config__.frozen):
        return value
    if id(value) in done:
        return done[id(value)][1]
    match value:
        case TopicImage():
            result: Any = TopicImage(value.name, value.id, dict(value.partitions))
        case MetadataImage() if type(value) is MetadataImage and not value.in_transaction:
            result = copied_image(value)
        case set():
            result = value.copy()
        case KeysView():
            result = dict.fromkeys(value).keys()
        case ValuesView():
            result = _copied(dict(enumerate(value)), done).values()
        case ItemsView():
            result = _copied(dict(value), done).items()
        case MappingProxyType():
            result = MappingProxyType(_copied(dict(value), done))
        case frozendict():
            result = frozendict(_copied(dict(value), done))
        case Iterator():
            result = iter([_copied(each, done) for each in value])
        case tuple():
            parts = [_copied(each, done) for each in value]
            result = getattr(value, "_make", tuple)(parts)
        case list() | dict() | MetadataImage() | SimpleNamespace() | msgspec.Struct():
            return _copy_container(value, done)
        case _:
            return _copy_container(value, done) if dataclasses.is_dataclass(type(value)) else value
    done[id(value)] = value, result
    return result


def _copy_container(value: Any, done: dict[int, tuple[object, object]]) -> Any:
    """Copy a list, dict or object recursively, registering the copy in `done` first so that cycles terminate."""
    result = copy.copy(value)
    done[id(value)] = value, result
    if isinstance(value, list | dict):
        for key, each in enumerate(value) if isinstance(value, list) else value.items():
            result[key] = _copied(each, done)
    elif isinstance(value, msgspec.Struct):
        for name in value.__struct_fields__:
            setattr(result, name, _copied(getattr(value, name), done))
    else:
        is_dataclass = dataclasses.is_dataclass(value)
        for name in [each.name for each in dataclasses.fields(value)] if is_dataclass else vars(value):
            object.__setattr__(result, name, _copied(getattr(value, name), done))
    return result
