"""Explains mistakes in calls to the test API: a wrong name, a wrong argument type, or blocking the event loop.

Arguments are examined only after a call has failed, so these checks do not reject a call that works. An exception that
has passed through the user's own code, such as a callback or the method of a subclass, is never replaced.
"""

import inspect
import os
import sys
import traceback
from annotationlib import Format
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from functools import wraps
from inspect import Parameter
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn, TypeVar, cast  # noqa: TID251 - type checkers see other definitions than Python

import trio

from pykraft.common import real_time
from pykraft.common.spelling import nearest, unit_note
from pykraft.config.errors import UnknownSettingError
from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError

NodeT = TypeVar("NodeT")
FunctionT = TypeVar("FunctionT", bound=Callable[..., Any])


class ArgumentError(FaultError, TypeError):
    """An argument has an unknown name or a wrong form. It is a TypeError too, as Python's own error would be."""


class _Form(NamedTuple):
    fits: Callable[[Any], object]
    advice: str


def _of_type(kind: Any, advice: str) -> _Form:
    return _Form(lambda value: isinstance(value, kind), advice)


def _is_list_of(kind: type, value: object) -> bool:
    """Return whether `value` is a collection of `kind`. Any iterator passes, since the call may have consumed it."""
    if isinstance(value, Collection):
        return not isinstance(value, str | Mapping) and all(isinstance(item, kind) for item in value)
    return isinstance(value, Iterable)


def _signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Return a function's signature, even if the user's annotations name what only a type checker imports."""
    return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=Format.STRING)


def _takes_one_argument(value: Any) -> bool:
    try:
        _signature(value, follow_wrapped=False).bind(None)
    except TypeError:
        return False
    except ValueError:  # A built-in function has no signature.
        return True
    return True


_FORMS_OF_GROUPS: Final = {
    "timeout_s delay_s duration_s catch_up_s start_timeout_s heartbeat_interval_s": _of_type(
        int | float, "a number of seconds, such as 5"
    ),
    "probability pace input_rate": _of_type(int | float, "a number, such as 0.5"),
    "partitions replication_factor partition count truncate seed node_id after_ms controllers": _of_type(
        int, "a whole number, such as 2"
    ),
    "broker broker_id": _of_type(int, "the id of one broker, such as 2"),
    "brokers": _Form(
        lambda value: value >= 0 if isinstance(value, int) else _is_list_of(int, value), "a number, such as 3"
    ),
    "port": _Form(
        lambda value: isinstance(value, int) or _is_list_of(int, value), "a port number, or 0 for a free one"
    ),
    "release": _Form(
        lambda value: isinstance(value, str) or _is_list_of(str, value), "the release as a text, such as '3.9'"
    ),
    "name topic group fault event state stage mode kind client host cluster_id security op at path input": _of_type(
        str, "one name as a text"
    ),
    "error": _of_type(str | int, "the name of one error"),
    "before": _of_type(str | bool, "the name of one state"),
    "assignments": _of_type(Sequence, "each partition's broker ids, such as [[2, 3], [3, 2]]"),
    "racks accept allow": _Form(lambda value: _is_list_of(str, value), "a list of names"),
    "configs controller_settings hosts": _of_type(Mapping, "a dict of names and their values"),
    "folder data_directory from_dump input_file": _of_type(str | os.PathLike, "a path; the other options go by name"),
    "schedule": _Form(
        lambda value: isinstance(value, str | os.PathLike) or hasattr(value, "steps"),
        "the path of a schedule, or the name of a shipped one",
    ),
    "zookeeper": _Form(
        lambda value: isinstance(value, str) or hasattr(value, "client"),
        "a connect string, such as zookeeper.address, or small_zookeeper()",
    ),
    "condition fn when": _Form(_takes_one_argument, "a function of one argument, such as lambda found: …"),
    "request": _Form(lambda value: hasattr(value, "API_KEY"), "a request, such as CreateTopicsRequestData(…)"),
}
_FORMS: Final = {name: form for names, form in _FORMS_OF_GROUPS.items() for name in names.split()}
"""Maps each argument name of the test API to a validator, and to the advice to show for an invalid value."""
_CHECKED_LATE: Final = (
    "name",
    "topic",
    "partition",
    "partitions",
    "replication_factor",
    "count",
    "cluster_id",
    "host",
    "port",
    "controller_settings",
)
"""The test API's arguments whose wrong type is noticed only later, in the codec or in a node's thread.

