"""The routes of the control interface."""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final, NamedTuple, TypeAlias

import msgspec
import trio

from pykraft.controller.errors import ApiError
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.kinds import KINDS, Form, Kind, RuleOption, RuleOptions, call, match_from_text, value_from_text
from pykraft.faults.migration import STATES, state_named
from pykraft.faults.requests import Match
from pykraft.faults.rule import Rule, Rules
from pykraft.image.metadata_image import MetadataImage
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.journal.text import as_json
from pykraft.migration.states import MigrationDriverState
from pykraft.protocol.errors import ProtocolError
from pykraft.replay.image_json import broker_to_json, topic_to_json
from pykraft.server.control.runs import NodeRunner
from pykraft.server.http import HttpError, HttpRequest, MethodNotAllowedError

Json: TypeAlias = dict[str, Any]
Options: TypeAlias = Mapping[str, Any]

REQUESTS_SHOWN_MAX: Final = 1_000
SHOWN_BYTES_MAX: Final = 16 * 1024 * 1024
"""The latest requests that match, up to this number, and with this size at most one more."""
WAIT_S_MAX: Final = 600.0
NUMBER_DIGITS_MAX: Final = 10
INSTEAD_SHOWN_MAX: Final = 20
LOOK_INTERVAL_S: Final = 0.02
"""Changes come in bursts: a waiting request polls at most this often."""


class Route(NamedTuple):
    """What a request does. `function` gets the control, the options and the numbers in the path."""

    function: Callable[..., Awaitable[object]]
    meaning: str


class Control:
    """Handles the requests of the control interface of a node."""

    def __init__(self, runner: NodeRunner, rules: Rules, journal: Journal) -> None:
        self._runner = runner
        self._rules = rules
        self._hold = runner.hold
        self._journal = journal
        self._changes = runner.changes
        self._fenced = runner.fenced
        self._searches = trio.CapacityLimiter(1)

    async def respond(self, request: HttpRequest) -> object:
        """Return the response to a request. Raises HttpError."""
        numbers = [int(part) for part in request.path if _is_number(part)]
        path = "/" + "/".join("N" if _is_number(part) else part for part in request.path)
        methods = [method for method, known in ROUTES if known == path]
        if not methods:
            raise HttpError(HTTPStatus.NOT_FOUND, str(unknown("path", path, dict.fromkeys(path for _, path in ROUTES))))
        if request.method not in methods:
            raise MethodNotAllowedError(f"{path} takes {' and '.join(methods)}", methods)
        options = request.query if request.method == "GET" else request.body or {}
        if not isinstance(options, Mapping):
            raise HttpError(HTTPStatus.BAD_REQUEST, "the body must be an object")
        try:
            return await ROUTES[request.method, path].function(self, options, *numbers)
        except FaultError as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
        except ApiError as error:
            raise HttpError(
                HTTPStatus.SERVICE_UNAVAILABLE, f"this controller is not the active controller: {error}"
            ) from None

    async def node(self, options: Options) -> Json:
        node = await self._runner.running()
        return {"node_id": node.services.config.node_id, "cluster_id": node.cluster_id, "listener": node.address}

    async def restart(self, options: Options) -> Json:
        await self._runner.restart()
        return await self.node(options)

    async def fence(self, options: Options) -> None:
        node = await self._runner.running()
        await call(partial(self._fenced.fence, node.writer), FENCE, options)

    async def unfence(self, options: Options) -> None:
        call(self._fenced.unfence, BROKER, options)

    async def hold_migration(self, options: Options) -> None:
        async def hold(before: str) -> None:
            await self._hold_before(self._hold.before | {state_named(before)})

        await call(hold, BEFORE, options)

    async def step_migration(self, options: Options) -> None:
        states = [str(each["state"]) for each in self._runner.events if each["event"] == "migration_state"]
        if not states or state_named(states[-1]) not in self._hold.before:
            raise FaultError(f"the migration is not held: it is in {states[-1] if states else 'no state'}")
        await self._hold_before(frozenset(STATES.values()) - {state_named(states[-1])})

    async def let_migration_go(self, options: Options) -> None:
        await self._hold_before(frozenset())

    async def _hold_before(self, states: frozenset[MigrationDriverState]) -> None:
        self._hold.before = states
        await self._hold.apply()

    async def add(self, options: Options, kind: Kind) -> Json:
        return rule_to_json(kind.make(self._rules, options))

    async def clear(self, options: Options) -> None:
        self._rules.clear()

    async def remove(self, options: Options, number: int) -> None:
        self._rule(number).remove()

    async def release(self, options: Options, number: int) -> None:
        self._rule(number).release()

    def _rule(self, number: int) -> Rule[Any]:
        for rule in self._rules:
            if rule.number == number:
                return rule
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no rule {number}")

    async def rules(self, options: Options) -> object:
        return select(map(rule_to_json, self._rules), options)

    async def events(self, options: Options) -> object:
        return select(self._runner.events, options, are_alike=False)

    async def requests(self, options: Options) -> object:
        match = match_from_text(options)
        return await trio.to_thread.run_sync(self._search, match, limiter=self._searches)

    def _search(self, match: Match) -> list[msgspec.Raw]:
        """In a thread: there can be thousands, each with thousands of partitions."""
        found: list[msgspec.Raw] = []
        size = 0
        for request in reversed(list(self._journal)):
            if request.duration_s is not None and matches(match, request):
                found.append(msgspec.Raw(msgspec.json.encode(as_json(request))))
                size += len(found[-1])
                if len(found) == REQUESTS_SHOWN_MAX or size > SHOWN_BYTES_MAX:
                    break
        return found[::-1]

    async def brokers(self, options: Options) -> object:
        def read(image: MetadataImage) -> list[Json]:
            return [{"id": number, **broker_to_json(broker)} for number, broker in sorted(image.brokers.items())]

        return select(await self._read(read), options)

    async def topics(self, options: Options) -> object:
        def read(image: MetadataImage) -> list[Json]:
            topics = image.topics_by_name
            names = [options["name"]] if "name" in options else sorted(topics)
            return [{"name": name, **topic_to_json(topics[name])} for name in names if name in topics]

        return select(await self._read(read), options)

    async def _read(self, read: Callable[[MetadataImage], list[Json]]) -> list[Json]:
        node = await self._runner.running()
        try:
            return await node.writer.read(read)
        except ApiError:  # It stops.
            return []

    async def wait(self, options: Options, look: Look) -> object:
        """What `look` finds; with `wait_s`, once that is anything."""
        options = dict(options)
        text = options.pop("wait_s", None)
        changed = self._changes.next()
        found = await look(self, options)
        if found or text is None:
            return found
        wait_s = value_from_text(text)
        if not isinstance(wait_s, int | float) or not 0 <= wait_s <= WAIT_S_MAX:
            raise FaultError(f"wait_s={text}: give up to {WAIT_S_MAX:.0f} seconds")
        with trio.move_on_after(wait_s):
            while not found:
                await changed.wait()
                await trio.sleep(LOOK_INTERVAL_S)
                changed = self._changes.next()
                found = await look(self, options)
            return found
        raise HttpError(HTTPStatus.NOT_FOUND, f"no match within {wait_s} s", instead=await self._instead(look))

    async def _instead(self, look: Look) -> object:
        """What there is, for the error that says what there is not."""
        if look is Control.requests:
            return Counter(request.summary for request in self._journal)
        there = await look(self, {})
        assert isinstance(there, list)
        return there[-INSTEAD_SHOWN_MAX:]


