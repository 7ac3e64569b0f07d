"""Writes the first version of a plan and of the nodes' files, from ZooKeeper and the brokers' files. Pure."""

import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Final

from pykraft.common.wording import some
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import brokers_advertising
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum
from pykraft.toolkit.migration.orchestrator.plans.format_command import (
    CONTROLLER_CONFIG,
    LAST_RELEASE,
    format_command,
    install_command,
)
from pykraft.toolkit.migration.orchestrator.plans.node_properties import has_generated_id
from pykraft.toolkit.migration.orchestrator.plans.plan import REVERSIBLE_DAYS, SETTLE_S, PlanError, parse_plan
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.protocol_versions import parse_version
from pykraft.toolkit.migration.settings.setting_readers import IBP
from pykraft.zookeeper.znodes import BrokerRegistration

BROKER_FILE: Final = "nodes/broker-{id}.properties"
CONTROLLER_FILE: Final = "nodes/controller-{id}.properties"
CLIENT_FILES: Final = {
    "command_config": "nodes/client.properties",
    "broker_command_config": "nodes/broker-client.properties",
}

_INTER_BROKER_NAMES: Final = re.compile(r"INTER|REPLICA|BROKER|INSIDE|PRIVATE")
_BROKER_CONFIG: Final = "/etc/kafka/server.properties"


def first_plan(
    zookeeper: str,
    cluster_id: str,
    controllers: Mapping[int, str],
    brokers: Mapping[int, str],
    *,
    zk_tls_config_file: str | None = None,
    client_files: Mapping[str, str] | None = None,
    release: str = LAST_RELEASE,
    quorum: Quorum | None = None,
) -> str:
    """Generate the TOML text of a migration plan, with example commands for ssh and systemd. Raises PlanError.

    `controllers` and `brokers` map node ids to hosts. `client_files` maps plan keys, such as `command_config`, to the
    paths of client properties files.
    """
    files = {"zk_tls_config_file": zk_tls_config_file, **(client_files or {})}
    security = "".join(f"{key} = {_toml(path)}\n" for key, path in files.items() if path is not None)
    text = f"""\
# ZooKeeper to KRaft migration plan, for `pykraft migration run` and `pykraft migration rollback`.
#
# `properties` is a copy of each node's server.properties on this machine. The commands run in a shell on this machine:
# `restart` copies the file to the node and restarts the node, `check` succeeds while the node runs, and `fetch` renews
# the copy before each change, so edit a running node's file on that node. `log` prints the end of the log of a node
# that has died. A plan for agents has neither `fetch` nor `log`.
# {{id}}, {{host}} and {{properties}} are replaced for each node.

zookeeper = {_toml(zookeeper)}
{security}settle_s = {SETTLE_S:g}  # seconds for which the cluster must be healthy before the next restart
reversible_days = {REVERSIBLE_DAYS}  # rollback window: days between the last broker restart and finalizing
# notify = "curl -fsS --data-binary @- https://hooks.example.com/migration"  # runs on long waits and prompts
# accept = []  # ids of blockers that you have judged harmless

[controllers]  # `format` prepares a controller's data directory before its first start, and deletes nothing
properties = "{CONTROLLER_FILE}"
format = {_toml(format_command(cluster_id, release, quorum or Quorum({})))}
restart = "{install_command()} && ssh {{host}} sudo systemctl restart kafka-controller"
stop = "ssh {{host}} sudo systemctl stop kafka-controller"
check = "ssh {{host}} systemctl is-active --quiet kafka-controller"
fetch = "ssh {{host}} sudo cat {CONTROLLER_CONFIG} > {{properties}}"
# log = "ssh {{host}} sudo journalctl -u kafka-controller -n 500"

[controllers.hosts]
{_hosts(controllers)}

[brokers]
properties = "{BROKER_FILE}"
restart = "scp {{properties}} {{host}}:{_BROKER_CONFIG} && ssh {{host}} sudo systemctl restart kafka"
check = "ssh {{host}} systemctl is-active --quiet kafka"
fetch = "scp {{host}}:{_BROKER_CONFIG} {{properties}}"
# log = "ssh {{host}} sudo tail -n 500 /var/log/kafka/server.log"

[brokers.hosts]
{_hosts(brokers)}
"""
    parse_plan(text)  # It refuses a host that a shell or ssh would take for more than a name.
    return text


