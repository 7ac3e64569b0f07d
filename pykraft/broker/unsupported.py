"""The APIs and versions that a broker advertises in ApiVersions but does not implement; no IO.

Tools recognise a release by its exact list of APIs, so the broker advertises the same list as Kafka. Unimplemented
requests get UNSUPPORTED_VERSION, as they do from a Kafka without down-conversion, ZooKeeper, share groups or Streams
groups.
"""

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
"""Maps an API to its first implemented version, and to the missing feature that earlier versions need."""

REJECTED_APIS: Final = {
    **{key: "share groups" for key in ApiKey if "SHARE" in key.name.split("_")},
    **{key: "Streams groups" for key in ApiKey if "STREAMS" in key.name.split("_")},
}
"""Maps each API that is rejected in all versions to the name of the missing feature."""

NEW_HEARTBEATS: Final = (ApiKey.CONSUMER_GROUP_HEARTBEAT, ApiKey.SHARE_GROUP_HEARTBEAT)
HEARTBEAT_VERSIONS: Final = range(2)
"""The ConsumerGroupHeartbeat and ShareGroupHeartbeat versions advertised to librdkafka if the release lacks v1.

librdkafka then sends the request and fails when it is rejected, instead of retrying silently.
"""


def missing_feature(key: ApiKey, version: int) -> str | None:
    """Return the name of the unimplemented Kafka feature that this API version needs, or None if there is none."""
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
    """Return whether Metadata responses to this client may report a random broker as the controller.

    This is False for librdkafka and aiokafka, which can keep waiting for a controller that has stopped. aiokafka sends
    no software name and may have any client id, so it is False for every client without a software name.
    """
    return bool(request.client_software_name) and not is_librdkafka(request)
