"""The broker configs of each Kafka release: those of 3.9, and the differences in release_definitions.tsv."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from pykraft.config.values import ConfigType
from pykraft.controller.configs.broker_definitions import BROKER_CONFIGS, BrokerConfigDefinition, UpdateMode
from pykraft.controller.releases import Release

DIFFERENCES: Final = Path(__file__).with_suffix(".tsv")
"""A line has the releases, a config's name and, unless they lack it, its type, its update mode, whether it is internal,
and its default after `=`. `python -m tests.oracle.broker_configs` writes the file."""


@cache
def broker_definitions(release: Release) -> Mapping[str, BrokerConfigDefinition]:
    """Return every broker config of a release by name."""
    definitions = dict(BROKER_CONFIGS)
    for line in DIFFERENCES.read_text("utf-8").splitlines():
        releases, name, *columns = line.split("\t")
        if str(release) not in releases.split():
            continue
        if columns:
            definitions[name] = definition_from_columns(name, *columns)
        else:
            del definitions[name]
    return definitions


def definition_from_columns(
    name: str, kind: str, mode: str, internal: str, default: str = ""
) -> BrokerConfigDefinition:
    """Return the definition in a line of DIFFERENCES."""
    return BrokerConfigDefinition(
        name, ConfigType[kind], default[1:] if default else None, UpdateMode(mode), internal == "true"
    )
