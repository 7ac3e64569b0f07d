"""Fault rules for the migration's requests to ZooKeeper."""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.options import Delay, description, frequency
from pykraft.faults.rule import Rule, Rules, RulesInForce
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.gated_port import BrokenConnectionError, ZooKeeperAclReads, ZooKeeperReads, ZooKeeperTransaction
from pykraft.zookeeper.port import OK_RESULT, Check, Create, Delete, GetChildren, GetData, OpResult, ReadError, SetData

type Deliver = Callable[[Any], Awaitable[Any]]
ZooKeeperRequest = ZooKeeperReads | ZooKeeperAclReads | ZooKeeperTransaction

ANSWERS_KEPT_MAX: Final = 10_000
"""The maximum number of earlier responses that a rule for stale reads keeps. The oldest are dropped first."""


class Operation(NamedTuple):
    """One operation of a request, with ZooKeeper's name for it."""

    op: str
    path: str


_NAMES: Final[dict[type, str]] = {
    GetData: "get",
    GetChildren: "children",
    Create: "create",
    SetData: "set",
    Delete: "delete",
    Check: "check",
}
_READS: Final = ("get", "children", "acl")
_MISSING: Final = (ZkCode.NO_NODE, ZkCode.NO_AUTH)
_ERRORS_OF: Final[dict[str, tuple[ZkCode, ...]]] = {
    **dict.fromkeys(_READS, _MISSING),
    "create": (*_MISSING, ZkCode.NODE_EXISTS, ZkCode.NO_CHILDREN_FOR_EPHEMERALS, ZkCode.QUOTA_EXCEEDED),
    "set": (*_MISSING, ZkCode.BAD_VERSION, ZkCode.QUOTA_EXCEEDED),
    "delete": (*_MISSING, ZkCode.BAD_VERSION, ZkCode.NOT_EMPTY),
    "check": (*_MISSING, ZkCode.BAD_VERSION),
}
"""The errors that ZooKeeper has for each operation."""

MULTI: Final = "multi"
OPS: Final[dict[str, tuple[str, ...]]] = {
    **{name: (name,) for name in _ERRORS_OF},
    "exists": ("get",),
    MULTI: ("create", "set", "delete", "check"),
}
"""Maps each value of a rule's `op` to the ZooKeeper operations that it selects. `exists` is done with a `get`."""

_LOST: Final = (ZkCode.CONNECTION_LOSS, ZkCode.SESSION_EXPIRED)


def error_name(code: ZkCode) -> str:
    """Return an error's name as ZooKeeper's clients spell it, such as `BadVersion`."""
    return code.name.title().replace("_", "")


ERRORS: Final = {
    error_name(code): code for code in dict.fromkeys([*_LOST, *(code for each in _ERRORS_OF.values() for code in each)])
}


@dataclass(frozen=True, slots=True)
class ZooKeeperMatch:
    """Selects ZooKeeper operations by `op` (None: any) and by the glob `path`, in which `*` also matches slashes."""

    op: str | None = None
    path: str = "*"

    def __post_init__(self) -> None:
        """Validate the match. Raises FaultError for an unknown operation or a path that no znode can have."""
        if self.op is not None and self.op not in OPS:
            raise unknown("ZooKeeper operation", self.op, OPS)
        if not self.path.startswith(("/", "*")):
            raise FaultError(f"path={self.path!r}: the path of a znode begins with a slash")

    @property
    def ops(self) -> Sequence[str]:
        return tuple(_ERRORS_OF) if self.op is None else OPS[self.op]

    def indexes(self, operations: Sequence[Operation]) -> list[int]:
        """Return the indexes of the matching operations."""
        ops = self.ops
        return [i for i, each in enumerate(operations) if each.op in ops and fnmatchcase(each.path, self.path)]


@dataclass(frozen=True, slots=True)
class ZooKeeperAction:
    """The fault that a rule injects into a ZooKeeper request. `zookeeper_rule` describes the fields."""

    error: ZkCode
    applied: bool
    stale: bool
    delay: Delay


