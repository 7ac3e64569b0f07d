"""The APIs and versions that a case needs of its target."""

import re
from collections.abc import Iterable
from typing import Final, NamedTuple, Self

from pykraft.client.api_versions import NodeApiVersions
from pykraft.faults.requests import api_key
from pykraft.protocol.api import api_name

_NEED: Final = re.compile(r"(\w+)(?: v(\d+)(?:(\+)|-(\d+))?)?")


class Need(NamedTuple):
    """An API, in any version from `lowest` to `highest`. None is no upper limit."""

    key: int
    lowest: int = 0
    highest: int | None = None

    @classmethod
    def parse(cls, text: str) -> Self:
        """Read `Fetch`, `Fetch v12`, `Fetch v13+` or `Fetch v4-12`. Raises ValueError, FaultError."""
        if not (found := _NEED.fullmatch(text)):
            raise ValueError(f"{text!r} is not an API with optional versions, such as 'Fetch v13+'")
        name, lowest, is_open, highest = found.groups()
        return cls(api_key(name), int(lowest or 0), None if is_open or not lowest else int(highest or lowest))

    def __str__(self) -> str:
        name = api_name(self.key)
        if self.highest is None:
            return f"{name} v{self.lowest}+" if self.lowest else name
        return f"{name} v{self.lowest}" + f"-{self.highest}" * (self.highest > self.lowest)

    def version(self, versions: NodeApiVersions) -> int | None:
        """Return the highest version in the required range that the target supports, or None if there is none."""
        version = versions.latest_usable(self.key, self.highest)
        return version if version is not None and version >= self.lowest else None

    def lacking(self, versions: NodeApiVersions) -> str:
        """Name what the target lacks for this unmet need: the whole API, or only the required versions."""
        if self.key not in versions:
            return api_name(self.key)
        return str(self) if self.lowest or self.highest is not None else f"{self} in a version of Apache Kafka's"


def parse_needs(text: str) -> tuple[Need, ...]:
    """Parse comma-separated API requirements, such as `Metadata, Fetch v13+`. Raises ValueError, FaultError."""
    return tuple(Need.parse(each) for each in text.split(", ") if each)


def unmet(needs: Iterable[Need], versions: NodeApiVersions) -> list[str]:
    """Return the names of the needed APIs and versions that are absent from the target's `versions`."""
    return list(dict.fromkeys(need.lacking(versions) for need in needs if need.version(versions) is None))
