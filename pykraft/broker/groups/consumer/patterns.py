"""The regular expressions that members subscribe with. Like Kafka's RE2/J, RE2 matches in linear time."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import lru_cache
from typing import Any, Final

from pykraft.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode

PATTERN_INSTRUCTIONS_MAX: Final = 10_000
"""The size of a compiled pattern, to which the time of a match is proportional. A literal character is about one."""
_MEMORY_BYTES: Final = 2 << 20
_COMPILED_MAX: Final = 32


@lru_cache(_COMPILED_MAX)
def compile_pattern(pattern: str) -> Any:
    """Return the compiled pattern. Raises ApiError INVALID_REGULAR_EXPRESSION."""
    import re2

    options = re2.Options()
    options.log_errors, options.never_capture, options.max_mem = False, True, _MEMORY_BYTES
    try:
        compiled = re2.compile(pattern, options)
    except re2.error as error:
        reason = error.args[0].decode(errors="replace")
    else:
        if compiled.programsize <= PATTERN_INSTRUCTIONS_MAX:
            return compiled
        reason = f"it has more than the {PATTERN_INSTRUCTIONS_MAX} instructions that pykraft allows"
    message = f"SubscribedTopicRegex `{pattern[:1000]}` is not a valid regular expression: {reason[:1000]}."
    raise ApiError(ErrorCode.INVALID_REGULAR_EXPRESSION, message)


def matching(pattern: str, names: Sequence[str]) -> Iterator[list[str]]:
    """Yield the names that a valid pattern matches as a whole, in parts of which none takes long."""
    compiled = compile_pattern(pattern)
    step = PATTERN_INSTRUCTIONS_MAX // compiled.programsize
    for start in range(0, len(names), step):
        yield [each for each in names[start : start + step] if compiled.fullmatch(each)]
