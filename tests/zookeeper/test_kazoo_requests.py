"""Tests that kazoo's exceptions are translated to pykraft's, for single requests and for batches of reads."""

import pytest
from kazoo import exceptions

from pykraft.zookeeper import errors, jute
from pykraft.zookeeper.kazoo_requests import ReadBatch, single_read, translated
from pykraft.zookeeper.port import GetChildren, GetData, ReadError


@pytest.fixture
def reads():
    return [single_read(read, jute.Chroot("")) for read in (GetData("/a"), GetChildren("/b"))]


@pytest.fixture
def delivered(reads):
    outcomes = []
    ReadBatch(reads).prepare(lambda _batch, value, error: outcomes.append(value or type(error)), 1)
    return outcomes


@pytest.mark.parametrize(
    ("kazoos", "expected"),
    [
        (exceptions.ConnectionLoss, errors.ConnectionLossError),
        (exceptions.SessionExpiredError, errors.SessionExpiredError),
        (exceptions.AuthFailedError, errors.AuthError),
        (exceptions.SessionClosedRequireSaslError, errors.AuthError),
        (exceptions.NoAuthError, errors.RequestFailedError),
        (ValueError, errors.ZooKeeperError),
    ],
)
def test_each_kazoo_error_is_translated_to_the_matching_port_error(reads, kazoos, expected):
    assert type(translated(kazoos(), reads[0])) is expected


def test_the_results_of_a_batch_of_reads_are_delivered_once_when_all_reads_are_complete(reads, delivered):
    reads[1].set_exception(exceptions.NoNodeError())
    assert delivered == []
    reads[0].set("data")
    reads[0].set_exception(exceptions.ConnectionLoss())
    assert delivered == [["data", ReadError(errors.ZkCode.NO_NODE)]]


def test_a_lost_connection_fails_the_whole_batch(reads, delivered):
    reads[0].set("data")
    reads[1].set_exception(exceptions.ConnectionLoss())
    assert delivered == [errors.ConnectionLossError]
