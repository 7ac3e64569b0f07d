"""Authentication on a controller listener: TLS, client certificates and SASL."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import trio
from msgspec.structs import replace

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.configs.effective import broker_configs
from pykraft.errors import require_extra
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ResourceType
from pykraft.security.jaas import parse_jaas
from pykraft.security.login import Login, Mechanisms
from pykraft.security.principals import principal_of, principal_rules
from pykraft.security.sasl import PlainServer, SaslServer
from pykraft.security.settings import ANONYMOUS, SecurityError, SecuritySettings
from pykraft.security.tls import accept_tls, server_context
from pykraft.server.network.credentials import ClusterCredentials

if TYPE_CHECKING:
    from pykraft.security.oauth import ProviderKeys

log = logging.getLogger(__name__)

PLAIN_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"
CHECK_INTERVAL_S: Final = 10.0
VALIDATOR: Final = "OAuthBearerValidatorCallbackHandler"
"""Kafka's class that checks signatures; without it, it takes any token."""
_SCRAM: Final = ("SCRAM-SHA-256", "SCRAM-SHA-512")


def _versions(settings: SecuritySettings) -> list[int]:
    """When the files with keys and certificates have changed, in ns; 0 for one that cannot be found."""
    found = []
    for key in ("ssl.keystore.location", "ssl.truststore.location"):
        location = settings.get(key)
        try:
            found.append(Path(location).stat().st_mtime_ns if location else 0)
        except (OSError, ValueError):
            found.append(0)
    return found


class ListenerSecurity:
    """The security of one of the controller's listeners. It follows the image, which has the credentials for SCRAM.

    Raises SecurityError for settings that cannot be used.
    """

    def __init__(self, config: ControllerConfig, listener: str) -> None:
        protocol = config.protocol_of(listener)
        settings = SecuritySettings(config.properties, listener)
        if settings.get("principal.builder.class"):
            raise SecurityError(
                f"principal.builder.class={settings.get('principal.builder.class')} is a Java class, and pykraft cannot"
                " run it: remove it, and name the owners of certificates with ssl.principal.mapping.rules"
            )
        self._config = config
        self._settings = settings
        self._used = settings, _versions(settings)
        """What the context was made of."""
        self._changed = trio.Event()
        self._context = server_context(settings, protocol) if protocol.has_tls else None
        self._rules = principal_rules(settings.get("ssl.principal.mapping.rules", "DEFAULT"))
        self._credentials = ClusterCredentials(config)
        self._provider_keys: ProviderKeys | None = None
        self._mechanisms = self._enabled(settings) if protocol.has_sasl else None
        self._session_ms_max = config.connections_max_reauth_ms

    def load(self, image: MetadataImage) -> None:
        """Take the credentials of an image, and what its dynamic configs say of certificates."""
        self._credentials.load(image)
        self._take_settings(image)

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Apply what a commit changed (a publisher of the writer)."""
        self._credentials.update(image, delta)
        if any(resource.type == ResourceType.BROKER for resource in delta.configs):
            self._take_settings(image)

    def _take_settings(self, image: MetadataImage) -> None:
        node, cluster, _ = broker_configs(image, self._config)
        changed = {key: value for key, value in {**cluster, **node}.items() if "ssl." in key}
        settings = replace(self._settings, properties={**self._config.properties, **changed})
        if settings != self._settings:
            self._settings = settings
            self._changed.set()

    async def run(self) -> None:
        """Keep keys and certificates up to date, until cancelled."""
        async with trio.open_nursery() as nursery:
            if self._context is not None:
                nursery.start_soon(self._renew_context)
            if self._provider_keys is not None:
                nursery.start_soon(self._provider_keys.run)

    async def _renew_context(self) -> None:
        """Use new certificates for new connections: those of dynamic configs at once, those of files that have changed
        within CHECK_INTERVAL_S."""
        while True:
            with trio.move_on_after(CHECK_INTERVAL_S):
                await self._changed.wait()
            self._changed = trio.Event()
            settings = self._settings
            wanted = settings, _versions(settings)
            if wanted == self._used:
                continue
            self._used = wanted
            try:
                self._context = await trio.to_thread.run_sync(
                    server_context, settings, self._config.protocol_of(settings.listener), abandon_on_cancel=True
                )
                log.info("Reloaded the TLS certificate for new connections: the settings or the files have changed")
            except Exception as error:  # Not only SecurityError: who may alter configs can have anything read here.
                log.warning("New connections get the certificate from before: %s", error)

    async def accept(self, stream: trio.SocketStream) -> tuple[trio.abc.Stream, str, Login | None]:
        """The stream that requests come in on, the principal of the peer's certificate, and its login, if it needs one.

        Raises HandshakeError, OSError.
        """
        inside: trio.abc.Stream = stream
        principal = ANONYMOUS
        if self._context is not None:
            with_tls = await accept_tls(stream, self._context)
            inside, principal = with_tls, principal_of(with_tls.getpeercert(binary_form=True), self._rules)
        login = None if self._mechanisms is None else Login(self._mechanisms, self._session_ms_max)
        return inside, principal, login

    def _enabled(self, settings: SecuritySettings) -> Mechanisms:
        names = settings.names("sasl.enabled.mechanisms") or ("GSSAPI",)
        return {name: self._mechanism(name, settings) for name in names}

    def _mechanism(self, name: str, settings: SecuritySettings) -> Callable[[], SaslServer]:
        handler = f"{name.lower()}.sasl.server.callback.handler.class"
        if name == "OAUTHBEARER":
            return self._bearer_tokens(handler, settings)
        if settings.get(handler):
            raise SecurityError(
                f"{handler}={settings.get(handler)} is a Java class, and pykraft cannot run it: remove it"
            )
        if name == "PLAIN":
            key = "plain.sasl.jaas.config"
            module = parse_jaas(settings.get(key), f"listener.name.{settings.listener.lower()}.{key}")
            if module.name != PLAIN_MODULE:
                raise SecurityError(f"{key} names {module.name}: for PLAIN it is {PLAIN_MODULE}")
            options = module.options.items()
            return partial(PlainServer, {key[5:]: value for key, value in options if key.startswith("user_")})
        if name in _SCRAM:
            require_extra("scramp", "tls", f"sasl.enabled.mechanisms={name}")
            from pykraft.security.scram import ScramServer

            return partial(ScramServer, name, self._credentials)
        raise SecurityError(
            f"sasl.enabled.mechanisms={','.join(settings.names('sasl.enabled.mechanisms')) or name}: {name} is not"
            f" supported, PLAIN, {', '.join(_SCRAM)} and OAUTHBEARER are"
        )

    def _bearer_tokens(self, handler: str, settings: SecuritySettings) -> Callable[[], SaslServer]:
        if not settings.get(handler).endswith(VALIDATOR):
            raise SecurityError(
                f"sasl.enabled.mechanisms=OAUTHBEARER without {handler}=….{VALIDATOR} lets in whoever writes a token:"
                " set it, and sasl.oauthbearer.jwks.endpoint.url"
            )
        require_extra("jwt", "tls", "sasl.enabled.mechanisms=OAUTHBEARER")
        from pykraft.security.oauth import BearerServer, ProviderKeys

        self._provider_keys = ProviderKeys(settings)
        return partial(BearerServer, self._provider_keys, settings)
