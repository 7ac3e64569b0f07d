"""Shared by the subcommands of `pykraft journal`: the file to read, and which of its requests."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Collection, Iterator
from contextlib import nullcontext
from datetime import UTC, datetime
from difflib import get_close_matches
from pathlib import Path
from typing import Final

import msgspec

from pykraft.cli.common import say
from pykraft.journal.file import read_journal
from pykraft.journal.request import Request
from pykraft.protocol.api_tables import APIS
from pykraft.protocol.errors import ErrorCode, ProtocolError

ANY_ERROR: Final = "any"
TEXT_MAX: Final = 300
"""Characters of a message in a line of text; --json has all."""
_APIS: Final = [name for name, _ in APIS.values()]


def journal_argument(parser: argparse.ArgumentParser, name: str = "file") -> None:
    """The argument for a journal."""
    parser.add_argument(name, type=Path, metavar=name.upper(), help="a journal; - reads it from stdin")


def filter_options(parser: argparse.ArgumentParser) -> None:
    """--api, --broker, --error, --from and --until."""
    option = parser.add_argument
    option("--api", action="append", type=_api, metavar="API",
           help="only this API, such as BrokerHeartbeat; can be repeated")  # fmt: skip
    option("--broker", action="append", type=int, metavar="ID", help="only this broker; can be repeated")
    option("--error", type=_error, metavar="ERROR",
           help=f"only answers with this error, such as NOT_CONTROLLER, or with `{ANY_ERROR}`; no answer is one,"
           " too")  # fmt: skip
    option("--from", type=_time, metavar="TIME", dest="since",
           help="only requests from this time on, such as 2024-05-01T12:00:00Z")  # fmt: skip
    option("--until", type=_time, metavar="TIME", help="only requests before this time")


def requests(path: Path, options: argparse.Namespace | None = None, *, follow: bool = False) -> Iterator[Request]:
    """The requests of a journal that the options ask for; reports on stderr what is missing in it.

    Raises JournalError, OSError.
    """
    name = str(path)
    with nullcontext(sys.stdin.buffer) if name == "-" else path.open("rb") as stream:
        for request in read_journal(stream, name, on_gap=lambda gap: say(f"{name}: {gap}"), follow=follow):
            if options is None or _is_wanted(request, options):
                yield request


def _is_wanted(request: Request, options: argparse.Namespace) -> bool:
    if options.since is not None and request.time_ms < options.since:
        return False
    if options.until is not None and request.time_ms >= options.until:
        return False
    try:
        if options.api is not None and request.api not in options.api:
            return False
        if options.broker is not None and request.broker not in options.broker:
            return False
        if options.error is None:
            return True
        errors = request.errors
    except ProtocolError:
        return bool(options.error == ANY_ERROR)
    if options.error == ANY_ERROR:
        return bool(errors) or request.answer is None
    return options.error in errors


def _time(text: str) -> int:
    """A time in ms since 1970; without a zone it is UTC."""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as 2024-05-01T12:00:00Z") from None
    return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)


def _api(text: str) -> str:
    return _one_of("API", text, _APIS)


def _error(text: str) -> str:
    return _one_of("error", text, [ANY_ERROR, *(code.name for code in ErrorCode if code)])


def _one_of(what: str, text: str, known: Collection[str]) -> str:
    """The name that is meant, in any case."""
    names = {name.lower(): name for name in known}
    if text.lower() in names:
        return names[text.lower()]
    nearest = get_close_matches(text.lower(), names, n=1, cutoff=0.4)
    hint = f": did you mean {names[nearest[0]]}?" if nearest else ""
    raise argparse.ArgumentTypeError(f"there is no {what} {text}{hint}")


def ignore_option(parser: argparse.ArgumentParser) -> None:
    """--ignore."""
    parser.add_argument(
        "--ignore", action="append", default=[], metavar="FIELD",
        help="leave out this field of all messages, such as isFenced; can be repeated",
    )  # fmt: skip


def shortened(message: object) -> str:
    """A message as JSON of at most TEXT_MAX characters."""
    text = msgspec.json.encode(message).decode()
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}…"
