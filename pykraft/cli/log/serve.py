"""`pykraft log serve`."""

from __future__ import annotations

import argparse
import sys
import tempfile
from contextlib import closing
from pathlib import Path

from pykraft.cli.common import DONE, UsageError, in_trio, set_up_logging
from pykraft.cli.log.common import log_argument, until_option
from pykraft.cli.log.edit import mapping_options, mappings
from pykraft.cli.signals import until_signal
from pykraft.common.address import HostPort
from pykraft.log_tools import lookup
from pykraft.log_tools.edit import Edits, edit
from pykraft.log_tools.recorded import RecordedLog
from pykraft.server.events import EventWriter
from pykraft.server.recorded_log import ReplayServer, ReplaySettings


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
    option = parser.add_argument
    option("--listen", default="127.0.0.1:0", metavar="HOST:PORT",
           help="address to listen on; port 0 picks a free port (default: %(default)s)")  # fmt: skip
    until_option(parser)
    option("--pace", type=float, metavar="N",
           help="release the records at N times their recorded speed (default: all at once)")  # fmt: skip
    option("--cluster-id", metavar="ID", help="cluster id (default: from meta.properties)")
    option("--node-id", type=int, metavar="ID", help="node id of the controller (default: the last leader in the log)")
    mapping_options(parser)
    parser.set_defaults(func=in_trio(run_serve))


async def run_serve(options: argparse.Namespace) -> int:
    """Serve the log until SIGTERM or SIGINT."""
    set_up_logging()
    host, port = HostPort.parse(options.listen)
    if options.pace is not None and not options.pace > 0:
        raise UsageError(f"--pace {options.pace}: must be above 0")
    log = RecordedLog.at(options.log)
    cluster_id = options.cluster_id or lookup.cluster_id(log)
    if not cluster_id:
        raise UsageError(f"found no meta.properties with a cluster id for {log.root}: give --cluster-id")
    with tempfile.TemporaryDirectory(prefix="pykraft-serve-") as directory:
        ids, hosts = mappings(options)
        if ids or hosts:
            target = Path(directory) / log.root.name
            edit(log, target, Edits(node_ids=ids, hosts=hosts))
            log = RecordedLog.at(target)
        leader_id = options.node_id if options.node_id is not None else lookup.last_leader(log)
        if leader_id is None:
            raise UsageError("the log names no leader: give --node-id")
        until = lookup.offset_at(log, options.until)
        settings = ReplaySettings(cluster_id, leader_id, host, port, until=until, pace=options.pace)
        with closing(EventWriter(sys.stdout.buffer)) as emit:
            server = ReplayServer(log, settings, emit)
            async with until_signal() as nursery:
                nursery.start_soon(server.run)
    return DONE
