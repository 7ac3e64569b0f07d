"""Combines the file, the variables and the options of `pykraft controller`; the later ones take precedence."""

import argparse
import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.cli.container.environment import container_root, read_environment, warn_of_unread
from pykraft.cli.container.variables import ImageSettings
from pykraft.cli.container.volumes import data_directory
from pykraft.cli.shared.common import UsageError, host_port
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, VOTERS
from pykraft.config.properties import Properties
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.controller.releases import Release
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.server.settings import (
    DEFAULT_LISTEN,
    Formation,
    NodeSettings,
    check_distinct_ports,
    check_earlier_directory,
    parse_initial_controllers,
    settings_from_config,
)

log = logging.getLogger(__name__)

CONTAINER_LISTEN: Final = HostPort("0.0.0.0", DEFAULT_LISTEN.port)
CONTAINER_METRICS: Final = HostPort("0.0.0.0", 9404)
"""The default metrics address in a container. Binding may fail, since containers on the host's network share it."""
CONTROL: Final = "PYKRAFT_CONTROL"
CONTROL_TOKEN: Final = "PYKRAFT_CONTROL_TOKEN"


def with_control_variables(options: argparse.Namespace, environment: Mapping[str, str]) -> argparse.Namespace:
    """Return a copy of the options with the HTTP control interface's address and token from the environment.

    The environment is read only with --env, and --control overrides $PYKRAFT_CONTROL. Raises UsageError.
    """
    address, token = (environment.get(name, "").strip() if options.env else "" for name in (CONTROL, CONTROL_TOKEN))
    try:
        control = options.control or (host_port(address) if address else None)
    except argparse.ArgumentTypeError as error:
        raise UsageError(f"{CONTROL}: {error}") from None
    if token and control is None:
        raise UsageError(f"{CONTROL_TOKEN} is for the control interface: also set {CONTROL}=0.0.0.0:8080")
    if not token.isprintable():
        raise UsageError(f"{CONTROL_TOKEN} has several lines or control characters: set it to the token alone")
    return argparse.Namespace(**vars(options) | {"control": control, "token_variable": token or None})


def configure(options: argparse.Namespace, environment: Mapping[str, str]) -> tuple[ControllerConfig, NodeSettings]:
    """Return the configuration and the settings of the node. Raises ConfigError, UsageError, UserFileError."""
    if options.control_token is not None and options.control is None:
        raise UsageError("--control-token is for --control: give that, too")
    check_keys(key for key, _ in options.override)
    file = None if options.properties is None else Properties.read(options.properties)
    if file is not None and not file:
        log.warning("%s has no settings", options.properties)
    overrides = _overrides(options)
    image, root = _read_variables(options, environment, file)
    properties = {**((file or {}) if image is None else image.properties), **overrides}
    formation = _formation(options, image)
    if formation.initial_controllers and not properties.get(BOOTSTRAP_SERVERS):
        properties[BOOTSTRAP_SERVERS] = ",".join(str(each.address) for each in formation.initial_controllers)
    config = ControllerConfig.from_properties(properties, options.release, strict=True)
    config = replace(config, like_kafka=options.like_kafka, guards_protection=not options.like_kafka)
    settings = settings_from_config(config, options.data, options.listen or _default_listen(config, formation, root))
    if options.data is None and root is not None:
        settings = replace(settings, data_directory=data_directory(root, config.properties.metadata_log_directory))
    elif options.data is None and image is None:
        check_earlier_directory({**(file.as_kafka_reads() if file else {}), **overrides}, settings.data_directory)
    listeners = {f"listener {each.name}": (each.host, each.port) for each in settings.additional_listeners}
    flags = {"--control": options.control, "--ui": options.ui, "--metrics": options.metrics}
    check_distinct_ports({"the controller listener": (settings.host, settings.port), **listeners, **flags})
    return config, replace(
        settings,
        cluster_id=_cluster_id(image, config, settings) if options.cluster_id is None else options.cluster_id,
        truncate_damaged=options.truncate_damaged,
        metrics=options.metrics or (None if root is None else CONTAINER_METRICS),
        metrics_are_optional=options.metrics is None,
        formation=formation,
    )


def _overrides(options: argparse.Namespace) -> dict[str, str]:
    """Return the Kafka settings from --override and from options such as --node-id and --voters."""
    overrides = dict(options.override)
    if options.node_id is not None:
        overrides["node.id"] = overrides["broker.id"] = str(options.node_id)
    if options.release is not None:
        Release.from_text(options.release)  # Its error would otherwise name a setting that the user has not given.
        overrides.setdefault("inter.broker.protocol.version", options.release)
    if options.voters is not None:
        overrides[VOTERS] = options.voters
    if options.join is not None:
        overrides[BOOTSTRAP_SERVERS] = options.join
        overrides["controller.quorum.auto.join.enable"] = "true"
    if options.zookeeper is not None:
        overrides["zookeeper.connect"] = options.zookeeper
        overrides["zookeeper.metadata.migration.enable"] = "true"
    return overrides


def _read_variables(
    options: argparse.Namespace, environment: Mapping[str, str], file: Properties | None
) -> tuple[ImageSettings | None, Path | None]:
    """Return the settings from environment variables and the container's root directory; both None without --env."""
    if not options.env and not any(name.startswith(("KAFKA_", "CLUSTER_ID")) for name in environment):
        return None, None
    if options.env:
        return read_environment(environment, file), container_root(environment)
    warn_of_unread(environment, {**(file or {}), **dict(options.override)}, options.cluster_id)
    return None, None


def _formation(options: argparse.Namespace, image: ImageSettings | None) -> Formation:
    initial, joins = options.initial_controllers, options.join is not None
    if joins and not options.join.strip(", "):
        raise UsageError("--join is empty: give HOST:PORT of a running controller")
    if initial is None and image is not None and not (joins or options.standalone or options.force_standalone):
        initial = image.initial_controllers or None
    return Formation(
        standalone=options.standalone,
        initial_controllers=() if initial is None else parse_initial_controllers(initial),
        must_join=joins,
        must_match_voters=options.voters is not None,
        force_standalone=options.force_standalone,
    )


def _default_listen(config: ControllerConfig, formation: Formation, root: Path | None) -> HostPort | None:
    """Return the address to listen on if `listeners` is not set, or None to let the configuration decide."""
    if config.properties.listeners:
        return None
    own = next((each.address for each in formation.initial_controllers if each.id == config.node_id), None)
    return own or (None if root is None else CONTAINER_LISTEN)


def _cluster_id(image: ImageSettings | None, config: ControllerConfig, settings: NodeSettings) -> str | None:
    if image is None or image.cluster_id is not None:
        return None if image is None else image.cluster_id
    has_id = config.zookeeper_metadata_migration_enable or read_meta_properties(settings.data_directory) is not None
    return None if has_id else image.default_cluster_id
