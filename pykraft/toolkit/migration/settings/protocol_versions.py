"""Reads a broker's inter.broker.protocol.version. Pure."""

import re
from collections.abc import Iterable
from typing import Final

from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_version import MetadataVersion, UnknownMetadataVersionError, metadata_version_from_text
from pykraft.toolkit.migration.settings.setting_readers import IBP

_RELEASE: Final = re.compile(r"(\d+)\.(\d+)")


def parse_version(text: str) -> MetadataVersion | None:
    """Parse an inter.broker.protocol.version, or return None if the text is no known version.

    Every version before 3.0-IV1, which is the lowest metadata.version, gives that version.
    """
    try:
        return metadata_version_from_text(".".join(text.split(".")[:2]))  # Kafka ignores what follows a second dot.
    except UnknownMetadataVersionError:
        return MetadataVersion.IBP_3_0_IV1 if is_before_kraft(text) else None


def is_before_kraft(text: str) -> bool:
    """Return whether an inter.broker.protocol.version is older than every metadata.version."""
    match = _RELEASE.match(text)
    return match is not None and (int(match[1]) < 3 or text == "3.0-IV0")


def other_version(brokers: Iterable[KafkaConfig], version: MetadataVersion) -> str | None:
    """Return a broker's inter.broker.protocol.version that differs from the controllers' `version`, if any."""
    texts = (config.known.get(IBP) for config in brokers)
    return next((text for text in texts if text and parse_version(text) is not version), None)
