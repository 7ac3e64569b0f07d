"""Classifies Kafka's security settings: implemented, without effect as in Kafka, or rejected at startup.

A setting is checked only where Kafka reads it. For example, `ssl.provider` is ignored for a listener without TLS.
"""

import logging
import re
from collections.abc import Mapping
from enum import Enum, auto
from typing import Final, NamedTuple

from pykraft.config.kafka_config import KafkaConfig, listener_prefix
from pykraft.security.settings import JVM_PROPERTIES, KRB5_OVERRIDES, SecurityError, SecuritySettings

log = logging.getLogger(__name__)

PREFIXES: Final = ("ssl.", "sasl.", "principal.builder.", "authorizer.", "security.", "zookeeper.ssl.")
"""The beginnings of the names of Kafka's security settings."""

_KAFKA: Final = "org.apache.kafka.common.security"
HANDLER: Final = "sasl.server.callback.handler.class"
PLAIN_HANDLER: Final = f"{_KAFKA}.plain.internals.PlainServerCallbackHandler"
OAUTH_VALIDATORS: Final = tuple(
    f"{_KAFKA}.oauthbearer.{package}OAuthBearerValidatorCallbackHandler" for package in ("", "secured.")
)


class Scope(Enum):
    """The connections for which Kafka reads a setting."""

    LISTENER = auto()
    TLS = auto()
    SASL = auto()
    SASL_CLIENT = auto()
    OAUTH = auto()


class Builtin(NamedTuple):
    """For a setting that selects a Java class or algorithm, the values for which pykraft has a built-in equivalent."""

    scopes: tuple[Scope, ...]
    values: tuple[str, ...]
    advice: str = "remove the setting"


_STORES: Final = [
    f"ssl.{store}.{part}" for store in ("keystore", "truststore") for part in ("location", "password", "type")
]
_TLS_OPTIONS: Final = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.protocol",
]


def _group(prefix: str, names: str) -> list[str]:
    return [prefix + name for name in names.split()]


OBEYED: Final = frozenset(
    {
        *_STORES,
        *_TLS_OPTIONS,
        *_group("ssl.", "allow.dn.changes allow.san.changes client.auth key.password principal.mapping.rules"),
        *_group("ssl.", "keystore.certificate.chain keystore.key truststore.certificates"),
        *_group("sasl.", "enabled.mechanisms jaas.config server.max.receive.size"),
        *_group("sasl.mechanism.", "controller.protocol inter.broker.protocol"),
        *_group("sasl.oauthbearer.", "allow.unverified.audience allow.unverified.issuer clock.skew.seconds"),
        *_group("sasl.oauthbearer.", "expected.audience expected.issuer scope.claim.name sub.claim.name"),
        *_group("sasl.oauthbearer.jwks.endpoint.", "refresh.ms retry.backoff.max.ms retry.backoff.ms url"),
        *(f"zookeeper.{name}" for name in (*_STORES, *_TLS_OPTIONS, "ssl.client.enable")),
        *_group("sasl.kerberos.", "kinit.cmd min.time.before.relogin principal.to.local.rules service.name"),
        *_group("sasl.kerberos.ticket.renew.", "jitter window.factor"),
        *(name for name in JVM_PROPERTIES if name not in KRB5_OVERRIDES),
        "authorizer.class.name",
        "security.inter.broker.protocol",
    }
)
"""The security settings that pykraft implements as Kafka does. An unsupported value is rejected when it is read."""

