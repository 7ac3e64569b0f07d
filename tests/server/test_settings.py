"""Tests of the check that two options do not bind the same address and port."""

import pytest

from pykraft.cli.main import main
from pykraft.server.settings import check_distinct_ports


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--control 127.0.0.1:9 --ui localhost:9", "--control and --ui both use port 9"),
        ("--listen 127.0.0.1:9 --metrics :9", "the controller listener and --metrics both use port 9"),
    ],
)
def test_two_options_with_the_same_port_fail_with_an_error_that_mentions_both(
    arguments, message, tmp_path, capsys, caplog
):
    assert main(["controller", "--data", str(tmp_path / "data"), *arguments.split()]) == 2
    assert message in caplog.text + capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_a_repeated_port_is_allowed_if_it_is_0_or_the_hosts_differ():
    addresses = [("127.0.0.1", 0), ("127.0.0.1", 0), ("127.0.0.1", 9), ("127.0.0.2", 9), None]
    assert check_distinct_ports({str(number): each for number, each in enumerate(addresses)}) is None
