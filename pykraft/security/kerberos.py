"""A Kerberos client: its tickets, and its side of the SASL mechanism GSSAPI (RFC 4752) without a security layer.

Every step of an authentication blocks, because it may wait for DNS and for the KDC: run the steps in a thread.
"""

import logging
import random
import subprocess
import threading
import uuid
import weakref
from collections.abc import Callable
from concurrent.futures import Future
from functools import lru_cache, partial
from importlib import import_module
from typing import Any, Final, NamedTuple

lazy import gssapi

from pykraft.common import real_time
from pykraft.config.kafka_config import KafkaConfig
from pykraft.errors import require_extra
from pykraft.security.kerberos_settings import KerberosOptions, Renewal, select_krb5_file
from pykraft.security.login_contexts import LoginContext
from pykraft.security.sasl import Messages
from pykraft.security.settings import KRB5_FILE, HandshakeError, SecurityError

log = logging.getLogger(__name__)

STEP_S_MAX: Final = 8.0
"""The timeout of one step that waits for DNS or the KDC. The library alone would wait half a minute."""

FAILED_LOGIN_PAUSE_S: Final = 5.0
"""The backoff after a failed keytab login, shared by all connections of the client."""

KINIT_S_MAX: Final = 60

NO_SECURITY_LAYER: Final = 1
FIRST_CODE: Final = 0x96C73A00
"""The Kerberos library's first error code. For n below 128, `FIRST_CODE + n` is error n of RFC 4120."""
_NO_CACHE: Final = (141, 195)
"""The error codes for a missing ticket cache, which the library also reports if the keytab lacks the principal."""

_CHECK_KEYTAB: Final = "the keytab lacks the principal's current key: compare `klist -k` of the keytab with `kvno`"
_CHECK_CLOCKS: Final = "synchronize the clocks of this host, the KDC and the server"
_CHECK_KDC: Final = f"check the realm and its kdc in krb5.conf ({KRB5_FILE}), and that the KDC is reachable"
_ADVICE: Final = {
    6: "check principal in the JAAS configuration",
    7: "check the service name, and connect with the host name that the server's principal has",
    14: "the keytab, krb5.conf and the KDC need a common encryption type",
    18: "have the principal unlocked",
    23: "have the principal's key renewed",
    24: _CHECK_KEYTAB,
    31: _CHECK_KEYTAB,
    33: _CHECK_CLOCKS,
    37: _CHECK_CLOCKS,
    154: _CHECK_KDC,
    156: _CHECK_KDC,
    181: _CHECK_KEYTAB,
    220: _CHECK_KDC,
    224: f"add the realm to the principal, or set default_realm in krb5.conf ({KRB5_FILE})",
}


class ServicePrincipal(NamedTuple):
    """The principal of a server. Without `realm`, krb5.conf gives the realm of the host, or else the default realm."""

    service: str
    host: str
    realm: str = ""


class _Ticket(NamedTuple):
    """A ticket-granting ticket obtained with a keytab. Its times are wall-clock seconds, as from `time.time`."""

    credentials: Any
    obtained: float
    renew_at: float
    expires: float


