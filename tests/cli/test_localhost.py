"""Starts the commands that listen on `localhost` under other machines' hosts files, and behind a proxy."""

import sys
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from pykraft.common.address import HostPort
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.transport import BlockingConnection
from tests.support import hosts_file
from tests.support.command import DEADLINE_S, started
from tests.support.proxies import behind_closed_proxy
from tests.toolkit.log.samples import CONTROLLER_DATA

pytestmark = pytest.mark.integration

needs_ipv6 = pytest.mark.skipif(not hosts_file.has_ipv6_loopback(), reason="this machine has no ::1")
FREE = "localhost:0"


def ask_for_versions(host, port):
    with BlockingConnection(host, port, "test", DEADLINE_S) as connection:
        assert connection.ask(ApiVersionsRequestData(), 0, ApiVersionsResponseData).api_keys


def get_page(host, port, path):
    with closing(HTTPConnection(host, port, timeout=DEADLINE_S)) as connection:
        connection.request("GET", path)
        assert connection.getresponse().status == 200


def voters_of(ready):
    return [each.partition("@")[2] for each in ready["voters"].split(",")]


@pytest.mark.parametrize(
    ("machine", "has_proxy"),
    [
        pytest.param("ipv6-first", False, marks=needs_ipv6),
        ("ipv6-disabled", False),
        ("listed-twice", False),
        ("plain", True),
    ],
)
def test_every_address_of_localhost_serves_clients_at_the_advertised_port(tmp_path, machine, has_proxy):
    with ExitStack() as stack:
        variables = behind_closed_proxy() if has_proxy else None

        def start(*words):
            program = sys.executable, "-P", hosts_file.__file__, machine
            return stack.enter_context(started(*words, program=program, env=variables))

        http = "--control", FREE, "--metrics", FREE, "--ui", FREE
        commands = (
            start("controller", "--data", tmp_path / "one", "--listen", FREE, *http),
            start("controller", "--data", tmp_path / "three", "--listen", FREE, "--controllers", 3),
            start("cluster", "--json", "--brokers", 2, "--host", "localhost", "--port", 0, "--bootstrap-port", 0),
            start("log", "serve", CONTROLLER_DATA, "--isolate", "--listen", FREE),
        )
        one, three, cluster, replay = (each.ready for each in commands)
        brokers = [each["address"] for each in cluster["brokers"]]
        kafka = [one["listener"], *voters_of(three), cluster["bootstrap_servers"], *brokers, replay["listener"]]
        pages = [(one["control"], "/"), (one["metrics"], "/healthz"), urlsplit(one["ui"])[1:3]]
        assert len(set(kafka)) == 8
        assert {HostPort.parse(each).host for each in (*kafka, *dict(pages))} == {"localhost"}
        for host in hosts_file.MACHINES[machine].reachable:
            for address in kafka:
                ask_for_versions(host, HostPort.parse(address).port)
            for address, path in pages:
                get_page(host, HostPort.parse(address).port, path)
        if has_proxy:
            assert start("faults", "brokers", "--control", one["control"]).process.wait(DEADLINE_S) == 0


@needs_ipv6
def test_three_controllers_take_free_ports_of_an_ipv6_address(tmp_path):
    with started("controller", "--data", tmp_path, "--listen", "[::1]:0", "--controllers", 3) as quorum:
        addresses = voters_of(quorum.ready)
        assert [each.rpartition(":")[0] for each in addresses] == ["[::1]"] * 3
        for each in addresses:
            ask_for_versions(*HostPort.parse(each))
