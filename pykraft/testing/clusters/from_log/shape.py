"""Selects the recorded metadata that `cluster(from_log=...)` copies, and describes what it leaves out."""

import logging
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from pykraft.broker.broker import SimulatedBroker, clients_of
from pykraft.common.descriptors import require_descriptors
from pykraft.common.wording import some
from pykraft.config.errors import ConfigError
from pykraft.config.values import ConfigValueError
from pykraft.core.controller.authorizer import (
    EVERYONE,
    WILDCARD_PRINCIPAL,
    AclOperation,
    AclPermission,
    AclResourceType,
)
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import DEFAULT_RELEASE, RELEASES, Release
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MINIMUM_BOOTSTRAP_VERSION
from pykraft.core.image.model import (
    Acl,
    BrokerRegistration,
    ConfigResource,
    ResourceType,
    TopicPartition,
    ZkMigrationState,
)
from pykraft.security.settings import ANONYMOUS
from pykraft.testing.clusters.cluster_layout import SESSION_TIMEOUT_MS, BrokerSpec, broker_places, release_named

log = logging.getLogger(__name__)

REPLICAS_PER_MS: Final = 3
"""A lower bound on the replicas that the brokers' shared thread loads per millisecond, even on a busy machine."""
LOAD_PATIENCE: Final = 20
"""The timeout for loading the metadata, as a multiple of the estimated loading time."""
IMAGE_BYTES_PER_RECORD: Final = 500
"""The estimated memory for each metadata record in an image. As in Kafka, each broker keeps its own image."""
MEMORY_WARNING_BYTES: Final = 1_000_000_000
_MACHINE_SPECIFIC_CONFIGS: Final = (
    "listeners",
    "advertised.listeners",
    "listener.*",
    "ssl.*",
    "sasl.*",
    "max.connections.per.ip.overrides",
    "cordoned.log.dirs",
)
"""Patterns of the dynamic broker configs that name addresses or files."""
_CLUSTER_ACTION: Final = (AclOperation.CLUSTER_ACTION, AclOperation.ALL)


