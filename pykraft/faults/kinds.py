"""The kinds of fault rules and their options, shared by fault plans, the control interface and the documentation.

Each kind is a method of a test's handle, with the same name and options: `c.on("Fetch", delay_s=1.5)` is `[[on]]` with
`api = "Fetch"` and `delay_s = 1.5`.
"""

import inspect
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Any, Final, NamedTuple

from pykraft.common.documents import DocumentError, DocumentLimitError, decode_toml
from pykraft.faults.crash import POINTS, crash_rule
from pykraft.faults.disk import STEPS, disk_rule
from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.fields import field_named, field_value
from pykraft.faults.requests import Match, api_key, match_requests, request_rule
from pykraft.faults.rule import Rule, Rules
from pykraft.faults.zookeeper import OPS, zookeeper_rule
from pykraft.protocol.api import request_class


class Form(Enum):
    """The type of an option's value, as the documentation and error messages name it."""

    TEXT = "text"
    WHOLE = "whole number"
    NUMBER = "number"
    FLAG = "true or false"
    TIMES = "whole number, or inf"
    FIELDS = "table of fields"
    FUNCTION = "function"


_TYPES: Final[Mapping[Form, tuple[type, ...]]] = {
    Form.TEXT: (str,),
    Form.WHOLE: (int,),
    Form.NUMBER: (int, float),
    Form.FLAG: (bool,),
    Form.TIMES: (int,),
    Form.FIELDS: (Mapping,),
}


class RuleOption(NamedTuple):
    """An option of a rule."""

    form: Form
    meaning: str


type RuleOptions = Mapping[str, RuleOption]


@dataclass(frozen=True)
class Kind:
    """A kind of fault rule. `add(rules, **options)` creates a rule, and `words` describes its options by name."""

    name: str
    meaning: str
    add: Callable[..., Rule[Any]]
    words: RuleOptions

    def make(self, rules: Rules, options: Mapping[str, object]) -> Rule[Any]:
        """Add a rule from TOML or JSON options. Keys not in `words` select by request fields. Raises FaultError."""
        return call(partial(self.add, rules), self.words, _with_fields(self.words, options))


def call[T](function: Callable[..., T], words: RuleOptions, options: Mapping[str, object]) -> T:
    """Validate TOML or JSON options against the types in `words`, and call `function` with them. Raises FaultError."""
    checked = {name: _checked(name, words.get(name), value) for name, value in options.items()}
    try:
        inspect.signature(function).bind(**checked)
    except TypeError as error:
        raise FaultError(str(error)) from None
    return function(**checked)


def kind_named(name: str) -> Kind:
    """Return a kind of rule. Raises FaultError with the closest name."""
    if name not in KINDS:
        raise unknown("kind of rule", name, KINDS)
    return KINDS[name]


def _checked(name: str, word: RuleOption | None, value: object) -> object:
    """Validate an option's value against its type, and return it; None for unlimited `times`. Raises FaultError."""
    if word is None:
        return value
    if word.form is Form.FUNCTION:
        raise FaultError(f"{name} takes a function, so it works only in Python: match fields of the request instead")
    if word.form is Form.TIMES and value in (None, math.inf):
        return None
    is_wrong = isinstance(value, bool) and word.form is not Form.FLAG
    if is_wrong or not isinstance(value, _TYPES[word.form]) or value != value:
        raise FaultError(f"{name}: expected {word.form.value}, got {value!r}")
    return value


def options_from_text(words: RuleOptions, texts: Mapping[str, str]) -> dict[str, object]:
    """Parse rule options from a command line or a URL. Raises FaultError.

    Values have TOML's syntax, but strings need no quotes. A dotted name such as `change.error_code` sets a key in a
    nested dict.
    """
    options: dict[str, Any] = {}
    for name, text in texts.items():
        *outer, last = name.split(".")
        table = options
        for key in outer:
            table = table.setdefault(key, {})
            if not isinstance(table, dict):
                raise FaultError(f"{name}: {key} has a value already")
        value = text if name in words and words[name].form is Form.TEXT else value_from_text(text)
        table[last] = None if value == math.inf else value  # JSON has no infinity.
    return options


def value_from_text(text: str) -> object:
    """Parse `text` as a TOML value, or return it unchanged if it is not valid TOML.

    Raises FaultError if it exceeds a limit of the TOML decoder.
    """
    try:
        value: object = decode_toml(f"value = {text}")["value"]
    except DocumentLimitError as error:
        raise FaultError(f"{text[:20]}…: {error}") from None
    except DocumentError:
        return text
    return value


def _with_fields(words: RuleOptions, options: Mapping[str, object]) -> dict[str, object]:
    """Return the options with request fields converted to their Python names and types. Raises FaultError."""
    if not isinstance(api := options.get("api"), str):
        return dict(options)
    converted = {}
    for name, value in options.items():
        if name in words:
            converted[name] = value
        else:
            field = field_named(request_class(api_key(api)), name, *words)
            converted[field.attr] = field_value(field, value)
    return converted


