"""Fault injection for the requests that controllers and in-memory brokers receive, and that controllers send."""

import dataclasses
import inspect
import logging
import struct
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass, field, fields
from functools import partial
from typing import Any, Final, Generic

import trio
from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.faults.corruption import Corruption, corrupt_records
from pykraft.faults.editable import editable, refreeze
from pykraft.faults.errors import FaultError, check_broker_id, not_a_broker, unknown
from pykraft.faults.fields import ChangedFields, Fields, FixedResponse, check_wanted_value, field_named, field_value
from pykraft.faults.kafkas_errors import kafkas_errors
from pykraft.faults.options import FREQUENCY, Delay, description, frequency, take
from pykraft.faults.rule import Rule, Rules, RulesInForce
from pykraft.faults.scope import AMONG_VOTERS, Scope
from pykraft.faults.topics import check_selection, concerns
from pykraft.gate import NoResponseError, OneWayRequestError, is_sequel
from pykraft.journal.request import Request, RequestT, ResponseT, decode_response_to_with_version
from pykraft.protocol.api import ApiKey, api_name, request_class, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.layout import fields_by_name, layout
from pykraft.protocol.message import Message
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest

type Deliver = Callable[[Any], Awaitable[Any]]
type Api = str | ApiKey | type[Message]
"""An API by Kafka's name, by its key, or by the class of its request."""
type When = Callable[[Request], bool]
type Respond = Callable[[Request], Any]
type Change = Callable[[Request, Any], Any]

log = logging.getLogger(__name__)

_LENGTH: Final = struct.Struct(">i")
APIS: Final = {api_name(key): key for key in ApiKey}
"""The keys of all APIs by Kafka's names, such as `BrokerHeartbeat`."""


@dataclass(frozen=True, slots=True)
class Match:
    """A request filter, for fault rules and for a test's searches of the journal.

    It selects by `api`, `broker`, `version`, `client_id`, `topic`, `partition`, the field values in `fields`, and the
    predicate `when`. `scope` excludes requests that a cluster-wide rule should ignore, such as heartbeats sent to a
    standby controller.
    """

    api: ApiKey | None = None
    broker: int | None = None
    version: int | None = None
    client_id: str | None = None
    when: When | None = None
    fields: Mapping[str, object] = field(default_factory=dict)
    scope: Scope | None = None
    topic: str | None = None
    partition: int | None = None

    def __post_init__(self) -> None:
        """Validate the match. Raises FaultError for an unknown request field, or a value that could never match."""
        if self.broker is not None:
            check_broker_id(self.broker)
        if self.version is not None and not isinstance(self.version, int):
            raise FaultError(f"version={self.version!r}: give a whole number")
        if self.client_id is not None and not isinstance(self.client_id, str):
            raise FaultError(f"client_id={self.client_id!r}: give a text")
        if self.when is not None:
            check_function("when", self.when)
        if self.topic is not None or self.partition is not None:
            check_selection(self.api, self.topic, self.partition)
        if not self.fields:
            return
        if self.api is None:
            raise FaultError(f"{next(iter(self.fields))}: also name the API that has this field")
        known = request_class(self.api).__struct_fields__
        for name, value in self.fields.items():
            if name not in known:
                raise unknown(f"option or field of {api_name(self.api)}", name, [*OPTIONS, *known])
            if name != "unknown_tagged_fields":
                check_wanted_value(field_named(request_class(self.api), name), value)

    def within(self, scope: Scope | None) -> Match:
        """Return a copy of this request filter that matches only the requests that `scope` includes.

        Raises FaultError if the filter's `broker` is a controller's id, but its API is not used between controllers.
        """
        if scope is not None and self.broker in scope.voters and self.api not in (None, *AMONG_VOTERS):
            raise not_a_broker(self.broker, scope.voters)
        return dataclasses.replace(self, scope=scope)

    def __call__(self, request: Request) -> bool:
        """Return whether the request matches. Raises ProtocolError if `fields` are given and decoding fails."""
        return (
            self.api in (None, request.header.request_api_key)
            and (self.scope is None or self.scope.includes(request, self.api, self.broker))
            and (self.broker is None or self.broker == request.broker)
            and self.version in (None, request.version)
            and self.client_id in (None, request.client_id)
            and all(getattr(request.message, name) == value for name, value in self.fields.items())
            and (self.topic is None or concerns(request, self.topic, self.partition))
            and (self.when is None or bool(self.when(request)))
        )


