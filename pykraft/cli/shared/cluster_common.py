"""Shared options for reaching ZooKeeper and controllers, with helpers that connect and read the metadata image."""

import argparse
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path

from pykraft.cli.shared.common import ADDRESS_PREFIX, client_security, command_config_option, host_port, say
from pykraft.client import zk_connection
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.files.text.source import is_from_text, require_binary
from pykraft.toolkit.log.records.image_json import image_to_json
from pykraft.toolkit.log.records.secrets import has_hidden_secrets
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.zookeeper.port import ZooKeeperPort


def addresses(text: str) -> list[str]:
    """Split a comma-separated list of HOST:PORT. Raises ArgumentTypeError."""
    found = [address.strip() for address in text.split(",") if address.strip()]
    plain = [address for address in found if not ADDRESS_PREFIX.match(address)]
    for address in plain or found or [text]:  # Prefixed addresses are tolerated if a plain one is given too.
        host_port(address)
    return found


def node_ids(text: str) -> frozenset[int]:
    """Parse a comma-separated list of node ids. Raises ArgumentTypeError."""
    try:
        return frozenset(int(part) for part in text.split(","))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not ID,ID,…") from None


def accept_option(parser: argparse.ArgumentParser) -> None:
    """Add `--accept`, which takes the ids of migration findings."""
    parser.add_argument(
        "--accept",
        nargs="+",
        default=[],
        action="extend",
        metavar="ID",
        help="ids of findings that you have judged harmless, as in the `accept` list of a plan",
    )


def zookeeper_option(parser: argparse.ArgumentParser, *, required: bool) -> None:
    """Add --zookeeper and --zk-tls-config-file."""
    parser.add_argument(
        "--zookeeper", required=required, metavar="CONNECT", help="the cluster's zookeeper.connect: HOST:PORT,…/chroot"
    )
    parser.add_argument(
        "--zk-tls-config-file",
        type=Path,
        metavar="FILE",
        help="properties file with the TLS and SASL settings for ZooKeeper, such as zookeeper.ssl.client.enable=true",
    )


def zookeeper_security(options: argparse.Namespace) -> ZooKeeperSecurity:
    """Read --zk-tls-config-file. Raises ConfigError, SecurityError, UserFileError."""
    path = options.zk_tls_config_file
    return ZooKeeperSecurity.of({} if path is None else KafkaConfig.read(path))


def check_security_files(options: argparse.Namespace) -> None:
    """Read --command-config and --zk-tls-config-file, so that a bad file ends a command before it waits or acts."""
    client_security(options)
    zookeeper_security(options)


def zookeeper(options: argparse.Namespace) -> AbstractAsyncContextManager[ZooKeeperPort]:
    """Connect to --zookeeper, without creating its chroot. Raises ZooKeeperError, UsageError."""
    seconds = zk_connection.ZOOKEEPER_TIMEOUT_MS // 1000
    notice = f"Waiting for ZooKeeper at {options.zookeeper}, for {seconds} s at most"
    return zk_connection.zookeeper(options.zookeeper, zookeeper_security(options), on_slow=partial(say, notice))


def image_options(parser: argparse.ArgumentParser, *, data: bool = True) -> None:
    """Add --command-config, --bootstrap-controller and, with `data`, the alternative --data. A source is required."""
    group = parser.add_mutually_exclusive_group(required=True) if data else parser
    group.add_argument(
        "--bootstrap-controller",
        type=addresses,
        required=not data,
        metavar="HOST:PORT,…",
        help="pykraft or Apache Kafka controllers; the metadata log is read from the active one",
    )
    if data:
        group.add_argument("--data", type=Path, metavar="DIR", help="data directory of a controller")
    command_config_option(parser)


def image_reader(options: argparse.Namespace) -> Callable[[], Awaitable[MetadataImage]]:
    """Return a function that reads the current metadata image from --data or --bootstrap-controller.

    The --data directory may belong to a running controller. With --bootstrap-controller, each call fetches only the new
    records. The function raises LogError, NodeRequestError.
    """
    if options.data is None:
        return LeadersLog(options.bootstrap_controller, client_security(options)).image

    async def read_directory() -> MetadataImage:
        log = StoredLog.at(options.data)
        log.require_whole("the cluster's metadata is not known")
        image = log.image()
        if is_from_text(log.root) and has_hidden_secrets(image_to_json(image)):
            require_binary(log.root, "a comparison of the secrets that it hides")
        return image

    return read_directory