class KerberosClient:
    """The Kerberos identity of one JAAS line or section, shared by all connections that use it.

    Tickets from a keytab stay in memory, and are replaced when a connection needs one late in their life. A ticket
    cache is read for each connection, and renewed in the background.
    """

    def __init__(self, options: KerberosOptions, renewal: Renewal) -> None:
        self._options = options
        self.principal = self._options.principal
        """The client's principal: as configured at first, and fully qualified after the first authentication."""
        self._renewal = renewal
        self._log_level = logging.INFO if self._options.debug else logging.DEBUG
        self._lock = threading.Lock()  # Held during each call of the library, and guards the following.
        self._ticket: _Ticket | None = None
        self._memory = _new_memory_cache()
        self._failed_login: tuple[float, str] | None = None
        self._was_rejected = False
        self._is_renewing = False

    def messages(self, find_server: Callable[[], ServicePrincipal]) -> Messages:
        """Yield the client's messages of one GSSAPI authentication. Raises HandshakeError.

        If the server rejects the authentication, the caller should throw a HandshakeError into the generator.
        """
        context, server, token = self._call(partial(self._begin, find_server))
        invalid = f"the server's response does not prove that it is {server}"
        try:
            while True:
                challenge = yield token
                if not challenge:
                    raise HandshakeError("the server did not continue GSSAPI authentication")
                if context.complete:
                    break
                token = self._call(partial(call_gssapi, invalid, context.step, challenge)) or b""
            offer = self._call(partial(call_gssapi, invalid, context.unwrap, challenge)).message
            if len(offer) == 4 and offer[0] & NO_SECURITY_LAYER:
                choice = bytes([NO_SECURITY_LAYER, 0, 0, 0])
                yield self._call(partial(call_gssapi, invalid, context.wrap, choice, False)).message
                return
        except HandshakeError as error:
            self._was_rejected = True
            raise HandshakeError(
                f"{error} (as {self.principal}): check that the server runs as {server} with its current key, that the"
                " clocks agree within five minutes, and the reason in the server's log"
            ) from None
        raise HandshakeError(f"{server} requires a SASL security layer: allow the quality of protection auth there")

    def _call[T](self, function: Callable[[], T]) -> T:
        """Run a GSSAPI call in a thread. The call cannot be interrupted, so a timeout abandons the thread."""
        result: Future[T] = Future()

        def run() -> None:
            try:
                result.set_result(function())
            except BaseException as error:
                result.set_exception(error)
            finally:
                self._lock.release()

        deadline = real_time.monotonic() + STEP_S_MAX
        try:
            if not self._lock.acquire(timeout=STEP_S_MAX):
                raise TimeoutError
            threading.Thread(target=run, name="kerberos", daemon=True).start()
            return result.result(deadline - real_time.monotonic())
        except TimeoutError:
            raise HandshakeError(f"no response from the KDC or DNS within {STEP_S_MAX:g} s: {_CHECK_KDC}") from None

    def _begin(self, find_server: Callable[[], ServicePrincipal]) -> tuple[Any, str, bytes]:
        """Return a new security context, the server's principal and the first token."""
        credentials = self._credentials()
        server = call_gssapi("the server's principal is not valid", _server_name, find_server())
        log.log(self._log_level, "Authenticating as %s to %s", self.principal, server)
        context = gssapi.SecurityContext(
            name=server,
            creds=credentials,
            usage="initiate",
            mech=gssapi.MechType.kerberos,
            flags=[gssapi.RequirementFlag.mutual_authentication, gssapi.RequirementFlag.integrity],
        )
        context.__DEFER_STEP_ERRORS__ = False
        return context, str(server), call_gssapi(f"{self.principal} gets no Kerberos ticket for {server}", context.step)

    def _credentials(self) -> Any:
        options = self._options
        if options.uses_cache:
            where = f"the ticket cache {options.cache}" if options.cache else "the default ticket cache"
            store = {"ccache": options.cache} if options.cache else {}
            try:
                credentials, life_s = self._acquire(f"{where} has no valid ticket for {options.source}", store)
            except HandshakeError as error:
                if not options.keytab:
                    raise HandshakeError(f"{error}; run kinit, or use a keytab") from None
            else:
                if not self._is_renewing:
                    self._is_renewing = True
                    self._renew_later(life_s)
                return credentials
        return self._from_keytab()

    def _from_keytab(self) -> Any:
        now, old = real_time.time(), self._ticket
        # After a rejection, the cached ticket for the server may be one for a key that the server has replaced.
        if old is not None and now < old.expires:
            is_due = now >= old.renew_at or self._was_rejected
            if not is_due or now < old.obtained + min(self._renewal.pause_s, old.renew_at - old.obtained):
                return old.credentials
        try:
            self._ticket = self._log_in()
        except HandshakeError as error:
            if old is None or real_time.time() >= old.expires:
                raise
            log.warning("%s; using the previous ticket until it expires", error)
            return old.credentials
        self._was_rejected = False
        return self._ticket.credentials

    def _log_in(self) -> _Ticket:
        """Get a ticket with the keytab. The cache must be empty, or the Kerberos library would hide a failed login."""
        if self._failed_login is not None and real_time.monotonic() < self._failed_login[0]:
            raise HandshakeError(self._failed_login[1])
        keytab, now = self._options.keytab, real_time.time()
        store = {"client_keytab": f"FILE:{keytab}", "ccache": self._memory}
        try:
            credentials, life_s = self._acquire(f"Kerberos login of {self.principal} with {keytab} failed", store)
        except HandshakeError as error:
            self._failed_login = real_time.monotonic() + FAILED_LOGIN_PAUSE_S, str(error)
            raise
        self._memory = _new_memory_cache()
        log.log(self._log_level, "%s has a Kerberos ticket for %d s", self.principal, life_s)
        return _Ticket(credentials, now, now + self._renewal_delay_s(life_s), now + life_s)

    def _acquire(self, failure: str, store: dict[str, str]) -> tuple[Any, int]:
        """Acquire Kerberos credentials from `store`, and return them with their remaining lifetime in seconds.

        Raises HandshakeError, whose message begins with `failure`.
        """

        def acquire() -> tuple[Any, int]:
            principal = self._options.principal
            name = gssapi.Name(principal, gssapi.NameType.kerberos_principal) if principal else None
            mechanisms = [gssapi.MechType.kerberos]
            try:
                credentials = gssapi.Credentials(name=name, usage="initiate", mechs=mechanisms, store=store or None)
            except gssapi.exceptions.GSSError as error:
                if "client_keytab" in store and error.min_code - FIRST_CODE in _NO_CACHE:
                    raise HandshakeError(
                        f"{failure}: the keytab cannot be read or has no key of {name}; compare `klist -k` of the"
                        " keytab with principal in the JAAS configuration, including the realm"
                    ) from None
                raise
            life_s = credentials.lifetime
            if not life_s:
                raise HandshakeError(f"{failure}: the ticket has expired")
            self.principal = str(credentials.name)
            return credentials, life_s

        return call_gssapi(failure, acquire)

    def _renewal_delay_s(self, life_s: float) -> float:
        return life_s * min(self._renewal.window_factor + self._renewal.jitter * random.random(), 0.95)

    def _renew_later(self, life_s: float) -> None:
        """Schedule a renewal of the ticket cache, so that it does not expire while no connection is being opened."""
        renew = weakref.WeakMethod(self._renew_cache)
        delay_s = max(self._renewal_delay_s(life_s), min(self._renewal.pause_s, life_s / 2))
        timer = threading.Timer(delay_s, lambda: (method := renew()) and method())
        timer.daemon = True
        timer.start()

    def _renew_cache(self) -> None:
        """Run `kinit -R`, as Kafka does. After a failure, the next connection schedules another attempt."""
        cache = self._options.cache
        command = [self._renewal.kinit, "-R", *(("-c", cache) if cache else ())]
        try:
            subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=KINIT_S_MAX, check=True)
            _, life_s = self._call(partial(self._acquire, "no ticket", {"ccache": cache} if cache else {}))
        except (OSError, subprocess.SubprocessError) as error:
            output = getattr(error, "stderr", None)
            log.warning(
                "The Kerberos ticket of %s cannot be renewed (%s): run kinit before it expires, or use a keytab",
                self.principal,
                output.decode(errors="replace").strip() if output else error,
            )
            self._is_renewing = False
        else:
            self._renew_later(life_s)


