"""`pykraft migration preflight`: checks whether a migration can begin."""

from __future__ import annotations

import argparse
import json
from pathlib import Path

import msgspec

from pykraft.cli.cluster_common import zookeeper, zookeeper_option, zookeeper_security
from pykraft.cli.common import CHECK_FAILED, DONE, UsageError, in_trio, json_option
from pykraft.config.properties import Properties
from pykraft.ops.preflight import Finding, Severity, check_zookeeper
from pykraft.ops.preflight_properties import check_properties
from pykraft.ops.zk_survey import survey


def add_preflight(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check whether a migration can begin. Reads ZooKeeper and the server.properties of brokers and controllers, and"
        " prints every unmet requirement with its fix. Changes nothing."
    )
    parser.epilog = (
        "example: pykraft migration preflight --zookeeper localhost:2181/kafka --properties broker-*.properties"
        " controller.properties\n"
        "Exit code: 0 no blockers (there may be warnings), 1 blockers, 2 error."
    )
    zookeeper_option(parser, required=False)
    parser.add_argument(
        "--properties", type=Path, nargs="+", default=[], action="extend", metavar="FILE",
        help="server.properties of the brokers and the controllers",
    )  # fmt: skip
    json_option(parser)
    parser.set_defaults(func=in_trio(_preflight))


async def _preflight(options: argparse.Namespace) -> int:
    if options.zookeeper is None and not options.properties:
        raise UsageError("nothing to check: give --zookeeper, --properties, or both")
    files = {str(path): Properties.read(path) for path in options.properties}
    findings: list[Finding] = []
    facts = None
    if options.zookeeper is not None:
        async with zookeeper(options) as port:
            findings, facts = check_zookeeper(await survey(port, zookeeper_security(options)))
    findings += check_properties(files, facts, options.zookeeper)
    blockers = sum(finding.severity is Severity.BLOCKER for finding in findings)
    if options.json:
        print(json.dumps({"ready": not blockers, "findings": msgspec.to_builtins(findings)}, indent=1))
    else:
        for finding in findings:
            print(f"{finding.severity.upper()} {finding.code}: {finding.subject} {finding.problem}")
            print(f"    {finding.remedy}")
        checked = f"{options.zookeeper or 'no ZooKeeper'} and {len(files)} properties files"
        print(f"{blockers} blockers, {len(findings) - blockers} warnings in {checked}")
    return CHECK_FAILED if blockers else DONE
