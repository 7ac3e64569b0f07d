"""Kafka's validators of single configs, by the names that they have in release_definitions.tsv.

Sources: ConfigDef.java, ThrottledReplicaListValidator.java, CompressionType.java, RemoteLogManagerConfig.java.
"""

import re
from collections.abc import Sequence
from functools import cache, partial
from typing import Final, NamedTuple

from pykraft.common.java.text import split, trim
from pykraft.config.values import Check, ConfigValue, at_least, between, invalid_value, one_of
from pykraft.core.controller.releases import Release

_THROTTLED_REPLICA: Final = re.compile(r"(?:[0-9]+:[0-9]+)?", re.ASCII)
_OLD_VERSIONS: Final = (
    "0.8.0", "0.8.1", "0.8.2", "0.9.0", "0.10.0-IV0", "0.10.0-IV1", "0.10.1-IV0", "0.10.1-IV1", "0.10.1-IV2",
    "0.10.2-IV0", "0.11.0-IV0", "0.11.0-IV1", "0.11.0-IV2", "1.0-IV0", "1.1-IV0", "2.0-IV0", "2.0-IV1", "2.1-IV0",
    "2.1-IV1", "2.1-IV2", "2.2-IV0", "2.2-IV1", "2.3-IV0", "2.3-IV1", "2.4-IV0", "2.4-IV1", "2.5-IV0", "2.6-IV0",
    "2.7-IV0", "2.7-IV1", "2.7-IV2", "2.8-IV0", "2.8-IV1", "3.0-IV0",
)  # fmt: skip
_UNRELEASED_VERSIONS: Final = {
    Release(3, 7): ("3.8-IV0",),
    Release(3, 8): ("3.9-IV0",),
    Release(3, 9): ("4.0-IV0", "4.0-IV1"),
}
"""Unstable metadata versions that each Kafka release accepts in configs, but only with their `-IV` suffix."""


def _throttled_replicas(name: str, value: ConfigValue) -> None:
    assert isinstance(value, tuple)
    parts = [trim(part) for part in value]
    if not all(_THROTTLED_REPLICA.fullmatch(part) for part in parts) and "".join(parts) != "*":
        reason = (
            f"{name} must be the literal '*' or a list of replicas in the following format:"
            " [partitionId]:[brokerId],[partitionId]:[brokerId],..."
        )
        raise invalid_value(name, value, reason)


def _version_texts(release: Release) -> frozenset[str]:
    """Return the valid values of message.format.version in a Kafka release up to 3.9."""
    released = (*_OLD_VERSIONS, *(version.text for version in release.metadata_versions))
    unreleased = _UNRELEASED_VERSIONS.get(release, ())
    return frozenset((*released, *unreleased, *(text.partition("-")[0] for text in released)))


def _version(texts: frozenset[str], name: str, value: ConfigValue) -> None:
    text = str(value)
    segments, significant = split(text, "."), 3 if text.startswith("0.") else 2
    if (".".join(segments[:significant]) if len(segments) > significant else text) not in texts:
        raise invalid_value(name, value, f"Version {text} is not a valid version. Give one such as 3.0 or 3.0-IV1.")


def _gzip_level(name: str, value: ConfigValue) -> None:
    if value not in (-1, *range(1, 10)):
        raise invalid_value(name, value, "Value must be between 1 and 9 or equal to -1")


def _pool_size(name: str, value: ConfigValue) -> None:
    if value != -1:
        at_least(1)(name, value)


def _not_empty(name: str, value: ConfigValue) -> None:
    if not value:
        raise invalid_value(name, value, "String must be non-empty")


def _in_any_case(allowed: Sequence[str], name: str, value: ConfigValue) -> None:
    one_of(allowed)(name, str(value).upper())


def _number(text: str) -> float:
    return float(text) if "." in text else int(text)


class Validator(NamedTuple):
    """A config validator: its check, which uses Kafka's messages, and a description such as "at least 1"."""

    check: Check
    allowed: str


@cache
def validator(text: str, release: Release) -> Validator | None:
    """Return the validator that `text` from release_definitions.tsv names, or None if no check is needed."""
    match text.split():
        case [] | ["NonNullValidator"] | ["ValidList"]:
            return None
        case ["ControllerQuorumVotersValidator" | "ControllerQuorumBootstrapServersValidator"]:
            return None  # ControllerConfig parses these addresses.
        case ["Range", lowest]:
            return Validator(at_least(_number(lowest)), f"at least {lowest}")
        case ["Range", lowest, highest]:
            return Validator(between(_number(lowest), _number(highest)), f"{lowest} to {highest}")
        case ["ValidString" | "ValidList", *allowed]:
            return Validator(one_of(allowed), " or ".join(sorted(allowed)))
        case ["CaseInsensitiveValidString", *allowed]:
            return Validator(partial(_in_any_case, allowed), " or ".join(allowed).lower())
        case ["NonEmptyString"]:
            return Validator(_not_empty, "a value")
        case ["MetadataVersionValidator"]:
            return Validator(partial(_version, _version_texts(release)), "a version such as 3.0 or 3.0-IV1")
        case ["ThrottledReplicaListValidator"]:
            return Validator(_throttled_replicas, "* or a list of PARTITION:BROKER")
        case ["[1,...,9]", "or", "-1"]:
            return Validator(_gzip_level, "1 to 9, or -1")
        case ["The", "default", "value", "of", "-1", *_]:
            return Validator(_pool_size, "at least 1, or -1")
    raise NotImplementedError(f"Kafka {release} has a new validator: {text}")
