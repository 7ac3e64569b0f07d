"""Creates a plan and the files of its nodes on disk: all of them or none, and never over an existing file."""

import secrets
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.path_checks import exists
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.log.files import open_private
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.orchestrator.plans.controller_files import Quorum, controller_files
from pykraft.toolkit.migration.orchestrator.plans.first_plan import (
    BROKER_FILE,
    CLIENT_FILES,
    CONTROLLER_FILE,
    broker_host,
    brokers_release,
    first_plan,
    host_in_file,
)
from pykraft.toolkit.migration.orchestrator.plans.format_command import LAST_RELEASE, SCRIPT, SCRIPT_FILE
from pykraft.toolkit.migration.orchestrator.plans.given_files import GivenFiles
from pykraft.toolkit.migration.orchestrator.plans.node_properties import BEFORE_MIGRATION, Kind
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError
from pykraft.toolkit.migration.orchestrator.plans.shared_hosts import Footprint, footprint, shared
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.effective_config import EffectiveConfig, to_carry_over
from pykraft.toolkit.migration.settings.protocol_versions import parse_version
from pykraft.toolkit.migration.settings.setting_readers import IBP

PASSWORD_BYTES: Final = 24
UNKNOWN_HOST: Final = "unknown.invalid"


class PlanRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The operator's inputs for generating a migration plan.

    `hosts` maps each controller id to the host used in the plan's commands. `release` is the brokers' Kafka release,
    needed if their properties files do not state it.

    During a migration, `broker_files` may include those of the controllers. `backups` has the `.before-migration` of a
    file under that file's name, and `moved` is as for `match_brokers`.
    """

    zookeeper: str
    hosts: Mapping[int, str]
    quorum: Quorum
    broker_files: Mapping[str, Properties] = {}
    backups: Mapping[str, Properties] = {}
    moved: frozenset[int] | None = None
    release: str | None = None
    zk_tls_config_file: str | None = None


def write_plan(path: Path, request: PlanRequest, facts: SurveyedCluster) -> tuple[list[Path], list[str]]:
    """Create the plan at `path`. Return the other files that were created, and notes for the operator.

    Raises ConfigError, OSError, PlanError, UserFileError.
    """
    if exists(path):
        raise PlanError(f"{path} exists: remove it, or give another name")
    if len(set(request.quorum.addresses.values())) < len(request.hosts):
        raise PlanError("two controllers have the same address: give each its own host or port")
    given = GivenFiles(request.broker_files, request.backups, request.hosts, request.moved, facts)
    names, configs = given.brokers, given.originals
    release, notes = _release({name: configs[name] for name in names.values()}, request)
    contents = _copies(given.copies(path.parent))
    if given.has_begun:
        controllers, advice = dict[Path, bytes](), given.notes()
    else:
        layers = {name: EffectiveConfig(configs[name], node_id, facts.live) for node_id, name in names.items()}
        controllers, advice = _controllers(path.parent, to_carry_over(layers), request)
    hosts = {id_: broker_host(broker, configs.get(names.get(id_, ""))) for id_, broker in facts.brokers.items()}
    for node_id in names.keys() - hosts.keys():
        hosts[node_id] = host_in_file(configs[names[node_id]]) or UNKNOWN_HOST
        if hosts[node_id] == UNKNOWN_HOST:
            notes.append(f"{names[node_id]} names no host: write that of broker {node_id} into [brokers.hosts].")
    plan = first_plan(
        request.zookeeper,
        facts.cluster_id,
        request.hosts,
        hosts,
        zk_tls_config_file=request.zk_tls_config_file,
        client_files={
            key: name
            for key, name in CLIENT_FILES.items()
            if (file := path.parent / name) in controllers or exists(file)
        },
        release=release,
        quorum=request.quorum,
    )
    if not given.has_begun:
        brokers = [_broker(id_, hosts[id_], configs.get(names.get(id_, "")), facts) for id_ in facts.brokers]
        _require_unshared(request, brokers)
    contents |= controllers | _script(path.parent / SCRIPT_FILE)
    _create({path: plan.encode(), **contents})
    return list(contents), [*notes, *advice]


def existing_copies(path: Path, broker_ids: Iterable[int]) -> dict[str, Properties]:
    """Read the broker properties files that already exist in the plan's directory.

    Raises ConfigError, UserFileError.
    """
    copies = (path.parent / BROKER_FILE.format(id=node_id) for node_id in broker_ids)
    return {str(copy): Properties.read(copy) for copy in copies if exists(copy)}


def backups_of(names: Iterable[str]) -> dict[str, Properties]:
    """Read the `.before-migration` beside each file that has one. Raises ConfigError, UserFileError."""
    return {name: Properties.read(path) for name in names if exists(path := Path(name + BEFORE_MIGRATION))}


def _release(brokers: Mapping[str, KafkaConfig], request: PlanRequest) -> tuple[str, list[str]]:
    known = brokers_release(brokers)
    if known and request.release and parse_version(known) is not parse_version(request.release):
        raise PlanError(f"the brokers have {IBP}={known}, and register only at that version: omit --release")
    release = known or request.release or LAST_RELEASE
    version = parse_version(release)
    if request.quorum.is_dynamic and version is not None and version < MetadataVersion.IBP_3_9_IV0:
        raise PlanError(f"a dynamic quorum needs version 3.9, and the brokers have {release}: use --quorum static")
    guess = f"No file tells the brokers' {IBP}: `format` has --release-version {release}. Correct it if they are older."
    return release, [] if known or request.release else [guess]


def _broker(node_id: int, host: str, config: KafkaConfig | None, facts: SurveyedCluster) -> Footprint:
    """Return the directories and ports that a broker uses, including listeners that were added with kafka-configs."""
    found = Footprint(Kind.BROKER, node_id, host) if config is None else footprint(Kind.BROKER, node_id, host, config)
    binds = list(found.binds)
    for endpoint in facts.brokers[node_id].endpoints:
        with suppress(ValueError):
            address = HostPort.parse(endpoint.partition("://")[2])
            if address.host == host.strip("[]") and address.port not in {each.port for each in binds}:
                binds.append(address)
    return found._replace(binds=binds)


def _require_unshared(request: PlanRequest, brokers: list[Footprint]) -> None:
    for node_id, address in request.quorum.addresses.items():
        directory = request.quorum.log_directory.replace("{id}", str(node_id))
        controller = Footprint(Kind.CONTROLLER, node_id, request.hosts[node_id], [directory], [address])
        for finding in shared(controller, brokers):
            option = "--log-dir" if finding.code == Code.SHARED_DIRECTORY else "--voters"
            raise PlanError(f"{finding.subject} {finding.problem}: with {option}, {finding.remedy}")


def _script(path: Path) -> dict[Path, bytes]:
    """Return {path: content} for the helper script of the plan's `format` command, or {} if it already exists.

    Raises PlanError if the existing file has other content.
    """
    if exists(path) and path.read_bytes() != SCRIPT.encode():
        raise PlanError(f"{path} exists and has other content: remove it, or put the plan in another directory")
    return {} if exists(path) else {path: SCRIPT.encode()}


def _copies(sources: Mapping[Path, tuple[str, bytes]]) -> dict[Path, bytes]:
    """Return {target path: content} for the nodes' properties files that have not been copied yet.

    Raises PlanError if a target already exists with other content.
    """
    for copy, (name, content) in sources.items():
        if exists(copy) and bytes(Properties.read(copy)) != content:
            raise PlanError(f"{copy} exists and differs from {name}: remove it, or put the plan in another directory")
    return {copy: content for copy, (_, content) in sources.items() if not exists(copy)}


def _controllers(
    directory: Path, brokers: Mapping[str, KafkaConfig], request: PlanRequest
) -> tuple[dict[Path, bytes], list[str]]:
    """Generate the controller and client properties files. Return (contents by path, notes for the operator)."""
    paths = {node_id: directory / CONTROLLER_FILE.format(id=node_id) for node_id in request.hosts}
    if not brokers:
        return {}, [
            f"Copy each node's server.properties to {BROKER_FILE} or {CONTROLLER_FILE}.",
            "To have the controllers' files written, remove the plan and give the brokers' files with --properties.",
        ]
    clients = [directory / name for name in CLIENT_FILES.values()]
    if existing := [path for path in (*paths.values(), *clients) if exists(path)]:
        return {}, [
            f"{existing[0]} exists, so no controller's file was written. `run` adds the settings that they lack."
        ]
    try:
        texts, *client_texts, notes = controller_files(
            brokers, request.quorum, request.zookeeper, secrets.token_urlsafe(PASSWORD_BYTES)
        )
    except ConfigError as error:
        raise PlanError(f"the controllers' files cannot be derived from the brokers': {error}") from error
    contents = {paths[node_id]: text.encode() for node_id, text in texts.items()}
    return contents | {path: text.encode() for path, text in zip(clients, client_texts, strict=True) if text}, notes


def _create(contents: Mapping[Path, bytes]) -> None:
    created: list[Path] = []
    try:
        for path, content in contents.items():
            if created:  # The plan comes first, in a directory that exists.
                path.parent.mkdir(mode=0o700, exist_ok=True)
            with open(path, "xb", opener=open_private) as target:
                created.append(path)
                target.write(content)
    except OSError:
        for path in created:
            path.unlink()
        raise
