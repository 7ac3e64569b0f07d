"""Where a node listens and keeps its data, and how Kafka's properties determine that."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from pykraft.address import AddressError, HostPort
from pykraft.controller.configs.controller_config import ConfigError, ControllerConfig

if TYPE_CHECKING:
    from pykraft.server.migration.session import ZooKeeperClient

DEFAULT_DATA: Final = "./pykraft-data"
DEFAULT_LISTEN: Final = HostPort("127.0.0.1", 9093)
WILDCARD_HOSTS: Final = ("", "0.0.0.0", "::")


class FurtherListener(msgspec.Struct, frozen=True):
    """A listener of `controller.listener.names` after the first. `advertised` is as in NodeSettings."""

    name: str
    host: str
    port: int
    advertised: tuple[str, int] | None = None


class NodeSettings(msgspec.Struct, frozen=True):
    """The settings of a node besides Kafka's configuration. Port 0 is any free port.

    `cluster_id` None takes the id of the data directory, or a random one. `advertised` is the address for brokers; None
    takes the bound address, with this machine's name for a wildcard. With `truncate_damaged`, a damaged log ends before
    the damage. `zookeeper` creates the client of a migrating node; None connects to `zookeeper.connect`. `metrics` is
    the address for Prometheus. `further` are the listeners besides the one that brokers and other controllers use.
    """

    data_directory: Path
    host: str = DEFAULT_LISTEN.host
    port: int = DEFAULT_LISTEN.port
    advertised: tuple[str, int] | None = None
    cluster_id: str | None = None
    seed: int | None = None
    truncate_damaged: bool = False
    zookeeper: Callable[[], ZooKeeperClient] | None = None
    metrics: tuple[str, int] | None = None
    further: tuple[FurtherListener, ...] = ()


def settings_from_config(
    config: ControllerConfig, data_directory: Path | None = None, listen: tuple[str, int] | None = None
) -> NodeSettings:
    """Read the settings from the properties of a server.properties; the arguments take precedence.

    Raises ConfigError for properties that describe another node than this controller.
    """
    _check_node(config)
    properties = config.properties
    first, *others = config.controller_listener_names
    as_voter = next(
        ((each.host, each.port) for each in config.controller_quorum_voters if each.id == config.node_id), None
    )
    host, port = listen or _address(properties, "listeners", first) or as_voter or DEFAULT_LISTEN
    directory = data_directory or properties.get("metadata.log.dir") or properties.get("log.dirs", "").split(",")[0]
    return NodeSettings(
        data_directory=Path(directory or DEFAULT_DATA),
        host=host,
        port=port,
        advertised=_address(properties, "advertised.listeners", first),
        further=tuple(
            FurtherListener(name, *address, _address(properties, "advertised.listeners", name))
            for name in others
            if (address := _address(properties, "listeners", name)) is not None
        ),
    )


def check_distinct_ports(addresses: Mapping[str, tuple[str, int] | None]) -> None:
    """Raise ConfigError if two bind addresses collide. The keys name the addresses in the message."""
    given = [(name, *address) for name, address in addresses.items() if address is not None]
    for (name, host, port), (other_name, other_host, other_port) in combinations(given, 2):
        hosts = {"127.0.0.1" if each == "localhost" else each for each in (host, other_host)}
        if port and port == other_port and (len(hosts) == 1 or hosts & {*WILDCARD_HOSTS}):
            raise ConfigError(f"{name} and {other_name} both use port {port}: give each a port of its own")


def _check_node(config: ControllerConfig) -> None:
    properties, listener = config.properties, config.controller_listener_names[0]
    roles = properties.get("process.roles", "controller").strip()
    if roles != "controller":
        raise ConfigError(f"process.roles={roles}: pykraft is only a controller; run brokers by themselves")
    if config.node_id not in config.voter_ids:
        raise ConfigError(
            f"controller.quorum.voters={properties['controller.quorum.voters']}: node {config.node_id} is not among"
            " them; add the node, or give its --node-id"
        )
    listeners = properties.get("listeners", "")
    if listeners and _address(properties, "listeners", listener) is None:
        raise ConfigError(f"listeners={listeners} has no {listener}, the first of controller.listener.names: add it")


def _address(properties: Mapping[str, str], key: str, name: str) -> HostPort | None:
    """Return the address of a listener in `listeners` or `advertised.listeners` (NAME://host:port, …)."""
    text = properties.get(key, "")
    for each in text.split(","):
        scheme, separator, address = each.strip().partition("://")
        if separator and scheme == name:
            try:
                return HostPort.parse(address)
            except AddressError as error:
                raise ConfigError(f"{key}={text}: {error}") from error
    return None
