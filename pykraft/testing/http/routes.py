"""Route tables and request dispatch for the HTTP control interface.

A route is a function `(target, arguments) -> response`. Request validation, the OpenAPI document and the route table in
the documentation are all derived from the function's annotations and docstring.
"""

import inspect
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import cached_property, partial
from http import HTTPStatus
from typing import Annotated, Any, Final, get_type_hints

import msgspec
import trio
from msgspec import Meta
from msgspec.structs import FieldInfo

from pykraft.config.errors import ConfigError
from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError, unknown
from pykraft.server.http import CONNECTIONS_MAX, HttpError, HttpRequest, MethodNotAllowedError
from pykraft.testing.errors import ControllerError, RejectedError, WaitTimeoutError

WAIT_S_MAX: Final = 600.0

Int32 = Annotated[int, Meta(ge=0, le=2**31 - 1)]
Seconds = Annotated[float, Meta(ge=0, le=WAIT_S_MAX)]
type Given = Mapping[str, Any]
"""The raw query parameters or JSON body of an HTTP request.

A route function that takes this as its third parameter also accepts keys that its `Arguments` do not declare.
"""

STATUSES: Final[Mapping[type[PykraftError], HTTPStatus]] = {
    FaultError: HTTPStatus.BAD_REQUEST,
    ConfigError: HTTPStatus.BAD_REQUEST,
    WaitTimeoutError: HTTPStatus.NOT_FOUND,
    RejectedError: HTTPStatus.CONFLICT,
    ControllerError: HTTPStatus.SERVICE_UNAVAILABLE,
    PykraftError: HTTPStatus.CONFLICT,
}
"""The HTTP status for each exception class that a route may raise. The first matching class applies."""


class Arguments(msgspec.Struct):
    """The base class for the input of an HTTP route.

    Path parameters come from the URL's path. Other fields come from the JSON body of a POST, or from the query string
    for other methods.
    """


def about(description: str, *examples: object, words: Iterable[str] = ()) -> Meta:
    """Return a msgspec annotation with a field's OpenAPI description and examples.

    `words` lists the allowed values for the OpenAPI document. The route itself has to validate them.
    """
    extra = {"enum": choices} if (choices := list(words)) else None
    return Meta(description=description, examples=list(examples) or None, extra_json_schema=extra)


@contextmanager
def not_found() -> Iterator[None]:
    """Turn the FaultError of a block that looks up a node into the status 404."""
    try:
        yield
    except FaultError as error:
        raise HttpError(HTTPStatus.NOT_FOUND, str(error)) from None


@dataclass(frozen=True)
class Route:
    """An HTTP method and a path such as `/rules/{rule}`, with the handler function. `example` has sample arguments."""

    method: str
    path: str
    function: Callable[..., Any]
    example: Mapping[str, object]
    needs_start: bool
    arguments: type[Arguments]
    name: str
    description: str
    target_of: Callable[[Any], object] = lambda target: target
    """Returns the first argument of `function` from the dispatcher's target."""

    @property
    def summary(self) -> str:
        """The first paragraph of the description, as one line."""
        return " ".join(self.description.partition("\n\n")[0].split())

    @property
    def response(self) -> Any:
        """The type of the response."""
        return get_type_hints(self.function, include_extras=True)["return"]

    @cached_property
    def is_open(self) -> bool:
        """Whether the route accepts undeclared arguments, which its function gets in a third parameter."""
        return len(inspect.signature(self.function).parameters) == 3

    @cached_property
    def fields(self) -> dict[str, FieldInfo]:
        """The fields of this route's `Arguments` class, by their names in an HTTP request."""
        return {field.encode_name: field for field in msgspec.structs.fields(self.arguments)}

    @property
    def has_body(self) -> bool:
        return self.method == "POST"

    def is_in_path(self, name: str) -> bool:
        return f"{{{name}}}" in self.path

    def match(self, parts: tuple[str, ...]) -> dict[str, str] | None:
        """Return the path parameters by name if a request's path matches this route, and otherwise None."""
        pattern = [part for part in self.path.split("/") if part]
        if len(pattern) != len(parts) or any(
            a != b for a, b in zip(pattern, parts, strict=True) if not a.startswith("{")
        ):
            return None
        return {name.strip("{}"): value for name, value in zip(pattern, parts, strict=True) if name.startswith("{")}

    def read(self, request: HttpRequest, in_path: Mapping[str, str]) -> tuple[Arguments, Given]:
        """Parse and validate an HTTP request's arguments. Return them together with the raw query or JSON body.

        `in_path` has the path parameters. Raises FaultError.
        """
        body = {} if request.body is None else request.body
        if not isinstance(body, Mapping):
            raise FaultError("the body must be an object")
        given, misplaced = (body, request.query) if self.has_body else (request.query, body)
        if misplaced:
            place = "a JSON body" if self.has_body else "the query"
            raise FaultError(f"{next(iter(misplaced))}: {self.method} {self.path} takes its arguments in {place}")
        known = [name for name in self.fields if name not in in_path]
        for name in given:
            if name == "timeout_s" and "wait_s" in known:
                raise FaultError("timeout_s: over HTTP, give wait_s")
            if name not in known and not self.is_open:
                raise unknown("argument", name, known) if known else FaultError(f"{name}: there are no arguments")
        values = {}
        for name, field in self.fields.items():
            if name in in_path or name in given:
                value = in_path[name] if name in in_path else given[name]
                values[field.name] = _converted(field, value, is_text=name in in_path or not self.has_body)
            elif field.required:
                raise FaultError(f"missing a required argument: {name!r}")
        return self.arguments(**values), given


