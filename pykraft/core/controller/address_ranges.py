"""Ranges of addresses (CIDR) as the hosts of ACLs, in the spellings that Kafka reads from 4.4 on.

Source: clients/.../server/authorizer/internals/CidrUtils.java, with SubnetUtils and SubnetUtils6 of Commons Net 3.13.
"""

import re
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address
from typing import Final

from pykraft.common.java.addresses import parse_address
from pykraft.common.java.numbers import parse_integer

CACHED_RANGES_MAX: Final = 1_000
_IPV4_RANGE: Final = re.compile(r"((?:[0-9]{1,3}\.){3}[0-9]{1,3})/([0-9]{1,2})")


@lru_cache(CACHED_RANGES_MAX)
def address_range(text: str, *, any_interface: bool = False) -> IPv4Network | IPv6Network:
    """Parse a CIDR range such as `10.0.0.0/8`. Host bits may be set, and leading zeros are decimal. Raises ValueError.

    The name of a network interface, as in `fe80::%eth0/64`, is refused, or ignored with `any_interface`.
    """
    if ":" not in text:
        found = _IPV4_RANGE.fullmatch(text)
        if found is None:
            raise ValueError("it is not four numbers with dots, a slash and a prefix length")
        return IPv4Network((IPv4Address(bytes(map(int, found[1].split(".")))), int(found[2])), strict=False)
    address, _, length = text.partition("/")
    literal = parse_address(address)
    if literal is None or not isinstance(literal.address, IPv6Address):
        raise ValueError(f"{address} is not an IPv6 address")
    if literal.interface is not None and not any_interface:
        raise ValueError(f"not every node may have the interface {literal.interface}, so leave it out")
    return IPv6Network((literal.address, parse_integer(length, 32)), strict=False)


def is_in_range(host: str, text: str, *, any_interface: bool = False) -> bool:
    """Return whether the IP address `host` is in the CIDR range `text`. False if either cannot be parsed."""
    if "/" not in text:
        return False
    try:
        return ip_address(host) in address_range(text, any_interface=any_interface)
    except ValueError:
        return False
