"""`pykraft journal replay`."""

from __future__ import annotations

import argparse
from typing import Final

import msgspec

from pykraft.cli.common import (
    CHECK_SAYS_NO,
    DONE,
    client_security,
    command_config_option,
    host_port,
    in_trio,
    json_option,
)
from pykraft.cli.journal.common import filter_options, ignore_option, journal_argument, requests
from pykraft.journal.text import one_line, sender, utc

SHOWN_MAX: Final = 10
"""Fields of one answer."""


def add_replay(parser: argparse.ArgumentParser) -> None:
    """Arguments of `replay`."""
    parser.description = (
        "Send what brokers and clients asked, each connection's requests in order, to another controller, and print"
        " where its answers differ. It should be a new one: the requests change its metadata. Broker epochs, ids of"
        " topics and the cluster id are replaced by its own. Logins, elections and snapshots are left out, and blanked"
        " passwords stay blank."
    )
    parser.epilog = (
        "example: pykraft journal replay --to 127.0.0.1:9093 kafka.journal\n"
        "Each difference is printed once for a broker and API.\n"
        "Exit code: 0 all answers agree, 1 some differ, 2 error."
    )
    journal_argument(parser)
    parser.add_argument(
        "--to", required=True, type=host_port, metavar="CONTROLLER", help="HOST:PORT of the controller to ask"
    )
    command_config_option(parser)
    filter_options(parser)
    ignore_option(parser)
    json_option(parser, "print one JSON object for each difference, and one at the end")
    parser.set_defaults(func=in_trio(run_replay))


async def run_replay(options: argparse.Namespace) -> int:
    """0 when all answers agree."""
    from pykraft.journal.replay import Replay

    sent = different = 0
    seen: set[tuple[str, ...]] = set()
    host, port = options.to
    async with Replay(host, port, ignored=options.ignore, security=client_security(options)) as replay:
        for request in requests(options.file, options):
            replayed = await replay.send(request)
            if replayed is None:
                continue
            sent += 1
            found = replayed.differences
            different += bool(found)
            kind = sender(request), request.api, *found
            if not found or kind in seen:
                continue
            seen.add(kind)
            if options.json:
                row = {"time": utc(request.time_ms), "sender": kind[0], "api": request.api, "version": request.version}
                print(msgspec.json.encode(row | {"differences": found}).decode(), flush=True)
                continue
            print(one_line(request))
            for each in found[:SHOWN_MAX]:
                print(f"  {each}")
            if len(found) > SHOWN_MAX:
                print(f"  and {len(found) - SHOWN_MAX} more")
    if options.json:
        print(msgspec.json.encode({"sent": sent, "different": different}).decode())
    else:
        print(f"{sent} requests sent, {different} answered differently")
    return CHECK_SAYS_NO if different else DONE