@dataclass(frozen=True, slots=True)
class Action:
    """The fault that a rule injects into a request.

    `delay_s` and `hold` come first and combine with every other action. `error` responds with that error code, where
    Kafka puts it. `drop` never responds and leaves the connection open. `close` closes the connection. `respond`
    supplies the whole response. Otherwise the request is handled as usual: `change_request` edits the request, `change`
    edits the response, `corrupt` damages the first record batch of a Fetch response, and `truncate` sends only that
    many bytes of the response, its length included, and closes the connection. `lose_response` closes the connection
    instead of sending the response. For an outgoing request, `truncate` cuts the request itself.
    """

    delay_s: float = 0.0
    hold: bool = False
    error: ErrorCode = ErrorCode.NONE
    drop: bool = False
    close: bool = False
    truncate: int | None = None
    corrupt: Corruption | None = None
    respond: Respond | None = None
    change: Change | None = None
    change_request: Respond | None = None
    lose_response: bool = False

    def __post_init__(self) -> None:
        """Validate the actions. Raises FaultError if there is none, or if some are invalid or exclude each other."""
        given = [each.name for each in fields(self) if getattr(self, each.name) != each.default]
        if not given:
            raise FaultError(
                f"the rule does nothing: give one of {', '.join(ACTIONS)}; to only observe requests, use requests()"
            )
        instead = [name for name in given if name in _INSTEAD]
        usual = [name for name in given if name not in (*_INSTEAD, "delay_s", "hold")]
        if len(instead) > 1 or (instead and usual) or (self.lose_response and self.truncate is not None):
            raise FaultError(f"{' and '.join(instead + usual)} exclude each other: give one of them")
        for name in ("respond", "change", "change_request"):
            if name in given and not callable(getattr(self, name)):
                raise FaultError(f"{name}={getattr(self, name)!r}: give a function, or a dictionary of fields")
            if name in given:
                check_function(name, getattr(self, name))
        Delay(self.delay_s, self.hold)
        if self.truncate is not None and self.truncate < 0:
            raise FaultError(f"truncate={self.truncate}: give the number of bytes to send")


_FROM_TABLES: Final[Mapping[str, tuple[Callable[[int], type[Message]], Callable[[Fields], object]]]] = {
    "respond": (response_class, FixedResponse),
    "change": (response_class, ChangedFields),
    "change_request": (request_class, ChangedFields),
}
_INSTEAD: Final = ("error", "drop", "close", "respond")
ACTIONS: Final = tuple(Action.__dataclass_fields__)
OPTIONS: Final = ("broker", "version", "client_id", "topic", "partition", "when", *FREQUENCY, *ACTIONS, "optional")
"""The options of `request_rule`. Every other option names a field of the request."""


class RequestRule(Rule[Request[RequestT, ResponseT]], Generic[RequestT, ResponseT]):
    """A fault rule for requests. `requests` lists the requests that the rule applied to, oldest first.

    A rule with `is_standing` simulates a lasting condition, such as a network partition, and fires in addition to any
    other rule.
    """

    match: Match
    action: Action
    is_standing = False

    @property
    def requests(self) -> list[Request[RequestT, ResponseT]]:
        return list(self.met)


def api_key(api: Api) -> ApiKey:
    """Return the key of an API. Raises FaultError with the closest name."""
    if isinstance(api, ApiKey):
        return api
    if isinstance(api, type) and getattr(api, "API_KEY", None) in APIS.values():
        wanted = request_class(api.API_KEY)
        if api is not wanted:
            raise FaultError(f"{api.__name__} is not a request: give a class such as {wanted.__name__}")
        return ApiKey(api.API_KEY)
    if not isinstance(api, str) or api not in APIS:
        raise unknown("API", api, APIS)
    return APIS[api]


def check_function(name: str, function: object) -> None:
    """Raise FaultError unless `function` is a plain callable, not an async function or a generator function.

    A coroutine or generator object is always truthy, so such a function would be useless as a predicate.
    """
    if not callable(function) or inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
        raise FaultError(f"{name}={function!r}: give a plain function, without async or yield")


