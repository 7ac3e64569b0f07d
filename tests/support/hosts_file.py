"""Makes `localhost` resolve as it does under other machines' hosts files, without changing this machine's.

As a program, this module takes a name from MACHINES and then the arguments of `pykraft`, and runs that command.
"""

import errno
import os
import socket
import sys
from typing import NamedTuple


class Machine(NamedTuple):
    """The addresses of `localhost` in the order of a hosts file, and whether the loopback interface has `::1`."""

    listed: tuple[str, ...]
    has_ipv6: bool = True

    @property
    def reachable(self):
        return {each for each in self.listed if self.has_ipv6 or ":" not in each}

    def imitate(self, patch):
        """Patch the socket module with `patch`, which is `setattr` or that of pytest's monkeypatch."""
        real_lookup, real_bind = socket.getaddrinfo, socket.socket.bind

        def lookup(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - the names of socket.getaddrinfo
            is_listed = host in ("localhost", b"localhost") and not flags & socket.AI_NUMERICHOST
            if not is_listed:
                return real_lookup(host, port, family, type, proto, flags)
            entries = (entry for line in self.listed for entry in real_lookup(line, port, 0, type, proto, flags))
            return [entry for entry in entries if family in (socket.AF_UNSPEC, entry[0])]

        def bind(sock, address):
            if sock.family == socket.AF_INET6 and address[0] != "::" and not self.has_ipv6:
                raise OSError(errno.EADDRNOTAVAIL, os.strerror(errno.EADDRNOTAVAIL))
            real_bind(sock, address)

        patch(socket, "getaddrinfo", lookup)
        patch(socket.socket, "bind", bind)


MACHINES = {
    "plain": Machine(("127.0.0.1",)),
    "ipv6-first": Machine(("::1", "127.0.0.1")),
    "ipv6-disabled": Machine(("::1", "127.0.0.1"), has_ipv6=False),
    "listed-twice": Machine(("127.0.0.1", "127.0.0.1")),
}


def has_ipv6_loopback():
    """Return whether this machine can listen on `::1`."""
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


if __name__ == "__main__":
    MACHINES[sys.argv.pop(1)].imitate(setattr)
    from pykraft.cli.main import main

    sys.exit(main())