def _converted(field: FieldInfo, value: object, *, is_text: bool) -> object:
    try:
        return msgspec.convert(value, field.type, strict=not is_text)
    except msgspec.ValidationError as error:
        raise FaultError(f"{field.encode_name}={value!r:.100}: {error}") from None


class Routes:
    """A table of routes. `title` groups them in the OpenAPI document."""

    def __init__(self, title: str = "Cluster") -> None:
        self.title = title
        self._routes: list[Route] = []

    def __iter__(self) -> Iterator[Route]:
        return iter(self._routes)

    def of(self, target_of: Callable[[Any], object]) -> Routes:
        """Return a copy of this table whose routes act on a part of the dispatcher's target."""
        table = Routes(self.title)
        table._routes = [replace(each, target_of=target_of) for each in self]
        return table

    def add[Function: Callable[..., object]](
        self,
        request: str,
        *,
        example: Mapping[str, object] | None = None,
        needs_start: bool = True,
        arguments: type[Arguments] | None = None,
        name: str | None = None,
        description: str | None = None,
    ) -> Callable[[Function], Function]:
        """Return a decorator that adds a function as the route for a `request` such as `DELETE /rules/{rule}`.

        A plain function runs in a worker thread, so it may block. With `needs_start`, requests wait until the target
        has started. `arguments`, `name` and `description` replace the function's own, for a generated route.
        """
        method, path = request.split()

        def decorate(function: Function) -> Function:
            annotated = arguments or get_type_hints(function)["arguments"]
            texts = name or function.__name__, description or inspect.getdoc(function) or ""
            self._routes.append(Route(method, path, function, example or {}, needs_start, annotated, *texts))
            return function

        return decorate


class Dispatcher:
    """Dispatches HTTP requests to the routes in `tables`, which get `target` as their first argument.

    Routes that need a running target wait for the event `started`.
    """

    def __init__(self, target: object, tables: Iterable[Routes], started: trio.Event | None = None) -> None:
        self._started = started
        self._target = target
        self._routes = [route for table in tables for route in table]
        self._threads = trio.CapacityLimiter(CONNECTIONS_MAX)  # Waits must not keep other requests waiting.

    async def respond(self, request: HttpRequest) -> object:
        """Return the response to a request. Raises HttpError."""
        route, in_path = self._find(request)
        try:
            arguments, given = route.read(request, in_path)
            open_arguments = [given] if route.is_open else []
            call = partial(route.function, route.target_of(self._target), arguments, *open_arguments)
            if route.needs_start and self._started is not None:
                await self._started.wait()
            if inspect.iscoroutinefunction(route.function):
                return await call()
            return await trio.to_thread.run_sync(call, abandon_on_cancel=True, limiter=self._threads)
        except HttpError:
            raise
        except PykraftError as error:
            status = next(status for kind, status in STATUSES.items() if isinstance(error, kind))
            details = {"code": error.code.name} if isinstance(error, RejectedError) else {}
            raise HttpError(status, str(error), **details) from None

    def _find(self, request: HttpRequest) -> tuple[Route, dict[str, str]]:
        by_method = {
            each.method: (each, values) for each in self._routes if (values := each.match(request.path)) is not None
        }
        path = "/" + "/".join(request.path)
        if not by_method:
            raise HttpError(HTTPStatus.NOT_FOUND, str(unknown("path", path, {each.path: 0 for each in self._routes})))
        if request.method not in by_method:
            raise MethodNotAllowedError(f"{path} takes {' and '.join(by_method)}", list(by_method))
        return by_method[request.method]
