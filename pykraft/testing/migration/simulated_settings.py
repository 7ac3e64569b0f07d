"""Which broker settings the simulated brokers of a migration refuse, because they would have to ignore them."""

from fnmatch import fnmatchcase
from typing import Final

from pykraft.broker.settings import CLEANING_RULES, is_obeyed, reason_without_effect
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, REPLICATION_QUOTAS
from pykraft.toolkit.migration.settings.logins import ANONYMOUS
from pykraft.toolkit.migration.settings.setting_readers import SUPER_USERS

_ACCEPTED: Final = """
    leader.imbalance.per.broker.percentage password.encoder.cipher.algorithm password.encoder.iterations
    password.encoder.key* control.plane.listener.name broker.id.generation.enable log.message.format.version
    metrics.* auto.include.jmx.reporter *.linger.ms log.initial.task.delay.ms controlled.shutdown.*retr*
    *socket.timeout.ms socket.connection.setup.* socket.listen.backlog.size
"""
"""Glob patterns of the settings that a KRaft cluster refuses, and a migration accepts.

ZooKeeper mode or the migration's checks obey those of the first two lines. The others only tune real brokers, and a
test may keep them in the options that it shares with those.
"""


def is_ignored(key: str, value: str | None) -> bool:
    """Return whether a setting would change what a test sees on real brokers, while simulated ones cannot obey it."""
    if key == SUPER_USERS:  # Every client is ANONYMOUS, and may do anything.
        return ANONYMOUS not in [each.strip() for each in (value or "").split(";")]
    if value is None or key not in BROKER_CONFIGS or key in CLEANING_RULES or key in REPLICATION_QUOTAS:
        return False
    return not (
        is_obeyed(key) or reason_without_effect(key) or any(fnmatchcase(key, each) for each in _ACCEPTED.split())
    )
