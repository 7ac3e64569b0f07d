"""Discovers the target's brokers, APIs and configs, and starts a matching pykraft cluster to compare it with."""

import secrets
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from typing import Final, NoReturn, cast

from pykraft.broker.unsupported import served_versions
from pykraft.client.api_versions import NodeApiVersions
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.client import Client, Endpoint
from pykraft.conformance.endpoint.connection import UnreachableError
from pykraft.conformance.endpoint.messages import BROKER_RESOURCE, ApiMessage, FieldValues, message
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.controller.releases import Release
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, release_apis, releases, request_class
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.security.client import ClientSecurity
from pykraft.testing.clusters.cluster_handle import cluster

K = ApiKey
MIRRORED: Final = (
    "compression.type",
    "delete.topic.enable",
    "group.consumer.max.size",
    "group.max.session.timeout.ms",
    "group.max.size",
    "group.min.session.timeout.ms",
    "log.cleanup.policy",
    "log.message.timestamp.after.max.ms",
    "log.message.timestamp.before.max.ms",
    "log.message.timestamp.type",
    "message.max.bytes",
    "num.partitions",
    "offset.metadata.max.bytes",
    "transaction.max.timeout.ms",
    "transaction.partition.verification.enable",
)
"""The broker configs that affect responses. The reference cluster copies them from the target."""
ASSIGNMENT_INTERVAL: Final = "group.consumer.assignment.interval.ms"
_OF_THE_REFERENCE: Final = {
    "group.initial.rebalance.delay.ms": "0",
    "offsets.topic.num.partitions": "1",
    ASSIGNMENT_INTERVAL: "0",
    "transaction.state.log.num.partitions": "1",
    "broker.session.timeout.ms": "600000",
}
_REFERENCE_TIMEOUT_S: Final = 60.0


class TargetError(PykraftError):
    """The target cannot be tested. The message says why."""


@dataclass
class Target:
    """The cluster under test.

    `listed` has the APIs that it advertises, and `switched_off` maps each API that cannot be tested to the reason.
    """

    address: HostPort
    endpoint: Endpoint
    listed: NodeApiVersions
    features: Mapping[str, int]
    settings: dict[str, str] = field(default_factory=dict)
    switched_off: dict[ApiKey, str] = field(default_factory=dict)
    denied: set[str] = field(default_factory=set)
    """The groups of cases, such as E-TXN, whose requests the target's ACLs deny, or that have no coordinator."""
    replication_factor: int = -1
    """The replication factor of the run's topics; -1 means the cluster's default."""

    @property
    def pauses_between_assignments(self) -> bool:
        """Whether a KIP-848 group waits for some time before it computes its next assignment."""
        return self.settings.get(ASSIGNMENT_INTERVAL, "0") != "0"

    @property
    def nearest_release(self) -> Release:
        """The Kafka release whose API versions are closest to the target's; the latest wins a tie.

        If the target serves KIP-848 groups, only releases with the new group coordinator count.
        """

        def distance(release: str) -> int:
            own = {key: each.max_version - each.latest_version_unstable for key, each in release_apis(release).items()}
            return sum(abs(own.get(key, -1) - self.listed[key][1]) for key in ApiKey if key in self.listed)

        needs_new = K.CONSUMER_GROUP_HEARTBEAT in self.endpoint.versions.keys() - self.switched_off
        fitting = [each for each in releases() if not needs_new or Release.from_text(each).has_new_group_coordinator]
        return Release.from_text(min(reversed(fitting), key=distance))


def new_prefix() -> str:
    """Return a random prefix for the names of a run's topics, groups and transactional ids."""
    return f"pykraft-{secrets.token_hex(4)}-"


def discover(addresses: Sequence[HostPort], timeout_s: float, security: ClientSecurity | None = None) -> Target:
    """Describe the cluster of the first address that responds. Raises TargetError, UnreachableError."""
    endpoint = Endpoint({-1: addresses[0]}, {K.API_VERSIONS: [0]}, timeout_s, security)
    try:
        with closing(Client(endpoint, new_prefix())) as client:
            target = _target(client, addresses[0])
    except UnreachableError:
        if len(addresses) == 1:
            raise
        return discover(addresses[1:], timeout_s, security)
    with closing(Client(endpoint, new_prefix())) as client:
        for node in endpoint.brokers:
            try:
                broker_versions = listed_versions(
                    client.query(K.API_VERSIONS, 0, node) or _fail(endpoint.brokers[node])
                )
            except UnreachableError as error:
                raise TargetError(
                    f"{error}; this is the address that the target advertises for broker {node}"
                ) from None
            common = {
                key: [v for v in each if broker_versions.supports(key, v)] for key, each in endpoint.versions.items()
            }
            endpoint.versions = {K.API_VERSIONS: [0]} | {key: each for key, each in common.items() if each}
        target.settings = _settings(client)
    return target


