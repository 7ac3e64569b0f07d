"""Configures a real broker's listener and log directories to match a broker in a replayed metadata log."""

from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.core.image.model import BrokerRegistration
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.replay.addresses import LOOPBACK
from pykraft.toolkit.replay.server import LISTENER_NAME

DEFAULT_LISTENER: Final = "PLAINTEXT"


class RecordedBrokerSpec(NamedTuple):
    """The ids and the listener of a broker in a replay.

    `directory_ids` is empty if the log does not have the broker.
    """

    cluster_id: str
    node_id: int
    listener_name: str
    port: int
    directory_ids: Sequence[Uuid]

    def listener_settings(self) -> dict[str, str]:
        """Return the broker settings for a single loopback listener, which uses PLAINTEXT regardless of its name."""
        name = self.listener_name
        return {
            "listeners": f"{name}://{LOOPBACK}:{self.port}",
            "inter.broker.listener.name": name,
            "listener.security.protocol.map": f"{name}:PLAINTEXT,{LISTENER_NAME}:PLAINTEXT",
        }

    def format_directories(self, first: Path) -> str:
        """Format one log directory per recorded directory id, and return the paths as a log.dirs value.

        The paths are `first`, `first-2` and so on. Without recorded ids, only `first` is formatted. A directory that is
        already formatted is left unchanged. Raises LogError, OSError.
        """
        paths = [first, *(first.with_name(f"{first.name}-{n}") for n in range(2, len(self.directory_ids) + 1))]
        formatted = {path: found.directory_id for path in paths if (found := read_meta_properties(path)) is not None}
        free_ids = (each for each in self.directory_ids if each not in formatted.values())
        for path in paths:
            if path not in formatted:
                path.mkdir(parents=True, exist_ok=True)
                write_meta_properties(path, MetaProperties(self.cluster_id, self.node_id, next(free_ids, None)))
        return ",".join(map(str, paths))


def listener_name(own: BrokerRegistration | None, brokers: Iterable[BrokerRegistration]) -> str:
    """Choose the listener name for a broker in a replay, preferring the name that most recorded `brokers` use.

    If the broker has its `own` registration, the name is chosen from there. A shared name matters because a Metadata
    response lists only the brokers and leaders that have the listener on which the request arrived.
    """
    counts = Counter(listener.name for broker in brokers for listener in broker.listeners)
    names = [*counts] if own is None else [each.name for each in own.listeners]
    return max((each for each in names if each != LISTENER_NAME), key=counts.__getitem__, default=DEFAULT_LISTENER)
