"""The checks of a migration that need the running controllers: their release, certificates and log."""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.client.zk_reader import state_from
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.releases import Release
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.core.migration.passwords import CIPHER_SETTING, password_encoder
from pykraft.core.migration.preconditions import has_metadata
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.core.migration.znode_secrets import znode_text
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.comparison.live_comparison import BusyZnodes
from pykraft.toolkit.migration.comparison.zk_comparison import Compare, missing_operations, overwritten_values
from pykraft.toolkit.migration.comparison.znode_differences import harms_only_a_rollback, unaccepted
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.orchestrator.plans.cluster_files import ClusterFiles
from pykraft.toolkit.migration.progress.status_facts import BROKER_TIMEOUT_S
from pykraft.toolkit.migration.settings.controller_certificates import presented_certificate, stored_certificates
from pykraft.toolkit.migration.settings.protocol_versions import other_version
from pykraft.toolkit.migration.settings.setting_readers import IBP, SECRET
from pykraft.transport import open_stream
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import Create, SetData, ZooKeeperPort

MISSING_SETTLE_S: Final = 10.0
"""How long a difference between ZooKeeper and the log must persist before it counts: a write may be in flight."""
VALUES_SHOWN_MAX: Final = 3
VALUE_CHARACTERS_MAX: Final = 300


async def missing_writes(
    port: ZooKeeperPort,
    read_image: Callable[[], Awaitable[MetadataImage]],
    controller: KafkaConfig,
    settle_s: float | None = None,
    acceptances: Acceptances | None = None,
    *,
    forward: bool = False,
    narrow: Callable[[list[ZkOperation], MetadataImage], Awaitable[list[ZkOperation]]] | None = None,
) -> tuple[list[ZkOperation], list[str]]:
    """Compare ZooKeeper with the metadata log. Return (differences, warnings about skipped comparisons).

    Differences that the operator has accepted are omitted. With `forward` (not a rollback), so are constantly changing
    znodes, and the ACLs and quotas that dual write cannot mirror, which KRaft-mode brokers read from the log. `narrow`
    gets the differences of each reading with the image, and returns those that count.
    """
    busy = BusyZnodes(port)

    async def read(compare: Compare) -> list[ZkOperation]:
        found = compare(image := await read_image())
        if forward:
            found = [each for each in found if not harms_only_a_rollback(each)]
            found = await busy.left_out_of(found, image.offset)
        if narrow is not None:
            found = await narrow(found, image)
        return found if acceptances is None else unaccepted(found, acceptances)

    settle_s = MISSING_SETTLE_S if settle_s is None else settle_s
    missing = await missing_operations(port, read, _passwords(controller), settle_s)
    others = [each for each in missing if each.type is not ZkOperationType.UPDATE_BROKER_CONFIG]
    if (unknown := _unknown_encoder_settings(controller)) and others != missing:
        cause = "comes from a config provider" if unknown[0] in controller.unknown else "is not known on this host"
        return others, [f"{unknown[0]} {cause}: broker configs are not compared with ZooKeeper"]
    return missing, []


def known_passwords(controller: KafkaConfig) -> PasswordEncoder | None:
    """Return the encoder of the secrets in ZooKeeper, or None if one of its settings is unknown."""
    return None if _unknown_encoder_settings(controller) else _passwords(controller)


def _passwords(controller: KafkaConfig) -> PasswordEncoder:
    secret = controller.known.get(SECRET, "")
    return password_encoder("" if secret == HIDDEN else secret, controller.known) or PlainPasswords()


def _unknown_encoder_settings(controller: KafkaConfig) -> list[str]:
    """Return the settings that come from a config provider, or that an agent's report hides."""
    return [key for key in (SECRET, CIPHER_SETTING) if key in controller.unknown or controller.known.get(key) == HIDDEN]


