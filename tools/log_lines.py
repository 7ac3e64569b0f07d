"""Writes the log lines that scripts can wait for, and Kafka's loggers, into docs/reference/launcher.md.

python -m tools.log_lines            write the tables
python -m tools.log_lines --check    exit with 1 if they are out of date
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

from pykraft.controller.log_lines import KAFKA_LOGGERS, LogLine
from tools import page_parts
from tools.page_parts import table

PAGE: Final = Path(__file__).parents[1] / "docs" / "reference/launcher.md"


def render(page: str) -> str:
    """Return the page with the current tables."""
    lines = [(f"`{_with_capitals(line.words)}`", line.moment, f"`{line.logger.split('.')[-1]}`") for line in LogLine]
    page = page_parts.put(page, "lines", table("the line contains | when | logger", lines))
    loggers = [(f"`{own}`", f"`{kafkas}`") for own, kafkas in KAFKA_LOGGERS.items()]
    loggers.append(("`pykraft`, for an error that ends the controller", f"`{LogLine.CREATED_IN_KRAFT_MODE.logger}`"))
    return page_parts.put(page, "loggers", table("pykraft's logger | Kafka's logger", loggers))


def _with_capitals(words: str) -> str:
    return re.sub(r"{(\w+)}", lambda placeholder: placeholder[1].upper(), words)


if __name__ == "__main__":
    sys.exit(page_parts.main("tools.log_lines", {PAGE: render}))