class Shape:
    """The brokers and metadata that a test cluster copies from a recorded cluster.

    `release` is the Kafka release to behave like, and `fenced` has the ids of the brokers that are down. `left_out`
    describes each difference from the recorded cluster.
    """

    def __init__(
        self, image: MetadataImage, release: str | None = None, *, authorizer: bool = False, assumed: Sequence[str] = ()
    ) -> None:
        """Select the metadata to copy from `image`. Raises ConfigError.

        If `release` is given, its default feature levels replace the recorded levels. `assumed` lists the assumptions
        that were made to complete a partial log dump.
        """
        if not image.brokers and assumed:
            raise ConfigError(f"the excerpt names no broker up to offset {image.offset}: give the whole dump")
        if not image.brokers:
            raise ConfigError(f"no broker is registered at offset {image.offset} of the log: choose a later point")
        self.image = image
        self.brokers: Mapping[int, BrokerRegistration] = dict(sorted(image.brokers.items()))
        self.fenced = [key for key, each in self.brokers.items() if each.fenced]
        self.left_out = list(assumed)
        self._settings: dict[str, str] = {}
        self.features: Mapping[str, int] | None = None
        """The feature levels other than metadata.version; None for the defaults of the release."""
        self.release = release or self._recorded_release()
        self.configs = self._configs(release_named(self.release))
        self.acls = dict(image.acls)
        self.adds_broker_acl = False
        """Whether to add an ACL, beyond the recorded ACLs, that allows ClusterAction to the brokers."""
        if authorizer:
            self._let_brokers_in()
        elif image.acls:
            self._settings |= {"authorizer.class.name": STANDARD_AUTHORIZER, "super.users": EVERYONE}
        self.session_timeout_ms = SESSION_TIMEOUT_MS
        self._allow_for_size()
        self.left_out += self._other_differences()

    def places(self, port: int | Sequence[int], advertised_port: int | Sequence[int] | None = None) -> list[BrokerSpec]:
        """Return the brokers with their recorded ids and racks, on local ports. Raises ConfigError."""
        places = broker_places(list(self.brokers), port, (), advertised_port)
        return [each._replace(rack=self.brokers[each.broker_id].rack or None) for each in places]

    def settings_with(self, given: Mapping[str, str]) -> dict[str, str]:
        """Return the Kafka settings that the recorded cluster needs on all nodes, overridden by the `given` ones."""
        return {**self._settings, **given}

    def prepare(self, brokers: Mapping[int, SimulatedBroker]) -> None:
        """Before the brokers start, give them their recorded log directories and pause their out-of-sync replicas.

        Raises DescriptorLimitError.
        """
        require_descriptors(2 * len(brokers) * (len(brokers) + 3), f"{len(brokers)} brokers that replicate")
        self._warn_of_memory()
        behind = self._out_of_sync()
        for key, broker in brokers.items():
            parts = clients_of(broker)
            parts.lifecycle.take_directories(self.brokers[key].directories)
            parts.replicas.held = behind.get(key, set())

    def _warn_of_memory(self) -> None:
        image = self.image
        configs = sum(map(len, self.configs.values()))
        records = len(image.topics_by_id) + image.partition_count + configs + len(self.acls) + len(image.client_quotas)
        needed_bytes = len(self.brokers) * records * IMAGE_BYTES_PER_RECORD
        if needed_bytes >= MEMORY_WARNING_BYTES:
            log.warning(
                "The cluster will need at least %.1f GB of memory: each of %d brokers keeps all %s metadata records",
                needed_bytes / 1e9,
                len(self.brokers),
                f"{records:,}",
            )

    def _out_of_sync(self) -> dict[int, set[TopicPartition]]:
        """Return the partitions in which each unfenced broker is out of the ISR, by broker id.

        Fenced brokers are omitted, so they catch up when they are started.
        """
        by_broker = defaultdict[int, set[TopicPartition]](set)
        for topic in self.image.topics_by_id.values():
            for number, state in topic.partitions.items():
                if len(state.isr) < len(state.replicas):
                    for broker_id in set(state.replicas).difference(state.isr):
                        by_broker[broker_id].add(TopicPartition(topic.id, number))
        return {key: by_broker[key] for key, broker in self.brokers.items() if key in by_broker and not broker.fenced}

    def _recorded_release(self) -> str:
        if FEATURE_NAME not in self.image.features:
            self.left_out.append(f"The Kafka release is not recorded, so the cluster behaves like {DEFAULT_RELEASE}.")
            return str(DEFAULT_RELEASE)
        version = max(self.image.metadata_version, MINIMUM_BOOTSTRAP_VERSION)
        if version != self.image.metadata_version:
            self.left_out.append(f"metadata.version is {version.text}, not {self.image.metadata_version.text}.")
        releases = {_release_of(each) for each in self.brokers.values()} - {None}
        usable = sorted(each for each in releases if each is not None and version in each.metadata_versions)
        release = usable[0] if usable else Release.of_metadata_version(version)
        if len(usable) > 1:
            self.left_out.append(f"The brokers had the releases {some(sorted(usable))}; all behave like {release}.")
        self._settings["inter.broker.protocol.version"] = version.text
        supported = {each.name: range(each.min_version, each.max_version + 1) for each in release.features}
        levels = {name: level for name, level in self.image.features.items() if name != FEATURE_NAME}
        self.features = {name: level for name, level in levels.items() if level in supported.get(name, ())}
        if unknown := levels.keys() - self.features.keys():
            self.left_out.append(f"Features that Kafka {release} lacks are left out: {some(sorted(unknown))}.")
        return str(release)

    def _configs(self, release: Release) -> dict[ConfigResource, dict[str, str]]:
        kept = defaultdict[ConfigResource, dict[str, str]](dict)
        dropped = defaultdict[str, set[str]](set)
        for resource, configs in self.image.configs.items():
            for name, value in configs.items():
                if (reason := _reason_to_drop(resource.type, name, value, release)) is None:
                    kept[resource][name] = value
                else:
                    dropped[reason].add(name)
        self.left_out += [f"Configs {reason} are left out: {some(sorted(names))}." for reason, names in dropped.items()]
        return dict(kept)

    def _let_brokers_in(self) -> None:
        """Adjust the ACLs to allow ClusterAction to the brokers, whose principal here is always User:ANONYMOUS."""
        denying = [key for key, acl in self.acls.items() if _denies_brokers(acl)]
        for key in denying:
            del self.acls[key]
        if denying:
            self.left_out.append(f"{len(denying)} ACL(s) that deny ClusterAction to the brokers are left out.")
        self.adds_broker_acl = any(acl.resource_type == AclResourceType.CLUSTER for acl in self.acls.values())
        if self.adds_broker_acl:
            self.left_out.append(f"An ACL is added that allows ClusterAction to the brokers, which are {ANONYMOUS}.")

    def _allow_for_size(self) -> None:
        topics = self.image.topics_by_id.values()
        load_ms = sum(len(state.replicas) for each in topics for state in each.partitions.values()) // REPLICAS_PER_MS
        self.load_timeout_s = LOAD_PATIENCE * load_ms / 1000
        if load_ms > SESSION_TIMEOUT_MS // 2:
            self.session_timeout_ms += load_ms
            timeout_ms = str(self.session_timeout_ms)
            self._settings |= {"broker.session.timeout.ms": timeout_ms, "replica.lag.time.max.ms": timeout_ms}

    def _other_differences(self) -> Iterator[str]:
        image, brokers = self.image, self.brokers.values()
        if image.scram:
            yield f"{len(image.scram)} SCRAM credential(s) are left out."
        if image.delegation_tokens:
            yield f"{len(image.delegation_tokens)} delegation token(s) are left out."
        if image.zk_migration_state in (ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION):
            yield "The migration from ZooKeeper is left out: all brokers are in KRaft mode."
        if stopping := [each.id for each in brokers if each.in_controlled_shutdown and not each.fenced]:
            yield f"The controlled shutdown of broker(s) {some(sorted(stopping))} is left out: they keep running."
        if all(each.fenced for each in brokers):
            yield "All brokers are fenced in the log, so none runs: start them, or choose an earlier point."


