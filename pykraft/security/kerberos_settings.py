"""Reads the settings of Kerberos: the options of Java's Krb5LoginModule, and `sasl.kerberos.*`.

Source: com.sun.security.auth.module.Krb5LoginModule, clients/.../security/kerberos/KerberosLogin.java.
"""

import logging
import math
import os
import re
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.common.java.text import is_true
from pykraft.common.user_files import UserFileError, read_bytes
from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.login_contexts import KERBEROS_MODULE, LoginContext
from pykraft.security.settings import FILE_BYTES_MAX, KRB5_FILE, KRB5_OVERRIDES, SecurityError, SecuritySettings

log = logging.getLogger(__name__)

_KRB5_VARIABLE: Final = "KRB5_CONFIG"
_KEYTAB_MAGIC: Final = (b"\x05\x01", b"\x05\x02")
_READ: Final = ("useKeyTab", "keyTab", "principal", "useTicketCache", "ticketCache", "serviceName", "debug")
_ALWAYS_MET: Final = ("doNotPrompt", "refreshKrb5Config", "renewTGT", "storeKey", "storePass", "clearPass")
"""The Krb5LoginModule options that are accepted and need no handling.

Regardless of their values, pykraft never prompts, and it rereads krb5.conf and renews tickets. The options for storing
a key are unnecessary, because the keytab has the key.
"""
_REFUSED: Final = {"isInitiator": "false", "useFirstPass": "true", "tryFirstPass": "true"}


class Renewal(NamedTuple):
    """The timing of ticket renewal, and the kinit command that renews a ticket cache. The defaults are Kafka's."""

    window_factor: float = 0.8
    jitter: float = 0.05
    pause_s: float = 60
    kinit: str = "/usr/bin/kinit"

    @classmethod
    def of(cls, settings: SecuritySettings) -> Renewal:
        default = cls()
        return cls(
            _fraction(settings, "sasl.kerberos.ticket.renew.window.factor", default.window_factor),
            _fraction(settings, "sasl.kerberos.ticket.renew.jitter", default.jitter),
            settings.integer("sasl.kerberos.min.time.before.relogin", int(default.pause_s * 1000)) / 1000,
            settings.get("sasl.kerberos.kinit.cmd") or default.kinit,
        )


class KerberosOptions(NamedTuple):
    """Where a client gets its tickets: a ticket cache, a keytab, or the cache with the keytab as a fallback.

    An empty `principal` means the cache's principal, and an empty `cache` means the user's default cache.
    """

    source: str
    principal: str
    uses_cache: bool
    cache: str
    keytab: str
    debug: bool

    @classmethod
    def of(cls, context: LoginContext, *, is_listener: bool = False) -> KerberosOptions:
        """Read the Krb5LoginModule of a JAAS line or section. Raises SecurityError."""
        source, options = context.source, context.options(KERBEROS_MODULE)
        if sum(module.name == KERBEROS_MODULE for module in context.modules) > 1:
            raise SecurityError(f"{source} has several Krb5LoginModules: keep one")
        for name, value in _REFUSED.items():
            needs_no_ticket = is_listener and name == "isInitiator"
            if options.get(name, "").lower() == value and not needs_no_ticket:
                raise SecurityError(f"{source} has {name}={value}, with which pykraft gets no ticket: remove it")
        uses_keytab, uses_cache, debug = (
            is_true(options.get(name, "")) for name in ("useKeyTab", "useTicketCache", "debug")
        )
        if not uses_keytab and not uses_cache:
            raise SecurityError(
                f'{source} would prompt for a password: give useKeyTab=true keyTab="…" principal="…", or run kinit and'
                " give useTicketCache=true"
            )
        if "ticketCache" in options and not uses_cache:
            raise SecurityError(f"{source} has ticketCache without useTicketCache=true: add that, or remove it")
        if uses_keytab and not (options.get("keyTab") and options.get("principal")):
            raise SecurityError(f"{source} has useKeyTab=true, which needs both keyTab and principal")
        if "keyTab" in options and not uses_keytab:
            log.warning("keyTab in %s has no effect without useKeyTab=true, as in Java", source)
        for name in sorted(options.keys() - {*_READ, *_ALWAYS_MET, *_REFUSED}):
            log.warning("The option %s in %s has no effect, as in Java: check its spelling", name, source)
        keytab = os.path.abspath(re.sub(r"(?i)^file:(//(?=/))?", "", options["keyTab"])) if uses_keytab else ""
        if keytab and not uses_cache:
            _check_keytab(keytab, source)
        return cls(source, options.get("principal", ""), uses_cache, options.get("ticketCache", ""), keytab, debug)


def service_name(settings: SecuritySettings, context: LoginContext) -> str:
    """Return the Kerberos service name, usually `kafka`, from JAAS or the settings. Raises SecurityError."""
    name = "sasl.kerberos.service.name"
    in_jaas, in_settings = context.options(KERBEROS_MODULE).get("serviceName", ""), settings.get(name)
    if in_jaas and in_settings and in_jaas != in_settings:
        raise SecurityError(f"{settings.shown(name)} conflicts with serviceName in {context.source}: remove one")
    if not in_jaas and not in_settings:
        raise SecurityError(
            f"GSSAPI needs {settings.key(name)}: set it to the first part of the brokers' principals, usually kafka"
        )
    return in_jaas or in_settings


def select_krb5_file(config: KafkaConfig) -> None:
    """Make the Kerberos library read the configured krb5.conf. Raises SecurityError.

    As in a JVM, a process can use only one such file.
    """
    if key := next(filter(config.is_set, KRB5_OVERRIDES), None):
        raise SecurityError(f"{key} is not supported: write realm and KDC into a krb5.conf, and set {KRB5_FILE}")
    if not config.is_set(KRB5_FILE):
        return
    SecuritySettings(config).read_file(KRB5_FILE)  # The library would silently go on without the file.
    wanted = os.path.realpath(config[KRB5_FILE])
    if os.pathsep in wanted:
        raise SecurityError(
            f"{config.shown(KRB5_FILE)}: Kerberos cannot read a path with '{os.pathsep}'; move the file"
        )
    present = os.environ.get(_KRB5_VARIABLE)
    if not present:
        os.environ[_KRB5_VARIABLE] = wanted
    elif os.path.realpath(present) != wanted:
        raise SecurityError(
            f"{config.shown(KRB5_FILE)}, but this process already uses {present}: name the same file in all settings"
            f" and in the environment variable {_KRB5_VARIABLE}, or unset that"
        )


def _check_keytab(path: str, source: str) -> None:
    try:
        data = read_bytes(Path(path), FILE_BYTES_MAX)
    except UserFileError as error:
        raise SecurityError(f"keyTab in {source}: {error}") from None
    if not data.startswith(_KEYTAB_MAGIC):
        raise SecurityError(f"keyTab in {source}: {path} is not a keytab; export one with kadmin's ktadd")


def _fraction(settings: SecuritySettings, name: str, default: float) -> float:
    try:
        value = float(settings.get(name) or default)
    except ValueError:
        value = math.nan
    if not 0 <= value <= 1:
        raise SecurityError(f"{settings.shown(name)}: give a number from 0 to 1")
    return value
