"""Sets up the SASL mechanisms of a listener from its settings.

Source: clients/.../network/{ChannelBuilders,SaslChannelBuilder}.java.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from pykraft.config.kafka_config import listener_prefix
from pykraft.errors import require_extra
from pykraft.security.login import Mechanism
from pykraft.security.login_contexts import (
    KERBEROS_MODULE,
    OAUTH_MODULE,
    PLAIN_MODULE,
    SCRAM_MODULE,
    find_context,
    require_context,
)
from pykraft.security.sasl import Credentials, PlainServer, SaslServer
from pykraft.security.scram import HASHES, ScramServer
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.security.support import HANDLER, OAUTH_VALIDATORS, PLAIN_HANDLER, Scope, refuse_unsupported
lazy from pykraft.security.kerberos_server import kerberos_servers
lazy from pykraft.security.oauth import BearerServer, TokenValidator
lazy from pykraft.security.provider_keys import ProviderKeys
lazy from pykraft.security.unsigned_tokens import UnsignedTokenValidator

log = logging.getLogger(__name__)

_SUPPORTED: Final = ("PLAIN", *HASHES, "OAUTHBEARER")
_ENABLED: Final = "sasl.enabled.mechanisms"
_UNSECURED_VALIDATOR: Final = (
    "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
)


class ListenerMechanisms:
    """A listener's enabled SASL mechanisms by name, and the identity provider's keys for OAUTHBEARER.

    With `is_for_tests`, as on in-memory brokers, unsigned tokens are accepted and Kerberos is unsupported. Raises
    SecurityError and ConfigError.
    """

    def __init__(self, settings: SecuritySettings, credentials: Credentials, *, is_for_tests: bool = False) -> None:
        self.provider_keys: ProviderKeys | None = None
        self.enabled: dict[str, Mechanism] = {}
        self._credentials, self._allows_unsigned_tokens = credentials, is_for_tests
        supported = _SUPPORTED if is_for_tests else (*_SUPPORTED, "GSSAPI")
        for name in ("sasl.jaas.config", HANDLER):
            if settings.is_set(name):
                log.warning("%s has no effect without the prefixes of listener and mechanism", settings.key(name))
        for name in settings.choices(_ENABLED) or ("GSSAPI",):
            if name not in supported:
                given = settings.shown(_ENABLED) if settings.is_set(_ENABLED) else f"the default of {_ENABLED}"
                raise SecurityError(
                    f"{given}: {name} is not supported, {', '.join(supported)} are; name those of this listener in"
                    f" {listener_prefix(settings.listener)}{_ENABLED}"
                )
            mechanism_settings = settings.of_mechanism(name)
            try:
                refuse_unsupported(mechanism_settings, Scope.SASL)
                servers = self._servers(mechanism_settings)
            except SecurityError as error:
                own_key = listener_prefix(settings.listener) + _ENABLED
                if settings.key(_ENABLED) == own_key or own_key in str(error):
                    raise
                raise SecurityError(
                    f"{error}. If only other listeners need {name}, name the mechanisms of this one in {own_key}"
                ) from error
            self.enabled[name] = Mechanism(servers, mechanism_settings.integer("connections.max.reauth.ms", 0))

    def _servers(self, settings: SecuritySettings) -> Callable[[], SaslServer]:
        if settings.mechanism == "OAUTHBEARER":
            return self._bearer_servers(settings)
        if settings.get(HANDLER) not in ("", PLAIN_HANDLER if settings.mechanism == "PLAIN" else ""):
            raise SecurityError(f"{settings.shown(HANDLER)} is a Java class, and pykraft cannot run it: remove it")
        if settings.mechanism == "GSSAPI":
            return _kerberos_servers(settings)
        if settings.mechanism == "PLAIN":
            options = require_context(settings).options(PLAIN_MODULE).items()
            return partial(PlainServer, {key[5:]: value for key, value in options if key.startswith("user_")})
        if (context := find_context(settings)) is not None:
            context.options(SCRAM_MODULE, PLAIN_MODULE)  # A module of the user's own could add a check.
        return partial(ScramServer, settings.mechanism, self._credentials)

    def _bearer_servers(self, settings: SecuritySettings) -> Callable[[], SaslServer]:
        wanted = f"{settings.key(HANDLER)}={OAUTH_VALIDATORS[0]}"
        if self._allows_unsigned_tokens and settings.get(HANDLER) in ("", _UNSECURED_VALIDATOR):
            return _unsigned_bearer_servers(settings)
        if not settings.is_set(HANDLER):
            raise SecurityError(f"OAUTHBEARER without a validator accepts unsigned tokens: set {wanted}")
        if settings.get(HANDLER) not in OAUTH_VALIDATORS:
            raise SecurityError(f"{settings.shown(HANDLER)} is a Java class, and pykraft cannot run it: set {wanted}")
        refuse_unsupported(settings, Scope.OAUTH)
        require_extra("jwt", "tls", f"{_ENABLED}=OAUTHBEARER")
        context = find_context(settings)
        self.provider_keys = ProviderKeys(settings, {} if context is None else context.options(OAUTH_MODULE))
        return partial(BearerServer, TokenValidator(settings, self.provider_keys))


def _kerberos_servers(settings: SecuritySettings) -> Callable[[], SaslServer]:
    context = find_context(settings)
    if context is None or not context.has(KERBEROS_MODULE):
        raise SecurityError(
            f"GSSAPI is not supported without a Krb5LoginModule: give one in {settings.key('sasl.jaas.config')}, or"
            f" name other mechanisms in {listener_prefix(settings.listener)}{_ENABLED}, whose default is GSSAPI"
        )
    return kerberos_servers(settings)


def _unsigned_bearer_servers(settings: SecuritySettings) -> Callable[[], SaslServer]:
    if settings.is_set(keys := "sasl.oauthbearer.jwks.endpoint.url"):
        raise SecurityError(f"{settings.key(keys)} needs {settings.key(HANDLER)}={OAUTH_VALIDATORS[0]}")
    require_extra("jwt", "tls", f"{_ENABLED}=OAUTHBEARER")
    context = find_context(settings)
    return partial(BearerServer, UnsignedTokenValidator({} if context is None else context.options(OAUTH_MODULE)))
