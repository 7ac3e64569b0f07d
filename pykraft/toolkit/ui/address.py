"""The query parameters of the web UI's URLs: the position in the history, and the selections and filters."""

from collections.abc import Mapping
from typing import Any, Final, Literal, Self
from urllib.parse import urlencode

import msgspec

from pykraft.errors import PykraftError
from pykraft.toolkit.log.timeline.history import Selection

NUMBER_MAX: Final = 2**63 - 1


class LinkError(PykraftError, ValueError):
    """A URL of the web UI is invalid. The message says what is wrong with it."""


class Address(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The URL query parameters that the cluster page and the requests page share.

    `at` is the selected log offset or request, or None for the latest. `step` is an alternative to `at`: a position of
    the timeline slider. `page` chooses between the cluster page and the requests page.
    """

    page: Literal["", "requests"] = ""
    at: int | None = None
    step: int | None = None

    @classmethod
    def of(cls, query: Mapping[str, str]) -> Self:
        """Parse and validate a URL's query parameters. Raises LinkError."""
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
        """Return the parameters that differ from their defaults as strings, except those named in `left_out`."""
        return {name: str(value) for name, value in msgspec.to_builtins(self).items() if name not in left_out}

    def link(self, **changes: Any) -> str:
        """Return the page's relative URL with some parameters changed."""
        return "?" + urlencode(msgspec.structs.replace(self, **changes).fields())


class ClusterAddress(Address, frozen=True):
    """The query parameters of the cluster page.

    `at` is a log offset, and `since` is an offset to compare it with. `topic` filters topic names by substring, and
    `opened` is the topic whose partitions are listed. The list of changes is filtered by `find` (a search text),
    `broker`, `story` (a topic name) and `partition`. `skip` is the number of rows before the tab's page, `listed` that
    of the partitions before the opened topic's page, and `rest` that of the changes or differences in the side panel.
    """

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
    listed: int = 0
    rest: int = 0

    def __post_init__(self) -> None:
        msgspec.structs.force_setattr(self, "topic", self.topic.strip())  # No topic's name has a space.

    @property
    def selection(self) -> Selection | None:
        """The broker, topic or partition whose history is listed, if any."""
        if self.broker is not None:
            return Selection(broker=self.broker)
        return Selection(self.story, self.partition) if self.story else None

    def link(self, **changes: Any) -> str:
        """Return the page's relative URL with some parameters changed. A change turns the side panel to its start."""
        return super().link(**({"rest": 0} | changes if changes else {}))

    def of_broker(self, key: int) -> str:
        """Return the link to a broker's history."""
        return self.link(story="", partition=None, broker=key, find="", since=None)

    def of_topic(self, name: str, partition: int | None = None) -> str:
        """Return the link to the history of a topic or of one of its partitions."""
        return self.link(story=name, partition=partition, broker=None, find="", since=None)


class ConversationAddress(Address, frozen=True):
    """The query parameters of the requests page.

    `at` is the selected request's index. `who` filters by peer, `api` by API name, and `find` by words in a request's
    row.
    """

    who: str = ""
    api: str = ""
    only: Literal["", "errors", "rare", "records"] = ""
    find: str = ""
