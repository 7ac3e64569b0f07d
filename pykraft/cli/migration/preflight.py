"""`pykraft migration preflight`: checks whether a migration can begin."""

import argparse
import json
from collections import Counter
from collections.abc import Iterable
from pathlib import Path

import msgspec

from pykraft.cli.shared.cluster_common import accept_option, zookeeper, zookeeper_option, zookeeper_security
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, in_trio, json_option, say
from pykraft.common.wording import counted, listed
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.findings import Acceptances, Finding, Severity
from pykraft.toolkit.migration.preflight.properties import check_absent_controller, check_inputs, check_properties
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster, check_zookeeper
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.toolkit.migration.progress.zk_survey import granted_sessions, survey
from pykraft.toolkit.migration.settings.controller_certificates import stored_certificates


def add_preflight(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Check whether a migration can begin. Reads Kafka's znodes and the server.properties of brokers and"
        " controllers, builds the records of the metadata copy, and prints"
        " every unmet requirement with its fix. Changes nothing.\n"
        "A missing input is a blocker too: ZooKeeper, the file of a controller, or that of a registered broker. To"
        " leave one out on purpose, pass its id to --accept."
    )
    parser.epilog = (
        "example: pykraft migration preflight --zookeeper localhost:2181/kafka --properties broker-*.properties"
        " controller.properties\n"
        "Exit code: 0 no blockers (there may be warnings), 1 blockers, 2 error."
    )
    zookeeper_option(parser, required=False)
    parser.add_argument(
        "--properties",
        type=Path,
        nargs="+",
        default=[],
        action="extend",
        metavar="FILE",
        help="server.properties of the brokers and the controllers",
    )
    accept_option(parser)
    json_option(parser)
    parser.set_defaults(func=in_trio(_preflight))


async def _preflight(options: argparse.Namespace) -> int:
    if options.zookeeper is None and not options.properties:
        raise UsageError("nothing to check: give --zookeeper, --properties, or both")
    files = {str(path): Properties.read(path) for path in options.properties}
    findings: list[Finding] = []
    facts = SurveyedCluster()
    if options.zookeeper is not None:
        async with zookeeper(options) as port:
            found = await survey(ReportingPort(port, say), zookeeper_security(options))
            granted_ms = await granted_sessions(port, files.values())
        findings, facts = check_zookeeper(found, _controller(files.values()))
        facts.granted_ms = granted_ms
    facts.certificates = stored_certificates({name: KafkaConfig.of_other_machine(file) for name, file in files.items()})
    accepted = Acceptances(options.accept)
    findings += check_properties(files, facts, options.zookeeper) + check_absent_controller(files, facts)
    findings += check_inputs(files, facts, options.zookeeper)
    findings = accepted.apply(findings) + accepted.unmatched()
    counts = Counter(finding.severity for finding in findings)
    blockers, warnings = counts[Severity.BLOCKER], counts[Severity.WARNING]
    if options.json:
        print(json.dumps({"ready": not blockers, "findings": msgspec.to_builtins(findings)}, indent=1))
    else:
        for finding in findings:
            print(finding)
        checked = filter(None, [options.zookeeper, files and counted(len(files), "properties file")])
        print(f"{counted(blockers, 'blocker')}, {counted(warnings, 'warning')} in {listed(checked)}")
    return CHECK_FAILED if blockers else DONE


def _controller(files: Iterable[Properties]) -> KafkaConfig | None:
    """Return the config from the first controller's properties file, else from the first broker's, else None.

    A broker's file is a valid substitute because the controllers will get the same password.encoder.secret.
    """
    configs = [KafkaConfig.of_other_machine(file) for file in files]
    return max(configs, key=lambda config: "controller" in config.known.get("process.roles", ""), default=None)