def kerberos_client(context: LoginContext, config: KafkaConfig, renewal: Renewal) -> KerberosClient:
    """Return the cached `KerberosClient` for a JAAS login context. Raises SecurityError and MissingExtraError."""
    options = KerberosOptions.of(context)
    select_krb5_file(config)
    load_library(context.source)
    return _shared_client(options, renewal)


_shared_client: Final = lru_cache(maxsize=16)(KerberosClient)
"""Caches Kerberos clients, so that commands that poll and reread their settings do not log in each time."""


def load_library(source: str) -> None:
    """Import gssapi for the JAAS line or section `source`. Raises SecurityError and MissingExtraError."""
    require_extra("gssapi", "kerberos", f"Kerberos in {source}")
    try:
        import_module("gssapi")  # This shows whether its shared libraries load.
    except ImportError as error:
        raise SecurityError(
            f"the package gssapi cannot be loaded ({error}): install MIT Kerberos (Debian: libgssapi-krb5-2)"
        ) from None


def _new_memory_cache() -> str:
    return f"MEMORY:pykraft-{uuid.uuid4()}"


def _server_name(server: ServicePrincipal) -> Any:
    """Return a server's GSSAPI name as a Kerberos principal, so that the library does not canonicalize its host."""
    realm = server.realm
    if not realm:
        by_host = gssapi.Name(f"{server.service}@{server.host}", gssapi.NameType.hostbased_service)
        realm = str(by_host.canonicalize(gssapi.MechType.kerberos)).partition("@")[2]
    principal = f"{server.service}/{server.host}" + (f"@{realm}" if realm else "")
    return gssapi.Name(principal, gssapi.NameType.kerberos_principal).canonicalize(gssapi.MechType.kerberos)


def call_gssapi[T](failure: str, function: Callable[..., T], *arguments: object) -> T:
    """Call the library, and turn its errors into a HandshakeError that begins with `failure` and says what to do."""
    try:
        return function(*arguments)
    except gssapi.exceptions.GSSError as error:
        has_minor = bool(error.min_code)
        reason = ", ".join(error.get_all_statuses(error.min_code if has_minor else error.maj_code, not has_minor))
        advice = _ADVICE.get(error.min_code - FIRST_CODE)
        raise HandshakeError(f"{failure}: {reason}" + (f"; {advice}" if advice else "")) from None
    except (gssapi.exceptions.GeneralError, UnicodeError) as error:
        raise HandshakeError(f"{failure}: {error}") from None
