"""`pykraft log serve`."""

from __future__ import annotations

import argparse
import logging
import signal
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from pykraft.cli.common import CANNOT_RUN, DONE, UsageError, set_up_logging
from pykraft.cli.log.common import log_argument
from pykraft.cli.log.edit import mappings
from pykraft.log.batch import ControlRecordType
from pykraft.log.meta_properties import FILE_NAME, read_meta_properties
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.replay.edit import Edits, edit
from pykraft.replay.recorded import RecordedLog

if TYPE_CHECKING:
    from pykraft.server.recorded_log import ReplayServer


def add_serve(parser: argparse.ArgumentParser) -> None:
    """Arguments of `serve`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log serve /var/kafka/metadata --listen 127.0.0.1:9093\n"
        "  pykraft log serve /var/kafka/metadata --pace 60 --map-host 10.0.0.7:9092=127.0.0.1:19092\n"
        "Start brokers with controller.quorum.voters=NODE_ID@HOST:PORT and the cluster id of the log; both are in the"
        " first line on stdout. Every registration and heartbeat is accepted, and nothing is written."
    )
    log_argument(parser)
    parser.add_argument(
        "--listen",
        default="127.0.0.1:0",
        metavar="HOST:PORT",
        help="address to listen on; port 0 takes a free one (default: %(default)s)",
    )
    parser.add_argument(
        "--until", type=int, default=None, metavar="OFFSET", help="last offset to serve (default: the end)"
    )
    parser.add_argument("--pace", type=float, default=None, metavar="N",
                        help="serve it N times as fast as it was recorded (default: all at once)")  # fmt: skip
    parser.add_argument(
        "--cluster-id", default=None, metavar="ID", help="cluster id (default: that of meta.properties)"
    )
    parser.add_argument(
        "--node-id", type=int, default=None, metavar="N", help="node id (default: that of the last leader in the log)"
    )
    parser.add_argument(
        "--map-id", action="append", default=[], metavar="OLD=NEW", help="change a node id; can be repeated"
    )
    parser.add_argument("--map-host", action="append", default=[], metavar="HOST[:PORT]=HOST[:PORT]",
                        help="change the address of listeners; can be repeated")  # fmt: skip
    parser.set_defaults(func=run_serve)


def run_serve(options: argparse.Namespace) -> int:
    """0 after SIGTERM or SIGINT."""
    import trio

    from pykraft.errors import root_causes
    from pykraft.server.events import EventWriter
    from pykraft.server.network.connection_limits import ListenError
    from pykraft.server.recorded_log import ReplayServer, ReplaySettings

    set_up_logging()
    host, _, port = options.listen.rpartition(":")
    if not port.isdecimal():
        raise UsageError(f"--listen {options.listen}: not HOST:PORT")
    if options.pace is not None and not options.pace > 0:
        raise UsageError(f"--pace {options.pace}: must be above 0")
    recorded = RecordedLog.at(options.log)
    cluster_id = options.cluster_id or _cluster_id(recorded)
    with tempfile.TemporaryDirectory(prefix="pykraft-serve-") as folder:
        ids, hosts = mappings(options)
        if ids or hosts:
            target = Path(folder) / recorded.root.name
            edit(recorded, target, Edits(node_ids=ids, hosts=hosts))
            recorded = RecordedLog.at(target)
        leader_id = options.node_id if options.node_id is not None else _last_leader(recorded)
        settings = ReplaySettings(cluster_id, leader_id, host, int(port), until=options.until, pace=options.pace)
        emit = EventWriter(sys.stdout.buffer)
        failed = False
        try:
            server = ReplayServer(recorded, settings, emit)
            try:
                trio.run(_serve, server)
            except* (ListenError, OSError) as errors:
                failed = True
                for error in root_causes(errors):
                    logging.critical("%s", error)
        finally:
            emit.close()
    return CANNOT_RUN if failed else DONE


async def _serve(server: ReplayServer) -> None:
    import trio

    async with trio.open_nursery() as nursery:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT) as signals:
            nursery.start_soon(server.run)
            async for _ in signals:
                nursery.cancel_scope.cancel()
                break


def _cluster_id(recorded: RecordedLog) -> str:
    directory = recorded.root if recorded.root.is_dir() else recorded.root.parent
    found = read_meta_properties(directory.parent)
    if found is not None and found.cluster_id:
        return found.cluster_id
    raise UsageError(f"{directory.parent / FILE_NAME} has no cluster id: give --cluster-id")


def _last_leader(recorded: RecordedLog) -> int:
    found: int | None = None
    for _, _, batch in recorded.batches():
        if ControlRecordType.LEADER_CHANGE in batch.control_types:
            value = batch.values[batch.control_types.index(ControlRecordType.LEADER_CHANGE)]
            found = LeaderChangeMessage.decode(value, int.from_bytes(value[:2], "big")).leader_id
    if found is None:
        raise UsageError("the log names no leader: give --node-id")
    return found
