"""Kafka's names for the metadata log: its topic, its only partition, and the directory of that partition."""

from typing import Final

METADATA_TOPIC: Final = "__cluster_metadata"
METADATA_PARTITION: Final = 0
METADATA_DIRECTORY: Final = f"{METADATA_TOPIC}-{METADATA_PARTITION}"
