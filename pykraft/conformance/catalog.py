"""The test cases for controllers and brokers. The endpoint suite's cases are not included."""

from typing import Any

from pykraft.conformance import broker, controller, zk_broker
from pykraft.conformance.case import Group


def all_groups() -> list[Group[Any]]:
    """Return the groups for controllers, KRaft brokers and ZooKeeper-mode brokers."""
    return [*controller.groups(), *broker.groups(), *zk_broker.groups()]