def require_no_new_broker(target: Target) -> None:
    """Raise TargetError if a broker has joined since discovery, because responses that name it would look wrong."""
    bootstrap = replace(target.endpoint, brokers={-1: target.address})
    with closing(Client(bootstrap, new_prefix())) as client:
        listed = getattr(client.query(K.METADATA, topics=[]), "brokers", ())
    if joined := {each.node_id for each in listed} - target.endpoint.brokers.keys():
        raise TargetError(
            f"broker {min(joined)} has joined the target during the run: run again once all brokers have started"
        )


def listed_versions(response: ApiMessage) -> NodeApiVersions:
    """Return the versions in a response to ApiVersions."""
    return NodeApiVersions.of(cast("ApiVersionsResponseData", response))


def _fail(address: HostPort) -> NoReturn:
    raise TargetError(
        f"{address} gives no valid response to ApiVersions v0: is it a Kafka listener? TLS needs --command-config"
    )


def _target(client: Client, address: HostPort) -> Target:
    endpoint = client.endpoint
    listed = listed_versions(client.query(K.API_VERSIONS) or _fail(address))
    if K.BROKER_REGISTRATION in listed and K.PRODUCE not in listed:
        raise TargetError(
            f"{address} is a controller's listener: give a broker, or use"
            f" `pykraft conformance controller --bootstrap-controller {address}`"
        )
    usable = {
        key: [each for each in api.versions if listed.supports(key, each) and each <= request_class(key).MAX_VERSION]
        for key, api in APIS.items()
    }
    endpoint.versions = {K.API_VERSIONS: [0]} | {key: each for key, each in usable.items() if each}
    features = {}
    if listed.supports(K.API_VERSIONS, 3):
        request = message(K.API_VERSIONS, client_software_name="pykraft", client_software_version="1")
        finalized = getattr(client.exchange(request, 3), "finalized_features", ())
        features = {each.name: each.max_version_level for each in finalized}
    metadata = client.query(K.METADATA, topics=[])
    if metadata is None or not metadata.brokers:
        raise TargetError(
            f"{address} gives no valid response to Metadata that names a broker; SASL needs --command-config"
        )
    endpoint.brokers = dict(sorted((each.node_id, HostPort(each.host, each.port)) for each in metadata.brokers))
    endpoint.controller_id = metadata.controller_id
    endpoint.cluster_id = metadata.cluster_id
    return Target(address, endpoint, listed, features)


def _settings(client: Client) -> dict[str, str]:
    wanted, node = [*MIRRORED, ASSIGNMENT_INTERVAL], next(iter(client.endpoint.brokers))
    resource = {"resource_type": BROKER_RESOURCE, "resource_name": str(node), "configuration_keys": wanted}
    results = getattr(client.query(K.DESCRIBE_CONFIGS, node=node, resources=[resource]), "results", ())
    return {
        each.name: each.value for result in results for each in result.configs if each.name in wanted and each.value
    }


@contextmanager
def reference(target: Target, release: Release) -> Iterator[Endpoint]:
    """Run a pykraft cluster with the target's settings, as the reference for comparisons, and yield its endpoint.

    Raises ConfigError for a setting that pykraft cannot obey.
    """
    creates = K.CREATE_TOPICS in target.endpoint.versions
    settings = target.settings | _OF_THE_REFERENCE | {"auto.create.topics.enable": str(not creates).lower()}
    has_consumer_groups = release.has_new_group_coordinator
    known = [key for key in broker_definitions(release) if has_consumer_groups or not key.startswith("group.consumer.")]
    overrides: FieldValues = {key.replace(".", "_"): value for key, value in settings.items() if key in known}
    with cluster(1, release=str(release), **overrides) as running:
        endpoint = discover([HostPort.parse(running.bootstrap_servers)], _REFERENCE_TIMEOUT_S).endpoint
        endpoint.stop = target.endpoint.stop
        unused = [] if creates else [K.CREATE_TOPICS]
        if not has_consumer_groups:
            unused += [K.CONSUMER_GROUP_HEARTBEAT, K.CONSUMER_GROUP_DESCRIBE]
        endpoint.versions = {
            key: served_versions(key, listed) for key, listed in endpoint.versions.items() if key not in unused
        }
        yield endpoint