JAVA_CODE: Final[Mapping[str, Builtin]] = {
    "principal.builder.class": Builtin(
        (Scope.LISTENER,),
        (f"{_KAFKA}.authenticator.DefaultKafkaPrincipalBuilder",),
        "remove the setting, and name the owners of certificates with ssl.principal.mapping.rules",
    ),
    "security.providers": Builtin((Scope.TLS, Scope.SASL), ()),
    "ssl.engine.factory.class": Builtin((Scope.TLS,), (f"{_KAFKA}.ssl.DefaultSslEngineFactory",)),
    "ssl.provider": Builtin((Scope.TLS,), ("SunJSSE",)),
    "ssl.keymanager.algorithm": Builtin((Scope.TLS,), ("SunX509", "PKIX", "NewSunX509")),
    "ssl.trustmanager.algorithm": Builtin((Scope.TLS,), ("PKIX", "SunPKIX", "SunX509", "X509", "X.509")),
    "ssl.secure.random.implementation": Builtin(
        (Scope.TLS,), ("NativePRNG", "NativePRNGBlocking", "NativePRNGNonBlocking", "SHA1PRNG", "DRBG")
    ),
    "sasl.login.class": Builtin(
        (Scope.SASL,),
        (
            f"{_KAFKA}.authenticator.DefaultLogin",
            f"{_KAFKA}.kerberos.KerberosLogin",
            f"{_KAFKA}.oauthbearer.internals.OAuthBearerRefreshingLogin",
        ),
    ),
    "sasl.login.callback.handler.class": Builtin(
        (Scope.SASL,),
        tuple(f"{_KAFKA}.oauthbearer.{package}OAuthBearerLoginCallbackHandler" for package in ("", "secured.")),
    ),
    "sasl.client.callback.handler.class": Builtin(
        (Scope.SASL_CLIENT,),
        (f"{_KAFKA}.authenticator.SaslClientCallbackHandler", f"{_KAFKA}.kerberos.KerberosClientCallbackHandler"),
    ),
    "sasl.oauthbearer.jwt.validator.class": Builtin(
        (Scope.OAUTH,), (f"{_KAFKA}.oauthbearer.DefaultJwtValidator", f"{_KAFKA}.oauthbearer.BrokerJwtValidator")
    ),
}

REFUSED: Final[Mapping[str, str]] = {
    HANDLER: "unless it is Kafka's own handler for PLAIN, or Kafka's validator, which OAUTHBEARER requires",
    **dict.fromkeys(KRB5_OVERRIDES, "with Kerberos; put the value into krb5.conf"),
    "zookeeper.ssl.crl.enable": "if true, with TLS to ZooKeeper",
    "zookeeper.ssl.ocsp.enable": "if true, with TLS to ZooKeeper",
}
"""Maps security settings to a description of when pykraft rejects them.

JAVA_CODE lists further settings that can be rejected.
"""

WITHOUT_EFFECT: Final = frozenset(
    {
        *_group("sasl.login.", "connect.timeout.ms read.timeout.ms retry.backoff.max.ms retry.backoff.ms"),
        *_group("sasl.login.refresh.", "buffer.seconds min.period.seconds window.factor window.jitter"),
        *_group("sasl.oauthbearer.", "header.urlencode jwt.retriever.class scope token.endpoint.url"),
        *_group("sasl.oauthbearer.client.credentials.", "client.id client.secret"),
        *_group("sasl.oauthbearer.assertion.", "algorithm file private.key.file private.key.passphrase template.file"),
        *_group("sasl.oauthbearer.assertion.claim.", "aud exp.seconds iss jti.include nbf.seconds sub"),
    }
)
"""The client-side OAUTHBEARER settings, which are ignored.

pykraft rejects OAUTHBEARER as a client's mechanism. With any other mechanism, these settings do not affect connections
in Kafka either.
"""

ALL: Final = OBEYED | JAVA_CODE.keys() | REFUSED.keys() | WITHOUT_EFFECT


def refuse_unsupported(settings: SecuritySettings, *scopes: Scope) -> None:
    """Raise SecurityError if a setting selects a Java class or algorithm for which pykraft has no equivalent.

    Only the settings that Kafka reads for the kinds of connection in `scopes` are checked.
    """
    for name, builtin in JAVA_CODE.items():
        is_read = any(scope in builtin.scopes for scope in scopes)
        if is_read and settings.get(name).lower() not in ("", *map(str.lower, builtin.values)):
            raise SecurityError(
                f"{settings.shown(name)} selects Java code, and pykraft cannot run it: {builtin.advice}"
            )


def check_listener(properties: Mapping[str, str], listener: str) -> None:
    """Raise SecurityError for an unsupported setting that applies to a listener regardless of its security protocol.

    Also log a warning for security settings with a wrong spelling, prefix or letter case.
    """
    config, prefix = KafkaConfig.of(properties), listener_prefix(listener)
    refuse_unsupported(SecuritySettings(config, listener), Scope.LISTENER)
    for key in config:
        name = key
        if key.lower().startswith(prefix):
            name = key[len(prefix) :]
        plain = re.sub(r"^(plain|scram-sha-256|scram-sha-512|oauthbearer|gssapi)\.", "", name, flags=re.IGNORECASE)
        is_found = plain in ALL and key.islower() and (key != name or name == plain)
        if plain.lower().startswith(PREFIXES) and not is_found:
            log.warning("%s has no effect, as in Kafka: check its spelling, its prefixes and its letter case", key)
