"""Tests the parsing of `zookeeper.connect` and `jute.maxbuffer`, with valid and invalid values.

The syntax is based on ZooKeeper's Java client. Unlike that client, pykraft accepts a chroot that ends with a slash.
"""

import pytest

from pykraft.cli.main import main
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.server.migration.session import _kazoo_port
from pykraft.zookeeper.settings import ZooKeeperSettingError, jute_maxbuffer, parse_connect


@pytest.mark.parametrize(
    ("text", "servers", "chroot"),
    [
        ("zk:2182,/kafka", "zk:2182", "/kafka"),
        (" a:1 ,, b_2.test , c: ", "a:1 b_2.test:2181 c:2181", ""),
        ("[::1]:2182,[::1]/a/b/", "[::1]:2182 [::1]:2181", "/a/b"),
        ("zk/", "zk:2181", ""),
    ],
)
def test_a_connect_string_is_parsed_into_servers_and_chroot(text, servers, chroot):
    found = parse_connect(text)
    assert (" ".join(map(str, found.servers)), found.chroot) == (servers, chroot)


@pytest.mark.parametrize(
    "text", [",", ":2181", "zk:x", "zk:65536", "zk:0", "a b:1", "a..b:1", "[zk]:1", "[::1", "tcp://zk:1", "zk:1/a/.."]
)
def test_a_malformed_connect_string_prints_a_one_line_error_and_exits_with_2(text, capsys):
    assert main(["zk", "dump", "--zookeeper", text]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert f"zookeeper.connect is {text!r}" in line


@pytest.mark.parametrize(("text", "size"), [("8000000 ", 8_000_000), ("0x9fffff", 0x9FFFFF), ("#10", 16), ("010", 8)])
async def test_the_controller_obeys_jute_maxbuffer(text, size):
    config = ControllerConfig.from_properties({"zookeeper.connect": "127.0.0.1:1", "jute.maxbuffer": text})
    assert _kazoo_port(config).request_bytes_max == size


@pytest.mark.parametrize("text", ["", "8M", "0", "00", "-1", "1_000", "2147483648"])
def test_an_invalid_jute_maxbuffer_is_rejected(text):
    with pytest.raises(ZooKeeperSettingError, match=r"jute\.maxbuffer="):
        jute_maxbuffer({"jute.maxbuffer": text})
