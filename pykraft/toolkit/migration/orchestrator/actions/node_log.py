"""Finds the last error in the log of a Kafka node. Pure."""

import re
from typing import Final

from pykraft.common.terminal import one_line

LOG_BYTES_MAX: Final = 1 << 20
"""Only this much of the end of a log is searched."""
LINE_CHARACTERS_MAX: Final = 300

_ERROR: Final = re.compile(r"\b(ERROR|FATAL)\b|Exception in thread")
_OTHER_ENTRY: Final = re.compile(r"\b(TRACE|DEBUG|INFO|WARN)\b")
_EXCEPTION: Final = re.compile(r"(?<![\w.$])(?:[a-z]\w*\.)+[A-Z][\w$]*(?:Exception|Error)(?:: |$)")


def last_error(log: str) -> str:
    """Return the last error entry in one line, with its innermost exception. Empty if the log has none."""
    entry, cause, is_in_error = "", "", False
    for line in log.splitlines():
        if found := _ERROR.search(line):
            entry, cause, is_in_error = line[found.start() :], "", True
        elif _OTHER_ENTRY.search(line):
            is_in_error = False
        elif is_in_error and (found := _EXCEPTION.search(line)):
            cause = line[found.start() :]
    return ": ".join(one_line(text.strip()[:LINE_CHARACTERS_MAX]) for text in (entry, cause) if text)
