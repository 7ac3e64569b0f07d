"""Automatic topic creation, for Metadata and FindCoordinator. Source: AutoTopicCreationManager.scala."""

import logging
from collections.abc import Collection
from functools import partial
from typing import Final

import trio

from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.registry import part
from pykraft.broker.settings import number
from pykraft.broker.transactions.coordinator import TRANSACTIONS_TOPIC
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)

CREATION_WAIT_S: Final = 1.0
"""How long a request waits for the topic creation that it triggers. After that, the creation continues alone."""
_SETTING_PREFIXES: Final = {OFFSETS_TOPIC: "offsets.topic", TRANSACTIONS_TOPIC: "transaction.state.log"}

log = logging.getLogger(__name__)


@part(
    settings=(
        "default.replication.factor",
        "num.partitions",
        "offsets.topic.num.partitions",
        "offsets.topic.replication.factor",
        "request.timeout.ms",
        "transaction.state.log.min.isr",
        "transaction.state.log.num.partitions",
        "transaction.state.log.replication.factor",
        "transaction.state.log.segment.bytes",
    )
)
class TopicCreator:
    """Sends CreateTopics for missing topics, with at most one request in flight for each."""

    def __init__(self, services: BrokerServices) -> None:
        self._services = services
        self._in_flight: dict[str, trio.Event] = {}
        self._last_failure = ""

    async def create(self, context: ClientContext | None, names: Collection[str]) -> None:
        """Create topics, and wait up to CREATION_WAIT_S for the result. A failure is only logged, as in Kafka.

        The creation uses the permissions of the client in `context`, or the broker's own if `context` is None.
        """
        if new := [name for name in names if name not in self._in_flight]:
            done = trio.Event()
            self._in_flight |= dict.fromkeys(new, done)
            self._services.nursery.start_soon(self._create, context, new, done)
        with trio.move_on_after(CREATION_WAIT_S):
            for each in {self._in_flight[name] for name in names}:
                await each.wait()

    async def _create(self, context: ClientContext | None, names: list[str], done: trio.Event) -> None:
        timeout_ms = number(self._services.config, "request.timeout.ms")
        try:
            request = CreateTopicsRequestData([self._topic(name) for name in names], timeout_ms)
            response = await (self._services.forwarder.send if context is None else context.forward)(request)
            for result in response.topics:
                if result.error_code not in (ErrorCode.NONE, ErrorCode.TOPIC_ALREADY_EXISTS):
                    self._report(f"{result.name!r}: {result.error_message}")
            await self._services.part(MetadataBarrier).wait()
        except Exception as error:
            self._report(f"{names[0]!r}: {error if isinstance(error, ApiError) else repr(error)}")
        finally:
            for name in names:
                del self._in_flight[name]
            done.set()

    def _report(self, failure: str) -> None:
        if failure != self._last_failure:  # Clients retry many times a second.
            self._last_failure = failure
            log.warning("Auto topic creation failed for %s", failure)

    def _topic(self, name: str) -> CreatableTopic:
        setting = partial(number, self._services.config)
        if name not in _SETTING_PREFIXES:
            return CreatableTopic(name, setting("num.partitions"), setting("default.replication.factor"))
        prefix = _SETTING_PREFIXES[name]
        configs = {
            "cleanup.policy": "compact",
            "compression.type": "producer",
            "segment.bytes": str(setting(f"{prefix}.segment.bytes")),
        }
        if name == TRANSACTIONS_TOPIC:
            configs["compression.type"], configs["unclean.leader.election.enable"] = "uncompressed", "false"
            configs["min.insync.replicas"] = str(setting(f"{prefix}.min.isr"))
        return CreatableTopic(
            name,
            setting(f"{prefix}.num.partitions"),
            setting(f"{prefix}.replication.factor"),
            configs=[CreatableTopicConfig(*each) for each in configs.items()],
        )
