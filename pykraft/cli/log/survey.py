"""`pykraft log survey`: summarizes a stopped node's disks in a file for `pykraft log recover`."""

import argparse
from pathlib import Path

from pykraft.cli.log.common import print_json
from pykraft.cli.log.node_inputs import with_the_users_paths
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import DONE, json_option, say
from pykraft.common.progress import Bar
from pykraft.common.wording import counted
from pykraft.common.written_files import naming
from pykraft.toolkit.log.recovery.survey_file import write_survey


def add_survey(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log survey`."""
    parser.epilog = (
        "example: pykraft log survey /data/kafka-1 /data/kafka-2 --config server.properties --to node-4.survey\n"
        "Run it on each stopped node, and give the files to `pykraft log recover`. The directories are not changed."
        " The file has the offsets of each replica, and no message. It also has the node's metadata log with its"
        " secrets, so only its owner can read it. A survey is void once its node has run again."
    )
    option = parser.add_argument
    option("directories", type=Path, nargs="+", metavar="DIR", help="all log.dirs and the metadata.log.dir of one node")
    option("--to", type=Path, required=True, metavar="FILE", help="the file to write, which must be new")
    option(
        "--config",
        type=Path,
        metavar="FILE",
        help="the broker's own properties file, whose retention settings tell expired segments from lost ones",
    )
    json_option(parser, 'print {"file", "node_id", "directories", "replicas", "has_metadata_log"}')
    parser.set_defaults(func=run_survey)


def run_survey(options: argparse.Namespace) -> int:
    """Write a file with a node's replica offsets and metadata log, and print a summary of it."""
    with with_the_users_paths(options), Bar("read") as bar, naming(options.to, also_reads=True):
        survey = write_survey(options.directories, options.to, options.config, bar)
    node_id = survey.disks[0].node_id
    directories = [disk.path for disk in survey.disks]
    replicas = sum(len(disk.replicas) for disk in survey.disks)
    if not survey.files:
        say("warning: no directory has a metadata log: if the node has a metadata.log.dir, survey it again with that")
    if options.json:
        fields = {"file": str(options.to), "node_id": node_id, "directories": directories, "replicas": replicas}
        print_json(fields | {"has_metadata_log": bool(survey.files)})
        return DONE
    paint = Painter()
    content = f"node {node_id}, {counted(replicas, 'replica')} in {', '.join(directories)}"
    paint.line((f"Wrote {options.to}: {content}.", "good"))
    paint.line(("Keep the node stopped: the survey is void once it has run again.", ""))
    return DONE
