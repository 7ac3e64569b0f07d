"""`pykraft migration rehearse --release` works with the files of a cluster that `pykraft lab` did not configure."""

import json
import socket

import pytest

from pykraft.cli.main import main
from pykraft.lab.ports import HOST
from tests.rehearsal.secured_cluster import write_cluster


@pytest.mark.nightly  # a minute
def test_a_secured_clusters_migration_can_be_rehearsed_with_real_kafka_nodes(tmp_path, capsys):
    with socket.socket() as unused:
        unused.bind((HOST, 0))
        code = main([*write_cluster(tmp_path, unused.getsockname()[1]), "--release", "3.9.1"])
    printed = capsys.readouterr()
    assert code == 0, printed.err
    assert [stage["restarts"] for stage in json.loads(printed.out)["stages"]] == [1, 2, 2, 1]
    assert "not-compared" not in printed.err
