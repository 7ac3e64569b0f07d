"""Generates two tables in docs/launcher.md: log lines to wait for, and Kafka's names for pykraft's loggers."""

import re
from pathlib import Path
from typing import Final

from pykraft.core.controller.log_lines import KAFKA_LOGGERS, LogLine
from tools.generators import page_parts
from tools.generators.page_parts import table

PAGE: Final = Path(__file__).parents[2] / "docs" / "launcher.md"


def render(page: str) -> str:
    """Return `page` with regenerated tables of the log lines and logger names that match Kafka's."""
    lines = [(f"`{_with_capitals(line.words)}`", line.moment, f"`{line.logger.split('.')[-1]}`") for line in LogLine]
    page = page_parts.put(page, "lines", table("the line contains | when | logger", lines))
    loggers = [(f"`{own}`", f"`{kafkas}`") for own, kafkas in KAFKA_LOGGERS.items()]
    loggers.append(("`pykraft`, for an error that ends the controller", f"`{LogLine.CREATED_IN_KRAFT_MODE.logger}`"))
    return page_parts.put(page, "loggers", table("pykraft's logger | Kafka's logger", loggers))


def _with_capitals(words: str) -> str:
    return re.sub(r"{(\w+)}", lambda placeholder: placeholder[1].upper(), words)