def _is_number(part: str) -> bool:
    return part.isdecimal() and len(part) < NUMBER_DIGITS_MAX


def select(items: Iterable[Json], options: Options, *, are_alike: bool = True) -> list[Json]:
    """The items whose fields have these values. Raises FaultError for a field that none has, if they `are_alike`."""
    wanted = {name: (text, value_from_text(text)) for name, text in options.items()}
    found = []
    for item in items:
        for name in wanted:
            if are_alike and name not in item:
                raise unknown("field", name, item)
        if all(item.get(name) in values for name, values in wanted.items()):
            found.append(item)
    return found


def matches(match: Match, request: Request) -> bool:
    """Whether a request matches; one that cannot be read does not."""
    try:
        return match(request)
    except ProtocolError:
        return False


def rule_to_json(rule: Rule[Any]) -> Json:
    """A rule and what became of it."""
    return {
        "rule": rule.number,
        "description": rule.description,
        "matched": rule.matched,
        "applied": rule.applied,
        "done": rule.is_done,
        "held": rule.held,
        "failure": None if rule.failure is None else str(rule.failure),
    }


Look: TypeAlias = Callable[[Control, Options], Awaitable[object]]

BROKER: Final[RuleOptions] = {"broker": RuleOption(Form.WHOLE, "the broker id")}
BEFORE: Final[RuleOptions] = {"before": RuleOption(Form.TEXT, "a state of the migration")}
FENCE: Final[RuleOptions] = {
    **BROKER,
    "hold": RuleOption(Form.FLAG, "keep the broker fenced until unfence; otherwise its next heartbeat unfences it"),
}


def _list(look: Look, meaning: str) -> Route:
    return Route(partial(Control.wait, look=look), meaning)


def _add(kind: Kind) -> Route:
    return Route(partial(Control.add, kind=kind), f"add a rule with the options of `{kind.name}`")


ROUTES: Final[Mapping[tuple[str, str], Route]] = {
    ("GET", "/"): Route(Control.node, "the controller's node id, cluster id and listener, once it is ready"),
    **{("POST", f"/{name}"): _add(kind) for name, kind in KINDS.items()},
    ("GET", "/rules"): _list(Control.rules, "the rules; `done` when they applied as often as `times` says"),
    ("DELETE", "/rules"): Route(Control.clear, "remove all rules"),
    ("DELETE", "/rules/N"): Route(Control.remove, "remove rule N and release the requests that it holds"),
    ("POST", "/rules/N/release"): Route(Control.release, "release the requests that rule N holds"),
    ("GET", "/requests"): _list(Control.requests, "requests with their responses, filtered with the options of a rule"),
    ("GET", "/events"): _list(Control.events, "the events so far, as on stdout"),
    ("GET", "/brokers"): _list(Control.brokers, "the registered brokers"),
    ("GET", "/topics"): _list(Control.topics, "the topics with their partitions"),
    ("POST", "/fence"): Route(Control.fence, "fence a `broker`; with `hold`, keep it fenced until `/unfence`"),
    ("POST", "/unfence"): Route(Control.unfence, "let a held `broker` be unfenced by its next heartbeat"),
    ("POST", "/migration/hold"): Route(Control.hold_migration, "pause the migration `before` a state"),
    ("POST", "/migration/step"): Route(
        Control.step_migration, "run the state at which the migration is paused, and pause before the next"
    ),
    ("POST", "/migration/go"): Route(Control.let_migration_go, "resume the migration"),
    ("POST", "/restart"): Route(Control.restart, "stop the controller and start it on the same port and data"),
}
"""Method and path, in which N is a number."""
