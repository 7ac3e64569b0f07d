"""The plan of a migration: a TOML file with the nodes, and the commands that restart, stop and check one. Pure."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from typing import Final

import msgspec

from pykraft.errors import PykraftError
from pykraft.ops.orchestrator.node_properties import Kind

SETTLE_S: Final = 10.0
REVERSIBLE_DAYS: Final = 3
FIELDS: Final = ("id", "host", "properties")


class PlanError(PykraftError):
    """A plan that cannot be used; the message says what to change."""


class Nodes(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """All nodes of one kind. `hosts` maps each id to its host.

    `properties` is the path of a node's server.properties on this machine, and `restart` the command that has the node
    start with it; `check` succeeds while the node runs. {id}, {host} and {properties} stand for those of the node.
    """

    hosts: dict[int, str]
    properties: str
    restart: str
    check: str

    def path(self, node_id: int) -> str:
        """Where the server.properties of a node is."""
        return self._filled(self.properties, {"id": str(node_id), "host": self.hosts[node_id]})

    def command(self, text: str, node_id: int) -> str:
        """One of the commands, for a shell."""
        values = {"id": str(node_id), "host": self.hosts[node_id], "properties": self.path(node_id)}
        return self._filled(text, {name: shlex.quote(value) for name, value in values.items()})

    @staticmethod
    def _filled(text: str, values: Mapping[str, str]) -> str:
        # Not str.format: the braces of a shell or of a Go template stay.
        for name, value in values.items():
            text = text.replace(f"{{{name}}}", value)
        return text


class Controllers(Nodes, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The controllers; `stop` ends one until it is restarted. `format`, if there is one, gives it an empty data
    directory before its first start, and before the first one after a roll-back."""

    stop: str
    format: str | None = None


class Plan(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """`settle_s` is how long the cluster must have been healthy before the next node is restarted, `reversible_days`
    how long its brokers are in KRaft mode before the migration may be finalized. `notify` is a command that passes on a
    {message}. With `agents` the files and commands of each node are on its own machine. `command_config` and
    `zk_tls_config_file` are files as the options of that name take them."""

    zookeeper: str
    settle_s: float = SETTLE_S
    reversible_days: float = 0.0
    notify: str | None = None
    agents: bool = False
    command_config: str | None = None
    zk_tls_config_file: str | None = None
    controllers: Controllers
    brokers: Nodes

    def notice(self, message: str) -> str | None:
        """The command that passes on a message, for a shell."""
        return None if self.notify is None else self.notify.replace("{message}", shlex.quote(message))

    def of(self, kind: Kind) -> Nodes:
        """The nodes of a kind."""
        return self.brokers if kind is Kind.BROKER else self.controllers


def parse_plan(text: str) -> Plan:
    """The plan in a TOML text. Raises PlanError."""
    try:
        plan = msgspec.toml.decode(text, type=Plan)
    except msgspec.DecodeError as error:
        raise PlanError(f"the plan cannot be read: {error}") from error
    for kind in Kind:
        nodes = plan.of(kind)
        if not nodes.hosts:
            raise PlanError(f'the plan has no {kind}: name them in [{kind}s.hosts], such as 1 = "host"')
        if len({nodes.path(node_id) for node_id in nodes.hosts}) < len(nodes.hosts):
            raise PlanError(f"{kind}s have the same file {nodes.properties}: write {{id}} or {{host}} into its path")
    if both := sorted(plan.controllers.hosts.keys() & plan.brokers.hosts.keys()):
        raise PlanError(f"{both[0]} is the id of a controller and of a broker: give the controller another one")
    return plan


def first_plan(
    zookeeper: str,
    cluster_id: str,
    controllers: Mapping[int, str],
    brokers: Mapping[int, str],
    *,
    zk_tls_config_file: str | None = None,
) -> str:
    """The text of a plan for these hosts by id, with commands for ssh and systemd that are to be adapted."""
    security = "" if zk_tls_config_file is None else f"zk_tls_config_file = {json.dumps(zk_tls_config_file)}\n"
    return f"""\
# The migration of one cluster from ZooKeeper to KRaft, for `pykraft migration run` and `pykraft migration back`.
#
# Each node has its server.properties on this machine, as the node has it now. The commands run in a shell here:
# `restart` copies the file to the node and restarts it, `check` succeeds while the node runs.
# {{id}}, {{host}} and {{properties}} stand for those of the node.

zookeeper = {json.dumps(zookeeper)}
{security}settle_s = {SETTLE_S:g}  # the cluster must have been healthy for so long before the next node is restarted
reversible_days = {REVERSIBLE_DAYS}  # so long you can still go back, before the migration is finalized
# notify = "curl -fsS -d {{message}} https://hooks.example.com/migration"  # when it waits for long, or for you

[controllers]  # `format` gives one an empty data directory before its first start
properties = "nodes/controller-{{id}}.properties"
format = "{_format(cluster_id)}"
restart = "{_restart("kafka-controller")}"
stop = "ssh {{host}} sudo systemctl stop kafka-controller"
check = "ssh {{host}} systemctl is-active --quiet kafka-controller"

[controllers.hosts]
{_hosts(controllers)}

[brokers]
properties = "nodes/broker-{{id}}.properties"
restart = "{_restart("kafka")}"
check = "ssh {{host}} systemctl is-active --quiet kafka"

[brokers.hosts]
{_hosts(brokers)}
"""


def _format(cluster_id: str) -> str:
    folder = "/etc/kafka-controller"
    options = f"--cluster-id={cluster_id} --release-version 3.9 --config {folder}/server.properties"
    return (
        f"scp {{properties}} {{host}}:{folder}/server.properties &&"
        f" ssh {{host}} 'sudo rm -rf /var/lib/kafka-controller/* && sudo -u kafka kafka-storage.sh format {options}'"
    )


def _restart(service: str) -> str:
    return (
        f"scp {{properties}} {{host}}:/etc/{service}/server.properties && ssh {{host}} sudo systemctl restart {service}"
    )


def _hosts(hosts: Mapping[int, str]) -> str:
    return "\n".join(f"{node_id} = {json.dumps(host)}" for node_id, host in sorted(hosts.items()))