def match_requests(
    api: Api | None = None,
    *,
    broker: int | None = None,
    version: int | None = None,
    client_id: str | None = None,
    when: When | None = None,
    **fields: Any,
) -> Match:
    """Build a request filter. `fields` can have request fields, and the special keys `topic` and `partition`.

    Raises FaultError for an unknown API or field, suggesting the closest name.
    """
    topic, partition = fields.pop("topic", None), fields.pop("partition", None)
    key = None if api is None else api_key(api)
    if key is not None:
        fields = dict(_wanted(request_class(key), name, value) for name, value in fields.items())
    return Match(key, broker, version, client_id, when, fields, None, topic, partition)


def _wanted(request: type[Message], name: str, value: object) -> tuple[str, object]:
    """Convert a rule's condition on a request field to (attribute name, value); a dict becomes a `Fields` matcher.

    Raises FaultError.
    """
    found = fields_by_name(request).get(name) or next((each for each in layout(request) if each.attr == name), None)
    if found is None:
        return name, value
    has_table = isinstance(value, Mapping) or (isinstance(value, list) and any(isinstance(e, Mapping) for e in value))
    return found.attr, field_value(found, value) if has_table else value


def request_rule(rules: Rules, /, api: Api, *, optional: bool = False, **options: Any) -> RequestRule:
    """Add a fault rule for an API's requests, and return it.

    `options` can have the fields of `Match`, `Frequency` and `Action`, and request fields to match. Raises FaultError
    for unknown or contradictory options.
    """
    text = description("on", api_name(api_key(api)), fields=options.keys() - set(OPTIONS), **options)
    times, actions = take(options, FREQUENCY), take(options, ACTIONS)
    match = match_requests(api, **options).within(rules.scope)
    if actions.get("error") is not None:
        actions["error"] = error_named(actions["error"])
        _check_error(text, match, actions["error"])
    for name, (message, from_table) in _FROM_TABLES.items():
        if isinstance(actions.get(name), Mapping):
            actions[name] = from_table(Fields(message(api_key(api)), actions[name]))
    if actions.get("corrupt") is not None:
        actions["corrupt"] = _corruption(actions["corrupt"], match.api)
    given = {name: value for name, value in actions.items() if value is not None}
    rule: RequestRule = RequestRule(rules, text, frequency(times), optional=optional)
    rule.match, rule.action = match, Action(**given)
    return rules.add(rule)


def _check_error(description: str, match: Match, error: ErrorCode) -> None:
    """Validate the error code that a fault rule injects, and warn if Kafka is known not to return it for this API.

    Raises FaultError if the rule limits the error to a `topic` where that is unsupported: it works only for the APIs
    that a test cluster's brokers serve.
    """
    assert match.api is not None
    if match.topic is not None and (match.scope is None or match.api not in match.scope.broker_apis):
        raise FaultError(
            f"topic={match.topic!r}: only the brokers of a cluster limit an error to a topic; otherwise use change"
        )
    if (known := kafkas_errors(match.api)) is not None and error not in known:
        log.warning(
            "%s: Kafka never returns %s for %s, so a client need not handle it. Kafka's errors are %s",
            description,
            error.name,
            api_name(match.api),
            ", ".join(sorted(each.name for each in known)),
        )


def standing_rule(rules: Rules, api: ApiKey, **options: Any) -> RequestRule:
    """Add an optional rule that fires on every match, at every controller, and that no other rule overrides."""
    rule = request_rule(rules, api, times=None, optional=True, **options)
    rule.match, rule.is_standing = rule.match.within(None), True
    return rule


def error_named(name: object) -> ErrorCode:
    """Return the ErrorCode for a name or an ErrorCode. Raises FaultError for NONE or an unknown name."""
    if isinstance(name, ErrorCode) and name:
        return name
    known = [each for each in ErrorCode.__members__ if each != "NONE"]
    if name not in known:
        raise unknown("error", name, known)
    return ErrorCode[str(name)]


def _corruption(name: object, api: ApiKey | None) -> Corruption:
    if api is not ApiKey.FETCH:
        raise FaultError(f"corrupt={name!r}: only the records in the response to a Fetch can be corrupted")
    try:
        return Corruption(name)
    except ValueError:
        raise unknown("corruption", name, [each.value for each in Corruption]) from None


