"""The plan of a migration: a TOML file with the nodes, and the commands that restart, stop and check them."""

import json
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft.common.documents import DocumentError, decode_toml, read_toml
from pykraft.common.formats import check_format_version
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.plans import placeholders
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind

FORMAT_VERSION: Final = 1
"""The newest supported `format` of a plan.

New plans omit the key while this is 1, because a reader that does not know the key rejects it.
"""
SETTLE_S: Final = 10.0
REVERSIBLE_DAYS: Final = 3


class PlanError(PykraftError):
    """A plan that cannot be used; the message says what to change."""


class Nodes(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """All nodes of one kind. `hosts` maps each id to its host.

    `properties` is the path of a node's server.properties on this machine, and `restart` the command that restarts the
    node with that file. `check` succeeds while the node runs. The optional command `fetch` copies the node's current
    file to {properties}, and `log` prints the end of its log. {id}, {host} and {properties} are replaced for each node.
    """

    hosts: dict[int, str]
    properties: str
    restart: str
    check: str
    fetch: str | None = None
    log: str | None = None

    def path(self, node_id: int) -> str:
        """Return the path of a node's server.properties."""
        return placeholders.filled(self.properties, {"id": str(node_id), "host": self.hosts[node_id]})

    def command(self, text: str, node_id: int, suffix: str = "") -> str:
        """Return a command with the node's values in its placeholders. `suffix` is appended to the path of the file.

        Raises PlanError for a value that a shell could read as code or a program as an option.
        """
        host, path = self.hosts[node_id], self.path(node_id)
        used = placeholders.names_in(text)
        rule = f"can have only {placeholders.PLAIN_CHARACTERS}"
        if "host" in used and not placeholders.is_plain(host):
            raise PlanError(
                f"the host {host!r} of node {node_id} goes into a command, so it {rule}: write"
                f' {node_id} = "HOST" with its name, its address or an alias from ~/.ssh/config'
            )
        if not placeholders.is_plain(path) and placeholders.may_run_path(text):
            raise PlanError(
                f"the path {path!r} goes to a second shell, so it {rule}: move the files, with their side files, next"
                ' to the plan, and write properties = "nodes/{id}.properties"'
            )
        path = f"./{path}" if path.startswith("-") else path
        return placeholders.filled_command(text, {"id": str(node_id), "host": host, "properties": path + suffix})


class Controllers(Nodes, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The `[controllers]` section of a migration plan.

    The command `stop` stops a controller. The optional command `format` prepares its empty data directory before its
    first start, and again before its first start after a rollback.
    """

    stop: str
    format: str | None = None


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A migration plan. `settle_s` is how long the cluster must be healthy before the next restart, `reversible_days`
    how long the brokers run in KRaft mode before the migration may be finalized. `notify` is a command that sends a
    {message}. With `agents`, each node's files and commands are on its own machine. `command_config` and
    `zk_tls_config_file` are the files that the flags of the same names take, and `broker_command_config` replaces
    `command_config` for requests to brokers. `accept` has the ids of the blockers, differences
    and partitions that the operator has judged harmless."""

    zookeeper: str
    settle_s: float = SETTLE_S
    reversible_days: float = 0.0
    notify: str | None = None
    agents: bool = False
    command_config: str | None = None
    zk_tls_config_file: str | None = None
    broker_command_config: str | None = None
    accept: tuple[str, ...] = ()
    controllers: Controllers
    brokers: Nodes

    def of(self, kind: Kind) -> Nodes:
        """Return the plan's section for brokers or for controllers."""
        return self.brokers if kind is Kind.BROKER else self.controllers


def read_plan(path: Path) -> Plan:
    """Read a plan file. Raises FormatVersionError, PlanError, UserFileError."""
    return _checked(read_toml(path, "a migration plan"), f"{path}: the plan")


def parse_plan(text: str) -> Plan:
    """Parse the TOML text of a plan. Raises FormatVersionError, PlanError."""
    try:
        return _checked(decode_toml(text), "the plan")
    except DocumentError as error:
        raise PlanError(f"the plan cannot be read: {error}") from error


def _checked(fields: dict[str, Any], source: str) -> Plan:
    check_format_version(fields.pop("format", None), FORMAT_VERSION, source)
    try:
        plan = msgspec.convert(fields, Plan, str_keys=True)
    except msgspec.ValidationError as error:
        raise PlanError(f"{source} cannot be read: {error}") from error
    for kind in Kind:
        nodes = plan.of(kind)
        if not nodes.hosts:
            raise PlanError(f'the plan has no {kind}: list them in [{kind}s.hosts], such as 1 = "host"')
        if len({nodes.path(node_id) for node_id in nodes.hosts}) < len(nodes.hosts):
            raise PlanError(f"{kind}s share the file {nodes.properties}: put {{id}} or {{host}} in the path")
        _check_commands(plan, nodes)
    if plan.notify is not None and placeholders.may_run_message(plan.notify):
        line = json.dumps(placeholders.reading_message(plan.notify), ensure_ascii=False)
        raise PlanError(
            "`notify` might pass {message} to a shell, which would run the names in it. The message is also on the"
            f" command's standard input: write notify = {line}"
        )
    if both := sorted(plan.controllers.hosts.keys() & plan.brokers.hosts.keys()):
        raise PlanError(f"{both[0]} is the id of a controller and of a broker: give the controller another id")
    return plan


def _check_commands(plan: Plan, nodes: Nodes) -> None:
    commands = [nodes.restart, nodes.check, nodes.fetch, nodes.log]
    if isinstance(nodes, Controllers):
        commands += [nodes.stop, nodes.format]
    for node_id in nodes.hosts:
        for command in filter(None, commands):
            nodes.command(command, node_id)
    if nodes.log is not None and plan.agents:
        raise PlanError("agents do not publish their nodes' logs, which may hold secrets: remove `log`")
    if nodes.fetch is not None and plan.agents:
        raise PlanError("an agent reads its node's own file: remove `fetch`, and set `properties` to that file")
    if nodes.fetch is not None and "properties" not in placeholders.names_in(nodes.fetch):
        raise PlanError(
            '`fetch` must write to {properties}, as in fetch = "scp {host}:/etc/kafka/server.properties {properties}"'
        )
