"""`pykraft zk dump` and `pykraft zk diff`: the contents of ZooKeeper, and how they differ from the metadata log."""

import argparse
import sys
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.cli.shared.argument_types import seconds
from pykraft.cli.shared.cluster_common import (
    check_security_files,
    image_options,
    image_reader,
    zookeeper,
    zookeeper_option,
)
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, add_commands, in_trio, json_option, say
from pykraft.cli.shared.pipes import only_prints
from pykraft.common.terminal import one_line
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.passwords import password_encoder
from pykraft.core.migration.znode_secrets import without_secrets, znode_text
from pykraft.toolkit.migration.comparison.zk_comparison import (
    Compare,
    UnknownSecrets,
    missing_operations,
    overwritten_values,
)
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import FORMAT, dump_tree, tree_to_json, typed_line
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import Op
from pykraft.zookeeper.settings import parse_path

TIMEOUT_S: Final = 5.0
SUBCOMMANDS: Final = {"dump": "print every znode as JSON", "diff": "compare ZooKeeper with the metadata log"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `zk`."""
    parser.description = "Read the ZooKeeper of a Kafka cluster. These commands never write to ZooKeeper."
    parser.epilog = "example: pykraft zk dump --zookeeper localhost:2181 --path /brokers/topics"
    commands = add_commands(parser, SUBCOMMANDS)
    _add_dump(commands["dump"])
    _add_diff(commands["diff"])


def _add_dump(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Print one JSON object per znode: `path`, `version`, `ephemeral`, the `kind` of data under Kafka's name, and"
        " the decoded `value`. A znode that cannot be read or decoded has `error` instead. Secrets are printed as"
        " [hidden]."
    )
    parser.epilog = (
        "example: pykraft zk dump --zookeeper localhost:2181 --path /brokers/topics | jq -c .value\n"
        "Exit code: 0 success, 1 ZooKeeper denied access to some znodes, 2 error, or there is no znode."
    )
    zookeeper_option(parser, required=True)
    parser.add_argument("--path", default="/", metavar="PATH", help="read only this znode and its descendants")
    parser.add_argument(
        "--raw",
        action="store_true",
        help="print one JSON object that maps each path to its data in base64, version and ACL, with all secrets; the"
        " input of `pykraft migration rehearse --dump`",
    )
    json_option(parser, argparse.SUPPRESS)
    parser.set_defaults(func=only_prints(in_trio(run_dump)))


async def run_dump(options: argparse.Namespace) -> int:
    """Print the znodes and return the exit code."""
    denied: dict[str, ZkCode] = {}
    root = parse_path(options.path or "/")
    async with zookeeper(options) as port:
        tree = await dump_tree(ReportingPort(port, say), [root], with_acls=options.raw, refused=denied)
    if not tree and not denied:
        raise UsageError(f"found no znodes at {root}: check --path, and the chroot in --zookeeper")
    if options.raw:
        sys.stdout.buffer.write(tree_to_json(tree) + b"\n")
        for path in sorted(denied):
            say(
                f"the dump lacks {path}: ZooKeeper returned {denied[path].name}; authenticate with --zk-tls-config-file"
            )
        return CHECK_FAILED if denied else DONE
    for path, node in sorted(tree.items()):
        _print_json(typed_line(path, replace(node, data=node.data and without_secrets(path, node.data))))
    for path, code in sorted(denied.items()):
        _print_json({"path": path, "error": f"ZooKeeper returned {code.name}", "format": FORMAT})
    return CHECK_FAILED if denied else DONE


def _add_diff(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Print the writes that would make ZooKeeper match the metadata log. Compares the metadata that a controller"
        " writes in dual-write mode: topics, partitions, configs, quotas, SCRAM credentials, ACLs, delegation tokens"
        " and producer ids. Ignores broker registrations, features, partition epochs and log directories. Secrets are"
        " compared, and printed as [hidden]. Also reports a value that a ZooKeeper-mode broker cannot read, and an ACL"
        " that no znode can hold."
    )
    parser.epilog = (
        "examples:\n"
        "  pykraft zk diff --zookeeper localhost:2181 --bootstrap-controller localhost:9093\n"
        "  pykraft zk diff --zookeeper localhost:2181 --data /var/kafka/metadata\n"
        "Exit code: 0 equal, 1 different, 2 error, or secrets could not be compared."
    )
    zookeeper_option(parser, required=True)
    image_options(parser)
    parser.add_argument(
        "--properties",
        type=Path,
        metavar="FILE",
        help="a controller's server.properties; without its password.encoder.secret, encrypted values are not compared",
    )
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help="read the znodes that differ again for this long, since a write may be in flight (default: %(default)g)",
    )
    json_option(parser, "print one JSON object for each difference")
    parser.set_defaults(func=in_trio(run_diff))


async def run_diff(options: argparse.Namespace) -> int:
    """Print the differences and return the exit code."""
    check_security_files(options)
    properties = KafkaConfig.of({}) if options.properties is None else KafkaConfig.read(options.properties)
    unknown_secrets = UnknownSecrets()
    passwords = password_encoder(properties.get("password.encoder.secret", ""), properties.known) or unknown_secrets

    read_image = image_reader(options)

    async def read(compare: Compare) -> list[ZkOperation]:
        return compare(await read_image())

    async with zookeeper(options) as port:
        operations = await missing_operations(ReportingPort(port, say), read, passwords, options.timeout)
        held = await overwritten_values(port, operations)
        if await get_data(port, paths.REASSIGN_PARTITIONS) is not None:
            say(
                f"{paths.REASSIGN_PARTITIONS} holds a reassignment that no KRaft controller reads, and that begins"
                " after a rollback: to run it now, submit it with kafka-reassign-partitions and delete that znode"
            )
    if unknown_secrets.has_met_one:
        say("Not compared: the values of encrypted configs. Give --properties a file with password.encoder.secret")
    for operation in operations:
        writes = [_write(op, held.get(op.path)) for op in operation.ops]
        if options.json:
            problem = {"problem": operation.problem} if operation.problem else {}
            _print_json({"type": operation.type.value, "subject": operation.subject, "writes": writes, **problem})
            continue
        print(one_line(f"{operation.type.value} {operation.subject}"))
        if operation.problem:
            print(f"    {one_line(operation.problem)}")
        for write in writes:
            print(f"    {write['op']} {write['path']}" + (f"  {write['data']}" if write.get("data") else ""))
            if "current" in write:
                print(f"        ZooKeeper has  {one_line(str(write['current']))}")
    if unknown_secrets.has_met_one and not operations:
        raise UsageError("cannot tell whether the encrypted configs are equal; all else is")
    return CHECK_FAILED if operations else DONE


def _write(op: Op, current: str | None) -> dict[str, object]:
    data = getattr(op, "data", None)
    found: dict[str, object] = {"op": type(op).__name__, "path": op.path}
    if current is not None:
        found["current"] = current
    return found if data is None else found | {"data": znode_text(op.path, data)}


def _print_json(value: object) -> None:
    sys.stdout.buffer.write(msgspec.json.encode(value) + b"\n")
