"""The settings of a broker's classic groups."""

from pykraft.broker.groups.group import GroupSettings
from pykraft.broker.settings import number
from pykraft.core.controller.configs.controller_config import ControllerConfig


def classic_settings(config: ControllerConfig) -> GroupSettings:
    """Read the settings of classic groups from the broker's static configuration."""
    return GroupSettings(number(config, "group.max.size"), number(config, "group.initial.rebalance.delay.ms"))
