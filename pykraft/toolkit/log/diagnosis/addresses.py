"""Finds addresses that a KRaft controller accepts although they cannot work: shared ones, and local ones of voters."""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator
from ipaddress import ip_address
from typing import NamedTuple

from pykraft.common.address import HostPort
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.raft.voter_set import VoterSet


class SharedAddress(NamedTuple):
    """An address that several unfenced brokers advertise for one listener."""

    address: str
    brokers: tuple[int, ...]


def is_loopback(host: str) -> bool:
    """Return whether a host is `localhost` or a loopback IP address."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"


def shared_addresses(image: MetadataImage) -> Iterator[SharedAddress]:
    """Yield the addresses that several unfenced brokers advertise.

    A loopback listener is ignored if its broker also has non-loopback ones, since it only serves local clients.
    """
    found = defaultdict[tuple[str, str, int], list[int]](list)
    for key, broker in sorted(image.brokers.items()):
        is_local = all(is_loopback(each.host) for each in broker.listeners)
        if not broker.fenced:
            for each in broker.listeners:
                if is_local or not is_loopback(each.host):
                    found[each.name, each.host.lower(), each.port].append(key)
    for (name, host, port), brokers in found.items():
        if len(brokers) > 1:
            yield SharedAddress(f"{name}://{HostPort(host, port)}", tuple(brokers))


def shared_voter_addresses(
    image: MetadataImage, voter_ids: Collection[int], voter_set: VoterSet | None
) -> dict[str, list[int]]:
    """Return the addresses that several voters have, in their registrations or in a dynamic quorum's voter set.

    Before Kafka 3.9 a controller registers the address that it binds, so a wildcard does not count.
    """
    endpoints = {
        (key, listener.name, listener.host, listener.port)
        for key, controller in image.controllers.items()
        if key in voter_ids
        for listener in controller.listeners
    }
    unreachable = {} if voter_set is None else unreachable_voters(voter_set)  # These have a finding of their own.
    for voter in voter_set or ():
        endpoints.update((voter.key.id, name, host, port) for name, (host, port) in voter.endpoints.items())
    with_remote = {key for key, _, host, _ in endpoints if not is_loopback(host)}
    found = defaultdict[str, set[int]](set)
    for key, name, host, port in sorted(endpoints):
        serves_own_host = is_loopback(host) and key in with_remote
        if host not in ("", "0.0.0.0", "::") and key not in unreachable and not serves_own_host:
            found[f"{name}://{HostPort(host.lower(), port)}"].add(key)
    return {address: sorted(keys) for address, keys in found.items() if len(keys) > 1}


def unreachable_voters(voters: VoterSet) -> dict[int, str]:
    """Return, by voter id, the loopback addresses at which other voters cannot reach that voter.

    If all addresses are loopback addresses and differ, the quorum runs on one machine, and nothing is reported.
    """
    every = [(each.key.id, name, HostPort(*address)) for each in voters for name, address in each.endpoints.items()]
    remote = {name for _, name, address in every if not is_loopback(address.host)}
    uses = Counter((name, address) for _, name, address in every)
    return {
        key: f"{name}://{address}"
        for key, name, address in every
        if is_loopback(address.host) and (name in remote or (not remote and uses[name, address] > 1))
    }
