"""Applies Kafka's defaults, instead of those of `pykraft controller`, when Kafka's start script runs the controller."""

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.server.settings import DEFAULT_DATA, NodeSettings

KAFKA_DIRECTORY: Final = Path(str(BROKER_CONFIGS["log.dir"].default))

log = logging.getLogger(__name__)


def as_kafka_server(
    config: ControllerConfig, settings: NodeSettings, *, has_directory_option: bool
) -> tuple[ControllerConfig, NodeSettings]:
    """Return the configuration and the settings with Kafka's defaults. Raises ConfigError, LogStateError.

    As in Kafka, the data directory must already have been formatted with kafka-storage.sh.
    """
    if "max.connections" not in config.properties:
        config = config.with_changes({"max.connections": str(BROKER_CONFIGS["max.connections"].default)})
    directory = settings.data_directory
    is_chosen = has_directory_option or config.properties.metadata_log_directory is not None
    if directory == Path(DEFAULT_DATA) and not is_chosen:
        directory = _default_directory(config.node_id)
    if read_meta_properties(directory) is None:
        raise ConfigError(f"No readable meta.properties files found in {directory}: run kafka-storage.sh format first")
    return config, replace(settings, data_directory=directory, logs_start_without_leader=True)


def _default_directory(node_id: int) -> Path:
    """Return Kafka's default log directory, unless pykraft's default directory already holds this node's data."""
    earlier, meta = Path(DEFAULT_DATA), None
    with suppress(PermissionError):  # Kafka's user need not be allowed to read the working directory.
        meta = read_meta_properties(earlier)
    if meta is None or meta.node_id != node_id:
        return KAFKA_DIRECTORY
    log.warning(
        "Using %s, which has this node's data, instead of Kafka's default %s. Set log.dirs to choose one of them.",
        earlier.absolute(),
        KAFKA_DIRECTORY,
    )
    return earlier