type Holding = Callable[[KafkaRequest], AbstractContextManager[object]]
"""Returns the context in which a rule holds or delays an outgoing request, and then sends or fails it."""


class RequestFaults:
    """The interceptor that applies fault `rules` to the requests that a node receives or sends.

    A LeaderAndIsr or UpdateMetadata request of type FULL may have a follow-up request. The pair counts as one match of
    a rule, and the fault is repeated for the follow-up, which would otherwise undo its effect.
    """

    def __init__(
        self,
        rules: RulesInForce,
        node_id: int | None = None,
        is_standby: Callable[[], bool] = lambda: False,
        holding: Holding = nullcontext,
    ) -> None:
        self._rules = rules
        self._node_id = node_id
        self._is_standby = is_standby
        self._holding = holding
        self._last_fired: dict[int | None, RequestRule] = {}
        """Maps a broker id to the fault rule, if any, that fired on the latest request sent to that broker."""

    async def __call__(self, message: Any, /, deliver: Deliver) -> Any:
        if not isinstance(message, KafkaRequest):
            return await deliver(message)
        past_standing_rules = partial(self._inject, deliver=deliver, standing=True)
        if not message.is_incoming and not is_sequel.get():
            self._last_fired.pop(message.broker_id, None)
        if is_sequel.get():
            response = await self._inject_again(message, past_standing_rules)
        elif len(self._rules):
            response = await self._inject(message, past_standing_rules, standing=False)
        else:
            response = await deliver(message)
        if not message.is_incoming and self._is_cut(message):
            raise NoResponseError(closes=True)
        return response

    def _is_cut(self, message: KafkaRequest) -> bool:
        """Return whether a network partition now blocks a request that was sent before it, such as a waiting Fetch."""
        standing = (each for each in self._rules if isinstance(each, RequestRule) and each.is_standing)
        return any(each.action.close and each.match(Request(message, 0, node_id=self._node_id)) for each in standing)

    async def _inject(self, message: KafkaRequest, deliver: Deliver, *, standing: bool) -> Any:
        rules = [each for each in self._rules if isinstance(each, RequestRule) and each.is_standing == standing]
        request: Request = Request(message, real_time.time_ms(), node_id=self._node_id, at_standby=self._is_standby())
        try:
            if not standing:
                self._rules.see(request.summary)
            rule = _find(rules, request)
        except ProtocolError:
            return await deliver(message)  # The listener says what is wrong with it.
        if rule is None:
            return await deliver(message)
        message.faults.append(rule.description)
        if not message.is_incoming and not standing:
            self._last_fired[message.broker_id] = rule
        delay = Delay(rule.action.delay_s, rule.action.hold)
        try:
            with self._holding(message) if delay and not message.is_incoming else nullcontext():
                await delay.wait(rule)
                request.answer = await _apply(rule, request, deliver)
        finally:
            # Deferred until this task yields, so that the journal has the response by then.
            trio.lowlevel.current_trio_token().run_sync_soon(rule.finish)
        return request.answer

    async def _inject_again(self, sequel: KafkaRequest, deliver: Deliver) -> Any:
        """Deliver the follow-up of a FULL LeaderAndIsr or UpdateMetadata request, with the same fault as that request.

        The fault is repeated only if its rule also matches the follow-up. The rule's counters and delay do not apply.
        """
        rule = self._last_fired.get(sequel.broker_id)
        request: Request = Request(sequel, real_time.time_ms(), node_id=self._node_id, at_standby=self._is_standby())
        if rule is None or not _matches(rule, request):
            return await deliver(sequel)
        sequel.faults.append(rule.description)
        return await _apply(rule, request, deliver)


def _find(rules: Iterable[RequestRule], request: Request) -> RequestRule | None:
    return next((rule for rule in rules if _matches(rule, request) and rule.meets(request)), None)


def _matches(rule: RequestRule, request: Request) -> bool:
    try:
        return rule.match(request) and _can_apply(rule.action, request.header)
    except ProtocolError:
        raise
    except Exception as error:
        rule.fail(error)
        return False


