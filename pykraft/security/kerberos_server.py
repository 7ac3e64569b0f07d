"""A listener's side of the SASL mechanism GSSAPI (RFC 4752), without a security layer. It never contacts the KDC.

Source: clients/.../security/authenticator/{SaslServerAuthenticator,DefaultKafkaPrincipalBuilder}.java.
"""

import errno
import logging
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Final

lazy import gssapi

from pykraft.security.kerberos import FIRST_CODE, NO_SECURITY_LAYER, call_gssapi, load_library
from pykraft.security.kerberos_rules import LOCAL_RULES_KEY, is_rule, short_name
from pykraft.security.kerberos_settings import KerberosOptions, select_krb5_file
from pykraft.security.login_contexts import require_context
from pykraft.security.sasl import Identity, LoginError, RetriableLoginError, SaslServer
from pykraft.security.settings import HandshakeError, SecurityError, SecuritySettings

_RETRIABLE_CODES: Final = (21, 33, 34)
"""The RFC 4120 errors worth a retry: client or ticket not yet valid, and replay. Source: KerberosError.java."""
_FILE_ERRORS: Final = (errno.ENOENT, errno.EACCES, errno.EROFS)

log = logging.getLogger(__name__)


def kerberos_servers(settings: SecuritySettings) -> Callable[[], SaslServer]:
    """Return the factory of a listener's GSSAPI servers. Raises SecurityError, ConfigError and MissingExtraError."""
    of_listener = settings.of_mechanism("")  # Source: SaslChannelBuilder.configure.
    if (ignored := settings.key(LOCAL_RULES_KEY)) != of_listener.key(LOCAL_RULES_KEY):
        log.warning("%s has no effect, as in Kafka: remove gssapi. from the key", ignored)
    rules = of_listener.names(LOCAL_RULES_KEY, "DEFAULT")
    for rule in rules:
        if not is_rule(rule):
            raise SecurityError(
                f"{of_listener.key(LOCAL_RULES_KEY)} has {rule!r}: write DEFAULT, or RULE:[N:FORMAT](PATTERN)s/FROM/TO/"
            )
    options = KerberosOptions.of(require_context(settings), is_listener=True)
    select_krb5_file(settings.config)
    return partial(KerberosServer, *_service_identity(options), rules)


def _service_identity(options: KerberosOptions) -> tuple[Any, str]:
    """Return the listener's credentials and the default realm, which is empty if krb5.conf has none."""
    if not options.keytab:
        raise SecurityError(
            f'a listener needs its key: give useKeyTab=true keyTab="…" principal="…" in {options.source}'
        )
    load_library(options.source)

    def acquire() -> Any:
        name = gssapi.Name(options.principal, gssapi.NameType.kerberos_principal)
        store = {"keytab": f"FILE:{options.keytab}"}
        return gssapi.Credentials(name=name, usage="accept", mechs=[gssapi.MechType.kerberos], store=store)

    try:
        credentials = call_gssapi(f"{options.source} cannot accept clients as {options.principal}", acquire)
    except HandshakeError as error:
        raise SecurityError(str(error)) from None
    try:
        in_default_realm = gssapi.Name("any", gssapi.NameType.kerberos_principal).canonicalize(gssapi.MechType.kerberos)
    except gssapi.exceptions.GSSError:
        return credentials, ""
    return credentials, str(in_default_realm).partition("@")[2]


class KerberosServer:
    """The server's side of one GSSAPI authentication: checks the ticket, then negotiates to use no security layer."""

    def __init__(self, credentials: Any, default_realm: str, rules: Sequence[str]) -> None:
        self.identity: Identity | None = None
        self._default_realm = default_realm
        self._rules = rules
        self._context = gssapi.SecurityContext(creds=credentials, usage="accept")
        self._context.__DEFER_STEP_ERRORS__ = False
        self._next_step: Callable[[bytes], bytes] = self._check_ticket

    def answer(self, message: bytes) -> bytes:
        """Return the response to the client's next message. Raises LoginError."""
        try:
            return call_gssapi("the client's Kerberos token is rejected", self._next_step, message)
        except HandshakeError as error:
            raise LoginError(str(error)) from None

    def _check_ticket(self, token: bytes) -> bytes:
        try:
            proof = self._context.step(token) if token else None
        except gssapi.exceptions.GSSError as error:
            if error.min_code - FIRST_CODE in _RETRIABLE_CODES:
                log.warning("Closing a connection so that its client repeats the Kerberos authentication: %s", error)
                raise RetriableLoginError(str(error)) from None
            if error.min_code in _FILE_ERRORS:
                raise LoginError(f"{error}: check the keytab, and set KRB5RCACHEDIR to a writable directory") from None
            raise
        if not self._context.complete:
            raise LoginError("the client's first message has no Kerberos ticket")
        self._next_step = self._offer
        # Only a client that requests mutual authentication gets a proof, which it acknowledges with an empty message.
        return proof or self._offer(b"")

    def _offer(self, acknowledgement: bytes) -> bytes:
        if acknowledgement:
            raise LoginError("the client sent data in place of an empty acknowledgement")
        self._next_step = self._admit
        return bytes(self._context.wrap(bytes([NO_SECURITY_LAYER, 0, 0, 0]), False).message)

    def _admit(self, message: bytes) -> bytes:
        """Check that the client wants no security layer, and set `identity` from its ticket.

        As in Kafka, the authorization id in the message is ignored.
        """
        choice = self._context.unwrap(message).message
        if len(choice) < 4 or choice[0] != NO_SECURITY_LAYER:
            raise LoginError("the client requires a SASL security layer: use the quality of protection auth")
        principal = str(self._context.initiator_name)
        name = short_name(principal, self._rules, self._default_realm)
        if name is None:
            raise LoginError(f"{LOCAL_RULES_KEY} gives {principal} no user name: correct the rules, or add one")
        self.identity = Identity(f"User:{name}")
        return b""
