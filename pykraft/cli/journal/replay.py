"""`pykraft journal replay`: sends recorded requests to another controller, and compares the responses."""

import argparse

import msgspec

from pykraft.cli.journal.common import (
    filter_options,
    ignore_option,
    journal_argument,
    opened,
    print_fields,
    requests,
    search_of,
)
from pykraft.cli.shared.common import (
    CHECK_FAILED,
    DONE,
    UsageError,
    client_security,
    command_config_option,
    host_port,
    in_trio,
    json_option,
)
from pykraft.journal.replay import Replay
from pykraft.journal.text import one_line, sender, utc
from pykraft.toolkit.log.records.formatting import brokers_text


def add_replay(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal replay`."""
    parser.description = (
        "Send the recorded requests of brokers and clients to another controller, in order per connection, and print"
        " where its responses differ. The requests change its metadata, so one with brokers is refused. Broker"
        " epochs, topic ids and the cluster id are translated to those of that controller. Authentication, election"
        " and snapshot requests are skipped, and redacted passwords stay redacted."
    )
    parser.epilog = (
        "example: pykraft journal replay --to 127.0.0.1:9093 kafka.journal\n"
        "Each difference is printed once per broker and API.\n"
        "Exit code: 0 all responses match, 1 some differ, 2 error, nothing was sent, or entries are missing."
    )
    journal_argument(parser)
    parser.add_argument(
        "--to", required=True, type=host_port, metavar="HOST:PORT", help="the controller to send the requests to"
    )
    parser.add_argument(
        "--allow-brokers",
        action="store_true",
        help="replay even if brokers use that controller; the recorded requests can delete their topics",
    )
    command_config_option(parser)
    filter_options(parser)
    ignore_option(parser)
    json_option(parser, "print one JSON object for each difference, and a summary")
    parser.set_defaults(func=in_trio(run_replay))


async def run_replay(options: argparse.Namespace) -> int:
    """Replay the journal and print the responses that differ."""
    sent = different = 0
    seen: set[tuple[str, ...]] = set()
    host, port = options.to
    search = search_of(options)
    journal = opened(requests(options.file, search))
    async with Replay(host, port, ignored=options.ignore, security=client_security(options)) as replay:
        if not options.allow_brokers and (nodes := await replay.observers()):
            raise UsageError(
                f"the controller at {host}:{port} is in use by {brokers_text(nodes)}, and the recorded requests can"
                " delete topics: start a new controller, or give --allow-brokers if its cluster is disposable"
            )
        for request in journal:
            replayed = await replay.send(request)
            if replayed is None:
                continue
            sent += 1
            differences = replayed.differences
            different += bool(differences)
            kind = sender(request), request.api, *differences
            if not differences or kind in seen:
                continue
            seen.add(kind)
            if options.json:
                row = {"time": utc(request.time_ms), "sender": kind[0], "api": request.api, "version": request.version}
                print(msgspec.json.encode(row | {"differences": differences}).decode(), flush=True)
                continue
            print(one_line(request))
            print_fields(differences)
    if options.json:
        print(msgspec.json.encode({"sent": sent, "different": different}).decode())
    else:
        print(f"{sent} requests sent, {different} responses differ")
    if different:
        return CHECK_FAILED
    search.require_proof("cannot tell whether all responses match")
    if not sent:
        raise UsageError("nothing was sent: a replay skips all the selected requests")
    return DONE
