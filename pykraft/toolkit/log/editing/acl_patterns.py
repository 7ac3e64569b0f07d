"""Anonymises the prefixes and address ranges in ACLs, so that each ACL still matches the same resources and hosts.

Nesting is preserved: a pattern's pseudonym lies within that of the next wider pattern, and a name's pseudonym lies
within that of the narrowest matching pattern. All patterns must therefore be known before any name is anonymised.
"""

from collections.abc import Collection, Iterable
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Final

from pykraft.core.controller.authorizer import host_text
from pykraft.toolkit.log.errors import NotALogError

type Network = IPv4Network | IPv6Network
_FOR_DOCUMENTATION: Final = IPv6Network("2001:db8::/32")
"""The IPv6 documentation range (RFC 3849), which supplies pseudonyms because no real host is in it."""
_HOST_BITS: Final = 24


def address_outside_ranges(number: int) -> str:
    """Return the address with this number among those that lie in no pseudonym of a range."""
    return host_text(str(_FOR_DOCUMENTATION[number]))


class Prefixes:
    """Assigns pseudonyms to the ACL prefixes of one resource type.

    `shop.` becomes `prefix-1.`, and `shop.eu.` then `prefix-1.prefix-2.`. The `kept` names and their prefixes stay
    unchanged.
    """

    def __init__(self, kept: Collection[str] = ()) -> None:
        self._kept = kept
        self._numbers: dict[str, int] = {}

    def add(self, prefix: str) -> None:
        self._numbers.setdefault(prefix, len(self._numbers) + 1)

    def pseudonym(self, prefix: str) -> str:
        """Return the pseudonym of a prefix."""
        self.add(prefix)
        return prefix if self._is_kept(prefix) else self.beginning(prefix)

    def beginning(self, name: str) -> str:
        """Return the prefix that a name's pseudonym needs in order to match the same prefixed ACLs as the name."""
        text = ""
        for end in range(1, len(name) + 1):
            if (prefix := name[:end]) in self._numbers:
                # No kept name has a dot, so the dot keeps a longer prefix of such a name from matching.
                text = f"{prefix}." if self._is_kept(prefix) else f"{text}prefix-{self._numbers[prefix]}."
        return text

    def _is_kept(self, prefix: str) -> bool:
        return any(name.startswith(prefix) for name in self._kept)


class AddressRanges:
    """Assigns pseudonyms to the address ranges in ACLs, such as 10.0.0.0/8.

    Raises NotALogError if the ranges nest too deeply.
    """

    def __init__(self, ranges: Iterable[Network] = ()) -> None:
        self._places = dict.fromkeys(ranges, _FOR_DOCUMENTATION)
        inside: dict[Network | None, list[Network]] = {}
        for network in self._places:
            inside.setdefault(self._narrowest(network, network.prefixlen - 1), []).append(network)
        for outer in sorted(inside, key=lambda network: -1 if network is None else network.prefixlen):
            place = _FOR_DOCUMENTATION if outer is None else self._places[outer]
            bits = len(inside[outer]).bit_length()
            if place.prefixlen + bits + _HOST_BITS > place.max_prefixlen:
                raise NotALogError("the ACLs' address ranges nest too deeply: --drop ACCESS_CONTROL_ENTRY_RECORD")
            _for_single_addresses, *parts = place.subnets(bits)
            self._places.update(zip(inside[outer], parts, strict=False))

    def pseudonym(self, network: Network) -> str | None:
        """Return the pseudonym of a range, or None if no ACL has the range."""
        return str(self._places[network]) if network in self._places else None

    def address(self, host: str, number: int) -> str | None:
        """Return the pseudonym of an IP address, or None if it is in none of the ACLs' address ranges.

        The result is the address at index `number` in the anonymised version of the narrowest range that contains
        `host`.
        """
        if not self._places:
            return None
        try:
            single = ip_network(host)
        except ValueError:
            return None
        outer = self._narrowest(single, single.prefixlen)
        return None if outer is None else host_text(str(self._places[outer][number]))

    def _narrowest(self, network: Network, length_max: int) -> Network | None:
        around = (network.supernet(new_prefix=length) for length in range(length_max, -1, -1))
        return next((wider for wider in around if wider in self._places), None)
