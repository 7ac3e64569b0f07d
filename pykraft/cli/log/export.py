"""`pykraft log export`: writes a Parquet table for each type of metadata record."""

import argparse
import json
from pathlib import Path

from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.shared.common import DONE, json_option, table
from pykraft.common.progress import Bar
from pykraft.toolkit.log.dumps.export import export_parquet


def add_export(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log export`."""
    parser.epilog = (
        "example: pykraft log export --parquet tables /var/kafka/metadata\n"
        "Query the tables, for example with\n"
        "  duckdb -c \"select leader, count(*) from 'tables/partition_record.parquet' group by all\"\n"
        "The tables include secrets, so only their owner may read them.\n"
        "Requires pyarrow, which comes with pykraft's extra [parquet]."
    )
    log_argument(parser, live=True)
    parser.add_argument("--parquet", type=Path, required=True, metavar="DIR", help="write DIR/RECORD_TYPE.parquet")
    skip_unknown_option(parser)
    json_option(parser, "print the row count of each table as one JSON object")
    parser.set_defaults(func=run_export)


def run_export(options: argparse.Namespace) -> int:
    """Write the tables and print their row counts."""
    with Bar("export") as bar:
        rows = export_parquet(opened(options), options.parquet, bar)
    if options.json:
        print(json.dumps(rows))
    else:
        print(table([(count, f"{options.parquet / name}.parquet") for name, count in rows.items()], right={0}))
    return DONE
