"""A new replica goes to the usable log directory that has the fewest."""

from types import SimpleNamespace

import pytest

from pykraft.broker.replication.log_dirs import LogDirs
from tests.broker.replicas import Broker


@pytest.mark.parametrize(
    ("failed", "path", "expected"), [("", None, "ab"), ("a", None, "bb"), ("", "watched", "aa"), ("ab", None, "ab")]
)
def test_a_failed_or_watched_directory_gets_a_replica_only_if_there_is_no_other(failed, path, expected):
    broker = Broker()
    lifecycle = SimpleNamespace(directory="a", more_directories={"b": path}, failed_directories=set(failed))
    directories = LogDirs(broker.state, None, lifecycle, broker.replicas)
    assert "".join(directories.placement().values()) == expected
    lifecycle.failed_directories = {"b"}
    assert "".join(directories.placement().values()) == expected, "a replica stays where it is"
