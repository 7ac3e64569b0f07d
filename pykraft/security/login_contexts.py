"""Finds the JAAS login modules of a listener or client: in `sasl.jaas.config`, or else in a section of the JAAS file.

Source: clients/.../security/JaasContext.java.
"""

import os
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.common.user_files import decode
from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.jaas import LoginModule, expand_properties, parse_jaas, parse_jaas_file
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings

PLAIN_MODULE: Final = "org.apache.kafka.common.security.plain.PlainLoginModule"
SCRAM_MODULE: Final = "org.apache.kafka.common.security.scram.ScramLoginModule"
OAUTH_MODULE: Final = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
DIGEST_MODULE: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"
KERBEROS_MODULE: Final = "com.sun.security.auth.module.Krb5LoginModule"
_PASSWORD_MODULES: Final = (PLAIN_MODULE, SCRAM_MODULE, DIGEST_MODULE)
"""The JAAS login modules from which a client can take `username` and `password`, regardless of its SASL mechanism."""


class LoginContext(NamedTuple):
    """The login modules of a `sasl.jaas.config` value or a JAAS file section. `source` identifies it in errors."""

    source: str
    modules: list[LoginModule]

    def has(self, name: str) -> bool:
        return any(module.name == name for module in self.modules)

    def options(self, *names: str) -> dict[str, str]:
        """Return the merged options of the login modules with these class names. Earlier modules take precedence.

        Raises SecurityError if there is no such module.
        """
        found = [module.options for module in self.modules if module.name in names]
        if not found:
            raise SecurityError(
                f"{self.source} has the login module {self.modules[0].name}, which pykraft cannot use here: give"
                f" {' or '.join(names)}"
            )
        return {key: value for options in reversed(found) for key, value in options.items()}

    def password_options(self) -> dict[str, str]:
        """Return the options of a client, which include `username` and `password`. Raises SecurityError."""
        options = self.options(*_PASSWORD_MODULES)
        if "username" not in options or "password" not in options:
            raise SecurityError(f"{self.source} needs both username and password")
        return options


def find_context(settings: SecuritySettings) -> LoginContext | None:
    """Return the JAAS login modules for a client or a listener's mechanism, if any. Raises SecurityError."""
    key = settings.key("sasl.jaas.config")
    if key in settings.config:
        return LoginContext(key, [parse_jaas(settings.config[key], key)])
    return file_context(settings.config, *_sections(settings))


def require_context(settings: SecuritySettings) -> LoginContext:
    """Like `find_context`, but raises SecurityError if there is none."""
    context = find_context(settings)
    if context is None:
        raise SecurityError(
            f"{settings.mechanism} needs {settings.key('sasl.jaas.config')}, or a section {_sections(settings)[-1]} in"
            f" the JAAS file that the setting {LOGIN_FILE} names"
        )
    return context


def _sections(settings: SecuritySettings) -> tuple[str, ...]:
    return (f"{settings.listener.lower()}.KafkaServer", "KafkaServer") if settings.listener else ("KafkaClient",)


def file_context(config: KafkaConfig, *sections: str) -> LoginContext | None:
    """Return the first of `sections` in the JAAS file, or None without a file or a match. Raises SecurityError."""
    if not config.is_set(LOGIN_FILE):
        return None
    file = config.shown(LOGIN_FILE)
    data = SecuritySettings(config).read_file(LOGIN_FILE)
    text = decode(data, file, errors="replace")  # Java replaces what is not UTF-8, such as a comment in Latin-1.
    found = parse_jaas_file(text, file)
    section = next((name for name in sections if name in found), None)
    if section is None:
        return None
    source = f"the section {section} of {file}"

    def lookup(name: str) -> str:
        """Return the value of a JVM property, for which pykraft uses the setting of that name. Raises SecurityError."""
        builtin = {"/": os.sep, "user.home": os.path.expanduser("~"), "user.dir": str(Path.cwd())}
        value = config.get(name, builtin.get(name))
        if value is None:  # The name may be part of a password.
            raise SecurityError(f"{source} refers to a JVM property with ${{…}}: add that property as a setting")
        return value

    modules = [
        LoginModule(name, {key: expand_properties(value, lookup) for key, value in options.items()})
        for name, options in found[section]
    ]
    return LoginContext(source, modules)
