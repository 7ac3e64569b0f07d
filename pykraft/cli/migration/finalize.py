"""`pykraft migration finalize`: finalizes a migration, or checks whether that is possible."""

from __future__ import annotations

import argparse
import json

from pykraft.cli.cluster_common import check_security_files, image_options, image_reader, zookeeper, zookeeper_option
from pykraft.cli.common import CHECK_FAILED, DONE, UsageError, client_security, in_trio, json_option, say
from pykraft.image.model import ZkMigrationState
from pykraft.log_tools.reader import StoredLog
from pykraft.migration_tools.finalize import delete_controller_znode, finalize, image_and_epoch_starts, is_older_than
from pykraft.migration_tools.leaders_log import LeadersLog
from pykraft.migration_tools.status import identifying_offsets
from pykraft.migration_tools.zk_survey import zookeeper_facts
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.znodes import ZnodeError


def add_finalize(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Finalize a migration. This cannot be rolled back, so the command first checks that the metadata copy is"
        " complete, that no broker is registered in ZooKeeper mode and that no partition is being reassigned. With"
        " --zookeeper it also checks that the log is not older than ZooKeeper, which --force does not override. If"
        " ZooKeeper cannot be read, the command says so and goes on.\n"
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
    image, deleted = await image_reader(options)(), None
    can_compare = options.zookeeper is not None and image.zk_migration_state is ZkMigrationState.MIGRATION
    is_older_log = can_compare and await _is_older_log(options)
    result = await finalize(image, options.data, force=options.force, is_older_log=is_older_log)
    is_forced = options.force and not is_older_log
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
                    "forced": bool(result.gates) and is_forced,
                    "controller": deleted,
                },
                indent=1,
            )
        )
    else:
        for gate in result.gates:
            print(f"{'overridden by --force' if is_forced else 'refused'}: {gate}")
        if result.is_finalized:
            print("finalized: start the controllers without zookeeper.metadata.migration.enable and zookeeper.connect")
        elif not result.gates or is_forced:
            print(
                "ready: restart each controller without zookeeper.metadata.migration.enable and zookeeper.connect; the"
                " first of them to become active finalizes the migration"
            )
        if deleted is not None:
            print(deleted)
    return DONE if result.is_allowed else CHECK_FAILED


async def _is_older_log(options: argparse.Namespace) -> bool:
    """Return whether the metadata log is older than ZooKeeper's migration state.

    If ZooKeeper cannot be read, warn and return False: a cluster whose brokers are all in KRaft mode can be finalized
    without it.
    """
    try:
        async with zookeeper(options) as port:
            facts = await zookeeper_facts(port, before_copy=False, ask_timeout_s=0)
    except (ZooKeeperError, ZnodeError) as error:
        say(f"warning: it was not checked whether the metadata log is older than ZooKeeper: {error}")
        return False
    if options.data is not None:
        return is_older_than(facts, *image_and_epoch_starts(StoredLog.at(options.data)))
    log = LeadersLog(options.bootstrap_controller, client_security(options))

    async def is_older() -> bool:
        image = await log.image()
        before_snapshot = await log.before_snapshot(identifying_offsets(facts), image)
        return is_older_than(facts, image, log.epoch_starts, before_snapshot)

    if not await is_older():
        return False
    await log.prove_leader()  # The log of a deposed leader is older too.
    return await is_older()
