"""Shared by the subcommands of `pykraft journal`: the file argument, filters and output."""

import argparse
import sys
from collections.abc import Collection, Iterator, Sequence
from contextlib import nullcontext
from datetime import UTC, datetime
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Final

import msgspec

from pykraft.cli.shared.common import say
from pykraft.cli.shared.pipes import while_read
from pykraft.common import real_time
from pykraft.common.spelling import nearest
from pykraft.common.wording import some_lines
from pykraft.faults.errors import nearest_error
from pykraft.journal.file import read_journal
from pykraft.journal.request import Request
from pykraft.journal.selection import ANY_ERROR, Search, Selection
from pykraft.protocol.api_tables import APIS
from pykraft.protocol.errors import ErrorCode

FIELDS_SHOWN_MAX: Final = 10
TEXT_MAX: Final = 300
"""The maximum number of characters shown of a message in text output. --json prints all of it."""
_APIS: Final = [name for name, _ in APIS.values()]
_ERRORS: Final = [ANY_ERROR, *(code.name for code in ErrorCode if code)]


def journal_argument(parser: argparse.ArgumentParser, name: str = "file") -> None:
    """Add the argument for a journal file."""
    parser.add_argument(name, type=Path, metavar=name.upper(), help="a journal file; - for stdin")


def filter_options(parser: argparse.ArgumentParser) -> None:
    """Add --api, --broker, --error, --from and --until."""
    option = parser.add_argument
    option(
        "--api",
        action="append",
        type=partial(_one_of, "API", _APIS),
        metavar="API",
        help="only this API, such as BrokerHeartbeat; can be repeated",
    )
    option("--broker", action="append", type=int, metavar="ID", help="only this broker; can be repeated")
    option(
        "--error",
        type=partial(_one_of, "error", _ERRORS),
        metavar="ERROR",
        help=f"only responses with this error, such as NOT_CONTROLLER; `{ANY_ERROR}` matches every error and"
        " requests without a response",
    )
    option(
        "--from",
        type=_time,
        metavar="TIME",
        dest="since",
        help="only requests at or after this time, such as 2024-05-01T12:00:00Z",
    )
    option("--until", type=_time, metavar="TIME", help="only requests before this time")


def search_of(options: argparse.Namespace) -> Search:
    """Return a search with the command's filters."""
    return Search(Selection(options.api, options.broker, options.error, options.since, options.until))


def requests(path: Path, search: Search, *, follow: bool = False) -> Iterator[Request]:
    """Yield the requests that the search selects, and report gaps on stderr. Raises JournalError, OSError."""
    name = str(path)

    def on_gap(gap: str) -> None:
        say(f"{name}: {gap}")
        search.add_gap(f"{name}: {gap}")

    with nullcontext(sys.stdin.buffer) if name == "-" else path.open("rb") as stream:
        sleep = partial(while_read, real_time.sleep)
        yield from search.select(read_journal(stream, name, on_gap=on_gap, follow=follow, _sleep=sleep))


def listed_requests(options: argparse.Namespace, search: Search, *, follow: bool = False) -> Iterator[Request]:
    """Yield the requests for a command that lists them. Raises JournalError if an empty list would prove nothing."""
    yield from requests(options.file, search, follow=follow)
    if not search.matches:
        search.require_candidates()
        search.require_no_gap("cannot tell whether a request matches")
        say(f"No request matches --error, out of {search.candidates:,}.")


def opened(found: Iterator[Request]) -> Iterator[Request]:
    """Return the same requests, but read the first one eagerly, so that an invalid journal fails the command early."""
    return chain([*islice(found, 1)], found)


def _time(text: str) -> int:
    """Parse a time, UTC unless it has a zone, into ms since 1970."""
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        hint = ": a journal has no offsets of its own" if text.isdecimal() else ""
        raise argparse.ArgumentTypeError(f"{text!r} is not a time such as 2024-05-01T12:00:00Z{hint}") from None
    return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() * 1000)


def _one_of(kind: str, known: Collection[str], text: str) -> str:
    """Return the known name that equals `text`, ignoring case. Raises ArgumentTypeError if there is none."""
    meant = (nearest_error if kind == "error" else nearest)(text, known)
    if meant is None or meant.lower() != text.lower():
        raise argparse.ArgumentTypeError(f"there is no {kind} {text}" + (f": did you mean {meant}?" if meant else ""))
    return meant


def ignore_option(parser: argparse.ArgumentParser) -> None:
    """Add --ignore."""
    parser.add_argument(
        "--ignore",
        action="append",
        default=[],
        metavar="FIELD",
        help="ignore this field in all messages, such as isFenced; can be repeated",
    )


def print_fields(differences: Sequence[str]) -> None:
    """Print the first differing fields of a response, and how many more there are."""
    for each in some_lines(differences, FIELDS_SHOWN_MAX):
        print(f"  {each}")


def shortened(message: object) -> str:
    """Return a message as JSON, cut off with an ellipsis after TEXT_MAX characters."""
    text = msgspec.json.encode(message).decode()
    return text if len(text) <= TEXT_MAX else f"{text[:TEXT_MAX]}…"
