"""The broker configs and topic configs of each Kafka release, from a table that is generated from Kafka's jars."""

from collections.abc import Mapping
from enum import Enum
from functools import cache
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

from pykraft.config.values import ConfigType, ConfigValue, parse_value
from pykraft.core.controller.configs.validators import Validator, validator
from pykraft.core.controller.releases import Release

TABLE: Final = Path(__file__).with_suffix(".tsv")
"""The TSV file of config definitions, which `python -m tests.with_kafka.oracle.broker_configs` writes.

Its columns are: `broker` or `topic`, name, type, default (after `=`), validator, a broker config's update mode or a
topic config's synonyms, whether the config is internal, and the releases that have this definition.
"""
_TEXT: Final = TABLE.read_text("utf-8")
"""The table is read with this module, so that an upgrade of the package cannot give old code a new table."""


class UpdateMode(Enum):
    """A broker config's dynamic update mode: read-only (needs a restart), per-broker or cluster-wide."""

    READ_ONLY = "read-only"
    PER_BROKER = "per-broker"
    CLUSTER_WIDE = "cluster-wide"


class Synonym(NamedTuple):
    """A broker config that supplies a topic config's default. `unit_ms` converts it to ms; 0 means no conversion."""

    name: str
    unit_ms: int = 0


class ConfigDefinition(msgspec.Struct, frozen=True):
    """A config's definition in one Kafka release. `default` is unparsed text, and `internal` means undocumented.

    Only a broker config has an `update_mode`. Only a topic config has `synonyms`, in the order of their precedence.
    """

    name: str
    type: ConfigType
    default: str | None
    validator: Validator | None
    update_mode: UpdateMode | None
    synonyms: tuple[Synonym, ...]
    internal: bool

    def parse(self, text: str) -> ConfigValue:
        """Read and validate a value. Raises ConfigValueError."""
        value = parse_value(self.name, text, self.type)
        if self.validator is not None:
            self.validator.check(self.name, value)
        return value


type Definitions = Mapping[str, ConfigDefinition]


@cache
def definitions(resource: Literal["broker", "topic"], release: Release) -> Definitions:
    """Return every config that a resource has in a release, sorted by name."""
    found, wanted = {}, str(release)
    for line in _TEXT.splitlines():
        owner, name, kind, default, check, details, internal, releases = line.split("\t")
        if owner == resource and wanted in releases.split():
            found[name] = ConfigDefinition(
                name,
                ConfigType[kind],
                default[1:] if default else None,
                validator(check, release),
                UpdateMode(details) if resource == "broker" else None,
                tuple(map(_synonym, details.split())) if resource == "topic" else (),
                internal == "true",
            )
    return frozendict(found)


def broker_definitions(release: Release) -> Definitions:
    """Return every broker config of a release by name."""
    return definitions("broker", release)


def _synonym(text: str) -> Synonym:
    name, _, unit_ms = text.partition("*")
    return Synonym(name, int(unit_ms or 0))
