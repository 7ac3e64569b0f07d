"""Derives each node's server.properties for every migration stage from all nodes' files, and checks them. Pure."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import cached_property, lru_cache
from typing import Final

import msgspec

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, VOTERS, KafkaConfig
from pykraft.config.providers import PROVIDERS, placeholders
from pykraft.config.values import is_enabled
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.migration import protection
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, Severity, blocker, blockers, warning
from pykraft.toolkit.migration.orchestrator.plans.node_files import DUE
from pykraft.toolkit.migration.orchestrator.plans.node_properties import (
    BEFORE_MIGRATION,
    FILES_KEPT_MAX,
    Kind,
    Mode,
    NodeProperties,
    SettingsError,
    for_brokers,
    has_generated_id,
    parse,
)
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan
from pykraft.toolkit.migration.preflight.dynamic_configs import check_restarts
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.preflight.release_limits import check_releases, in_image
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings import start_checks
from pykraft.toolkit.migration.settings.confluent_server import check_confluent_server
from pykraft.toolkit.migration.settings.controller_settings import BrokerSettings
from pykraft.toolkit.migration.settings.effective_config import ONLY_FILES, EffectiveConfig, LiveSettings, to_carry_over
from pykraft.toolkit.migration.settings.logins import CONTROLLER_MECHANISM, Connection, client_login
from pykraft.toolkit.migration.settings.protocol_versions import other_version, parse_version
from pykraft.toolkit.migration.settings.setting_readers import (
    IBP,
    MIGRATION_FLAG,
    is_secret,
    is_zookeeper_key,
    plugin_keys,
)

_START_CHECKS: Final = {
    (Kind.BROKER, Mode.ZOOKEEPER): start_checks.BROKER_IN_ZOOKEEPER_MODE,
    (Kind.BROKER, Mode.MIGRATION): start_checks.BROKER_IN_MIGRATION_MODE,
    (Kind.BROKER, Mode.KRAFT): start_checks.BROKER_IN_KRAFT_MODE,
    (Kind.CONTROLLER, Mode.ZOOKEEPER): (),  # The controller is stopped.
    (Kind.CONTROLLER, Mode.MIGRATION): start_checks.CONTROLLER,
    (Kind.CONTROLLER, Mode.KRAFT): start_checks.CONTROLLER,
}
_ABOUT_IDS: Final = (Code.BROKER_ID, Code.GENERATED_BROKER_ID, Code.NODE_ID)
_RELEASE_OPTION: Final = re.compile(r"""--release-version[ =]+['"\\]*(\d[\w.-]*)""")
_CLUSTER_ID_OPTION: Final = re.compile(r"""--cluster-id[ =]+['"\\]*([\w-]{22})(?![\w-])""")
_VOTER_OPTIONS: Final = re.compile(r"--standalone|--initial-controllers|\s-[sI]\b")
_AWAITED: Final = {
    each.problem for each in (protection.AUTHORIZER, protection.SUGGESTED_AUTHORIZER, protection.SET_ACL)
}
_PYKRAFT_CONTROLLER: Final = re.compile(r"""\bpykraft['"]? +controller\b|\b(?:restart|start|stop) +pykraft""")


class ClusterFiles:
    """Generates and checks each node's server.properties for the modes of a migration.

    `nodes` has the current properties by node id, read from disk or reported by the node's agent. `runs` says whether
    each node is running. `live` has the dynamic configs and the session timeouts that ZooKeeper grants. Methods raise
    SettingsError.
    """

    def __init__(
        self,
        nodes: Mapping[int, NodeProperties],
        plan: Plan,
        runs: Mapping[int, bool],
        live: LiveSettings = ONLY_FILES,
    ) -> None:
        self._nodes, self._plan, self._runs, self._live = nodes, plan, runs, live

    def text_for(self, node_id: int, mode: Mode) -> str:
        """Return the text of a node's server.properties for this mode."""
        try:
            return self._nodes[node_id].text_for(mode, self._given(node_id), self._plan.zookeeper)
        except (ConfigError, SettingsError) as error:
            raise SettingsError(f"{self._name(node_id)}: {error}") from error

    def published_for(self, node_id: int) -> dict[str, str]:
        """Return the non-secret settings that a node takes from other nodes, for its agent to read in ZooKeeper."""
        try:
            return {key: value for key, value in self._given(node_id).items() if not is_secret(key, value)}
        except ConfigError as error:
            raise SettingsError(f"{self._name(node_id)}: {error}") from error

    def start_blockers(self, node_id: int, mode: Mode, metadata_version: MetadataVersion | None) -> list[Finding]:
        """Return the blockers with which Kafka would not start a node with its file for `mode`.

        `metadata_version` is the quorum's, if known. The result is empty for a file that cannot be rewritten.
        """
        node, name = self._nodes[node_id], self._name(node_id)
        if node.kind is Kind.CONTROLLER and self._has_pykraft_controllers:  # They accept more than Kafka's do.
            return []
        try:
            text = self.text_for(node_id, mode)
        except SettingsError:
            return []
        found = list(_start_blockers(name, text, node.kind, mode))
        leaves_kraft_mode = node.kind is Kind.BROKER and mode is Mode.MIGRATION and node.mode(runs=True) is Mode.KRAFT
        if leaves_kraft_mode:
            found += start_checks.start_blockers(name, parse(text), [start_checks.restored_control_plane_listener])
        if leaves_kraft_mode and metadata_version and (other := other_version([parse(text)], metadata_version)):
            problem = f"has {IBP}={other}, with which it cannot register at metadata.version {metadata_version.text}"
            found.append(blocker(Code.METADATA_VERSION, name, problem, f"set {IBP}={metadata_version.text}"))
        return found

    def files_to_correct(self, node_id: int, mode: Mode, finding: Finding) -> str:
        """Return the names of the files in which an operator can correct a finding about a node's file for `mode`."""
        node = self._nodes[node_id]
        nodes = self._plan.of(node.kind)
        path, host = nodes.path(node_id), " on the node's host" if self._plan.agents else ""
        backup = path + BEFORE_MIGRATION
        if mode is Mode.ZOOKEEPER and finding.code is Code.CONTROLLER_LISTENER_NAMES:
            return backup + host
        names = [path + DUE] if node.is_due else []
        if nodes.fetch is not None and not (node.kind is Kind.CONTROLLER and node.before is None):
            names.append("the file on the node's host")
        current = f"{' and '.join(names) or path}{host}"
        # The backup always supplies the ids. It supplies other settings only for a node that leaves KRaft mode.
        is_about_id = finding.code in _ABOUT_IDS or finding.id.endswith((":broker.id", ":node.id"))
        leaves_kraft_mode = node.mode(runs=True) is Mode.KRAFT and mode is not Mode.KRAFT
        if node.before is not None and (is_about_id or leaves_kraft_mode):
            return f"{current}, or {backup} if the value comes from there"
        return current

    def findings(self, facts: SurveyedCluster, client: KafkaConfig | None) -> list[Finding]:
        """Check every file that a migration and its rollback would write, and the plan's `format` command.

        `client` is the plan's command_config, if it has one.
        """
        return ClusterFiles(self._nodes, self._plan, self._runs, facts.live)._findings(facts, client)  # noqa: SLF001 - same class

    def _findings(self, facts: SurveyedCluster, client: KafkaConfig | None) -> list[Finding]:
        findings, texts = [], {}
        for node_id in self._nodes:
            try:
                texts[node_id] = {mode: self.text_for(node_id, mode) for mode in Mode}
            except SettingsError as error:
                name, problem = self._name(node_id), f"cannot be rewritten ({error.__cause__})"
                findings.append(blocker(Code.NOT_REWRITABLE, name, problem, "write the value itself into the file"))
        if findings:
            return findings
        migrating = self.in_migration_mode()
        findings += check_properties(migrating, facts, self._plan.zookeeper, client or KafkaConfig.of({}))
        controllers = {name: migrating[name] for name in map(self._name, self._ids(Kind.CONTROLLER))}
        in_kraft = {self._name(node_id): parse(texts[node_id][Mode.KRAFT]) for node_id in self._ids(Kind.BROKER)}
        later = check_properties({**in_kraft, **controllers}, msgspec.structs.replace(facts, is_migrated=True))
        later += [*self._wrong_files(facts), *self._format_command(facts), *self._pykraft_controller(controllers)]
        if self._has_pykraft_controllers:  # They would wait before the copy, after all brokers have restarted.
            findings = [_as_blocker(each) if each.problem in _AWAITED else each for each in findings]
        seen = {(finding.code, finding.problem) for finding in findings}
        findings += [finding for finding in later if (finding.code, finding.problem) not in seen]
        # Confluent Server gets one finding for the files of all stages.
        has_begun = facts.is_migrated or any(self._has_left_zookeeper_mode(node_id) for node_id in self._nodes)
        confluent = check_confluent_server([*migrating.items(), *in_kraft.items()], has_begun=has_begun)
        return [*(finding for finding in findings if finding.code is not Code.CONFLUENT_SERVER), *confluent]

    def in_migration_mode(self) -> dict[str, KafkaConfig]:
        """Return each node's migration-mode config by file name, omitting files that cannot be rewritten."""
        found = {}
        for node_id, node in self._nodes.items():
            with suppress(SettingsError):
                text = node.text if self._is_started(node_id) else self.text_for(node_id, Mode.MIGRATION)
                found[self._name(node_id)] = parse(text)
        return found

    def running_controllers(self) -> dict[str, KafkaConfig]:
        """Return the settings of the controllers that run, by file name."""
        running = filter(self._runs.get, self._ids(Kind.CONTROLLER))
        return {self._name(node_id): parse(self._nodes[node_id].text) for node_id in running}

    def restart_findings(self) -> list[Finding]:
        """Check the current dynamic configs of the brokers that have yet to restart in KRaft mode."""
        ahead = {
            self._name(node_id): EffectiveConfig(parse(self.text_for(node_id, Mode.KRAFT)), node_id, self._live)
            for node_id in self._ids(Kind.BROKER)
            if self._live.of_broker(node_id) and self._nodes[node_id].mode(runs=True) is not Mode.KRAFT
        }
        return list(check_restarts(ahead))

    def ignored_settings(self, image: MetadataImage, controllers_release: Release) -> list[Finding]:
        """Return warnings about the settings in `image` that controllers of this release ignore."""
        running = {name: broker.running for name, broker in self._layers.items()}
        found = check_releases(in_image(image, controllers_release), running, None)
        return [msgspec.structs.replace(each, severity=Severity.WARNING) for each in blockers(found)]

    def drift(self) -> list[Finding]:
        """Return a warning for each setting in which a started controller differs from the brokers."""
        started = filter(self._is_started, self._ids(Kind.CONTROLLER))
        controllers = {
            self._name(node_id): parse(self._nodes[node_id].text)
            for node_id in started
            if self._nodes[node_id].mode(runs=True) is Mode.MIGRATION
        }
        found = self._brokers.check(controllers) if controllers else ()
        return [msgspec.structs.replace(finding, severity=Severity.WARNING) for finding in found]

    # -- what a node gets from the others --------------------------------------------------------------------------

    def _ids(self, kind: Kind) -> list[int]:
        return sorted(node_id for node_id, node in self._nodes.items() if node.kind is kind)

    def _name(self, node_id: int) -> str:
        """Return the name of a node's file in findings. With agents, all nodes may have the same path."""
        kind = self._nodes[node_id].kind
        return f"{kind} {node_id}" if self._plan.agents else self._plan.of(kind).path(node_id)

    def _is_started(self, node_id: int) -> bool:
        return self._nodes[node_id].kind is Kind.CONTROLLER and self._has_left_zookeeper_mode(node_id)

    def _has_left_zookeeper_mode(self, node_id: int) -> bool:
        return self._nodes[node_id].mode(runs=self._runs.get(node_id, False)) is not Mode.ZOOKEEPER

    @cached_property
    def _originals(self) -> dict[int, KafkaConfig]:
        return {node_id: parse(node.original()) for node_id, node in self._nodes.items()}

    @cached_property
    def _layers(self) -> dict[str, EffectiveConfig]:
        return {
            self._name(node_id): EffectiveConfig(self._originals[node_id], node_id, self._live)
            for node_id in self._ids(Kind.BROKER)
        }

    @cached_property
    def _brokers(self) -> BrokerSettings:
        return BrokerSettings(to_carry_over(self._layers))

    @cached_property
    def _first_controller(self) -> KafkaConfig:
        return parse(self._nodes[self._ids(Kind.CONTROLLER)[0]].text)

    def _given(self, node_id: int) -> dict[str, str]:
        if self._nodes[node_id].kind is Kind.BROKER:
            quorum = for_brokers(self._first_controller)
            return {**quorum, **self._login(self._originals[node_id]), "broker.id": str(node_id)}
        missing = self._brokers.missing_in(self._originals[node_id])
        node = self._nodes[node_id]
        is_put_back = node.before is not None and node.mode(runs=True) is Mode.KRAFT and node.text == node.original()
        if self._is_started(node_id) and not is_put_back:
            # A later restart must not bring in settings that no dry run has checked, such as an authorizer.
            return {key: value for key, value in missing.items() if is_zookeeper_key(key)}
        return missing

    def _login(self, broker: KafkaConfig) -> dict[str, str]:
        """Return a broker's SASL settings for the controller listener.

        If the broker's own login would not work there, they include the controllers' login, provided that it can be
        copied.
        """
        theirs = Connection.to_controllers(self._first_controller)
        if not theirs.protocol.has_sasl:
            return {}
        found = {CONTROLLER_MECHANISM: theirs.mechanism}
        with suppress(ConfigError):
            own = Connection.to_brokers(broker)
            if own.mechanism == theirs.mechanism and own.jaas_key in broker and theirs.accepts(own) is not False:
                return found
        login = client_login(theirs)
        if login is None or login == HIDDEN or theirs.mechanism == "GSSAPI":  # A keytab belongs to its host.
            return found
        if any(each.provider not in broker.names(PROVIDERS) for each in placeholders(login)):
            return found
        sasl = {theirs.prefix + name: value for name, value in theirs.settings().items() if not name.startswith("ssl.")}
        return found | sasl | {theirs.jaas_key: login}

    # -- checks that need the plan ---------------------------------------------------------------------------------

    def _wrong_files(self, facts: SurveyedCluster) -> Iterator[Finding]:
        """Yield a blocker for each broker file that has no id and advertises another broker's addresses."""
        for node_id in self._ids(Kind.BROKER):
            config = self._originals[node_id]
            owners = brokers_advertising(config, facts) if has_generated_id(config) else []
            if owners and node_id not in owners:
                problem = f"advertises the addresses of broker {owners[0]}"
                yield blocker(Code.WRONG_FILE, self._name(node_id), problem, f"copy the file of broker {node_id} there")

    def _format_command(self, facts: SurveyedCluster) -> Iterator[Finding]:
        controller, command = self._first_controller, self._plan.controllers.format or ""
        texts = (self._originals[node_id].known.get(IBP) for node_id in self._ids(Kind.BROKER))
        wanted = next(filter(None, texts), "")
        version = parse_version(wanted)
        is_dynamic = not controller.is_set(VOTERS)
        if is_dynamic and version is not None and version < MetadataVersion.IBP_3_9_IV0:
            problem = f"needs metadata.version 3.9, and the brokers have {IBP}={wanted}"
            yield blocker(
                Code.DYNAMIC_QUORUM, BOOTSTRAP_SERVERS, problem, f"use {VOTERS}, or upgrade the brokers first"
            )
        if all(map(self._is_started, self._ids(Kind.CONTROLLER))):
            return
        release = _RELEASE_OPTION.search(command)
        if release is not None and version is not None and parse_version(release[1]) is not version:
            problem = f"has --release-version {release[1]}, and brokers with {IBP}={wanted} could not register"
            yield blocker(Code.RELEASE_VERSION, "format", problem, f"write --release-version {wanted} in the plan")
        cluster_id = _CLUSTER_ID_OPTION.search(command)
        if cluster_id is not None and facts.cluster_id not in ("", cluster_id[1]):
            problem = f"has the cluster id {cluster_id[1]}, which is not the one in ZooKeeper"
            yield blocker(Code.CLUSTER_ID, "format", problem, f"write --cluster-id={facts.cluster_id} in the plan")
        if "kafka-storage" not in command:
            return
        yield from self._files_to_format()
        if release is None and wanted and IBP not in controller and not re.search(r"\s-r\b|--release-version", command):
            problem = "has no --release-version, so the controllers get the latest version of their release"
            yield warning(Code.RELEASE_VERSION, "format", problem, f"add --release-version {wanted} in the plan")
        if is_dynamic is not bool(_VOTER_OPTIONS.search(command)):
            yield blocker(
                Code.INITIAL_VOTERS,
                "format",
                f"names {'no' if is_dynamic else 'the'} voters of a dynamic quorum, and the controllers have"
                f" {BOOTSTRAP_SERVERS if is_dynamic else VOTERS}",
                f"use --standalone or --initial-controllers with {BOOTSTRAP_SERVERS}, and neither with {VOTERS}",
            )

    def _files_to_format(self) -> Iterator[Finding]:
        """Check that kafka-storage can format with each controller's file, before the migration adds settings to it."""
        for node_id in self._ids(Kind.CONTROLLER):
            name, config = self._name(node_id), self._originals[node_id]
            codes = [Code.REJECTED_BY_KAFKA]
            if is_enabled(config.known.get(MIGRATION_FLAG, "")):
                codes.append(Code.ZOOKEEPER_CONNECT)
            yield from (finding for finding in check_properties({name: config}) if finding.code in codes)

    @property
    def _has_pykraft_controllers(self) -> bool:
        commands = self._plan.controllers
        return _PYKRAFT_CONTROLLER.search(f"{commands.restart}\n{commands.stop}") is not None

    def _pykraft_controller(self, controllers: Mapping[str, KafkaConfig]) -> Iterator[Finding]:
        if not self._has_pykraft_controllers:
            return
        for key in dict.fromkeys(key for config in controllers.values() for key in plugin_keys(config)):
            problem = "names a Java class, which pykraft's controller cannot run"
            yield blocker(
                Code.NOT_OBEYED, key, problem, "use Kafka's controllers, or remove the setting from all nodes"
            )


def _as_blocker(finding: Finding) -> Finding:
    return msgspec.structs.replace(finding, severity=Severity.BLOCKER)


@lru_cache(maxsize=FILES_KEPT_MAX)  # Each poll of a rollback asks for the remaining files of all nodes.
def _start_blockers(name: str, text: str, kind: Kind, mode: Mode) -> tuple[Finding, ...]:
    return tuple(start_checks.start_blockers(name, parse(text), _START_CHECKS[kind, mode]))


def brokers_advertising(config: KafkaConfig, facts: SurveyedCluster) -> list[int]:
    """Return the ids of the brokers that are registered with all listeners that `config` advertises.

    The result is empty if none of these listeners has a host and a port.
    """
    try:
        listeners = config.advertised_listeners or config.listeners
    except ConfigError:
        return []
    endpoints = {f"{name}://{address}" for name, address in listeners.items() if address.host and address.port}
    return sorted(id_ for id_, broker in facts.brokers.items() if endpoints and endpoints <= set(broker.endpoints))
