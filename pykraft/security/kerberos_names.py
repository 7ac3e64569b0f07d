"""Derives the names in Kerberos principals as Java's clients and ZooKeeper's servers do. DNS lookups block.

The Kerberos library has other rules for hosts: it follows aliases and reverse records wherever krb5.conf does not
forbid that, and would request tickets for other principals than the cluster's own clients do.

Source: java.net.InetAddress, sun.security.krb5.PrincipalName, org.apache.zookeeper.SaslServerPrincipal,
….server.auth.SaslServerCallbackHandler (ZooKeeper 3.8).
"""

import socket
from ipaddress import ip_address


def canonical_host(address: str) -> str | None:
    """Return the name in the reverse record of an IP address, if that name resolves to the address."""
    try:
        name, _ = socket.getnameinfo((address, 0), socket.NI_NAMEREQD)
        addresses = {ip_address(each[4][0]) for each in socket.getaddrinfo(name, None)}
    except OSError, UnicodeError:
        return None
    return name if ip_address(address) in addresses else None


def service_host(host: str, address: str) -> str:
    """Return the host part of the principal of a server that was reached as `host`, at the IP `address`.

    An IP address is replaced by its host name, and a short name by the fully qualified one. A DNS alias is kept.
    """
    host = host.lower().removesuffix(".")
    canonical = (canonical_host(address) or host).lower().removesuffix(".")
    try:
        ip_address(host)
    except ValueError:
        return canonical if canonical.startswith(f"{host}.") else host
    return canonical


def zookeeper_ids(principal: str) -> set[str]:
    """Return the ids that a principal can have in ZooKeeper's ACLs: servers may remove its host, its realm or both."""
    name, at, realm = principal.partition("@")
    return {start + end for start in (name, name.partition("/")[0]) for end in ("", at + realm)}
