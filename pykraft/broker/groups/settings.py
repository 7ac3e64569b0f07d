"""The settings of a broker's classic groups."""

from __future__ import annotations

from pykraft.broker.groups.group import GroupSettings
from pykraft.broker.settings import number
from pykraft.controller.configs.controller_config import ControllerConfig


def classic_settings(config: ControllerConfig) -> GroupSettings:
    """Return the values that the settings had at the broker's start."""
    return GroupSettings(number(config, "group.max.size"), number(config, "group.initial.rebalance.delay.ms"))
