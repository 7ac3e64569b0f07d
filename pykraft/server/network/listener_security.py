"""Authentication on a listener of a controller or a broker: TLS, client certificates and SASL."""

import logging
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.providers import PROVIDERS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import broker_configs
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.security.login import SaslServerAuthenticator
from pykraft.security.mechanisms import ListenerMechanisms
from pykraft.security.principals import RULES_KEY, principal_of, principal_rules
from pykraft.security.settings import ANONYMOUS, SecuritySettings
from pykraft.security.tls import accept_tls
from pykraft.security.tls_contexts import ServerContext, check_rotation, server_context
from pykraft.server.network.credentials import ClusterCredentials

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 10.0


def _versions(settings: SecuritySettings) -> list[int]:
    """Return the modification times of the keystore and the truststore in ns, or 0 for a missing file."""
    found = []
    for key in ("ssl.keystore.location", "ssl.truststore.location"):
        try:
            location = settings.get(key)
            found.append(Path(location).stat().st_mtime_ns if location else 0)
        except OSError, ValueError:
            found.append(0)
    return found


class ListenerSecurity:
    """The TLS and SASL setup of one listener, updated from the metadata image, which has the SCRAM credentials.

    With `is_for_tests`, the listener accepts unsigned OAUTHBEARER tokens where Kafka does. Raises SecurityError for
    unusable settings.
    """

    def __init__(self, config: ControllerConfig, listener: str, *, is_for_tests: bool = False) -> None:
        self._protocol = protocol = config.protocol_of(listener)
        self._config = config
        self._static = KafkaConfig.of(config.properties)
        self._settings = settings = SecuritySettings(self._static, listener)
        self._used = settings, _versions(settings)
        """The settings and the file versions from which the current TLS context was built."""
        self._changed = trio.Event()
        self._tls = server_context(settings, protocol) if protocol.has_tls else None
        if self._tls is not None:
            check_rotation(settings, self._tls, self._tls)  # Its settings have to be usable at the start.
        # With SASL a certificate does not name the client.
        self._rules = None if protocol.has_sasl else principal_rules(settings.get(RULES_KEY, "DEFAULT"))
        self._credentials = ClusterCredentials(config)
        self._sasl = None
        if protocol.has_sasl:
            self._sasl = ListenerMechanisms(settings, self._credentials, is_for_tests=is_for_tests)
        self.mechanisms = () if self._sasl is None else tuple(self._sasl.enabled)
        self.sasl_bytes_max = settings.integer("sasl.server.max.receive.size", config.sasl_server_max_receive_size)
        """The size limit of requests before authentication."""

    def load(self, image: MetadataImage) -> None:
        """Load the SCRAM credentials and the dynamic TLS configs from an image."""
        self._credentials.load(image)
        self._take_settings(image)

    def update(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        """Update the credentials and TLS configs after a commit. Without a delta, reload them all."""
        if delta is None:
            self.load(image)
            return
        self._credentials.update(image, delta)
        if any(resource.type == ResourceType.BROKER for resource in delta.configs):
            self._take_settings(image)

    def _take_settings(self, image: MetadataImage) -> None:
        node, cluster, _ = broker_configs(image, self._config)
        changed = {key: value for key, value in {**cluster, **node}.items() if "ssl." in key}
        providers = {key: value for key, value in self._static.written.items() if key.startswith(PROVIDERS)}
        dynamic: Mapping[str, str] = KafkaConfig.of(providers | changed) if changed else {}
        settings = replace(self._settings, config=self._static | dynamic)
        if settings != self._settings:
            self._settings = settings
            self._changed.set()

    async def run(self) -> None:
        """Keep keys and certificates up to date, until cancelled."""
        async with trio.open_nursery() as nursery:
            if self._tls is not None:
                nursery.start_soon(self._renew_context, self._tls)
            if self._sasl is not None and self._sasl.provider_keys is not None:
                nursery.start_soon(self._sasl.provider_keys.run)

    async def _renew_context(self, current: ServerContext) -> None:
        """Rebuild the TLS context for new connections whenever its settings or files change.

        A dynamic config change applies at once, and a file change within CHECK_INTERVAL_S.
        """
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
                new = await trio.to_thread.run_sync(server_context, settings, self._protocol, abandon_on_cancel=True)
                check_rotation(settings, current, new)
                self._tls = current = new
                log.info("Reloaded the TLS certificate for new connections: the settings or the files have changed")
            except Exception as error:  # Not only SecurityError: a dynamic config can name any file.
                log.warning("New connections keep the previous certificate: %s", error)

    async def accept(
        self, stream: trio.SocketStream
    ) -> tuple[trio.abc.Stream | None, str, SaslServerAuthenticator | None]:
        """Perform the TLS handshake, if any.

        Return (TLS stream, certificate's principal, SASL authenticator). The stream is None without TLS, and the
        authenticator without SASL. Raises HandshakeError, OSError.
        """
        tls_stream, principal = None, ANONYMOUS
        if self._tls is not None:
            tls_stream = await accept_tls(stream, self._tls.context)
            if self._rules is not None:
                principal = principal_of(tls_stream.getpeercert(binary_form=True), self._rules)
        return tls_stream, principal, None if self._sasl is None else SaslServerAuthenticator(self._sasl.enabled)
