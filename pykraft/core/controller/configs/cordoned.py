"""`cordoned.log.dirs`, the config with which a broker's log directories get no new replicas (KIP-1066).

Source: metadata/.../controller/ConfigurationControlManager.java (Kafka 4.3).
"""

from collections.abc import Mapping
from typing import Final

from pykraft.common.java.text import trim
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.errors import ErrorCode

CORDONED_LOG_DIRS: Final = "cordoned.log.dirs"


def check_cordoned_log_dirs(
    image: MetadataImage, resource: ConfigResource, changes: Mapping[str, str | None], *, forwarded: bool
) -> None:
    """Validate a change of cordoned.log.dirs. A value of None deletes it. Raises ApiError INVALID_CONFIG.

    Only a broker knows its directories, so a request that was not `forwarded` by one may only remove entries.
    """
    if resource.type != ResourceType.BROKER or CORDONED_LOG_DIRS not in changes:
        return
    if not image.metadata_version.is_cordoned_log_dirs_supported:
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"The {CORDONED_LOG_DIRS} configuration value cannot be set because it requires metadata.version"
            " >= 4.3-IV0",
        )
    current = image.configs.get(resource, {}).get(CORDONED_LOG_DIRS)
    if not forwarded and not _directories(changes[CORDONED_LOG_DIRS]) <= _directories(current):
        raise ApiError(
            ErrorCode.INVALID_CONFIG,
            f"When updating {CORDONED_LOG_DIRS} via controllers,  the new value must be a subset of the current"
            " configuration value. Send the request to the broker to cordon more directories.",
        )


def _directories(text: str | None) -> set[str]:
    return {trim(part) for part in text.split(",")} if text and trim(text) else set()
