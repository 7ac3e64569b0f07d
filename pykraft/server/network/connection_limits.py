"""How many connections may be open, in all and from one address. Changes of these configs apply while running.

Source: core/.../network/SocketServer.scala (reconfigure, ConnectionQuotas).
"""

import logging
import socket
from typing import Final

import trio

from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.errors import PykraftError

log = logging.getLogger(__name__)

_KEYS: Final = ("max.connections", "max.connections.per.ip", "max.connections.per.ip.overrides")


class ListenError(PykraftError):
    """An address cannot be bound, or the host in a per-host connection limit cannot be resolved."""


class ConnectionLimits:
    """The limits of one node's listener. Open connections stay when a limit is lowered.

    Raises ListenError for a host in `max.connections.per.ip.overrides` that has no address.
    """

    def __init__(self, config: ControllerConfig) -> None:
        self._at_start = self._wanted = self._config = config
        self._by_host = _resolved(config)
        self._has_changed = trio.Event()

    @property
    def total(self) -> int:
        """The limit on all connections together, `max.connections`."""
        return self._config.max_connections

    def of_host(self, host: str) -> int:
        """Return the connection limit for an IP address."""
        return self._by_host.get(host, self._config.max_connections_per_ip)

    def load(self, image: MetadataImage) -> None:
        """Read the limits from the image's dynamic configs; `run` then applies them."""
        node, cluster, _ = broker_configs(image, self._at_start)
        changed = {**cluster, **node}
        try:
            wanted = self._at_start.with_changes({key: changed[key] for key in _KEYS if key in changed})
        except ConfigError as error:
            log.warning("The limits of connections stay as they are: %s", error)
            return
        if wanted != self._wanted:
            self._wanted = wanted
            self._has_changed.set()

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Read the limits again if a commit has changed a broker config."""
        if any(resource.type == ResourceType.BROKER for resource in delta.configs):
            self.load(image)

    async def run(self) -> None:
        """Apply changed limits until cancelled. This is a separate task, since resolving host names can be slow."""
        while True:
            await self._has_changed.wait()
            self._has_changed = trio.Event()
            config = self._wanted
            try:
                by_host = await trio.to_thread.run_sync(_resolved, config, abandon_on_cancel=True)
            except ListenError as error:
                log.warning("The limits of connections stay as they are: %s", error)
                continue
            self._config, self._by_host = config, by_host
            log.info(
                "Connections: at most %d (max.connections), %d of one address (max.connections.per.ip)",
                self.total,
                config.max_connections_per_ip,
            )


def _resolved(config: ControllerConfig) -> dict[str, int]:
    """Resolve the hosts in max.connections.per.ip.overrides, and return the limits by IP. Raises ListenError."""
    limits: dict[str, int] = {}
    for host, limit in config.max_connections_per_ip_overrides:
        try:
            addresses = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        except (OSError, UnicodeError) as error:  # An empty or overlong DNS label raises UnicodeError.
            reason = (error.strerror if isinstance(error, OSError) else None) or error
            raise ListenError(
                f"max.connections.per.ip.overrides={host}:{limit}: {host} has no address ({reason}); correct or remove"
                " it"
            ) from error
        limits |= {str(address[0]): limit for *_, address in addresses}
    return limits
