"""The names by which users select a broker's mode: `kraft`, or `zk` or `zookeeper` for ZooKeeper mode."""

from typing import Final, Literal, get_args

BrokerMode = Literal["kraft", "zk", "zookeeper"]
BROKER_MODES: Final[tuple[BrokerMode, ...]] = get_args(BrokerMode)


def is_zookeeper_mode(mode: str) -> bool:
    """Return True for `zk` and `zookeeper`, and False for `kraft`. Raises ValueError for any other value."""
    if mode not in BROKER_MODES:
        raise ValueError(f"{mode!r} is not a broker mode: use 'kraft', or 'zk' or 'zookeeper' for ZooKeeper mode")
    return mode != "kraft"
