"""Parses `zookeeper.connect` and `jute.maxbuffer`.

The syntax is based on ZooKeeper's Java client. Unlike that client, pykraft accepts a chroot that ends with a slash.

Source: org.apache.zookeeper.client.ConnectStringParser, ….common.PathUtils, ….common.ZKConfig (ZooKeeper 3.8).
"""

import re
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv6Address
from typing import Final, NamedTuple

from pykraft.common.address import PORT_MAX, HostPort
from pykraft.common.java.znode_paths import is_znode_path
from pykraft.errors import PykraftError
from pykraft.zookeeper.port import JUTE_MAXBUFFER_BYTES

JUTE_MAXBUFFER: Final = "jute.maxbuffer"
DEFAULT_PORT: Final = 2181
_INT_MAX: Final = 2**31 - 1
_SERVER: Final = re.compile(r"(?:\[(?P<ipv6>[^]]+)\]|(?P<name>[\w.-]+))(?::(?P<port>[0-9]{1,5})?)?")
_INTEGER: Final = re.compile(r"\+?(?:(?:0[xX]|#)([0-9a-fA-F]{1,16})|(0[0-7]{1,16})|([1-9][0-9]{0,16}))")
"""Matches a non-negative hexadecimal or octal number, or a positive decimal one, as for Java's Integer.decode."""


class ZooKeeperSettingError(PykraftError, ValueError):
    """A connect string, path or setting that ZooKeeper's client does not accept."""


class ConnectString(NamedTuple):
    """The servers of a `zookeeper.connect`, and its chroot: "" for none."""

    servers: tuple[HostPort, ...]
    chroot: str


def parse_connect(text: str) -> ConnectString:
    """Parse `HOST:PORT,…/chroot`. Blanks and empty entries are skipped. Raises ZooKeeperSettingError."""
    hosts, slash, chroot = text.strip().partition("/")
    try:
        servers = tuple(_server(entry.strip()) for entry in hosts.split(",") if entry.strip())
        if not servers:
            raise ZooKeeperSettingError("it names no server")
        return ConnectString(servers, parse_path(slash + chroot).rstrip("/") if slash else "")
    except ZooKeeperSettingError as error:
        raise ZooKeeperSettingError(
            f"zookeeper.connect is {text!r}, not of the form host:port,host:port/chroot: {error}"
        ) from None


def _server(entry: str) -> HostPort:
    found = _SERVER.fullmatch(entry)
    if found is not None and 0 < (port := int(found["port"] or DEFAULT_PORT)) <= PORT_MAX:
        with suppress(ValueError):
            host = str(IPv6Address(found["ipv6"])) if found["ipv6"] else found["name"].encode("idna").decode()
            return HostPort(host, port)
    raise ZooKeeperSettingError(f"{entry!r} is not HOST, HOST:PORT or [IPV6]:PORT")


def parse_path(text: str) -> str:
    """Return the path of a znode without trailing slashes. Raises ZooKeeperSettingError."""
    path = text.rstrip("/")
    if not text.startswith("/") or not is_znode_path(path or "/"):
        raise ZooKeeperSettingError(f"{text!r} is not the absolute path of a znode, such as /kafka")
    return path or "/"


def jute_maxbuffer(properties: Mapping[str, str]) -> int:
    """Return the size limit of a request to ZooKeeper, in bytes. Raises ZooKeeperSettingError."""
    text = properties.get(JUTE_MAXBUFFER)
    if text is None:
        return JUTE_MAXBUFFER_BYTES
    found = _INTEGER.fullmatch(text.strip())
    if found is not None:
        size = next(int(digits, base) for digits, base in zip(found.groups(), (16, 8, 10), strict=True) if digits)
        if 0 < size <= _INT_MAX:
            return size
    raise ZooKeeperSettingError(
        f"{JUTE_MAXBUFFER}={text}: give the number of bytes that the ZooKeeper servers have in -D{JUTE_MAXBUFFER},"
        " such as 8000000"
    )
