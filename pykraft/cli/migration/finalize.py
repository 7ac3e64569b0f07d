"""`pykraft migration finalize`: finalizes a migration, or checks whether that is possible."""

import argparse
import json
from functools import partial

from pykraft.cli.shared.cluster_common import (
    accept_option,
    check_security_files,
    image_options,
    image_reader,
    zookeeper,
    zookeeper_option,
)
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, client_security, in_trio, json_option
from pykraft.common.imports import import_ahead
from pykraft.core.image.model import ZkMigrationState
from pykraft.toolkit.migration.finalize import (
    NOT_COMPARED_ID,
    Comparison,
    compare_directory,
    compare_quorum,
    delete_controller_znode,
    differences_of_directory,
    differences_of_quorum,
    finalize,
)
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress.zk_survey import zookeeper_facts
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.znodes import ZnodeError


def add_finalize(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Finalize a migration. This cannot be rolled back, so the command first checks that the metadata copy is"
        " complete, that no broker is registered in ZooKeeper mode, that no partition is being reassigned, and that"
        " ZooKeeper has nothing that the log lacks. The last check needs --zookeeper. If ZooKeeper is gone for good,"
        f" `--accept {NOT_COMPARED_ID}` finalizes without it.\n"
        "With --data, the data directory of a stopped pykraft controller, the command then finalizes: it runs the"
        " controller on a private port, without zookeeper.metadata.migration.enable, until POST_MIGRATION is in the"
        " log.\n"
        "With --bootstrap-controller it only checks. To finalize, restart the controllers without that setting.\n"
        "The znode /controller stays in ZooKeeper, as with Apache Kafka. It keeps a broker that is accidentally started"
        " in ZooKeeper mode from becoming the controller."
    )
    parser.epilog = (
        "example: pykraft migration finalize --data ./pykraft-data --zookeeper zk:2181\n"
        "Exit code: 0 finalized or ready to finalize, 1 not ready, 2 error."
    )
    image_options(parser)
    parser.add_argument("--force", action="store_true", help="finalize even if brokers are in ZooKeeper mode")
    accept_option(parser)
    parser.add_argument("--delete-controller", action="store_true", help="then delete /controller from --zookeeper")
    zookeeper_option(parser, required=False)
    json_option(parser)
    parser.set_defaults(func=in_trio(_finalize))


async def _finalize(options: argparse.Namespace) -> int:
    if options.delete_controller and options.zookeeper is None:
        raise UsageError("--delete-controller needs --zookeeper")
    check_security_files(options)
    import_ahead()
    image, deleted = await image_reader(options)(), None
    comparison = await _compare(options) if image.zk_migration_state is ZkMigrationState.MIGRATION else Comparison()
    result = await finalize(image, options.data, comparison, Acceptances(options.accept), force=options.force)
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
                    "forced": bool(result.gates) and result.is_allowed,
                    "controller": deleted,
                },
                indent=1,
            )
        )
    else:
        for gate in result.gates:
            print(f"{'overridden' if gate in result.waived else 'refused'}: {gate}")
        if result.is_finalized:
            print("finalized: start the controllers without zookeeper.metadata.migration.enable and zookeeper.connect")
        elif result.is_allowed:
            print(
                "ready: restart each controller without zookeeper.metadata.migration.enable and zookeeper.connect; the"
                " first of them to become active finalizes the migration"
            )
        if deleted is not None:
            print(deleted)
    return DONE if result.is_allowed else CHECK_FAILED


async def _compare(options: argparse.Namespace) -> Comparison:
    if options.zookeeper is None:
        return Comparison(obstacle="--zookeeper is missing")
    try:
        async with zookeeper(options) as port:
            facts = await zookeeper_facts(port, before_copy=False, ask_timeout_s=0)
            if options.data is not None:
                found, differences = (
                    compare_directory(facts, options.data),
                    partial(differences_of_directory, port, facts, options.data),
                )
            else:
                log = LeadersLog(options.bootstrap_controller, client_security(options))
                found, differences = await compare_quorum(facts, log), partial(differences_of_quorum, port, log)
            return found if found.is_older or found.obstacle else Comparison(differences=await differences())
    except (ZooKeeperError, ZnodeError) as error:
        return Comparison(obstacle=f"ZooKeeper cannot be read ({error})")
