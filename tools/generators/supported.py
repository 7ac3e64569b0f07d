"""Writes the supported settings and the brokers' APIs into docs/reference/supported.md."""

import ast
import logging
import sys
from collections.abc import Iterable, Mapping
from itertools import groupby
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Final

from pykraft.broker import settings as broker
from pykraft.broker.registry import handled_apis
from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.config.errors import ConfigError
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import SETTINGS, ControllerConfig
from pykraft.core.controller.configs.group_definitions import group_config_definitions
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.known_keys import KNOWN
from pykraft.core.controller.releases import RELEASES
from pykraft.protocol.api_tables import APIS
from pykraft.security import support
from tools.generators import page_parts
from tools.generators.page_parts import table

ROOT: Final = Path(__file__).parents[2]
PAGE: Final = ROOT / "docs" / "reference/supported.md"

READERS: Final = (
    "core/migration/passwords.py",
    "server/**/*.py",
    "config/*.py",
    "core/controller/*.py",
    "cli/controller/*.py",
)
"""The modules that read settings by name, in addition to the fields of ControllerConfig."""
COMPOSED: Final = ("delegation.token.master.key", "zookeeper.set.acl")
"""The settings that a source scan misses: their names are built from parts, or ControllerConfig has
no field for them.
"""


def accepted(values: tuple[str, ...]) -> str:
    """Return the table cell that says when a setting is refused, such as `unless it is A or B`.

    `values` are the accepted values. Kafka's classes appear without their packages.
    """
    names = dict.fromkeys(name.rpartition(".")[2] if name.startswith("org.") else name for name in values)
    return f"unless it is {' or '.join(names)}" if names else "with TLS or SASL"


REFUSED_FOR_SECURITY: Final[Mapping[str, str]] = {
    **{key: accepted(builtin.values) for key, builtin in support.JAVA_CODE.items()},
    **support.REFUSED,
}
"""Maps a security setting to text that says when pykraft rejects it. Checked by tests/docs/test_supported.py."""


def named_in_source() -> set[str]:
    """Return the settings that occur as string literals in the modules that read settings."""
    paths = [path for pattern in READERS for path in (ROOT / "pykraft").glob(pattern)]
    nodes = (node for path in paths for node in ast.walk(ast.parse(path.read_text("utf-8"))))
    return {node.value for node in nodes if isinstance(node, ast.Constant) and isinstance(node.value, str)} & KNOWN


def topic_and_group_defaults() -> set[str]:
    """Return the broker settings that provide defaults or bounds for topic and group configs."""
    found = {"remote.log.storage.system.enable"}
    for release in RELEASES:
        found.update(synonym.name for each in topic_configs(release).values() for synonym in each.synonyms)
        for each in group_config_definitions(release):
            found.update(bound[0] for bound in (each.minimum, each.maximum) if bound is not None)
            found.add(each.synonym or "")
    return found & KNOWN


def probe(keys: Iterable[str]) -> tuple[set[str], set[str]]:
    """Try each key with the value "true" in an otherwise empty controller config.

    Return the keys that raise ConfigError, and the keys that log a "has no effect" warning.
    """
    refused, warned = set(), set()
    log, warnings = logging.getLogger("pykraft"), BufferingHandler(sys.maxsize)
    log.addHandler(warnings)
    try:
        for key in keys:
            try:
                ControllerConfig.from_properties({key: "true"})
            except ConfigError:
                refused.add(key)
            if any("has no effect" in record.getMessage() for record in warnings.buffer):
                warned.add(key)
            warnings.flush()
    finally:
        log.removeHandler(warnings)
    return refused, warned


def listed(keys: Iterable[str]) -> str:
    """Format config keys as a Markdown list, grouped by the prefix before their first dot."""
    groups = groupby(sorted(keys), lambda key: key.partition(".")[0])
    return "\n".join(f"- {' '.join(f'`{key}`' for key in group)}" for _, group in groups)


def broker_apis() -> str:
    """Return a comma-separated list of the APIs that the brokers of `pykraft cluster` support."""
    return ", ".join(sorted(APIS[key][0] for key in handled_apis() if key not in REJECTED_APIS)) + "."


def broker_settings() -> str:
    """Return Markdown that lists the supported broker-only settings, and those that brokers accept but ignore."""
    obeyed = {key for key in BROKER_CONFIGS if broker.is_obeyed(key)} - SETTINGS.keys()
    ignored = ((why, " ".join(f"`{each}`" for each in patterns)) for why, patterns in broker.WITHOUT_EFFECT.items())
    return f"{listed(obeyed)}\n\n{table('accepted with a warning, because | other settings like', ignored)}"


def render(page: str) -> str:
    """Return `page` with regenerated lists of settings and of the brokers' APIs.

    The controller's settings are grouped by how pykraft treats them, such as obeyed, refused or ignored.
    """
    obeyed = {*SETTINGS, *COMPOSED, *support.OBEYED, *named_in_source()} - REFUSED_FOR_SECURITY.keys()
    always, warned = probe(KNOWN - obeyed)
    refused = {**dict.fromkeys(always, "always"), **REFUSED_FOR_SECURITY}
    defaults = topic_and_group_defaults() - obeyed
    parts = {
        "broker apis": broker_apis(),
        "broker settings": broker_settings(),
        "obeyed": listed(obeyed),
        "defaults": listed(defaults),
        "refused": table("setting | refused", ((f"`{key}`", when) for key, when in sorted(refused.items()))),
        "warned": listed(warned),
        "ignored": listed(KNOWN - obeyed - defaults - refused.keys() - warned),
    }
    for title, part in parts.items():
        page = page_parts.put(page, title, part)
    return page
