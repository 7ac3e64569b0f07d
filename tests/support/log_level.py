"""Keeps what `caplog` captures independent of the order of the tests."""

import logging
from contextlib import contextmanager

FACTORIES = {"kraft_controller_factory", "kraft_cluster_factory", "kafka_migration_factory"}
"""These fixtures set pykraft's log level to INFO until the session ends."""


@contextmanager
def default_log_level(item):
    """Undo the factories' level during a test without them. An autouse fixture would slow down the quick tests."""
    if not FACTORIES.isdisjoint(item.fixturenames):
        yield
        return
    level = _set_level(logging.NOTSET)
    try:
        yield
    finally:
        _set_level(level)


def _set_level(level):
    """Set pykraft's log level, and return the former one."""
    log = logging.getLogger("pykraft")
    if (former := log.level) != level:  # setLevel visits every logger.
        log.setLevel(level)
    return former
