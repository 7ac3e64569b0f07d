"""What a link to a page says: the moment, and what is chosen on it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, Literal, Self
from urllib.parse import urlencode

import msgspec

from pykraft.errors import PykraftError

NUMBER_MAX: Final = 2**63 - 1


class LinkError(PykraftError, ValueError):
    """A link that the page cannot follow; the message says what is wrong with it."""


class Address(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """`at` is the moment, None for the newest; `step` is its place on the time line instead, as the slider gives it.
    `page` is one of those that a running controller has."""

    page: Literal["", "requests"] = ""
    at: int | None = None
    step: int | None = None

    @classmethod
    def of(cls, query: Mapping[str, str]) -> Self:
        """That of a URL's query. Raises LinkError."""
        given = {name: value for name, value in query.items() if value}
        try:
            address = msgspec.convert(given, cls, strict=False)
            for number in msgspec.structs.astuple(address):
                if isinstance(number, int) and not -1 <= number <= NUMBER_MAX:
                    raise LinkError(f"this link does not work: {number} is out of range")
        except msgspec.ValidationError as error:
            raise LinkError(f"this link does not work: {error}") from None
        return address

    def fields(self, *left_out: str) -> dict[str, str]:
        """What is not as usual, as a form has it."""
        return {name: str(value) for name, value in msgspec.to_builtins(self).items() if name not in left_out}

    def link(self, **changes: Any) -> str:
        """The URL of the page with something else chosen."""
        return "?" + urlencode(msgspec.structs.replace(self, **changes).fields())


class ClusterAddress(Address, frozen=True):
    """`at` is an offset, `since` that of the moment to compare it with, `topic` a part of the names to show, `opened`
    the topic whose partitions are listed. The history shows the changes that contain `find`, and only those of
    `broker`, or of the topic `story` and its `partition`."""

    tab: Literal["partitions", "configs", "quotas", "acls", "users", "nodes", "quorum", "migration"] = "partitions"
    since: int | None = None
    topic: str = ""
    only: Literal["", "behind", "leaderless"] = ""
    opened: str = ""
    skip: int = 0
    find: str = ""
    story: str = ""
    partition: int | None = None
    broker: int | None = None

    def of_broker(self, key: int) -> str:
        """Return the link to the story of a broker."""
        return self.link(story="", partition=None, broker=key, find="", since=None)

    def of_topic(self, name: str, partition: int | None = None) -> str:
        """Return the link to the story of a topic or of one of its partitions."""
        return self.link(story=name, partition=partition, broker=None, find="", since=None)


class ConversationAddress(Address, frozen=True):
    """`at` is the place of a request among all; `who` the other side, `api` Kafka's name of an API.
    `find` has words that a request's row must contain."""

    who: str = ""
    api: str = ""
    only: Literal["", "errors", "rare", "records"] = ""
    find: str = ""
