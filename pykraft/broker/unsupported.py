"""The requests that a broker lists in ApiVersions and does not serve; no IO.

Tools recognise a release by its exact list, so a broker lists what Kafka's does. It rejects the rest with
UNSUPPORTED_VERSION, as Kafka does without down-conversion, ZooKeeper, share groups or Streams groups.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData

_OLD_FORMATS: Final = "the record formats from before Kafka 0.11"
_SERVED_SINCE: Final = {
    ApiKey.PRODUCE: (3, _OLD_FORMATS),
    ApiKey.FETCH: (4, _OLD_FORMATS),
    ApiKey.OFFSET_COMMIT: (1, "offsets in ZooKeeper"),
    ApiKey.OFFSET_FETCH: (1, "offsets in ZooKeeper"),
}
"""The first version that is served, and the feature that earlier versions need."""

REJECTED_APIS: Final = {
    **{key: "share groups" for key in ApiKey if "SHARE" in key.name.split("_")},
    **{key: "Streams groups" for key in ApiKey if "STREAMS" in key.name.split("_")},
}
"""The APIs of which no version is served, each with its feature."""

NEW_HEARTBEATS: Final = (ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT)
HEARTBEAT_VERSIONS: Final = range(2)
"""The versions of NEW_HEARTBEATS that are advertised to librdkafka in releases that lack version 1.

It then fails on the rejection, instead of retrying silently.
"""


def missing_feature(key: ApiKey, version: int) -> str | None:
    """Return the feature that a request needs and the brokers lack, if any."""
    first_served, feature = _SERVED_SINCE.get(key, (0, None))
    return feature if version < first_served else REJECTED_APIS.get(key)


def served_versions(key: ApiKey, listed: Iterable[int]) -> list[int]:
    """Filter the advertised versions of an API down to those that the in-memory brokers implement."""
    return [version for version in listed if missing_feature(key, version) is None]


def is_librdkafka(request: ApiVersionsRequestData) -> bool:
    """Return whether a client names itself as librdkafka, or as one of its bindings."""
    name, version = request.client_software_name, request.client_software_version
    return name.startswith("confluent-kafka") or "rdkafka" in name or "rdkafka" in version


def gets_random_controller(request: ApiVersionsRequestData) -> bool:
    """Return whether Metadata may name another broker as the controller to this client.

    librdkafka and aiokafka can keep waiting for a controller that has stopped. aiokafka sends no software name, and
    its user may choose any client id, so every client without a name is treated like it.
    """
    return bool(request.client_software_name) and not is_librdkafka(request)
