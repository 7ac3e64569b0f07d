"""`pykraft zk dump` and `pykraft zk diff`: the contents of ZooKeeper, and how they differ from the metadata log."""

from __future__ import annotations

import argparse
import sys
from pathlib import Path
from typing import Any, Final

from pykraft.cli.cluster_common import image_options, read_image, zookeeper, zookeeper_option
from pykraft.cli.common import CHECK_SAYS_NO, DONE, in_trio, json_option, load_properties

SETTLE_S: Final = 5.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `zk`."""
    parser.description = "Read the ZooKeeper of a Kafka cluster. Never changes it."
    parser.epilog = "example: pykraft zk dump --zookeeper localhost:2181 --path /brokers/topics"
    actions = parser.add_subparsers(dest="action", required=True, metavar="dump|diff")
    _add_dump(actions)
    _add_diff(actions)


def _add_dump(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "dump", help="print every znode as JSON",
        description="Print every znode as one JSON object per line: path, version, whether it is ephemeral, the kind"
        " of its content under Kafka's name, and the content. `error` gives the reason where the content cannot be"
        " read. Secrets are printed as ZooKeeper holds them.",
        epilog="example: pykraft zk dump --zookeeper localhost:2181 --path /brokers/topics | jq -c .value",
    )  # fmt: skip
    zookeeper_option(parser, required=True)
    parser.add_argument("--path", default="/", metavar="PATH", help="print only this znode and those below it")
    parser.add_argument(
        "--raw", action="store_true",
        help="print one object from paths to data in base64, version and access list, which can be loaded again",
    )  # fmt: skip
    json_option(parser, argparse.SUPPRESS)
    parser.set_defaults(func=in_trio(run_dump))


async def run_dump(options: argparse.Namespace) -> int:
    """0, the znodes on stdout."""
    import msgspec

    from pykraft.zookeeper.dump import dump_tree, tree_to_json

    async with zookeeper(options) as port:
        refused: dict[str, Any] = {}
        tree = await dump_tree(port, with_acls=options.raw, refused=refused)
    root = options.path.rstrip("/")
    tree = {path: node for path, node in tree.items() if path == root or path.startswith(f"{root}/")}
    if options.raw:
        sys.stdout.buffer.write(tree_to_json(tree) + b"\n")
        return DONE
    for path, node in sorted(tree.items()):
        sys.stdout.buffer.write(msgspec.json.encode(_line(path, node)) + b"\n")
    for path, code in sorted(refused.items()):
        sys.stdout.buffer.write(msgspec.json.encode({"path": path, "error": f"ZooKeeper answers {code.name}"}) + b"\n")
    return DONE


def _line(path: str, node: Any) -> dict[str, object]:
    from pykraft.zookeeper.typed import typed
    from pykraft.zookeeper.znodes import ZnodeError

    line: dict[str, object] = {"path": path, "version": node.version, "ephemeral": node.ephemeral}
    try:
        kind, value = typed(path, node.data)
    except ZnodeError as error:
        text = None if node.data is None else node.data.decode(errors="backslashreplace")
        return line | {"error": error.reason, "text": text}
    return line | {"kind": kind, "value": value}


def _add_diff(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "diff", help="print how ZooKeeper differs from the metadata log",
        description="Print what must be written to ZooKeeper to make it match the metadata log: topics, partitions,"
        " configs, quotas, credentials, ACLs, delegation tokens, producer ids. A migration does not write the rest, so"
        " that is not compared: registrations, features, partition epochs, log directories.",
        epilog="examples:\n"
        "  pykraft zk diff --zookeeper localhost:2181 --bootstrap-controller localhost:9093\n"
        "  pykraft zk diff --zookeeper localhost:2181 --data /var/kafka/metadata\n"
        "Exit code: 0 equal, 1 different, 2 error.",
    )  # fmt: skip
    zookeeper_option(parser, required=True)
    image_options(parser)
    parser.add_argument(
        "--properties", type=Path, metavar="FILE",
        help="a controller's server.properties, needed if it has a password.encoder.secret",
    )  # fmt: skip
    parser.add_argument(
        "--settle", type=float, default=SETTLE_S, metavar="SECONDS",
        help="compare again for this long while they differ, as the controller may be writing (default: %(default)s)",
    )  # fmt: skip
    json_option(parser, "print one JSON object for each difference")
    parser.set_defaults(func=in_trio(run_diff))


async def run_diff(options: argparse.Namespace) -> int:
    """0 same, 1 different."""
    from pykraft.migration.passwords import password_encoder
    from pykraft.migration.zk_contents import PlainPasswords
    from pykraft.ops import zk_survey as survey

    properties = {} if options.properties is None else load_properties(options.properties)
    passwords = password_encoder(properties.get("password.encoder.secret", "")) or PlainPasswords()

    async def read(compare: survey.Compare) -> list[Any]:
        return compare(await read_image(options))

    async with zookeeper(options) as port:
        operations = await survey.missing_operations(port, read, passwords, options.settle)
    for operation in operations:
        _print_operation(operation, as_json=options.json)
    return CHECK_SAYS_NO if operations else DONE


def _print_operation(operation: Any, *, as_json: bool) -> None:
    import msgspec

    writes = [_write(op) for op in operation.ops]
    if as_json:
        line = {"type": operation.type.value, "subject": operation.subject, "writes": writes}
        sys.stdout.buffer.write(msgspec.json.encode(line) + b"\n")
        sys.stdout.buffer.flush()
        return
    print(f"{operation.type.value} {operation.subject}")
    for write in writes:
        print(f"    {write['op']} {write['path']}" + (f"  {write['data']}" if write.get("data") else ""))


def _write(op: Any) -> dict[str, object]:
    data = getattr(op, "data", None)
    found: dict[str, object] = {"op": type(op).__name__, "path": op.path}
    return found if data is None else found | {"data": data.decode(errors="backslashreplace")}
