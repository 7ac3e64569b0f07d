"""Detects misspelt config keys in command line overrides and test API arguments.

A properties file is not checked: as in Kafka, it may have any key.
"""

from collections.abc import Collection, Iterable
from typing import Final

from pykraft.common.spelling import nearest, unit_note
from pykraft.config.errors import UnknownSettingError
from pykraft.config.providers import PROVIDERS
from pykraft.core.controller.activation import FINALIZE_FORCE
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, broker_config_synonyms
from pykraft.core.controller.configs.controller_config import SETTINGS
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import RELEASES
from pykraft.security.support import ALL as SECURITY_SETTINGS

KNOWN: Final = frozenset({*BROKER_CONFIGS, FINALIZE_FORCE, PROVIDERS, *SETTINGS, *SECURITY_SETTINGS})


def check_keys(keys: Iterable[str], *, others: Collection[str] = (), separator: str = ".") -> None:
    """Raise UnknownSettingError for a key that no Kafka controller or broker has, and suggest the closest one.

    `separator` is the character that the keys use in place of dots. `others` are further names to suggest.
    """
    for key in keys:
        dotted = key.replace(separator, ".")
        if not KNOWN.isdisjoint(broker_config_synonyms(dotted)) or dotted.startswith(f"{PROVIDERS}."):
            continue
        if dotted.startswith("group.consumer.") and dotted in broker_definitions(RELEASES[-1]):
            continue
        candidates = [*others, *(name.replace(".", separator) for name in KNOWN)]
        # Some setting begins with almost any word, as config.providers does with `config`.
        suggestion = nearest(key, candidates, completes=False) or nearest(key, others)
        hint = f"did you mean {suggestion}{unit_note(key, suggestion)}?" if suggestion else "it would have no effect"
        raise UnknownSettingError(key, hint)
