"""The routes for fault rules."""

import inspect
from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Annotated, Any, Final

import msgspec
from msgspec import UNSET

from pykraft.faults.corruption import Corruption
from pykraft.faults.crash import POINTS
from pykraft.faults.disk import STEPS
from pykraft.faults.errors import UnmetRuleError
from pykraft.faults.kinds import KINDS, Form, Kind
from pykraft.faults.requests import APIS
from pykraft.faults.rule import Rule
from pykraft.faults.zookeeper import OPS
from pykraft.protocol.errors import ErrorCode
from pykraft.server.http import HttpError
from pykraft.testing.controllers.handle import Handle
from pykraft.testing.http import responses
from pykraft.testing.http.lists import Waiting, filters, polled, until
from pykraft.testing.http.responses import Json
from pykraft.testing.http.routes import Arguments, Given, Int32, Routes, Seconds, about

RULES: Final = Routes("Fault rules")
ERRORS: Final = [code.name for code in ErrorCode if code]
_TYPES: Final[Mapping[Form, Any]] = {
    Form.TEXT: str,
    Form.WHOLE: int,
    Form.NUMBER: float,
    Form.FLAG: bool,
    Form.TIMES: int | None,
    Form.FIELDS: Json,
}
_CHOICES: Final[Mapping[tuple[str, str], Iterable[str]]] = {
    ("on", "api"): APIS,
    ("on", "error"): ERRORS,
    ("on", "corrupt"): [each.value for each in Corruption],
    ("on_zookeeper", "op"): OPS,
    ("on_disk", "op"): STEPS,
    ("crash", "at"): POINTS,
    ("crash", "api"): APIS,
}
_EXAMPLES: Final[Mapping[str, Json]] = {
    "on": {"api": "BrokerHeartbeat", "broker": 2, "error": "NOT_CONTROLLER", "times": 2},
    "on_zookeeper": {"op": "set", "path": "/brokers/topics/*", "error": "ConnectionLoss"},
    "on_disk": {"op": "snapshot", "delay_s": 0.5},
    "crash": {"at": "reply", "api": "AlterPartition", "before": True},
}


def _add_kind(kind: Kind) -> None:
    """Register the POST route that creates fault rules of this kind, with the rule's options as the JSON body."""
    parameters = inspect.signature(kind.add).parameters
    fields: list[Any] = []
    for name, (form, meaning) in kind.words.items():
        if form is not Form.FUNCTION:
            annotated = Annotated[_TYPES[form], about(meaning, words=_CHOICES.get((kind.name, name), ()))]  # type: ignore[valid-type]  # built at run time
            is_required = name in parameters and parameters[name].default is inspect.Parameter.empty
            fields.append((name, annotated) if is_required else (name, annotated, UNSET))
    arguments: Any = msgspec.defstruct(f"Options_{kind.name}", fields, bases=(Arguments,), kw_only=True)
    description = f"Add a rule with the options of `{kind.name}`.\n\n{kind.meaning}"
    if "api" in kind.words:
        description += " Any other key selects by a field of the request, such as `want_fence`."

    async def add(handle: Handle, arguments: Arguments, given: Given) -> responses.Rule:
        return rule_to_json(kind.make(handle.rules, given))

    options: Json = {"arguments": arguments, "name": kind.name, "description": description, "needs_start": False}
    RULES.add(f"POST /{kind.name}", example=_EXAMPLES[kind.name], **options)(add)


for _kind in KINDS.values():
    _add_kind(_kind)


class OneRule(Arguments):
    rule: Annotated[Int32, about("the rule's number")]


class RuleWait(OneRule):
    wait_s: Annotated[Seconds | None, about("wait this long until the rule is `done`")] = None


class CheckWait(Arguments):
    wait_s: Annotated[Seconds, about("wait this long for the rules to fire")] = 0


@RULES.add("GET /rules", example={"done": False}, arguments=filters(responses.Rule), needs_start=False)
async def list_rules(handle: Handle, arguments: Waiting, given: Given) -> list[responses.Rule]:
    """List the rules."""
    return await polled(lambda: [rule_to_json(rule) for rule in handle.rules], arguments, given)


@RULES.add("DELETE /rules", needs_start=False)
async def clear_rules(handle: Handle, arguments: Arguments) -> None:
    """Remove all rules."""
    handle.rules.clear()


@RULES.add("GET /rules/{rule}", example={"rule": 1, "wait_s": 10}, needs_start=False)
async def wait_rule(handle: Handle, arguments: RuleWait) -> responses.Rule:
    """Return a fault rule. With `wait_s`, first wait until it has fired as often as its `times` option specifies."""
    rule = _numbered(handle, arguments.rule)
    if arguments.wait_s is not None:
        await until(lambda: rule.is_done or rule.failure, arguments.wait_s)
        _require_no_failure([rule])
        if not rule.is_done:
            text = f"{rule!r} within {arguments.wait_s:g} s; {handle.rules.seen()}"
            raise HttpError(HTTPStatus.NOT_FOUND, text)
    return rule_to_json(rule)


@RULES.add("DELETE /rules/{rule}", example={"rule": 1}, needs_start=False)
async def remove_rule(handle: Handle, arguments: OneRule) -> None:
    """Remove a rule, and release the requests that it holds."""
    _numbered(handle, arguments.rule).remove()


@RULES.add("POST /rules/{rule}/release", example={"rule": 1}, needs_start=False)
async def release_rule(handle: Handle, arguments: OneRule) -> None:
    """Release the requests that a rule holds."""
    _numbered(handle, arguments.rule).release()


@RULES.add("GET /check", example={"wait_s": 10}, needs_start=False)
async def check(handle: Handle, arguments: CheckWait) -> None:
    """Succeed if every rule that is not `optional` has fired, as the end of a Python test requires."""

    def unmet() -> UnmetRuleError | None:
        rules = list(handle.rules)
        _require_no_failure(rules)
        try:
            handle.rules.check(rules)
        except UnmetRuleError as error:
            return error
        return None

    if error := await until(unmet, arguments.wait_s, lambda error: error is None):
        raise error


def _numbered(handle: Handle, number: int) -> Rule[Any]:
    for rule in handle.rules:
        if rule.number == number:
            return rule
    raise HttpError(HTTPStatus.NOT_FOUND, f"there is no rule {number}")


def _require_no_failure(rules: Iterable[Rule[Any]]) -> None:
    for rule in rules:
        if rule.failure is not None:
            raise HttpError(HTTPStatus.CONFLICT, f"{rule.description} has failed: {rule.failure}")


def rule_to_json(rule: Rule[Any]) -> responses.Rule:
    """Return a fault rule's description, counters and failure as JSON."""
    return {
        "rule": rule.number,
        "description": rule.description,
        "matched": rule.matched,
        "applied": rule.applied,
        "done": rule.is_done,
        "held": rule.held,
        "failure": None if rule.failure is None else str(rule.failure),
    }