async def both_values(port: ZooKeeperPort, missing: Sequence[ZkOperation]) -> list[str]:
    """Return lines that show ZooKeeper's value and the log's value for the first few `missing` writes."""
    shown = missing[:VALUES_SHOWN_MAX]
    held = await overwritten_values(port, shown)
    lines = []
    for operation in shown:
        if operation.problem:
            lines.append(f"{operation.subject}: {operation.problem}")
            continue
        existing = [op for op in operation.ops if op.path in held] or [operation.ops[0]]
        # The log's value of an entity is that of all its znodes, also of a spelling that is to be deleted.
        is_entity = operation.type is ZkOperationType.UPDATE_CLIENT_QUOTA
        op, znodes = (operation.ops[0], existing) if is_entity else (existing[0], existing[:1])
        wanted = znode_text(op.path, op.data) if isinstance(op, Create | SetData) and op.data else None
        lines += (
            f"{each.path}: ZooKeeper has {_shortened(held.get(each.path))}, the log has {_shortened(wanted)}"
            for each in znodes
            if held.get(each.path) != wanted  # The write may have arrived since the comparison.
        )
    return lines


def _shortened(value: str | None) -> str:
    if value is None:
        return "nothing"
    return value if len(value) <= VALUE_CHARACTERS_MAX else f"{value[:VALUE_CHARACTERS_MAX]}…"


async def stored_offset(port: ZooKeeperPort) -> int:
    """Return the offset in /migration, or -1. Raises ZnodeError, ZooKeeperError."""
    stored = await get_data(port, paths.MIGRATION)
    return -1 if stored is None else state_from(stored).kraft_metadata_offset


async def has_later_epoch(port: ZooKeeperPort, partitions: Iterable[Partition]) -> bool:
    """Return whether a state znode has a later epoch than /controller_epoch. Raises ZnodeError, ZooKeeperError."""
    counted = await get_data(port, paths.CONTROLLER_EPOCH)
    latest = max((each.controller_epoch for each in partitions), default=-1)
    return counted is not None and latest > znodes.decode_controller_epoch(counted.data)


def version_mismatch(image: MetadataImage | None, brokers: Iterable[KafkaConfig]) -> list[str]:
    """Return an error message if a broker's inter.broker.protocol.version differs from the metadata.version.

    Such a broker cannot register with the controllers. The list is empty if there is no mismatch.
    """
    if image is None or not has_metadata(image) or not (other := other_version(brokers, image.metadata_version)):
        return []
    return [
        (
            f"the controllers have metadata.version {image.metadata_version.text}, and brokers with {IBP}={other}"
            " cannot register with them: run `pykraft migration rollback`, then format the controllers with the"
            " brokers' version"
        )
    ]


async def controllers_release(
    addresses: Iterable[str], security: ClientSecurity | None, image: MetadataImage | None
) -> Release | None:
    """Return the oldest release among the controllers that respond, from the highest metadata.version of each.

    Later releases count as 3.9. Returns None if no controller responds, if there is no `image` yet, or if its
    metadata.version is 3.9 or later.
    """
    if image is None or not has_metadata(image) or image.metadata_version >= MetadataVersion.IBP_3_9_IV0:
        return None
    levels = []
    for address in addresses:
        with suppress(KeyError, NodeRequestError):  # The health checks wait for a controller that does not respond.
            async with connected(address, BROKER_TIMEOUT_S, security) as node:
                levels.append(min(node.feature_levels_max[FEATURE_NAME], MetadataVersion.IBP_3_9_IV0))
    return Release.of_metadata_version(MetadataVersion(min(levels))) if levels else None


async def controllers_certificates(files: ClusterFiles, security: ClientSecurity | None) -> dict[str, bytes]:
    """Return the certificates that the controllers are known to show to the brokers, by file name."""
    found = stored_certificates(files.in_migration_mode())
    if security is not None and security.context is not None:
        for name, controller in files.running_controllers().items():
            if (certificate := await presented_certificate(controller, security.context)) is not None:
                found[name] = certificate
    return found


async def closed_addresses(addresses: Iterable[str]) -> list[str]:
    """Return the addresses at which nothing accepts a connection."""
    closed = list(addresses)
    for address in closed.copy():
        with suppress(OSError), trio.move_on_after(BROKER_TIMEOUT_S):
            async with await open_stream(*HostPort.parse(address)):
                closed.remove(address)
    return closed
