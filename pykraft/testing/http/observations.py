"""The routes that return and wait for requests, events and metadata."""

from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Annotated, Final, cast

import msgspec

from pykraft.faults.kinds import REQUESTS, match_from_text, value_from_text
from pykraft.faults.requests import APIS
from pykraft.journal.request import Request
from pykraft.journal.selection import ANY_ERROR
from pykraft.journal.text import as_json
from pykraft.server.events import EVENTS
from pykraft.testing.controllers.handle import Handle, copied_image_of
from pykraft.testing.errors import IncompleteSearchError, WaitTimeoutError
from pykraft.testing.http import responses
from pykraft.testing.http.entities import BROKERS, TOPICS, list_entities
from pykraft.testing.http.lists import Waiting, encoded, filters
from pykraft.testing.http.responses import Json
from pykraft.testing.http.routes import Arguments, Given, Routes, about
from pykraft.testing.http.rules import ERRORS
from pykraft.toolkit.log.records.image_json import image_to_json, topic_to_json
from pykraft.toolkit.log.records.secrets import json_without_secrets

REQUESTS_SHOWN_MAX: Final = 1_000
SHOWN_BYTES_MAX: Final = 16 * 1024 * 1024
"""The size limit of a `GET /requests` response. The request that crosses the limit is still included."""


OBSERVATIONS: Final = Routes("Requests, events and metadata")


class Since(Waiting):
    since: Annotated[str | None, about("only what came after this mark of `GET /mark`")] = None


class RequestFilters(Since):
    api: Annotated[str | None, about(REQUESTS["api"].meaning, words=APIS)] = None
    broker: Annotated[int | None, about(REQUESTS["broker"].meaning)] = None
    version: Annotated[int | None, about(REQUESTS["version"].meaning)] = None
    client_id: Annotated[str | None, about(REQUESTS["client_id"].meaning)] = None
    error: Annotated[str | None, about("an error in the response, or `any`", words=[ANY_ERROR, *ERRORS])] = None


class EventFilters(Since):
    event: Annotated[str | None, about("the event's name", words=EVENTS)] = None
    broker: Annotated[int | None, about("the same as `broker_id`")] = None


@OBSERVATIONS.add("GET /mark", needs_start=False)
async def mark(handle: Handle, arguments: Arguments) -> responses.Mark:
    """Return a mark for the current moment. Pass it as `since` to ignore earlier requests and events."""
    return {"mark": str(handle.mark())}


@OBSERVATIONS.add("GET /requests", example={"api": "BrokerHeartbeat", "broker": 2, "wait_s": 10}, needs_start=False)
def list_requests(handle: Handle, arguments: RequestFilters, given: Given) -> list[responses.Request]:
    """List the completed requests with their responses, oldest first.

    Any other parameter selects by a field of the request, as in a rule: `want_fence=false`.
    """
    match = match_from_text({name: given[name] for name in given if name not in (*Since.__struct_fields__, "error")})
    options: Json = {"broker": match.broker, "version": match.version, "client_id": match.client_id, **match.fields}
    options |= {"api": arguments.api, "since": arguments.since, "error": arguments.error}
    found: Sequence[Request] = ()
    if arguments.needed:
        with suppress(WaitTimeoutError):
            wait = partial(handle.wait_requests, count=arguments.needed, timeout_s=arguments.wait_s or 0, **options)
            found = _kept(wait, arguments)
    completed = [each for each in _kept(partial(handle.requests, **options), arguments) if each.duration_s is not None]
    found = arguments.require(
        max(completed, found, key=len),  # A busy journal may have dropped some since the wait.
        lambda: Counter(each.summary for each in _kept(partial(handle.requests, since=arguments.since), arguments)),
    )
    return cast("list[responses.Request]", _latest(found))


def _kept[T](search: Callable[[], list[T]], arguments: Since) -> list[T]:
    """Return the result of a search. Without a mark, a route lists the latest matches, so older ones may be missing.

    An empty list would claim that nothing has matched. It is therefore refused, unless the route goes on to wait.
    """
    try:
        return search()
    except IncompleteSearchError as error:
        if arguments.since is None and (error.found or arguments.needed):
            return error.found
        raise


def _latest(requests: Sequence[Request]) -> list[msgspec.Raw]:
    """Encode the latest requests as JSON, up to the limits on count and size.

    The size limit is needed because a single request can have thousands of partitions.
    """
    shown: list[msgspec.Raw] = []
    size = 0
    for request in reversed(requests[-REQUESTS_SHOWN_MAX:]):
        shown.append(encoded(as_json(request)))
        size += len(shown[-1])
        if size > SHOWN_BYTES_MAX:
            break
    return shown[::-1]


@OBSERVATIONS.add("GET /events", example={"event": "leader", "wait_s": 10}, needs_start=False)
def list_events(handle: Handle, arguments: EventFilters, given: Given) -> list[responses.Event]:
    """List the events, oldest first.

    Any other parameter selects by a field of the event: `epoch=2`.
    """
    fields: Json = {name: value_from_text(given[name]) for name in given if name not in Since.__struct_fields__}
    fields |= {"event": arguments.event, "since": arguments.since}
    search = partial(_kept, partial(handle.find_events, **fields), arguments)
    found = search()  # Validates the names of the event and its fields.
    if len(found) < arguments.needed:
        with suppress(WaitTimeoutError):
            handle.wait_events(count=arguments.needed, timeout_s=arguments.wait_s or 0, **fields)
        found = search()
    instead = partial(_kept, partial(handle.find_events, since=arguments.since), arguments)
    return cast("list[responses.Event]", arguments.require(found, instead))


@OBSERVATIONS.add("GET /brokers", example={"id": 2, "fenced": False, "wait_s": 10}, arguments=filters(responses.Broker))
def list_brokers(handle: Handle, arguments: Waiting, given: Given) -> list[responses.Broker]:
    """List the registered brokers."""
    return list_entities(handle, BROKERS, arguments, given)


@OBSERVATIONS.add("GET /topics", example={"name": "orders"}, arguments=filters(responses.Topic))
def list_topics(handle: Handle, arguments: Waiting, given: Given) -> list[responses.Topic]:
    """List the topics with their partitions and configs."""
    return list_entities(handle, TOPICS, arguments, given)


@OBSERVATIONS.add("GET /image")
def read_image(handle: Handle, arguments: Arguments) -> Annotated[Json, about("the metadata", {"offset": 9})]:
    """Return all committed metadata as `pykraft log image` prints it, with secrets hidden."""
    # One call of the encoder for all topics would keep the controller's thread waiting.
    shown = image_to_json(copied_image_of(handle), lambda topic: encoded(topic_to_json(topic)))
    return cast("Json", json_without_secrets((), shown))