def _can_apply(action: Action, header: RequestHeaderData) -> bool:
    """Return False if the action has to build a message in an API version for which pykraft has no schema.

    Any version of ApiVersions can get a response, in version 0 (KIP-511).
    """
    key = header.request_api_key
    if action.change_request is None and (action.respond is None or key == ApiKey.API_VERSIONS):
        return True
    schema = request_class(key)
    return schema.MIN_VERSION <= header.request_api_version <= schema.MAX_VERSION


async def _apply(rule: RequestRule, request: Request, deliver: Deliver) -> bytes:
    action, sent, header = rule.action, request.sent, request.header
    if action.drop or action.close:
        raise NoResponseError(closes=action.close)
    if action.error:
        return await _delivered(
            deliver,
            replace(sent, error=action.error, error_topic=rule.match.topic, error_partition=rule.match.partition),
        )
    if action.respond is not None:
        response = _call(rule, action.respond, response_class(header.request_api_key), None, request)
        return _encoded(rule, request, response, _version(header, response))
    if action.change_request is not None:
        changed = _call(rule, action.change_request, type(request.message), request.message, request)
        sent = replace(sent, frame=_encode_or_fail_rule(rule, lambda: encode_request(header, changed)))
    if action.truncate is not None and not sent.is_incoming:
        raise NoResponseError(closes=True, beginning=_with_length(sent.frame)[: action.truncate])
    if action.lose_response:
        with suppress(OneWayRequestError):
            request.answer = await _delivered(deliver, sent)
        raise NoResponseError(closes=True)
    response_frame = request.answer = await _delivered(deliver, sent)
    if action.change is not None:
        response, version = decode_response_to_with_version(header, response_frame)
        changed = _call(rule, action.change, type(response), response, request, response)
        response_frame = _encoded(rule, request, changed, version)
    if action.corrupt is not None:
        corrupted = corrupt_records(header, response_frame, action.corrupt)
        if corrupted is None:
            rule.take_back(request)
            request.faults.remove(rule.description)
        else:
            response_frame = corrupted
    if action.truncate is not None:
        raise NoResponseError(closes=True, beginning=_with_length(response_frame)[: action.truncate])
    return response_frame


async def _delivered(deliver: Deliver, request: KafkaRequest) -> bytes:
    response: bytes = await deliver(request)
    return response


def _with_length(frame: bytes) -> bytes:
    return _LENGTH.pack(len(frame)) + frame


def _version(header: RequestHeaderData, response: Any) -> int:
    """The version of a response: 0 for a rejected ApiVersions version (KIP-511), otherwise the request's version."""
    is_refused = header.request_api_key == ApiKey.API_VERSIONS and response.error_code == ErrorCode.UNSUPPORTED_VERSION
    return 0 if is_refused else header.request_api_version


def _encoded(rule: RequestRule, request: Request, response: Message, version: int) -> bytes:
    """Encode a response that a rule has created or changed, and return the frame."""
    header = request.header
    return _encode_or_fail_rule(
        rule, lambda: encode_response(header.request_api_key, version, header.correlation_id, response)
    )


def _encode_or_fail_rule(rule: RequestRule, write: Callable[[], bytes]) -> bytes:
    """Return the frame that `write` encodes. If encoding fails, fail the rule and close the connection."""
    try:
        return write()
    except ProtocolError as error:
        rule.fail(error)
        raise NoResponseError(closes=True) from error


def _call(
    rule: RequestRule, function: Callable[..., Any], wanted: type[Message], if_none: Message | None, *args: object
) -> Message:
    """Call a rule's callback, and return the message that it produces.

    The callback may instead edit the message `if_none` in place and return None. If it raises or returns a wrong type,
    the connection closes and `Rule.wait` raises the error in the test.
    """
    try:
        with nullcontext() if if_none is None or isinstance(function, ChangedFields) else editable(if_none):
            result = function(*args)
        result = if_none if result is None else result
        if not isinstance(result, wanted):
            name = getattr(function, "__name__", "the function")
            raise TypeError(f"{rule.description}: {name} must return a {wanted.__name__}, not {result!r}")
        refreeze(result)
    except Exception as error:
        rule.fail(error)
        raise NoResponseError(closes=True) from error
    return result