def match_from_text(texts: Mapping[str, str]) -> Match:
    """Build a filter of requests from a rule's options, such as `api` and `broker`. Raises FaultError."""
    return call(match_requests, REQUESTS, _with_fields(REQUESTS, options_from_text(REQUESTS, texts)))


REQUESTS: Final[RuleOptions] = {
    "api": RuleOption(Form.TEXT, "Kafka's name of the API, such as `BrokerHeartbeat`"),
    "broker": RuleOption(Form.WHOLE, "the broker that sends the request, or that it is sent to"),
    "version": RuleOption(Form.WHOLE, "the version of the request"),
    "client_id": RuleOption(Form.TEXT, "the client id of the request"),
    "topic": RuleOption(Form.TEXT, "a topic that the request concerns; an `error` then hits only this topic"),
    "partition": RuleOption(Form.WHOLE, "a partition of `topic`; an `error` then hits only this partition"),
    "when": RuleOption(Form.FUNCTION, "a predicate that is called with the request"),
}
"""The options that select requests."""

FREQUENCY: Final[RuleOptions] = {
    "times": RuleOption(
        Form.TIMES, "how often the rule fires (default: once); unlimited: `inf`, in JSON `null`, in Python `None`"
    ),
    "nth": RuleOption(Form.WHOLE, "fire from the nth match on"),
    "every": RuleOption(Form.WHOLE, "fire on every nth match"),
    "probability": RuleOption(Form.NUMBER, "fire on each match with this probability, at most 1"),
}

COMMON: Final[RuleOptions] = {
    "delay_s": RuleOption(Form.NUMBER, "delay by this many seconds"),
    "hold": RuleOption(Form.FLAG, "wait until the rule is released"),
}

OPTIONAL: Final[RuleOptions] = {
    "optional": RuleOption(Form.FLAG, "do not report the rule at the end if it never fired")
}

ON: Final = Kind(
    "on",
    "Requests that a controller or a broker receives, and those that a controller sends to ZooKeeper-mode brokers.",
    request_rule,
    {
        **REQUESTS,
        **FREQUENCY,
        **COMMON,
        "error": RuleOption(Form.TEXT, "respond with this Kafka error, such as `NOT_CONTROLLER`"),
        "drop": RuleOption(Form.FLAG, "neither handle the request nor respond, and leave the connection open"),
        "close": RuleOption(Form.FLAG, "close the connection instead of handling the request"),
        "lose_response": RuleOption(Form.FLAG, "let the request take effect, then close instead of responding"),
        "truncate": RuleOption(Form.WHOLE, "send only this many bytes of the response, length included, then close"),
        "corrupt": RuleOption(
            Form.TEXT, "damage the `crc`, `length`, `offset` or `epoch` of the first batch in a Fetch response"
        ),
        "respond": RuleOption(Form.FIELDS, "the whole response"),
        "change": RuleOption(Form.FIELDS, "fields to change in the response"),
        "change_request": RuleOption(Form.FIELDS, "fields to change in the request before it is handled"),
        **OPTIONAL,
    },
)

ON_ZOOKEEPER: Final = Kind(
    "on_zookeeper",
    "The migration's requests to ZooKeeper.",
    zookeeper_rule,
    {
        "op": RuleOption(Form.TEXT, f"{', '.join(f'`{op}`' for op in OPS)}; `multi` is any transaction"),
        "path": RuleOption(Form.TEXT, "the path of the znode, in which `*` stands for any text"),
        **FREQUENCY,
        **COMMON,
        "error": RuleOption(Form.TEXT, "fail with this ZooKeeper error, such as `BadVersion` or `ConnectionLoss`"),
        "applied": RuleOption(Form.FLAG, "ZooKeeper applies the request before the connection is lost"),
        "stale": RuleOption(Form.FLAG, "return the previous result of the same read"),
        **OPTIONAL,
    },
)

ON_DISK: Final = Kind(
    "on_disk",
    "File operations of the metadata log.",
    disk_rule,
    {
        "op": RuleOption(Form.TEXT, ", ".join(f"`{step}`" for step in STEPS)),
        "path": RuleOption(Form.TEXT, "the path of the file, in which `*` stands for any text"),
        **FREQUENCY,
        **COMMON,
        "error": RuleOption(Form.TEXT, "fail with this errno, such as `EIO` or `ENOSPC`"),
        **OPTIONAL,
    },
)

CRASH: Final = Kind(
    "crash",
    "The controller crashes, as if its process were killed.",
    crash_rule,
    {
        "at": RuleOption(Form.TEXT, f"the crash point: {', '.join(f'`{point}`' for point in POINTS)}"),
        "before": RuleOption(Form.FLAG, "crash before that step instead of after it"),
        **REQUESTS,
        "path": RuleOption(Form.TEXT, "the path of the znode that is written, in which `*` stands for any text"),
        **{name: word for name, word in FREQUENCY.items() if name in ("nth", "probability")},
        **OPTIONAL,
    },
)

KINDS: Final[Mapping[str, Kind]] = frozendict({kind.name: kind for kind in (ON, ON_ZOOKEEPER, ON_DISK, CRASH)})
