"""Where a node listens and keeps its data, and how Kafka's properties determine that."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import logging
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import combinations
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import VOTERS
from pykraft.config.listeners import parse_names, parse_voters
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.meta_properties import FILE_NAME, read_meta_properties
from pykraft.protocol.uuids import ZERO_UUID, Uuid, uuid_from_text
from pykraft.security.settings import ANONYMOUS
from pykraft.server.network.own_connections import OwnConnections
lazy from pykraft.server.migration.session import ZooKeeperClient

DEFAULT_DATA: Final = "./pykraft-data"
DEFAULT_LISTEN: Final = HostPort("127.0.0.1", 9093)
WILDCARD_HOSTS: Final = ("", "0.0.0.0", "::")

log = logging.getLogger(__name__)


class AdditionalListener(msgspec.Struct, frozen=True):
    """A listener of `controller.listener.names` after the first. `advertised` is as in NodeSettings."""

    name: str
    host: str
    port: int
    advertised: tuple[str, int] | None = None


class InitialController(NamedTuple):
    """A voter with which a dynamic quorum begins."""

    id: int
    address: HostPort
    directory_id: Uuid


class Formation(msgspec.Struct, frozen=True):
    """The command line options that determine how a node forms or finds its quorum.

    `standalone` and `initial_controllers` are the options of `kafka-storage.sh format`, and apply to a new log only.
    With `must_join`, the node never creates a new cluster. With `must_match_voters`, it refuses to start if the
    configured voters differ from the log's. With `force_standalone`, it forcibly removes all other voters.
    """

    standalone: bool = False
    initial_controllers: tuple[InitialController, ...] = ()
    must_join: bool = False
    must_match_voters: bool = False
    force_standalone: bool = False


class NodeSettings(msgspec.Struct, frozen=True):
    """The settings of a node other than Kafka's configuration. Port 0 means any free port.

    `cluster_id` defaults to the id in the data directory, or a random one. `advertised` is the address for brokers. It
    defaults to the bound address, with the host name in place of a wildcard. With `truncate_damaged`, a damaged log is
    truncated before the damage.

    `zookeeper` creates a migrating node's client, which by default connects to `zookeeper.connect`. `metrics` is the
    address for Prometheus. `additional_listeners` are served in addition to the listener for brokers and controllers.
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
    additional_listeners: tuple[AdditionalListener, ...] = ()
    formation: Formation = Formation()
    metrics_are_optional: bool = False
    """Whether the node runs without metrics if their address cannot be bound."""
    on_wait: Callable[[str | None], None] | None = None
    """Called with a description of what the startup waits for in ZooKeeper, and with None when the wait ends."""
    watch_gauges: Callable[[Callable[[], dict[str, dict[str, float | str]]]], Awaitable[None]] | None = None
    """An optional async function that runs alongside the node to monitor it.

    It is passed a function that returns the node's current gauges, grouped by MBean type.
    """
    stand_in: Callable[..., Awaitable[None]] | None = None
    """A function that is run instead of `run_node`, with the same arguments; a replay sets this."""
    plaintext_principal: str = ANONYMOUS
    """The principal of all peers of the first listener, if that is PLAINTEXT."""
    own_connections: OwnConnections | None = None
    """The connections between a test's controllers, which get their own principal on a PLAINTEXT listener."""
    logs_start_without_leader: bool = False
    """Whether to log the startup line as soon as the node listens, as Kafka does, instead of when it is ready."""


def parse_initial_controllers(text: str) -> tuple[InitialController, ...]:
    """Parse `ID@HOST:PORT:DIRECTORY_ID,…`. Raises ConfigError."""
    entries = [entry.rpartition(":") for entry in parse_names(text)]
    try:
        voters = parse_voters(",".join(voter for voter, _, _ in entries))
        directory_ids = [uuid_from_text(directory_id) for _, _, directory_id in entries]
    except ValueError:
        voters, directory_ids = (), []
    if not voters or len(voters) != len(entries) or ZERO_UUID in directory_ids:
        raise ConfigError(
            f"initial controllers {text!r}: name each controller once, as ID@HOST:PORT:DIRECTORY_ID. `kafka-storage.sh"
            " random-uuid` prints a directory id"
        )
    pairs = zip(voters, directory_ids, strict=True)
    return tuple(InitialController(each.id, HostPort(each.host, each.port), directory) for each, directory in pairs)


