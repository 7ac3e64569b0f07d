"""The API registry: keys, versions, header versions and classes of requests, responses and records.

A message's module is imported when its class is first asked for.
"""

import functools
import importlib
from collections.abc import Mapping
from typing import Final, NamedTuple

from pykraft.protocol.api_tables import APIS, MODULES, RECORDS, ApiKey
from pykraft.protocol.codec.cache import Decoder, Encoder
from pykraft.protocol.errors import UnsupportedVersionError
from pykraft.protocol.message import Message
from pykraft.protocol.release_tables import APIS as RELEASE_APIS
from pykraft.protocol.release_tables import RECORDS as RELEASE_RECORDS

__all__ = [
    "BASE_RELEASE",
    "ApiKey",
    "ApiSpec",
    "Decoder",
    "Encoder",
    "api_name",
    "message_class",
    "record_class",
    "record_versions",
    "release_apis",
    "releases",
    "request_class",
    "request_header_version",
    "response_class",
    "response_header_version",
    "spec",
]


BASE_RELEASE: Final = "3.9.1"


class ApiSpec(NamedTuple):
    """An API's version range and listener types (`zkBroker`, `broker`, `controller`) in one Kafka release.

    `flexible_from` is the first flexible version, or None. With `latest_version_unstable`, the highest version is
    offered only if `unstable.api.versions.enable` is set.
    """

    key: ApiKey
    name: str
    min_version: int
    max_version: int
    flexible_from: int | None
    listeners: frozenset[str]
    latest_version_unstable: bool


def releases() -> tuple[str, ...]:
    """The releases whose APIs are known, oldest first."""
    return tuple(RELEASE_APIS)


@functools.cache
def release_apis(release: str) -> Mapping[ApiKey, ApiSpec]:
    """Every API of a release, by key; UnsupportedVersionError for a release that is not known."""
    found = {}
    for key, (lowest, highest, listeners, unstable) in _as_of(release, RELEASE_APIS):
        name, flexible = APIS[key]
        found[ApiKey(key)] = ApiSpec(
            ApiKey(key), name, lowest, highest, None if flexible < 0 else flexible, frozenset(listeners), unstable
        )
    return frozendict(found)


@functools.cache
def record_versions(release: str) -> Mapping[str, tuple[int, int]]:
    """The lowest and highest version of each metadata record of a release, by class name; UnsupportedVersionError for
    a release that is not known."""
    return frozendict(_as_of(release, RELEASE_RECORDS))


def _as_of[K: (int, str), V](release: str, changes: Mapping[str, Mapping[K, V | None]]) -> list[tuple[K, V]]:
    """Apply the `changes` of each release up to `release`, and return the resulting entries sorted by key."""
    if release not in changes:
        raise UnsupportedVersionError(f"release {release!r} is not known: {', '.join(changes)} are")
    found: dict[K, V | None] = {}
    for name, changed in changes.items():
        found.update(changed)
        if name == release:
            break
    return [(key, value) for key in sorted(found) if (value := found[key]) is not None]


@functools.cache
def spec(key: int, release: str = BASE_RELEASE) -> ApiSpec:
    """Return an API's versions and listeners in a release. Raises UnsupportedVersionError for an unknown key."""
    found = release_apis(release).get(ApiKey(key)) if key in APIS else None
    if found is None:
        raise UnsupportedVersionError(f"release {release} has no API key {key}")
    return found


def _known(key: int) -> tuple[str, int]:
    found = APIS.get(key)
    if found is None:
        raise UnsupportedVersionError(f"there is no API key {key}")
    return found


@functools.cache
def message_class(name: str) -> type[Message]:
    """The generated class of that name (`FetchRequestData`, `PartitionRecord`, `LeaderChangeMessage`);
    UnsupportedVersionError when there is none."""
    module = MODULES.get(name)
    if module is None:
        raise UnsupportedVersionError(f"there is no message or record {name!r}")
    found: type[Message] = getattr(importlib.import_module(f"pykraft.protocol.{module}"), name)
    return found


@functools.cache
def api_name(key: int) -> str:
    """Kafka's name of an API (`FetchSnapshot`). Raises UnsupportedVersionError for an unknown key."""
    return _known(key)[0]


@functools.cache
def request_class(key: int) -> type[Message]:
    """The class of an API's request."""
    return message_class(_known(key)[0] + "RequestData")


@functools.cache
def response_class(key: int) -> type[Message]:
    """The class of an API's response."""
    return message_class(_known(key)[0] + "ResponseData")


def record_class(key: int) -> type[Message]:
    """The class of a metadata record. Raises UnsupportedVersionError for an unknown key."""
    name = RECORDS.get(key)
    if name is None:
        raise UnsupportedVersionError(f"there is no metadata record with key {key}")
    return message_class(name)


@functools.lru_cache
def request_header_version(key: int, version: int) -> int:
    """Return 2 for flexible versions, 0 for ControlledShutdown v0, and otherwise 1 (`ApiMessageType.java`)."""
    if key == ApiKey.CONTROLLED_SHUTDOWN and version == 0:
        return 0
    flexible_from = _known(key)[1]
    return 2 if 0 <= flexible_from <= version else 1


@functools.lru_cache
def response_header_version(key: int, version: int) -> int:
    """Return 1 for flexible versions, else 0. ApiVersions always has 0, so that any client can parse it (KIP-511)."""
    flexible_from = _known(key)[1]
    return 1 if 0 <= flexible_from <= version and key != ApiKey.API_VERSIONS else 0