class ZooKeeperRule(Rule[ZooKeeperRequest]):
    """A fault rule for ZooKeeper requests. `met` lists the requests that the rule fired on, oldest first."""

    match: ZooKeeperMatch
    action: ZooKeeperAction
    earlier: dict[Operation, Any]
    """The previous results of reads, which a rule for stale reads returns again."""

    def target(self, operations: Sequence[Operation]) -> int | None:
        """Return the index of the operation to inject the fault into, or None if the rule applies to none."""
        error, found = self.action.error, self.match.indexes(operations)
        if self.action.stale:
            found = [index for index in found if operations[index] in self.earlier]
        elif error and error not in _LOST:
            found = [index for index in found if error in _ERRORS_OF[operations[index].op]]
        if not found:
            return None
        return found[len(found) // 2 if self.match.op == MULTI else 0]

    def remember(self, operations: Sequence[Operation], answers: Sequence[Any]) -> None:
        """Store the results of the reads that this rule matches, so that it can return them later as stale reads."""
        for index in self.match.indexes(operations):
            self.earlier.pop(operations[index], None)
            self.earlier[operations[index]] = answers[index]
        for oldest in list(self.earlier)[: max(0, len(self.earlier) - ANSWERS_KEPT_MAX)]:
            del self.earlier[oldest]


def zookeeper_rule(
    rules: Rules,
    /,
    op: str | None = None,
    path: str = "*",
    *,
    error: str | None = None,
    applied: bool = False,
    stale: bool = False,
    delay_s: float = 0.0,
    hold: bool = False,
    optional: bool = False,
    **options: Any,
) -> ZooKeeperRule:
    """Add a rule for ZooKeeper requests with an operation `op` (None: any) on a znode that matches the glob `path`.

    `op` is one of `OPS`, and `error` is ZooKeeper's name of an error. `ConnectionLoss` and `SessionExpired` break the
    connection before the request is sent or, with `applied`, after ZooKeeper has applied it. Any other error fails the
    first matching operation that can have this error, or the middle one with `op="multi"`; a failed transaction changes
    nothing. With `stale`, a read returns its previous result, as from a lagging server. `options` are as in
    `Frequency`. Raises FaultError for unknown or contradictory options.
    """
    match = ZooKeeperMatch(op, path)
    if error is not None and error not in ERRORS:
        raise unknown("ZooKeeper error", error, ERRORS)
    action = ZooKeeperAction(ERRORS.get(error or "", ZkCode.OK), applied, stale, Delay(delay_s, hold))
    _check(match, action)
    actions: dict[str, Any] = {"error": error, "applied": applied, "stale": stale, "delay_s": delay_s, "hold": hold}
    rule = ZooKeeperRule(
        rules,
        description("on_zookeeper", op, path, **actions, **options),
        frequency(options, *actions),
        optional=optional,
    )
    rule.match, rule.action, rule.earlier = match, action, {}
    return rules.add(rule)


def _check(match: ZooKeeperMatch, action: ZooKeeperAction) -> None:
    """Raise FaultError for an action that does nothing, or that is impossible for the selected operations."""
    error = action.error
    if not (error or action.stale or action.delay):
        raise FaultError("the rule does nothing: give error, stale, delay_s or hold")
    if action.applied and error not in _LOST:
        raise FaultError(
            "applied=True: give error='ConnectionLoss' or 'SessionExpired', the errors after which the outcome is"
            " unknown"
        )
    if action.stale and (error or not set(match.ops) & set(_READS)):
        raise FaultError("stale=True: only a read can be stale, and not together with an error")
    if error and error not in _LOST and not any(error in _ERRORS_OF[op] for op in match.ops):
        possible = dict.fromkeys([*(code for op in match.ops for code in _ERRORS_OF[op]), *_LOST])
        raise FaultError(
            f"{match.op!r} never fails with {error_name(error)}, but with {', '.join(map(error_name, possible))}"
        )


def operations_of(request: ZooKeeperRequest) -> list[Operation]:
    """The operations of a request, in order."""
    match request:
        case ZooKeeperReads():
            return [Operation(_NAMES[type(read)], read.path) for read in request.reads]
        case ZooKeeperAclReads():
            return [Operation("acl", path) for path in request.paths]
        case ZooKeeperTransaction():
            return [Operation(_NAMES[type(op)], op.path) for op in request.ops]


class ZooKeeperFaults:
    """The interceptor that applies fault rules to ZooKeeper requests."""

    def __init__(self, rules: RulesInForce) -> None:
        self._rules = rules

    async def __call__(self, message: Any, /, deliver: Deliver) -> Any:
        rules = list(self._zookeeper_rules()) if isinstance(message, ZooKeeperRequest) else []
        if not rules:
            return await deliver(message)
        operations = operations_of(message)
        for op, path in dict.fromkeys((op, "/".join(path.split("/")[:3])) for op, path in operations):
            self._rules.see(f"{op} {path}")
        for rule in rules:
            target = rule.target(operations)
            if target is not None and rule.meets(message):
                try:
                    results = await _apply(rule, message, operations, target, deliver)
                finally:
                    rule.finish()
                break
        else:
            results = await deliver(message)
        if not isinstance(message, ZooKeeperTransaction):
            for rule in rules:
                if rule.action.stale:
                    rule.remember(operations, results)
        return results

    def _zookeeper_rules(self) -> Iterator[ZooKeeperRule]:
        return (rule for rule in self._rules if isinstance(rule, ZooKeeperRule))


async def _apply(
    rule: ZooKeeperRule, request: ZooKeeperRequest, operations: Sequence[Operation], target: int, deliver: Deliver
) -> Any:
    action = rule.action
    await action.delay.wait(rule)
    if action.error in _LOST:
        if action.applied:
            await deliver(request)
        raise BrokenConnectionError(expires=action.error is ZkCode.SESSION_EXPIRED)
    if action.error and isinstance(request, ZooKeeperTransaction):
        after = len(operations) - target - 1
        return [OK_RESULT] * target + [OpResult(action.error)] + [OpResult(ZkCode.RUNTIME_INCONSISTENCY)] * after
    results = await deliver(request)
    if action.error:
        results = [*results[:target], ReadError(action.error), *results[target + 1 :]]
    elif action.stale:
        results = [*results[:target], rule.earlier[operations[target]], *results[target + 1 :]]
    return results
