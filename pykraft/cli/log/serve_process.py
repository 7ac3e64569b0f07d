"""Runs the replay of `pykraft log serve`, with its request journal, HTTP control interface and web UI."""

import argparse
import logging
import math
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from pykraft.cli.controller import read_token
from pykraft.cli.log.common import opened
from pykraft.cli.log.edit import mappings
from pykraft.cli.shared.signals import until_signal
from pykraft.common.address import HostPort
from pykraft.faults.plan import check_plan
from pykraft.journal.file import JournalFile
from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal
from pykraft.server.events import Emit, EventWriter
from pykraft.server.node import Node
from pykraft.testing.http.replay import REPLAY
from pykraft.testing.http.serve import ControlSettings, serve_handle
from pykraft.testing.replays.replay_handle import Replay, excluded_broker
from pykraft.toolkit.log.editing.edit import Edits, edit
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.timeline import lookup
from pykraft.toolkit.log.timeline.points import end_of
from pykraft.toolkit.replay.server import ReplaySettings
lazy from pykraft.toolkit.ui.page_process import run_with_pages

NO_CLUSTER_ID: Final = (
    "Found no meta.properties with a cluster id for %s, so the replay has a new id, which its first event gives. For"
    " brokers that are formatted with the recorded id, give that id with --cluster-id."
)

log = logging.getLogger(__name__)


async def serve(options: argparse.Namespace) -> None:
    """Run the replay until SIGTERM or SIGINT. Raises PykraftError, OSError."""
    address, token = HostPort.parse(options.listen), read_token(options.control_token)
    check_plan(options.faults)
    recorded, (ids, hosts) = opened(options), mappings(options)
    cluster_id = options.cluster_id or lookup.cluster_id(recorded)
    if not cluster_id:
        log.warning(NO_CLUSTER_ID, recorded.root)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pykraft-serve-")))
        if ids:
            (directory / "edited").mkdir()
            edit(recorded, directory / "edited" / recorded.root.name, Edits(node_ids=ids))
            recorded = StoredLog.at(directory / "edited" / recorded.root.name)
        settings = _settings(options, recorded, hosts)
        sink = options.journal and stack.enter_context(closing(JournalFile(options.journal, "controller")))
        journal = Journal(sink=sink, requests_kept_max=REQUESTS_KEPT_MAX if options.control or options.ui else 0)
        control = options.control and ControlSettings(options.control.host, options.control.port, token)

        async def run(emit: Emit, on_start: Callable[[Node], None] | None = None) -> None:
            def make(emit: Emit) -> Replay:
                replay = Replay(
                    recorded,
                    directory / "served",
                    settings,
                    node_id=options.node_id,
                    cluster_id=cluster_id,
                    address=address,
                    journal=journal,
                    emit=emit,
                    on_start=on_start,
                )
                if (conflict := excluded_broker(replay, "--node-id ")) is not None:
                    log.warning("%s", conflict)
                return replay

            await serve_handle(make, control, emit, fault_plan=options.faults, tables=[REPLAY])

        emit = stack.enter_context(closing(EventWriter(sys.stdout.buffer)))
        async with until_signal() as nursery:
            if options.ui is None:
                nursery.start_soon(run, emit)
            else:
                nursery.start_soon(run_with_pages, "replay", options.ui, journal, run, emit)


def _settings(options: argparse.Namespace, recorded: StoredLog, hosts: dict[str, str]) -> ReplaySettings:
    start, until, pace = (
        lookup.offset_at(recorded, options.start),
        lookup.offset_at(recorded, options.until),
        options.pace,
    )
    if pace is None and not options.paused:
        if start is None:
            start = end_of(recorded).offset if until is None else until
        else:
            pace = math.inf
    return ReplaySettings(start, until, pace, hosts, options.isolate, options.serve_secrets)
