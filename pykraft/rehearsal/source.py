"""The real cluster as the source of a rehearsal: its znodes, the files of its nodes, and the findings about both.

The real ZooKeeper is only read. No command of the plan runs, and no node or config provider is contacted.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from pykraft.client import zk_connection
from pykraft.common.path_checks import exists
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.core.controller.secrets import HIDDEN
from pykraft.testing.migration.local_copy import LocalCopy, default_files
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Acceptances, Finding, warning
from pykraft.toolkit.migration.orchestrator.actions.managed_node import ManagedNode
from pykraft.toolkit.migration.orchestrator.cluster import zookeeper_security
from pykraft.toolkit.migration.orchestrator.coordination import znodes
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, NodeProperties, parse
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.toolkit.migration.progress import zk_survey
from pykraft.toolkit.migration.progress.read_progress import ReportingPort
from pykraft.toolkit.migration.settings.controller_certificates import stored_certificates
from pykraft.toolkit.migration.settings.setting_readers import SECRET
from pykraft.zookeeper.dump import TreeDump, dump_tree

ZNODE_ACLS_NOT_CHECKED: Final = (
    "with --dump, the ACLs of the znodes are not checked: `pykraft migration preflight --zookeeper` shows whether they"
    " let the controllers write"
)
_ABOUT_RUNNING_BROKERS: Final = frozenset({Code.NO_BROKERS, Code.NO_CONTROLLER})
"""The findings to ignore, because a rehearsal starts its own brokers and needs none registered in ZooKeeper."""


@dataclass(frozen=True)
class Source:
    """The real cluster to rehearse.

    `findings` come from a dry run, and `copy` adapts its files and znodes for the lab.
    """

    plan: Plan
    tree: TreeDump
    findings: list[Finding]
    copy: LocalCopy

    @property
    def chroot(self) -> str:
        """The chroot in the migration plan's ZooKeeper connect string, such as `/kafka`, or an empty string."""
        return "".join(self.plan.zookeeper.partition("/")[1:]).rstrip("/")


async def read_zookeeper(plan: Plan, directory: Path, report: Callable[[str], None]) -> Survey:
    """Read Kafka's znodes and, if the plan uses migration agents, the znodes in which they report node settings.

    Raises SecurityError, UserFileError, ZooKeeperError.
    """
    security = zookeeper_security(plan, directory)
    async with zk_connection.zookeeper(plan.zookeeper, security) as port:
        survey = await zk_survey.survey(ReportingPort(port, report), security)
        reports = await dump_tree(port, [znodes.REPORTS]) if plan.agents else {}
    return msgspec.structs.replace(survey, tree=survey.tree | reports)


def load_source(plan: Plan, directory: Path, survey: Survey) -> Source:
    """Load the settings of the nodes in a migration plan, and run the dry run's checks on them and on the znodes.

    If any node's settings are missing, uses default settings and checks only the znodes. Raises ConfigError,
    FormatVersionError, PlanError, SettingsError, UserFileError, ZnodeError.
    """
    nodes, missing = _reports(plan, survey.tree) if plan.agents else _files(plan, directory)
    if missing:
        findings, facts = check_zookeeper(survey)
        findings.insert(0, _default_settings(missing, has_agents=plan.agents))
        texts = default_files(plan.brokers.hosts, plan.controllers.hosts, facts)
    else:
        texts = {node_id: node.original() for node_id, node in nodes.items()}
        unchanged = {node_id: NodeProperties(node.kind, texts[node_id]) for node_id, node in nodes.items()}
        findings = _check(ClusterFiles(unchanged, plan, {}), plan, directory, survey)
    findings = [each for each in findings if each.code not in _ABOUT_RUNNING_BROKERS]
    copy = LocalCopy(texts, plan.controllers.hosts, are_real=not missing)
    return Source(plan, survey.tree, Acceptances(plan.accept).apply(findings), copy)


def _check(files: ClusterFiles, plan: Plan, directory: Path, survey: Survey) -> list[Finding]:
    controller = parse(files.text_for(min(plan.controllers.hosts), Mode.MIGRATION))
    findings, facts = check_zookeeper(survey, None if controller.known.get(SECRET) == HIDDEN else controller)
    facts.certificates = stored_certificates(files.in_migration_mode())
    path = plan.command_config
    client = None if path is None else KafkaConfig.of_other_machine(Properties.read(directory / path))
    return findings + files.findings(facts, client)


def _files(plan: Plan, directory: Path) -> tuple[Mapping[int, NodeProperties], list[str]]:
    """Return the nodes' settings from local files, and the paths of missing files. If any is missing, none is read."""
    nodes = [ManagedNode(plan, directory, kind, node_id, None) for kind in Kind for node_id in plan.of(kind).hosts]
    missing = [plan.of(node.kind).path(node.node_id) for node in nodes if not exists(node.file.path)]
    return {} if missing else {node.node_id: node.settings() for node in nodes}, missing


def _reports(plan: Plan, tree: TreeDump) -> tuple[Mapping[int, NodeProperties], list[str]]:
    """Read each node's settings from its agent's znode. Return (settings by node id, paths of missing znodes)."""
    paths = {node_id: znodes.report_path(node_id) for kind in Kind for node_id in plan.of(kind).hosts}
    reported = {
        node_id: znodes.decode(path, tree[path].data, znodes.AgentReport).settings
        for node_id, path in paths.items()
        if path in tree
    }
    return reported, [path for node_id, path in paths.items() if node_id not in reported]


def _default_settings(missing: list[str], *, has_agents: bool) -> Finding:
    remedy = "copy each node's server.properties to its path in the plan; with `fetch`, a dry run does so"
    return warning(
        Code.DEFAULT_SETTINGS,
        missing,
        "is missing: all nodes are rehearsed with Kafka's default settings, so a fault in your files is not found",
        "start `pykraft migration agent` on every node" if has_agents else remedy,
    )
