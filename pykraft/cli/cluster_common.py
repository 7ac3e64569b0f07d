"""Shared by `pykraft migration` and `pykraft zk`: their options, and the image that those name."""

from __future__ import annotations

import argparse
from contextlib import AbstractAsyncContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from pykraft.cli.common import client_security, command_config_option, load_properties, say
from pykraft.image.metadata_image import MetadataImage

if TYPE_CHECKING:
    from pykraft.security.zookeeper import ZooKeeperSecurity
    from pykraft.zookeeper.port import ZooKeeperPort


def addresses(text: str) -> list[str]:
    """The HOST:PORT of a comma-separated list. Raises ArgumentTypeError."""
    found = [address.strip() for address in text.split(",") if address.strip()]
    if not found or not all(":" in address and address.rpartition(":")[2].isdecimal() for address in found):
        raise argparse.ArgumentTypeError(f"{text!r} is not HOST:PORT,…, such as 127.0.0.1:9093")
    return found


def node_ids(text: str) -> frozenset[int]:
    """The ids of a comma-separated list. Raises ArgumentTypeError."""
    try:
        return frozenset(int(part) for part in text.split(","))
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not ID,ID,…") from None


def zookeeper_option(parser: argparse.ArgumentParser, *, required: bool) -> None:
    """--zookeeper."""
    parser.add_argument(
        "--zookeeper", required=required, metavar="CONNECT", help="ZooKeeper of the cluster: HOST:PORT,…/chroot"
    )
    parser.add_argument(
        "--zk-tls-config-file", type=Path, metavar="FILE",
        help="Kafka's settings for TLS and a login at ZooKeeper, such as zookeeper.ssl.client.enable=true",
    )  # fmt: skip


def zookeeper_security(options: argparse.Namespace) -> ZooKeeperSecurity:
    """What --zk-tls-config-file says. Raises UsageError, SecurityError."""
    from pykraft.security.zookeeper import ZooKeeperSecurity

    path = options.zk_tls_config_file
    return ZooKeeperSecurity.of({} if path is None else load_properties(path))


def zookeeper(options: argparse.Namespace) -> AbstractAsyncContextManager[ZooKeeperPort]:
    """A connection to the ZooKeeper of --zookeeper, which creates nothing there. Raises ZooKeeperError, UsageError."""
    from pykraft.ops import zk_survey as survey

    seconds = survey.ZOOKEEPER_TIMEOUT_MS // 1000
    notice = f"Waiting for ZooKeeper at {options.zookeeper}, for {seconds} s at most"
    return survey.zookeeper(options.zookeeper, zookeeper_security(options), on_slow=partial(say, notice))


def image_options(parser: argparse.ArgumentParser, *, data: bool = True) -> None:
    """--bootstrap-controller and --data, one of which must be given."""
    group = parser.add_mutually_exclusive_group(required=True) if data else parser
    group.add_argument(
        "--bootstrap-controller",
        type=addresses,
        required=not data,
        metavar="HOST:PORT,…",
        help="controllers of pykraft or Apache Kafka; the metadata log is read from their leader",
    )
    if data:
        group.add_argument("--data", type=Path, metavar="DIR", help="data directory of a controller")
    command_config_option(parser)


async def read_image(options: argparse.Namespace) -> MetadataImage:
    """The image of --data, whether its controller runs or not, or of the leader of --bootstrap-controller.

    Raises LogError, AskError.
    """
    if options.data is not None:
        from pykraft.replay.recorded import open_log

        return open_log(options.data).image()
    from pykraft.ops.status_facts import leaders_image

    return await leaders_image(options.bootstrap_controller, client_security(options))
