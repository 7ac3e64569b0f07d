"""`pykraft log recover`: rebuilds a controller's data directory after a quorum has lost its majority."""

import argparse
from functools import partial
from pathlib import Path

import msgspec

from pykraft.cli.log.common import log_path, opened, print_json, skip_unknown_option
from pykraft.cli.log.compare import print_copies
from pykraft.cli.log.node_inputs import with_the_users_paths
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import DONE, UsageError, host_port, json_option
from pykraft.common.progress import Bar
from pykraft.common.written_files import naming
from pykraft.protocol.uuids import uuid_from_text
from pykraft.toolkit.log.recovery import instructions
from pykraft.toolkit.log.recovery.decision import ConflictError, Identity
from pykraft.toolkit.log.recovery.inputs import Inputs
from pykraft.toolkit.log.recovery.new_log import Recovery, recover
from pykraft.transport import NODE_ID_MAX


def add_recover(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log recover`."""
    parser.epilog = (
        "example: pykraft log recover node-1.survey node-4.survey node-5.survey --to /var/kafka/recovered\n"
        "Use it only if a majority of the controllers has lost its disks for good. Stop all controllers and brokers"
        " first, and run `pykraft log survey` on every node that has data left. The inputs are not changed. The output"
        " says what may be lost, and has the commands for each host. These save the messages that a new leader lacks."
    )
    option = parser.add_argument
    option("logs", type=log_path, nargs="+", metavar="LOG", help="a node's survey, data directory, log or archive")
    option("--to", type=Path, required=True, metavar="DIR", help="the data directory to write: new, or empty")
    option(
        "--lost-broker",
        type=int,
        action="append",
        default=[],
        metavar="ID",
        help="a broker whose data is gone for good, except what LOG names; can be repeated",
    )
    option(
        "--unchecked-broker",
        type=int,
        action="append",
        default=[],
        metavar="ID",
        help="a broker that has its data but cannot be surveyed; its partitions can then lose acknowledged messages."
        " Can be repeated",
    )
    option(
        "--node-id",
        type=int,
        metavar="ID",
        help="id of the new controller (default: that of the most advanced controller among LOG)",
    )
    option(
        "--endpoint",
        type=host_port,
        metavar="HOST:PORT",
        help="its address, for a dynamic quorum (default: the address that this id had)",
    )
    option("--cluster-id", metavar="ID", help="cluster id (default: from meta.properties)")
    skip_unknown_option(parser)
    json_option(parser, 'print {"directory", "source", "node_id", "epoch", "copies", "losses", "steps", …}')
    parser.set_defaults(func=run_recover)


def run_recover(options: argparse.Namespace) -> int:
    """Write the recovered data directory, and print what may be lost and what to do next."""
    if options.node_id is not None and not 0 <= options.node_id <= NODE_ID_MAX:
        raise UsageError(f"--node-id {options.node_id} is not a node id")
    if options.endpoint is not None and (options.endpoint.host in ("", "0.0.0.0", "::") or not options.endpoint.port):
        raise UsageError(f"--endpoint {options.endpoint}: give the host and port at which other nodes reach it")
    if options.cluster_id is not None:
        try:
            uuid_from_text(options.cluster_id)
        except ValueError as error:
            raise UsageError(f"--cluster-id: {error}; copy it from a broker's meta.properties") from None
    with with_the_users_paths(options):
        recovery = _recovered(options)
    losses, steps = [*instructions.losses(recovery)], [*instructions.steps(recovery)]
    if options.json:
        fields = msgspec.to_builtins(recovery)
        disks = fields.pop("disks")
        del fields["cautions"]  # They are in the losses and the steps.
        texts = ["\n".join([step.text, *step.commands]) for step in steps]
        print_json(fields | disks | {"losses": losses, "steps": texts})
        return DONE
    paint = Painter()
    paint.line((instructions.outcome(recovery), "good"))
    paint.line(('Your nodes are unchanged. Next: read "What may be lost", and then follow "What to do".', ""))
    paint.line()
    paint.line(("The copies of the metadata log:", "title"))
    print_copies(recovery.copies)
    paint.line()
    for line in instructions.repaired(recovery.disks):
        paint.line((line, ""))
    saved_title = (
        f"What the steps save, as files named *{recovery.saved_mark}* at the top of each log directory"
        " (kafka-dump-log.sh reads the segments)"
    )
    for title, lines in (("What may be lost", losses), (saved_title, [*instructions.saved(recovery.disks)])):
        if lines:
            paint.line()
            paint.line((f"{title}:", "title"))
        for line in lines:
            paint.line((f"  - {line}", "warn"))
    paint.line()
    paint.line(("What to do:", "title"))
    for number, step in enumerate(steps, 1):
        paint.line((f"  {number}. {step.text}", ""))
        if step.commands:  # They are not indented, because a here-document ends only at the start of a line.
            for line in ("", *step.commands, ""):
                paint.line((line, ""))
    return DONE


def _recovered(options: argparse.Namespace) -> Recovery:
    try:
        inputs = Inputs.at(options.logs, partial(opened, options), options.lost_broker, options.unchecked_broker)
        with Bar("read") as bar, naming(options.to, also_reads=True):
            return recover(inputs, options.to, Identity(options.node_id, options.cluster_id, options.endpoint), bar)
    except ConflictError as conflict:
        if not options.json:
            print_copies(conflict.copies)
        raise
