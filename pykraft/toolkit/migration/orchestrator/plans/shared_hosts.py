"""Finds the directories and ports that a new controller would share with another node on its host. Pure.

The configuration does not reveal symbolic links or every alias of a host, so the generated `format` command checks
again on the host.
"""

import ipaddress
import posixpath
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import PurePosixPath
from typing import Final, NamedTuple

from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.orchestrator.plans.format_command import deleted_paths, deletes, prepared_directory
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan

DEFAULT_LOG_DIRECTORY: Final = "/tmp/kafka-logs"
DEFAULT_LISTENER: Final = HostPort("", 9092)
_LOCALHOST: Final = "localhost"


class Footprint(NamedTuple):
    """The host, directories and bind addresses that a node uses. `names` are aliases of the host."""

    kind: Kind
    node_id: int
    host: str
    directories: Collection[str] = ()
    binds: Collection[HostPort] = ()
    names: Collection[str] = ()

    def __str__(self) -> str:
        return f"{self.kind} {self.node_id}"


def footprint(kind: Kind, node_id: int, host: str, config: KafkaConfig) -> Footprint:
    """Return the directories and addresses that a node's config uses, omitting values from config providers."""
    directories: list[str] = []
    binds: list[HostPort] = []
    with suppress(ConfigError):
        directories += config.log_directories
    with suppress(ConfigError):
        directories += filter(None, [config.get("metadata.log.dir")])
    if not any(key in config for key in ("log.dirs", "log.dir")) and (kind is Kind.BROKER or not directories):
        directories.append(DEFAULT_LOG_DIRECTORY)
    with suppress(ConfigError):
        binds += config.listeners.values() or ([DEFAULT_LISTENER] if kind is Kind.BROKER else [])
    # An advertised host may be a load balancer in front of several machines.
    names = [each.host for each in binds if not _is_wildcard(each.host) and _name(each.host) != _LOCALHOST]
    return Footprint(kind, node_id, host, directories, binds, names)


def shared(controller: Footprint, others: Iterable[Footprint]) -> Iterator[Finding]:
    """Yield a blocker for the first directory, and for each port, that a controller shares with each of `others`."""
    for other in others:
        if other.node_id == controller.node_id or not _is_same_host(controller, other):
            continue
        subject, place = str(controller), f"of {other} on the same host"
        for own, theirs in _overlaps(controller.directories, other.directories):
            relation = "is" if _path(own) == _path(theirs) else "overlaps"
            problem = f"would use {own}, which {relation} the directory {theirs} {place}"
            remedy = "give the controller a directory of its own, neither inside nor around another node's"
            yield blocker(Code.SHARED_DIRECTORY, subject, problem, remedy, about=str(other.node_id))
            break
        for port in sorted({own.port for own in controller.binds for each in other.binds if _collide(own, each)}):
            problem = f"would listen on port {port}, which is a port {place}"
            yield blocker(Code.SHARED_PORT, subject, problem, "give the controller another port", about=str(port))


def plan_findings(plan: Plan, configs: Mapping[int, KafkaConfig], new: Collection[int]) -> list[Finding]:
    """Check that the `new`, unformatted controllers share no directory or port with another node; return findings.

    Also reports a `format` command that prepares the wrong directory or deletes files.
    """
    nodes = {
        node_id: footprint(kind, node_id, host, configs[node_id])
        for kind in Kind
        for node_id, host in plan.of(kind).hosts.items()
    }
    found, template = list[Finding](), plan.controllers.format or ""
    for node_id in new:
        node, command = nodes[node_id], plan.controllers.command(template, node_id)
        prepared = prepared_directory(command)
        touched = [*node.directories, *deleted_paths(command), *filter(None, [prepared])]
        found += shared(node._replace(directories=touched), nodes.values())
        if prepared is not None and node.directories and _path(prepared) not in map(_path, node.directories):
            problem = f"prepares {prepared}, but the file of {node} has {', '.join(node.directories)}"
            found.append(
                blocker(Code.FORMAT_DIRECTORY, "format", problem, "name the same directory in both", about=str(node_id))
            )
    if new and deletes(template):
        problem = "deletes files without a check on the host, where a link could lead to a broker's data"
        remedy = "write a new plan with `pykraft migration plan`, and take over its `format` with its script"
        found.append(warning(Code.FORMAT_DELETES, "format", problem, remedy))
    return found


def _overlaps(own: Iterable[str], theirs: Collection[str]) -> Iterator[tuple[str, str]]:
    for one in own:
        for other in theirs:
            if _path(one).is_relative_to(_path(other)) or _path(other).is_relative_to(_path(one)):
                yield one, other


def _path(text: str) -> PurePosixPath:
    return PurePosixPath(posixpath.normpath(text).replace("//", "/"))


def _collide(one: HostPort, other: HostPort) -> bool:
    """Return whether two listeners on one host conflict: the same port, unless on two different specific IPs."""
    hosts = {one.host, other.host}
    are_apart = len(hosts) == 2 and all(_address(each) is not None and not _is_wildcard(each) for each in hosts)
    return one.port == other.port != 0 and not are_apart


def _is_same_host(one: Footprint, other: Footprint) -> bool:
    own, theirs = ({_name(name) for name in (each.host, *each.names)} - {""} for each in (one, other))
    return bool(own & (theirs | _short(theirs)) or theirs & _short(own))


def _name(host: str) -> str:
    """Normalize a host for comparison: strip ssh's `user@`, use lower case, and map loopback to `localhost`."""
    name = host.rpartition("@")[2].strip("[]").rstrip(".").lower()
    address = _address(name)
    return name if address is None else _LOCALHOST if address.is_loopback else str(address)


def _short(names: Iterable[str]) -> set[str]:
    return {name.partition(".")[0] for name in names if _address(name) is None}


def _is_wildcard(host: str) -> bool:
    address = _address(host)
    return not host or (address is not None and address.is_unspecified)


def _address(host: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None
