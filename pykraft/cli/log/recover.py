"""`pykraft log recover`."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from pathlib import Path

import msgspec

from pykraft.cli.colour import Painter
from pykraft.cli.common import DONE, UsageError, host_port, json_option
from pykraft.cli.log.common import log_path, opened, skip_unknown_option
from pykraft.cli.log.compare import print_copies
from pykraft.cli.log.edit import NODE_ID_MAX
from pykraft.cli.progress import Bar
from pykraft.log_tools.recovery import Identity, Recovery, recover
from pykraft.log_tools.words import clock
from pykraft.protocol.uuids import uuid_from_text


def add_recover(parser: argparse.ArgumentParser) -> None:
    """Arguments of `recover`."""
    parser.epilog = (
        "example: pykraft log recover controller-1 broker-4 broker-5 --to /var/kafka/recovered\n"
        "Use it only if a majority of the controllers has lost its disks for good. Stop all controllers and brokers"
        " first, and name every copy that is left. The inputs are not changed. The output says what may be lost, and"
        " how to start the cluster."
    )
    option = parser.add_argument
    option("logs", type=log_path, nargs="+", metavar="LOG", help="data directories or archives of controllers, brokers")
    option("--to", type=Path, required=True, metavar="DIR", help="the data directory to write: new, or empty")
    option("--node-id", type=int, metavar="ID",
           help="id of the new controller (default: that of the most advanced controller among LOG)")  # fmt: skip
    option("--endpoint", type=host_port, metavar="HOST:PORT",
           help="its address, for a dynamic quorum (default: the address that this id had)")  # fmt: skip
    option("--cluster-id", metavar="ID", help="cluster id (default: from meta.properties)")
    skip_unknown_option(parser)
    json_option(parser, 'print {"directory", "source", "node_id", "epoch", "copies", "losses", "steps", …}')
    parser.set_defaults(func=run_recover)


def run_recover(options: argparse.Namespace) -> int:
    """Write the directory, and print what may be lost and what to do next."""
    if options.node_id is not None and not 0 <= options.node_id <= NODE_ID_MAX:
        raise UsageError(f"--node-id {options.node_id} is not a node id")
    if options.endpoint is not None and (options.endpoint.host in ("", "0.0.0.0", "::") or not options.endpoint.port):
        raise UsageError(f"--endpoint {options.endpoint}: give the host and port at which other nodes reach it")
    if options.cluster_id is not None:
        try:
            uuid_from_text(options.cluster_id)
        except ValueError as error:
            raise UsageError(f"--cluster-id: {error}; copy it from a broker's meta.properties") from None
    logs, names = [opened(options, path) for path in options.logs], [str(path) for path in options.logs]
    with Bar("read") as bar:
        found = recover(logs, names, options.to, Identity(options.node_id, options.cluster_id, options.endpoint), bar)
    losses, steps = [*_losses(found)], [*_steps(found)]
    if options.json:
        print(msgspec.json.encode(msgspec.to_builtins(found) | {"losses": losses, "steps": steps}).decode())
        return DONE
    print_copies(found.copies)
    paint, kind = Painter(), "dynamic" if found.kraft_version else "static"
    paint.line()
    paint.line(
        (f"Wrote {found.directory} from {found.source}: node {found.node_id}, {kind}, epoch {found.epoch}.", "good")
    )
    for title, lines, tone in (("What may be lost", losses, "warn"), ("What to do", steps, "")):
        paint.line()
        paint.line((f"{title}:", "title"))
        for number, line in enumerate(lines, 1):
            paint.line((f"  {'-' if tone else f'{number}.'} {line}", tone))
    return DONE


def _losses(found: Recovery) -> Iterator[str]:
    when = clock(found.timestamp_ms, with_day=True)
    yield f"Changes after offset {found.last_offset} ({when} UTC) that only other nodes had."
    if found.open_transaction is not None:
        yield f"The unfinished transaction from offset {found.open_transaction} on, which the controller aborts."
    for copy in found.copies:
        if copy.state == "diverged":
            yield f"The records of {copy.log} from offset {copy.diverges_at} on, which a later leader replaced."
        elif copy.state == "unknown":
            yield f"Records of {copy.log}, which {copy.text}."
    yield (
        "Brokers delete the partitions that the recovered log does not assign to them. Back up their log.dirs if topics"
        " were created or reassigned after that time."
    )
    yield "Leader epochs and producer ids from after that time are given out again. Restart all clients."
    if found.is_migrating:
        yield "The cluster is migrating, and ZooKeeper may have later changes, which the controller overwrites."


def _steps(found: Recovery) -> Iterator[str]:
    yield "Stop all controllers and brokers."
    yield "Never start a controller on its old directory again: old controllers can elect a second leader."
    yield (
        f"Move each broker's __cluster_metadata-0 out of its data directory, and copy that of {found.directory} there."
        " A broker without a copy can start on an old snapshot, and then sets the partitions of newer topics aside."
    )
    if found.kraft_version:
        setting = f"controller.quorum.bootstrap.servers={found.endpoint},… with the addresses of all future controllers"
        last = "Format new controllers with --no-initial-controllers, and add each with kafka-metadata-quorum.sh."
    else:
        setting = f"controller.quorum.voters={found.node_id}@HOST:PORT"
        last = (
            "For more controllers, stop this one and recover each, itself included, from its directory with --node-id."
            " Never add empty ones: two of them can elect each other."
        )
    yield f"Set {setting} on the controller and on every broker."
    yield (
        f"Start controller {found.node_id} with {found.directory} as metadata.log.dir, and as log.dirs unless it is"
        " also a broker. Then start the brokers."
    )
    yield last
