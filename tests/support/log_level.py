"""Keeps what `caplog` captures independent of the order of the tests."""

import logging

import pytest

FACTORIES = {"kraft_controller_factory", "kraft_cluster_factory", "kafka_migration_factory"}
"""These fixtures set pykraft's log level to INFO until the session ends."""


@pytest.fixture(autouse=True)
def default_log_level(request):
    log = logging.getLogger("pykraft")
    level = log.level
    if FACTORIES.isdisjoint(request.fixturenames):
        log.setLevel(logging.NOTSET)
    yield
    log.setLevel(level)
