"""Filtering and waiting, shared by the routes of the HTTP control interface that return lists."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from http import HTTPStatus
from typing import Annotated, Any, Final, get_type_hints

import msgspec
from msgspec import UNSET, Meta

from pykraft.common.polling import async_poll
from pykraft.faults.errors import unknown
from pykraft.faults.kinds import value_from_text
from pykraft.server.http import HttpError
from pykraft.testing.http.routes import Arguments, Given, Seconds, about

INSTEAD_SHOWN_MAX: Final = 20
POLL_INTERVAL_S: Final = 0.01
_SCALARS: Final = (msgspec.inspect.IntType, msgspec.inspect.BoolType, msgspec.inspect.StrType)


class Waiting(Arguments):
    """The query parameters that make a list route wait until enough items match."""

    wait_s: Annotated[Seconds | None, about("wait this long for `count` matches")] = None
    count: Annotated[Annotated[int, Meta(ge=1)] | None, about("the least number of matches (default: 1)")] = None

    @property
    def needed(self) -> int:
        """The minimum number of matching items for the HTTP request to succeed."""
        return self.count or int(self.wait_s is not None)

    def require[T](self, found: Sequence[T], instead: Callable[[], object]) -> Sequence[T]:
        """Return `found` if it has at least `self.needed` items, and otherwise raise HttpError 404.

        The error includes the result of `instead()`, which shows the client what exists instead.
        """
        if len(found) >= self.needed:
            return found
        matches = f"only {len(found)} of {self.needed} matches" if found else "no match"
        there = instead()
        there = there[-INSTEAD_SHOWN_MAX:] if isinstance(there, list) else there
        raise HttpError(HTTPStatus.NOT_FOUND, f"{matches} within {self.wait_s or 0:g} s", instead=there)


def filters(item: type) -> type[Waiting]:
    """Build the class of query parameters for an HTTP route that lists objects of the type `item`.

    The class extends `Waiting` with an optional filter parameter for each field of `item`.
    """
    fields = []
    for name, annotated in get_type_hints(item, include_extras=True).items():
        is_scalar = isinstance(msgspec.inspect.type_info(get_type_hints(item)[name]), _SCALARS)
        fields.append((name, annotated if is_scalar else Annotated[str, about("a value as in TOML")], UNSET))
    return msgspec.defstruct(f"{item.__name__}Filters", fields, bases=(Waiting,))  # type: ignore[return-value]  # mypy does not see the base


def selector[Item: Mapping[str, Any]](arguments: Waiting, given: Given) -> Callable[[Iterable[Item]], list[Item]]:
    """Return a function that keeps the items whose fields match the request's query parameters. Raises FaultError."""
    wanted = {}
    for name, text in given.items():
        if name not in arguments.__struct_fields__:
            raise unknown("field", name, arguments.__struct_fields__)
        if name not in Waiting.__struct_fields__:
            wanted[name] = getattr(arguments, name), None if text == "null" else value_from_text(text)
    return lambda items: [item for item in items if all(item[name] in values for name, values in wanted.items())]


def encoded(item: object) -> msgspec.Raw:
    """Encode a part of a large response in the route's worker thread, so that the event loop only joins the parts."""
    return msgspec.Raw(msgspec.json.encode(item))


async def until[T](probe: Callable[[], T], wait_s: float | None, accepts: Callable[[T], object] = bool) -> T:
    """Poll `probe` until `accepts(result)` is true or `wait_s` has passed, and return the last result.

    `probe` must be cheap, since it runs on the event loop.
    """

    async def look() -> T:
        return probe()

    return await async_poll(look, wait_s or 0, until=accepts, interval_s=POLL_INTERVAL_S)


async def polled[Item: Mapping[str, Any]](
    items: Callable[[], list[Item]], arguments: Waiting, given: Given
) -> list[Item]:
    """Poll `items` until enough of them match the filters, and return those. Raises FaultError, HttpError."""
    select: Callable[[Iterable[Item]], list[Item]] = selector(arguments, given)
    found = await until(lambda: select(items()), arguments.wait_s, lambda found: len(found) >= arguments.needed)
    return list(arguments.require(found, items))