The error raised there does not say which argument was wrong.
"""

_OF_CLUSTERS: Final = (
    "bootstrap_servers",
    "broker",
    "brokers",
    "produce",
    "records",
    "wait_records",
    "inject",
    "chaos",
)
_OF_ONE_NODE: Final = ("kill", "stop", "start", "restart")
"""The names of the methods that exist both on a cluster and on a single broker."""
_OF_CONTROLLERS: Final = (
    "create_topic",
    "delete_topic",
    "create_partitions",
    "alter_configs",
    "on",
    "on_zookeeper",
    "read",
    "wait",
    "wait_event",
    "wait_request",
    "requests",
)
_NOT_THE_USERS: Final = {"pykraft", "trio", "outcome", "msgspec", "kazoo", "trustme", *sys.stdlib_module_names}
"""The packages that do not count as the user's code in a traceback."""
_BLOCKED_LOOP: Final = (
    "This call has blocked the event loop, so no task of the test has run meanwhile. Await the waits of"
    " pykraft.testing.async_cluster or async_controller, or write `await pykraft.testing.in_thread(lambda: …)`."
)


def _is_from_users_code(error: Exception) -> bool:
    """Return whether the traceback has a frame of the user's code. Frames without a module count as pykraft's."""
    modules = (frame.f_globals.get("__name__", "pykraft") for frame, _ in traceback.walk_tb(error.__traceback__))
    return any(module.partition(".")[0] not in _NOT_THE_USERS for module in modules)


def _signature_advice(function: Callable[..., Any], args: Sequence[Any], names: list[str], unknown: list[str]) -> str:
    """Return a usage hint for a call whose arguments do not match the signature of `function`.

    `names` are the valid keywords, and `unknown` are the invalid keywords that the caller passed.
    """
    parameters = _signature(function).parameters
    slips = ((name, meant) for name in unknown if (meant := nearest(name, names)))
    hint = next((f"did you mean {meant}{unit_note(name, meant)}? " for name, meant in slips), "")
    usage = _usage(function)
    if function.__name__ in _OF_ONE_NODE and args and hasattr(type(args[0]), "broker"):
        usage += f", or for one broker, call broker(id).{function.__name__}()"
    kinds = [own.kind for own in parameters.values()]
    has_surplus = Parameter.VAR_POSITIONAL not in kinds and len(args) > sum(k < Parameter.KEYWORD_ONLY for k in kinds)
    if has_surplus and Parameter.VAR_KEYWORD in kinds:
        hint += "give each further option as name=value. "
    return f"{hint}Write {usage}"


