"""The regular expressions that members subscribe with. Like Kafka's RE2/J, RE2 matches in linear time."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, Final

from pykraft.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode

PATTERN_INSTRUCTIONS_MAX: Final = 10_000
"""The size of a compiled pattern, to which the time of a match is proportional. A literal character is about one."""
_SHOWN_MAX: Final = 1000
_MEMORY_BYTES: Final = 2 << 20
_COMPILED_MAX: Final = 32
_ESCAPE: Final = re.compile(r"\\(?:Q(?:(?!\\E).)*+|.)", re.DOTALL)
_CLASS: Final = r"\[\^?+\]?+(?:\[:\^?[a-z]+:\]|\\.|[^\]])*+\]"
_REPETITION: Final = r"[*+?]|\{(?:0|[1-9][0-9]*)(?:,(?:0|[1-9][0-9]*)?)?\}"
_BRACE: Final = re.compile(rf"{_ESCAPE.pattern}|{_CLASS}|(\{{(?:{_REPETITION}))", re.DOTALL)
"""Its group is a repeated literal brace outside escapes and classes, which RE2/J takes for two repetitions."""


def _as_in_java(escape: re.Match[str]) -> str:
    """RE2/J lacks `\\C`, and takes every escaped character beyond ASCII literally."""
    text = escape[0]
    if text == r"\C":
        raise _invalid(escape.string, f"invalid escape sequence: {text}")
    return text if text[1].isascii() else text[1]


def _invalid(pattern: str, reason: str) -> ApiError:
    message = f"SubscribedTopicRegex `{pattern[:_SHOWN_MAX]}` is not a valid regular expression: {reason[:_SHOWN_MAX]}."
    return ApiError(ErrorCode.INVALID_REGULAR_EXPRESSION, message)


@lru_cache(_COMPILED_MAX)
def compile_pattern(pattern: str) -> Any:
    """Return the compiled pattern. Raises ApiError INVALID_REGULAR_EXPRESSION."""
    import re2

    options = re2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, _MEMORY_BYTES
    try:
        compiled = re2.compile(_ESCAPE.sub(_as_in_java, pattern), options)
    except re2.error as error:
        raise _invalid(pattern, error.args[0].decode(errors="replace")) from error
    if compiled.programsize > PATTERN_INSTRUCTIONS_MAX:
        raise _invalid(pattern, f"it has more than the {PATTERN_INSTRUCTIONS_MAX} instructions that pykraft allows")
    if repeated := next(filter(None, _BRACE.findall(pattern)), None):
        raise _invalid(pattern, f"invalid nested repetition operator: {repeated}")
    return compiled


def matching(pattern: str, names: Sequence[str]) -> Iterator[list[str]]:
    """Yield the names that a valid pattern matches as a whole, in parts of which none takes long."""
    compiled = compile_pattern(pattern)
    step = PATTERN_INSTRUCTIONS_MAX // compiled.programsize
    for start in range(0, len(names), step):
        yield [each for each in names[start : start + step] if compiled.fullmatch(each)]