def _toml(text: str) -> str:
    """Return a TOML string. Its escapes are JSON's, except that TOML escapes DEL and has no surrogates."""
    if re.search("[\ud800-\udfff]", text):
        raise PlanError(f"{text!a} is not valid Unicode, so a plan cannot hold it")
    return json.dumps(text, ensure_ascii=False).replace("\x7f", "\\u007f")


def _hosts(hosts: Mapping[int, str]) -> str:
    return "\n".join(f"{node_id} = {_toml(host)}" for node_id, host in sorted(hosts.items()))


def broker_host(registration: BrokerRegistration, config: KafkaConfig | None) -> str:
    """Return the host of a broker's inter-broker listener; another listener may be behind a load balancer.

    Without the broker's `config`, the listener is guessed from its name.
    """
    addresses = {name: address for name, _, address in (each.partition("://") for each in registration.endpoints)}
    names = [*filter(_INTER_BROKER_NAMES.search, addresses), *addresses]
    with suppress(ConfigError):
        if config is not None and config.inter_broker_listener_name in addresses:
            names = [config.inter_broker_listener_name]
    return addresses[names[0]].rpartition(":")[0] if names else registration.host or ""


def brokers_release(brokers: Mapping[str, KafkaConfig]) -> str | None:
    """Return the brokers' common inter.broker.protocol.version, or None if no broker sets it.

    `brokers` is keyed by file name. Raises PlanError if the versions differ.
    """
    texts = {name: text for name, config in brokers.items() if (text := config.known.get(IBP))}
    if len(set(map(parse_version, texts.values()))) > 1:
        shown = some([f"{text} in {name}" for name, text in texts.items()])
        raise PlanError(f"{IBP} differs among the brokers ({shown}): give all the same version first")
    return next(iter(texts.values()), None)


def host_in_file(config: KafkaConfig) -> str | None:
    """Return the host of the inter-broker listener in a broker's file, or None if the file names no single host."""
    with suppress(ConfigError):
        address = (config.advertised_listeners or config.listeners).get(config.inter_broker_listener_name)
        if address is not None and address.host not in ("", "0.0.0.0", "::"):
            return str(address).rpartition(":")[0]
    return None


def match_brokers(
    files: Mapping[str, KafkaConfig], facts: SurveyedCluster, moved: Collection[int] | None = None
) -> dict[int, str]:
    """Map broker ids to the names of their properties files.

    `moved` is None before a migration. During one it has the brokers that are known to have left ZooKeeper mode, and a
    file may be that of a broker which ZooKeeper does not list. Raises PlanError unless each registered or moved broker
    has exactly one file.
    """
    names: dict[int, str] = {}
    for name, config in files.items():
        try:
            node_id = _broker_id(name, config, facts, moved)
        except ConfigError as error:
            raise PlanError(f"{name}: {error}") from error
        if names.setdefault(node_id, name) != name:
            raise PlanError(f"{names[node_id]} and {name} are both files of broker {node_id}: give one for each broker")
    if missing := sorted({*facts.brokers, *(moved or ())} - names.keys()):
        raise PlanError(f"the file of broker {some(missing)} is missing: add it to --properties")
    return dict(sorted(names.items()))


def _broker_id(name: str, config: KafkaConfig, facts: SurveyedCluster, moved: Collection[int] | None) -> int:
    """Return the id of the broker that a properties file belongs to.

    Tries the configured id, then the advertised addresses, then a number in the file's path. Raises PlanError.
    """
    is_known = not has_generated_id(config) and config.first_key("node.id", "broker.id") not in config.unknown
    if is_known and (node_id := config.node_id) is not None:
        if moved is None and node_id not in facts.brokers:
            raise PlanError(f"{name} is the file of broker {node_id}, which is not registered: start the broker")
        return node_id
    ids = {*facts.brokers, *(moved or ())}
    numbers = (set(map(int, re.findall(r"\d{1,10}", part))) for part in reversed(PurePath(name).parts[-2:]))
    for found in (brokers_advertising(config, facts), *(each & ids for each in numbers)):
        if len(found) == 1:
            return next(iter(found))
    raise PlanError(f"{name} has neither the id nor the addresses of one broker: name it broker-ID.properties")