def _release_of(broker: BrokerRegistration) -> Release | None:
    """Infer a broker's release from its highest supported metadata.version; None if unknown or in ZooKeeper mode."""
    highest = next((each.max_version for each in broker.features if each.name == FEATURE_NAME), None)
    fitting = (each for each in RELEASES if each.metadata_versions[-1] == highest)
    return None if broker.is_migrating_zk_broker else next(fitting, None)


def _reason_to_drop(resource_type: int, name: str, value: str, release: Release) -> str | None:
    if is_secret_config(resource_type, name):
        return "that are secret, or that Apache Kafka does not define,"
    if resource_type == ResourceType.BROKER and any(fnmatchcase(name, each) for each in _MACHINE_SPECIFIC_CONFIGS):
        return "of the brokers' listeners, addresses and files"
    if resource_type == ResourceType.TOPIC:
        try:
            topic_configs(release)[name].parse(value)
        except KeyError, ConfigValueError:
            return f"that Kafka {release} rejects"
    return None


def _denies_brokers(acl: Acl) -> bool:
    return (
        acl.resource_type == AclResourceType.CLUSTER
        and acl.permission_type == AclPermission.DENY
        and acl.principal in (ANONYMOUS, WILDCARD_PRINCIPAL)
        and acl.operation in _CLUSTER_ACTION
    )
