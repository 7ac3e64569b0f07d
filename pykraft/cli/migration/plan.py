"""`pykraft migration plan`: writes a migration plan for a cluster."""

from __future__ import annotations

import argparse
import json
from pathlib import Path

from pykraft.cli.cluster_common import zookeeper, zookeeper_option
from pykraft.cli.common import DONE, alias, in_trio, json_option
from pykraft.ops.orchestrator.plan import first_plan, parse_plan
from pykraft.ops.zk_survey import broker_hosts, read_cluster_id


def add_plan(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Write a plan for `pykraft migration run`, with the brokers that are registered in ZooKeeper. The plan's"
        " commands assume ssh and systemd: edit them for your hosts."
    )
    parser.epilog = (
        "example: pykraft migration plan PLAN.toml --zookeeper zk:2181 --voters 3000@c1,3001@c2,3002@c3\n"
        "Exit code: 0 written, 2 error."
    )
    parser.add_argument("plan", type=Path, metavar="PLAN.toml", help="the file to create")
    zookeeper_option(parser, required=True)
    parser.add_argument("--voters", type=_hosts, required=True, metavar="ID@HOST,…", help="the new KRaft controllers")
    alias(parser, "--voters", "--controllers")
    json_option(parser)
    parser.set_defaults(func=in_trio(_plan))


def _hosts(text: str) -> dict[int, str]:
    hosts = {}
    for entry in text.split(","):
        node_id, _, host = entry.strip().partition("@")
        if not node_id.isdecimal() or not host:
            raise argparse.ArgumentTypeError(f"{text!r} is not ID@HOST,…, such as 3000@c1,3001@c2,3002@c3")
        if int(node_id) in hosts:
            raise argparse.ArgumentTypeError(f"{text!r} has {node_id} twice: each controller needs its own id")
        hosts[int(node_id)] = host
    return hosts


async def _plan(options: argparse.Namespace) -> int:
    async with zookeeper(options) as port:
        brokers, cluster_id = await broker_hosts(port), await read_cluster_id(port)
    tls_file = None if options.zk_tls_config_file is None else str(options.zk_tls_config_file.absolute())
    text = first_plan(options.zookeeper, cluster_id, options.voters, brokers, zk_tls_config_file=tls_file)
    plan = parse_plan(text)
    with options.plan.open("x", encoding="utf-8") as target:
        target.write(text)
    if options.json:
        print(
            json.dumps({"plan": str(options.plan), "brokers": sorted(brokers), "controllers": sorted(options.voters)})
        )
    else:
        print(f"{options.plan} has {len(brokers)} brokers and {len(options.voters)} controllers.")
        print(f"Copy each node's server.properties to {plan.brokers.properties} or {plan.controllers.properties}.")
    return DONE