def settings_from_config(
    config: ControllerConfig, data_directory: Path | None = None, listen: tuple[str, int] | None = None
) -> NodeSettings:
    """Read the settings from the properties of a server.properties; the arguments take precedence.

    Raises ConfigError for properties that describe another node than this controller.
    """
    _check_node(config)
    properties = config.properties
    listeners, advertised = properties.listeners, properties.advertised_listeners
    first, *others = config.controller_listener_names
    as_voter = next(
        ((each.host, each.port) for each in config.controller_quorum_voters if each.id == config.node_id), None
    )
    host, port = listen or listeners.get(first) or as_voter or DEFAULT_LISTEN
    is_advertised_as_voter = config.release.advertises_voter_address and host in ("", "0.0.0.0")
    directory = data_directory or properties.metadata_log_directory or DEFAULT_DATA
    if data_directory is None and any(each < " " or "\ud800" <= each < "\udc80" for each in str(directory)):
        key = properties.first_key("metadata.log.dir", "log.dirs", "log.dir")
        raise ConfigError(f"{key} has a control character: write a backslash in a path as two, or use /")
    return NodeSettings(
        data_directory=Path(directory),
        host=host,
        port=port,
        advertised=advertised.get(first) or (as_voter if is_advertised_as_voter else None),
        additional_listeners=tuple(
            AdditionalListener(name, *listeners[name], advertised.get(name)) for name in others if name in listeners
        ),
    )


def check_earlier_directory(written: Mapping[str, str], directory: Path) -> None:
    """Check that this node's data was not left in the directory that earlier pykraft releases would have chosen.

    `written` is the configuration as those releases read it: they did not support log.dir, byte-order marks, trimming
    or placeholders. If their directory differs from `directory` and has this node's data, raise ConfigError. If both
    directories are formatted, only log a warning.
    """
    earlier = Path(written.get("metadata.log.dir") or written.get("log.dirs", "").split(",")[0] or DEFAULT_DATA)
    if not os.path.exists(earlier / FILE_NAME) or earlier.resolve() == directory.resolve():
        return
    with suppress(LogStateError, ValueError):
        meta = read_meta_properties(earlier)
        if meta is not None and meta.node_id != int(written.get("node.id", 1)):
            return
    found = f"{str(earlier)!r} holds a cluster, where earlier releases of pykraft kept the data of this configuration"
    if not exists(directory / FILE_NAME):
        raise ConfigError(
            f"{found}; as in Kafka, the configuration now means {str(directory)!r}. Move the data there, or choose one"
            " of the two with --data"
        )
    log.warning("%s; as in Kafka, the controller now uses %r", found, str(directory))


def check_distinct_ports(addresses: Mapping[str, tuple[str, int] | None]) -> None:
    """Raise ConfigError if two bind addresses collide. The keys name the addresses in the message."""
    given = [(name, *address) for name, address in addresses.items() if address is not None]
    for (name, host, port), (other_name, other_host, other_port) in combinations(given, 2):
        hosts = {"127.0.0.1" if each == "localhost" else each for each in (host, other_host)}
        if port and port == other_port and (len(hosts) == 1 or hosts & {*WILDCARD_HOSTS}):
            raise ConfigError(f"{name} and {other_name} both use port {port}: give each a port of its own")


def _check_node(config: ControllerConfig) -> None:
    properties, listener = config.properties, config.controller_listener_names[0]
    if "process.roles" in properties and properties.process_roles != {"controller"}:
        raise ConfigError(
            f"{properties.shown('process.roles')}: this command runs only a controller, so give"
            " process.roles=controller; run brokers by themselves, or use `pykraft cluster` for tests with clients"
        )
    if config.node_id not in config.voter_ids:
        remedy = _about_zk_broker(config) or "add the node, or give its --node-id"
        raise ConfigError(f"{properties.shown(VOTERS)}: node {config.node_id} is not among them; {remedy}")
    if properties.listeners and listener not in properties.listeners:
        remedy = _about_zk_broker(config) or "add it"
        raise ConfigError(
            f"{properties.shown('listeners')} has no {listener}, the first of controller.listener.names: {remedy}"
        )


def _about_zk_broker(config: ControllerConfig) -> str | None:
    """Return an error message if the properties are those of a ZooKeeper-mode broker, else None.

    A controller that started with them would take over the broker's id and directories.
    """
    properties = config.properties
    has_broker_keys = "broker.id" in properties and "zookeeper.connect" in properties
    if not has_broker_keys or "process.roles" in properties or "node.id" in properties:
        return None
    return (
        "these are the settings of a ZooKeeper-mode broker (broker.id and zookeeper.connect, no process.roles). Give"
        " the controller a file of its own, or only --zookeeper, --listen, --data and a --node-id that no broker has"
    )
