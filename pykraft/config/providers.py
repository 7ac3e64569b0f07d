"""Config providers: replaces `${provider:path:key}` with a value from a file, a directory or the environment.

If a configured provider has no value for a placeholder, Kafka leaves the placeholder in place. pykraft marks the value
as unknown instead, so that the placeholder's text is never used as a password or a path.

Source: AbstractConfig.resolveConfigVariables, ConfigTransformer, and the classes in clients/.../common/config/provider.
"""

import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.common.java.text import split
from pykraft.common.user_files import MIB, UserFileError, read_bytes
from pykraft.config.errors import ConfigError
from pykraft.config.java_regex import JavaRegexError, compile_java
from pykraft.config.properties import PROPERTIES_BYTES_MAX, Properties
from pykraft.config.values import split_list

PROVIDERS: Final = "config.providers"
PROVIDED_CHARACTERS_MAX: Final = 16 * MIB
"""The maximum total number of characters that config providers may supply for one configuration."""
PROVIDER_FILES_MAX: Final = 100
"""The limit on the files that FileConfigProvider reads for one configuration."""

_PACKAGE: Final = "org.apache.kafka.common.config.provider."
FILE_PROVIDER: Final = f"{_PACKAGE}FileConfigProvider"
DIRECTORY_PROVIDER: Final = f"{_PACKAGE}DirectoryConfigProvider"
ENVIRONMENT_PROVIDER: Final = f"{_PACKAGE}EnvVarConfigProvider"

_BRACES: Final = re.compile(r"\$\{([^}]*)(\}?)")


class Placeholder(NamedTuple):
    """A `${provider:path:key}` or `${provider:key}` placeholder. `start` and `end` are its position in the value."""

    provider: str
    path: str
    key: str
    start: int
    end: int


def placeholders(value: str) -> Iterator[Placeholder]:
    """Yield the placeholders in a value, whether or not their providers are configured."""
    for found in _BRACES.finditer(value):
        provider, colon, rest = found[1].partition(":")
        if colon and found[2]:
            path, key = rest.split(":", 1) if ":" in rest else ("", rest)
            yield Placeholder(provider, path, key, *found.span())


def is_placeholder(value: str) -> bool:
    """Return whether a value is exactly one config provider placeholder, and so contains no secret itself."""
    value = value.strip()
    return [(found.start, found.end) for found in placeholders(value)] == [(0, len(value))]


class Providers:
    """Resolves placeholders through the providers listed in config.providers. Each file is read once."""

    def __init__(self, written: Mapping[str, str], environment: Mapping[str, str] | None) -> None:
        """Read config.providers from the raw settings `written`.

        `environment` is None if the configuration belongs to another machine. No placeholder can be resolved then.
        """
        self._written, self._environment = written, environment
        self.names = frozenset(split_list(written.get(PROVIDERS, "")))
        self._exact_names = frozenset(split(written.get(PROVIDERS, "")))
        self._files: dict[Path, Properties | str] = {}
        """The settings of each file, or why it cannot be read."""
        self._characters = 0

    def resolve(self, value: str) -> str:
        """Replace the placeholders of configured providers in `value`, not recursively.

        Raises ConfigError, whose message does not name the config key.
        """
        parts, done = [], 0
        for found in placeholders(value):
            if found.provider in self.names:
                try:
                    parts += [value[done : found.start], self._provide(found)]
                except (ConfigError, UserFileError) as error:
                    raise ConfigError(f"{value[found.start : found.end]} cannot be resolved: {error}") from error
                done = found.end
        return "".join([*parts, value[done:]])

    def _provide(self, found: Placeholder) -> str:
        if self._environment is None:
            raise ConfigError("only the node itself can ask its config provider")
        if found.provider not in self._exact_names:
            raise ConfigError(f"Kafka does not trim the names in {PROVIDERS}; remove the blanks there")
        key = f"{PROVIDERS}.{found.provider}.class"
        provide: Callable[[Placeholder], str] | None = {
            FILE_PROVIDER: self._from_file,
            DIRECTORY_PROVIDER: self._from_directory,
            ENVIRONMENT_PROVIDER: self._from_environment,
        }.get(self._written.get(key, ""))
        if provide is None:
            given = f"{key} is {self._written[key]!r}" if key in self._written else f"{key} is not set"
            raise ConfigError(
                f"{given}, and pykraft has only {FILE_PROVIDER}, DirectoryConfigProvider and EnvVarConfigProvider; use"
                " one of them, or write the value itself"
            )
        value = provide(found) if self._characters <= PROVIDED_CHARACTERS_MAX else ""
        self._characters += len(value)
        if self._characters > PROVIDED_CHARACTERS_MAX:
            raise ConfigError(f"the providers supply more than {PROVIDED_CHARACTERS_MAX // MIB} MiB, the limit")
        return value

    def _from_file(self, found: Placeholder) -> str:
        path = self._allowed_path(found)
        if path not in self._files:
            if len(self._files) >= PROVIDER_FILES_MAX:
                raise ConfigError(f"the placeholders name more than {PROVIDER_FILES_MAX} files, the limit")
            try:
                self._files[path] = Properties.read(path, "utf-8")
            except (ConfigError, UserFileError) as error:
                self._files[path] = str(error)
        file = self._files[path]
        if isinstance(file, str):
            raise ConfigError(file)
        if found.key not in file:
            raise ConfigError(f"{found.path} has no key {found.key}")
        return file[found.key]

    def _from_directory(self, found: Placeholder) -> str:
        path = self._allowed_path(found) / found.key
        if "/" in found.key or not os.path.isfile(path):
            raise ConfigError(f"the directory {found.path} has no file {found.key}")
        return read_bytes(path, PROPERTIES_BYTES_MAX).decode("utf-8", "replace")

    def _from_environment(self, found: Placeholder) -> str:
        assert self._environment is not None
        if found.path:
            raise ConfigError(f"EnvVarConfigProvider takes no path; write ${{{found.provider}:NAME}}")
        key = f"{PROVIDERS}.{found.provider}.param.allowlist.pattern"
        try:
            is_allowed = compile_java(self._written.get(key, ".*")).fullmatch(found.key)
        except JavaRegexError as error:
            raise ConfigError(f"{key} is not a regular expression of Java's that pykraft can use: {error}") from error
        if not is_allowed:
            raise ConfigError(f"{key} does not match {found.key}")
        if found.key not in self._environment:
            raise ConfigError(f"the environment variable {found.key} is not set")
        return self._environment[found.key]

    def _allowed_path(self, found: Placeholder) -> Path:
        """Return the path in a placeholder. Raises ConfigError if it has none, or allowed.paths forbids the path.

        As in Kafka 4.4, symbolic links are resolved before the check.
        """
        key = f"{PROVIDERS}.{found.provider}.param.allowed.paths"
        if not found.path or not found.path.isprintable():
            raise ConfigError(f"it names no path; write ${{{found.provider}:PATH:KEY}}")
        if not self._written.get(key):
            return Path(found.path)
        allowed = split(self._written[key])
        for each in allowed:
            if not (Path(each).is_absolute() and os.path.exists(each)):
                raise ConfigError(f"{key} has {each!r}, which is not the absolute path of a file or directory")
        path = Path(os.path.realpath(found.path))
        if not any(path.is_relative_to(os.path.realpath(each)) for each in allowed):
            raise ConfigError(f"{key} does not allow {found.path}")
        return path