def explain(error: Exception, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
    """Check whether a wrong argument has caused `error` in a call of `function`, and give advice if so.

    A PykraftError gets the advice appended. For any other error, ArgumentError is raised instead.
    """
    __tracebackhide__ = True
    is_users = _is_from_users_code(error)
    if is_users and not isinstance(error, PykraftError):
        return
    signature = _signature(function)
    parameters = signature.parameters
    names = [name for name, own in parameters.items() if name != "self" and own.kind is not own.VAR_KEYWORD]
    unknown = [name for name in kwargs if name not in names]
    try:
        given = signature.bind(*args, **kwargs).arguments
    except TypeError as mismatch:
        if is_users:  # A decorator has supplied the other arguments.
            return
        advice = _signature_advice(function, args, names, unknown)
        raise ArgumentError(f"{function.__name__}(): {mismatch}: {advice}") from None
    for name, value in (given | dict(kwargs)).items():
        is_default = name in parameters and value is parameters[name].default
        if name not in _FORMS or is_default or _FORMS[name].fits(value):
            continue
        advice = f"{name}={value!r:.100}: give {_FORMS[name].advice}"
        if not isinstance(error, PykraftError):
            raise ArgumentError(advice) from error
        if name in parameters and name in _CHECKED_LATE:
            _add_line(error, advice)
    if "overrides" in parameters and isinstance(error, UnknownSettingError) and error.key in unknown:
        _add_line(
            error, f"Give each of Kafka's settings by itself, with _ for its dots. The options are {', '.join(names)}."
        )


def _usage(function: Callable[..., Any]) -> str:
    """Format a function's signature for an error message, such as `produce(topic, value, key=…)`."""
    arguments = [
        name if parameter.default is parameter.empty and parameter.kind is not parameter.KEYWORD_ONLY else f"{name}=…"
        for name, parameter in _signature(function).parameters.items()
        if name != "self" and parameter.kind is not parameter.VAR_KEYWORD
    ]
    return f"{function.__name__}({', '.join(arguments)})"


def _add_line(error: Exception, line: str) -> None:
    """Append a line to an error's message. A note would not do, since `str` omits notes."""
    if line not in str(error):
        error.args = (f"{error}\n{line}", *error.args[1:])


def _is_in_event_loop() -> bool:
    try:
        return trio.lowlevel.in_trio_run() or bool(sys.modules["asyncio"].get_running_loop())
    except KeyError, RuntimeError:
        return False


def explained(function: FunctionT) -> FunctionT:
    """Wrap a function so that its errors include advice about wrong arguments or a blocked event loop."""

    @wraps(function)
    def call(*args: Any, **kwargs: Any) -> Any:
        __tracebackhide__ = True
        begun_s = real_time.monotonic()
        try:
            return function(*args, **kwargs)
        except Exception as error:
            explain(error, function, args, kwargs)
            if isinstance(error, PykraftError) and _is_in_event_loop() and not _is_from_users_code(error):
                bound = _signature(function).bind(*args, **kwargs)
                bound.apply_defaults()
                timeout_s = bound.arguments.get("timeout_s")
                if isinstance(timeout_s, int | float) and 0 < timeout_s <= real_time.monotonic() - begun_s:
                    _add_line(error, _BLOCKED_LOOP)
            raise

    vars(call)["is_explained"] = True
    return cast("FunctionT", call)


def missing_member(handle: object, name: str) -> AttributeError:
    """Build the AttributeError for an unknown attribute of a test's handle, with a suggestion of what was meant."""
    message = f"{type(handle).__name__!r} object has no attribute {name!r}"
    if not name.startswith("_"):
        members = [member for member in dir(handle) if not member.startswith("_") and member != name]
        if name in _OF_CLUSTERS and "wait_request" in members:
            message += ": only kraft_cluster, or pykraft.testing.cluster(), has brokers that serve clients"
        elif name in _OF_CONTROLLERS and "zk_diff" in members:
            message += f": write controller.{name}"
        else:
            meant = nearest(name, members)
            message += f": did you mean {meant}?" if meant else "."
            message += f" It has {', '.join(members)}"
    return AttributeError(message, name=name, obj=handle)


class NodesById(dict[int, NodeT]):
    """A dict of brokers or controllers by node id, whose KeyError lists the valid ids."""

    def __missing__(self, node_id: object) -> NoReturn:
        raise KeyError(f"{node_id!r} is not the id of one of these nodes: give one of {list(self)}")


class Explained:
    """A base class that adds advice to the errors of public methods, and suggests a name for a misspelt attribute."""

    __slots__ = ()

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        for name, member in list(vars(cls).items()):
            is_blocking = inspect.isfunction(member) and not inspect.iscoroutinefunction(member)
            if is_blocking and not name.startswith("_") and not hasattr(member, "is_explained"):
                setattr(cls, name, explained(member))

    if not TYPE_CHECKING:  # Type checkers would accept every misspelt member.

        def __getattr__(self, name: str) -> Any:
            __tracebackhide__ = True
            if hasattr(type(self), name):  # A property has raised AttributeError, which must not be hidden.
                return object.__getattribute__(self, name)
            raise missing_member(self, name)
