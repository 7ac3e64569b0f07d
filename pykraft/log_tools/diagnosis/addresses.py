"""Finds brokers that advertise the same address. ZooKeeper rejected that; a KRaft controller accepts it."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from ipaddress import ip_address
from typing import NamedTuple

from pykraft.common.address import HostPort
from pykraft.image.metadata_image import MetadataImage


class SharedAddress(NamedTuple):
    """An address that several unfenced brokers advertise for one listener."""

    address: str
    brokers: tuple[int, ...]


def is_loopback(host: str) -> bool:
    """Return whether a host is each machine's own."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def shared_addresses(image: MetadataImage) -> Iterator[SharedAddress]:
    """Yield the shared addresses. A loopback listener beside others is left out: it serves each broker's own host."""
    found = defaultdict[tuple[str, str, int], list[int]](list)
    for key, broker in sorted(image.brokers.items()):
        is_local = all(is_loopback(each.host) for each in broker.listeners)
        for each in () if broker.fenced else broker.listeners:
            if is_local or not is_loopback(each.host):
                found[each.name, each.host.lower(), each.port].append(key)
    for (name, host, port), brokers in found.items():
        if len(brokers) > 1:
            yield SharedAddress(f"{name}://{HostPort(host, port)}", tuple(brokers))
