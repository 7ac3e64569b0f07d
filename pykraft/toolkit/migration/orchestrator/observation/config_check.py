"""Checks that the brokers which have restarted in KRaft mode have the topic configs of the metadata log.

This finds Kafka's bug `replayed-log` after the first restart even if the records that would predict it are gone.
"""

from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from pykraft.client.quorum import NodeRequestError
from pykraft.common.polling import async_poll
from pykraft.common.terminal import one_line
from pykraft.common.wording import listed, some
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.toolkit.migration.behaviour.observation import Facts
from pykraft.toolkit.migration.behaviour.stored import differing_keys
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, Severity, finding_id
from pykraft.toolkit.migration.progress.hazards import config_repair

CHANGE_IN_FLIGHT_S: Final = 3.0
"""How long a broker's config must differ from the log before it counts, since the config may just have changed."""
QUERY_INTERVAL_S: Final = 0.5

type ReadImage = Callable[[], Awaitable[MetadataImage]]
type ReadOverrides = Callable[[int, Sequence[str]], Awaitable[Facts]]
"""Asks a broker for the configs that the given topics override, and omits the topics that it does not describe."""


class ConfigCheck:
    """Compares each KRaft-mode broker with the log, until it has matched once since its last start.

    After the last broker's restart, all are compared again, since a topic may have been created again meanwhile.
    """

    def __init__(self) -> None:
        self._matched_epochs: dict[int, int] = {}
        self._had_zk_broker = False

    async def findings(self, read_image: ReadImage, read_overrides: ReadOverrides) -> list[Finding]:
        """Return a blocker for each topic with a wrong config, and a warning for each broker that hides topics.

        Raises NodeRequestError if the log cannot be read.
        """
        brokers = list((await read_image()).brokers.values())
        has_zk_broker = any(broker.is_migrating_zk_broker for broker in brokers)
        if self._had_zk_broker and not has_zk_broker:
            self._matched_epochs.clear()
        self._had_zk_broker = has_zk_broker
        found = []
        for broker in brokers:
            if broker.is_migrating_zk_broker or broker.fenced or self._matched_epochs.get(broker.id) == broker.epoch:
                continue
            comparison = _Comparison(broker.id, read_image, read_overrides)
            wrong = await async_poll(
                comparison.repeat, CHANGE_IN_FLIGHT_S, until=lambda left: not left, interval_s=QUERY_INTERVAL_S
            )
            found += [_wrong_config(broker.id, topic, keys) for topic, keys in wrong.items()]
            if comparison.gap:
                found.append(_not_compared(broker.id, comparison.gap))
            elif not wrong:
                self._matched_epochs[broker.id] = broker.epoch
        return found


class _Comparison:
    """The comparison of one broker with the log. `gap` says why some topics could not be compared."""

    def __init__(self, broker_id: int, read_image: ReadImage, read_overrides: ReadOverrides) -> None:
        self._broker_id, self._read_image, self._read_overrides = broker_id, read_image, read_overrides
        self._wrong: dict[str, list[str]] = {}
        self.gap = ""

    async def repeat(self) -> dict[str, list[str]]:
        """Query the broker, and return the differing keys of the topics that have differed at every query."""
        image = await self._read_image()
        topics = sorted(image.topics_by_name.keys() & (self._wrong or image.topics_by_name))
        try:
            overrides = await self._read_overrides(self._broker_id, topics)
        except NodeRequestError as error:
            self.gap = str(error)
            return self._wrong
        if hidden := [topic for topic in topics if topic not in overrides]:
            self.gap = f"DescribeConfigs is rejected for {some(hidden)}"
        differing = {topic: differing_keys(image, topic, configs) for topic, configs in overrides.items()}
        self._wrong = {topic: keys for topic, keys in differing.items() if keys}
        return self._wrong


def _wrong_config(broker_id: int, topic: str, keys: Sequence[str]) -> Finding:
    return Finding(
        Code.WRONG_CONFIG,
        Severity.BLOCKER,
        f"topic {one_line(topic)}",
        f"has another {one_line(listed(keys))} on broker {broker_id} than in the metadata log. A wrong retention or"
        " cleanup policy deletes messages, so act now",
        config_repair(one_line(listed(keys))),
        finding_id(Code.WRONG_CONFIG, topic),
    )


def _not_compared(broker_id: int, reason: str) -> Finding:
    return Finding(
        Code.NOT_COMPARED,
        Severity.WARNING,
        f"the topic configs of broker {broker_id}",
        f"are not all compared with the metadata log: {one_line(reason)}",
        "give the plan a `broker_command_config` with DescribeConfigs on all topics, on a host that reaches the broker",
        f"{Code.NOT_COMPARED}:topic-config:{broker_id}",
    )
