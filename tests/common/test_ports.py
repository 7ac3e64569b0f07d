"""Tests how a port is bound at the addresses of a name, whatever a hosts file lists for it."""

import errno
import socket
from contextlib import ExitStack, closing
from unittest.mock import Mock

import pytest

from pykraft.common import ports
from pykraft.common.ports import FREE_PORT_ATTEMPTS_MAX, HeldPort, check_port, open_listeners, unused_port
from tests.support.hosts_file import Machine, has_ipv6_loopback

needs_ipv6 = pytest.mark.skipif(not has_ipv6_loopback(), reason="this machine has no ::1")
BOTH = Machine(("::1", "127.0.0.1"))


async def bound_addresses(host, port=0):
    with ExitStack() as stack:
        return [stack.enter_context(each.socket).getsockname()[:2] for each in await open_listeners(host, port)]


def take_ipv6_ports(monkeypatch, stack, number):
    """Let another listener take the first `number` ports at ::1, each just before the code under test binds it."""
    real_bind, taken = socket.socket.bind, []

    def bind(sock, address):
        if address[0] == "::1" and len(taken) < number:
            taken.append(address[1])
            real_bind(other := stack.enter_context(socket.socket(socket.AF_INET6)), address)
            other.listen()
        real_bind(sock, address)

    monkeypatch.setattr(socket.socket, "bind", bind)
    return taken


@pytest.mark.parametrize(
    ("machine", "expected"),
    [
        pytest.param(BOTH, ["127.0.0.1", "::1"], marks=needs_ipv6),
        pytest.param(Machine(("::1", "::1")), ["::1"], marks=needs_ipv6),
        (Machine(("::1", "127.0.0.1"), has_ipv6=False), ["127.0.0.1"]),
        (Machine(("127.0.0.1", "127.0.0.1")), ["127.0.0.1"]),
        (Machine(("127.0.0.1", "fe80::1")), ["127.0.0.1"]),
        (Machine(("::ffff:127.0.0.1",)), ["127.0.0.1"]),
        (Machine(("127.0.0.1", "0.0.0.0")), ["127.0.0.1"]),
    ],
    ids=str,
)
async def test_each_usable_address_of_a_name_is_bound_once_at_the_same_port(monkeypatch, machine, expected):
    machine.imitate(monkeypatch.setattr)
    hosts, numbers = zip(*await bound_addresses("localhost"), strict=True)
    assert (list(hosts), len(set(numbers))) == (expected, 1)


@needs_ipv6
async def test_an_empty_host_listens_on_both_wildcard_addresses_at_the_same_port():
    (ipv4, port), ipv6 = await bound_addresses("")
    assert (ipv4, ipv6) == ("0.0.0.0", ("::", port))


@needs_ipv6
async def test_a_name_without_any_usable_address_is_an_error(monkeypatch):
    Machine(("::1",), has_ipv6=False).imitate(monkeypatch.setattr)
    with pytest.raises(OSError, match=f"Errno {errno.EADDRNOTAVAIL}"):
        await open_listeners("localhost", 0)


@needs_ipv6
async def test_a_port_in_use_at_only_the_second_address_is_an_error_and_leaves_the_first_unbound(monkeypatch):
    BOTH.imitate(monkeypatch.setattr)
    with closing(HeldPort("localhost", 0)) as free:
        port = free.port
    with socket.create_server(("::1", port), family=socket.AF_INET6):
        with pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
            check_port("localhost", port)
        with pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
            await open_listeners("localhost", port)
        check_port("127.0.0.1", port)


@needs_ipv6
async def test_port_0_takes_another_port_if_the_first_is_in_use_at_the_second_address(monkeypatch):
    BOTH.imitate(monkeypatch.setattr)
    with ExitStack() as stack:
        taken = take_ipv6_ports(monkeypatch, stack, 2)
        (_, port), ipv6 = await bound_addresses("localhost")
    assert (len(taken), port in taken, ipv6) == (2, False, ("::1", port))


@needs_ipv6
def test_the_search_for_a_free_port_ends_after_its_limit_of_attempts(monkeypatch):
    BOTH.imitate(monkeypatch.setattr)
    # An attempt whose port is really in use at 127.0.0.1 never reaches ::1, so the test counts the chosen ports.
    monkeypatch.setattr(ports, "next_port", next_port := Mock(wraps=ports.next_port))
    with ExitStack() as stack:
        take_ipv6_ports(monkeypatch, stack, FREE_PORT_ATTEMPTS_MAX + 1)
        with pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
            unused_port("localhost")
    assert next_port.call_count == FREE_PORT_ATTEMPTS_MAX


@needs_ipv6
@pytest.mark.skipif("sys.platform == 'darwin'", reason="macOS holds no port")
def test_a_held_port_is_reserved_at_every_address_of_its_name(monkeypatch):
    BOTH.imitate(monkeypatch.setattr)
    with closing(HeldPort("localhost", 0)) as held:
        for host in BOTH.listed:
            with pytest.raises(OSError, match=f"Errno {errno.EADDRINUSE}"):
                check_port(host, held.port)
