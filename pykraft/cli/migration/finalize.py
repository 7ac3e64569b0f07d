"""`pykraft migration finalize`: finalizes a migration, or checks whether that is possible."""

from __future__ import annotations

import argparse
import json

from pykraft.cli.cluster_common import check_security_files, image_options, read_image, zookeeper, zookeeper_option
from pykraft.cli.common import CHECK_FAILED, DONE, UsageError, in_trio, json_option
from pykraft.migration_tools.finalize import delete_controller_znode, finalize
from pykraft.migration_tools.zk_survey import zookeeper_facts


def add_finalize(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Finalize a migration. This cannot be rolled back, so the command first checks that the metadata copy is"
        " complete, that no broker is registered in ZooKeeper mode and that no partition is being reassigned. With"
        " --zookeeper it also checks that the log is not older than ZooKeeper.\n"
        "With --data, the data directory of a stopped pykraft controller, the command then finalizes: it runs the"
        " controller on a private port, without zookeeper.metadata.migration.enable, until POST_MIGRATION is in the"
        " log.\n"
        "With --bootstrap-controller it only checks. To finalize, restart the controllers without that setting.\n"
        "The znode /controller stays in ZooKeeper, as with Apache Kafka. It keeps a broker that is accidentally started"
        " in ZooKeeper mode from becoming the controller."
    )
    parser.epilog = (
        "example: pykraft migration finalize --data ./pykraft-data\n"
        "Exit code: 0 finalized or ready to finalize, 1 not ready, 2 error."
    )
    image_options(parser)
    parser.add_argument("--force", action="store_true", help="finalize even if brokers are in ZooKeeper mode")
    parser.add_argument("--delete-controller", action="store_true", help="then delete /controller from --zookeeper")
    zookeeper_option(parser, required=False)
    json_option(parser)
    parser.set_defaults(func=in_trio(_finalize))


async def _finalize(options: argparse.Namespace) -> int:
    if options.delete_controller and options.zookeeper is None:
        raise UsageError("--delete-controller needs --zookeeper")
    check_security_files(options)
    facts, deleted = None, None
    if options.zookeeper is not None:
        async with zookeeper(options) as port:
            facts = await zookeeper_facts(port, before_copy=False, ask_timeout_s=0)
    result = await finalize(await read_image(options), options.data, force=options.force, zookeeper=facts)
    if result.is_finalized and options.delete_controller:
        async with zookeeper(options) as port:
            deleted = await delete_controller_znode(port)
    if options.json:
        print(
            json.dumps(
                {
                    "finalized": result.is_finalized,
                    "zk_migration_state": result.state.name,
                    "gates": result.gates,
                    "forced": bool(result.gates) and options.force,
                    "controller": deleted,
                },
                indent=1,
            )
        )
    else:
        for gate in result.gates:
            print(f"{'overridden by --force' if options.force else 'refused'}: {gate}")
        if result.is_finalized:
            print("finalized: start the controllers without zookeeper.metadata.migration.enable and zookeeper.connect")
        elif not result.gates or options.force:
            print(
                "ready: restart each controller without zookeeper.metadata.migration.enable and zookeeper.connect; the"
                " first of them to become active finalizes the migration"
            )
        if deleted is not None:
            print(deleted)
    return DONE if result.is_allowed else CHECK_FAILED
