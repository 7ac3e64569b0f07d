"""Rules that crash the controller at a step of its work, as if its process were killed."""

from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from enum import Enum
from typing import Any, Final

import trio

from pykraft.core.log.disk import DiskOperation, DiskStep
from pykraft.core.raft.events import LogFlushed
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.options import description, frequency, take
from pykraft.faults.requests import Api, Match, match_requests
from pykraft.faults.rule import Rule, Rules, RulesInForce
from pykraft.faults.zookeeper import ZooKeeperMatch, operations_of
from pykraft.gate import KilledError
from pykraft.journal.request import Request
from pykraft.protocol.errors import ProtocolError
from pykraft.transport import KafkaRequest
from pykraft.zookeeper.gated_port import ZooKeeperTransaction


class CrashPoint(Enum):
    """The steps at which a fault rule can crash a controller.

    A metadata change goes through APPEND, FSYNC, COMMIT and REPLY, in that order.
    """

    APPEND = "append"
    """Records are written to the log."""
    FSYNC = "fsync"
    """The records are made durable."""
    COMMIT = "commit"
    """The records are committed and applied to the image."""
    REPLY = "reply"
    """The response is sent."""
    ZOOKEEPER_WRITE = "zookeeper-write"
    """A transaction changes ZooKeeper."""


POINTS: Final = {point.value: point for point in CrashPoint}
_REQUEST_OPTIONS: Final = ("broker", "version", "client_id", "when")
"""The rule options that select requests regardless of their API."""
_DISK_POINTS: Final = {DiskStep.APPEND: CrashPoint.APPEND, DiskStep.FSYNC: CrashPoint.FSYNC}


class CrashRule(Rule[Any]):
    """A rule that crashes the controller. `met` holds the message at which the rule fired."""

    point: CrashPoint
    before: bool
    match: Match | ZooKeeperMatch | None

    def meets(self, thing: Any) -> bool:
        """Count a matching message, and return whether the rule fires. If so, count the message as completed too."""
        if not super().meets(thing):
            return False
        self.finish()
        return True

    def matches(self, point: CrashPoint | None, message: Any, before: bool) -> bool:
        if (point, before) != (self.point, self.before):
            return False
        if isinstance(self.match, Match):
            try:
                return self.match(Request(message, 0))
            except ProtocolError:
                return False
            except Exception as error:
                self.fail(error)
                return False
        if isinstance(self.match, ZooKeeperMatch):
            return bool(self.match.indexes(operations_of(message)))
        return True


def crash_rule(
    rules: Rules,
    /,
    at: str,
    *,
    before: bool = False,
    api: Api | None = None,
    path: str | None = None,
    optional: bool = False,
    **options: Any,
) -> CrashRule:
    """Add a rule that crashes the controller before or after the step `at`, a value of `CrashPoint`.

    For `reply`, `api` and the `options` of `match_requests` select the request. For `zookeeper-write`, `path` selects
    the znode. `nth` and `probability` are as in `Frequency`. Raises FaultError for unknown or contradictory options.
    """
    if at not in POINTS:
        raise unknown("crash point", at, POINTS)
    point = POINTS[at]
    given = take(options, ("nth", "probability"))
    match: Match | ZooKeeperMatch | None = None
    if api is not None or options.keys() & set(_REQUEST_OPTIONS):
        if point is not CrashPoint.REPLY:
            name, value = ("api", api) if api is not None else next(iter(options.items()))
            raise FaultError(f"{name}={value!r}: only a crash at 'reply' can select requests")
        match = match_requests(api, **options).within(rules.scope)
    elif options:
        raise unknown(
            "option",
            next(iter(options)),
            ["before", "api", *_REQUEST_OPTIONS, "path", "nth", "probability", "optional"],
        )
    elif point is CrashPoint.REPLY and rules.scope is not None:
        match = Match(scope=rules.scope)
    if path is not None:
        if point is not CrashPoint.ZOOKEEPER_WRITE:
            raise FaultError(f"path={path!r}: only a crash at 'zookeeper-write' can select a znode path")
        match = ZooKeeperMatch(path=path)
    text = description("crash", at=at, before=before, api=api, path=path, **options, **given)
    rule = CrashRule(rules, text, frequency(given), optional=optional)
    rule.point, rule.before, rule.match = point, before, match
    return rules.add(rule)


_is_inner: ContextVar[bool] = ContextVar("_is_inner", default=False)
"""Whether a request arrived inside an Envelope, so that only the Envelope's response is sent."""


class Crashes:
    """The interceptor that crashes the controller when a crash rule fires.

    Of all interceptors, it is the closest to the network. Once `is_dead` is set it blocks further messages, so the
    controller's clean-up code can neither write nor send.
    """

    def __init__(self, rules: RulesInForce) -> None:
        self._rules = rules
        self.is_dead = False
        self._last_to_respond: trio.lowlevel.Task | None = None

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        self._check()
        point = _point(message)
        if point is CrashPoint.REPLY:
            return await self._respond(message, deliver)
        if self._fires(point, message, before=True):
            self._die()
        result = await deliver(message)
        self._check()
        if self._fires(point, message, before=False):
            self._die()
        return result

    async def _respond(self, request: KafkaRequest, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        is_inner = _is_inner.get()
        token = _is_inner.set(True)
        try:
            response = await deliver(request)
        finally:
            _is_inner.reset(token)
        if self._last_to_respond is not trio.lowlevel.current_task():
            self._check()
            if self._fires(CrashPoint.REPLY, request, before=True):
                self._die()
            if not self._fires(CrashPoint.REPLY, request, before=False):
                return response
            self.is_dead = True
            self._last_to_respond = trio.lowlevel.current_task()
        if is_inner:
            return response
        raise KilledError(response)

    def _fires(self, point: CrashPoint | None, message: Any, *, before: bool) -> bool:
        return any(
            rule.matches(point, message, before) and rule.meets(message)
            for rule in self._rules
            if isinstance(rule, CrashRule)
        )

    def _die(self) -> None:
        self.is_dead = True
        raise KilledError

    def _check(self) -> None:
        if self.is_dead:
            raise KilledError


def _point(message: object) -> CrashPoint | None:
    match message:
        case DiskOperation():
            return _DISK_POINTS.get(message.step)
        case LogFlushed():
            return CrashPoint.COMMIT
        case KafkaRequest(is_incoming=True):
            return CrashPoint.REPLY
        case ZooKeeperTransaction():
            return CrashPoint.ZOOKEEPER_WRITE
    return None
