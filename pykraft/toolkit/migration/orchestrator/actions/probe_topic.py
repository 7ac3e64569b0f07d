"""Creates and deletes the topic with which a run proves that the brokers follow the active controller.

A new topic is the most harmless change that every broker must learn of: a config reaches ZooKeeper-mode brokers through
ZooKeeper, and an election disturbs clients. The topic has a name that was never used, and no configs, so that its
deletion is none of those that Kafka replays wrongly.
"""

import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError, RejectedError
from pykraft.common.terminal import one_line
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.delete_topics_response import DeleteTopicsResponseData
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog

PREFIX: Final = "pykraft-probe-"
REPLICAS_MAX: Final = 3
"""The usual replication factor, which policies tend to demand."""
TIMEOUT_S: Final = 15.0
_TIMEOUT_MS: Final = int(TIMEOUT_S * 1000)


@asynccontextmanager
async def probe_topic(log: LeadersLog, broker_count: int, warn: Callable[[str], None]) -> AsyncIterator[str]:
    """Yield the name of a new topic with a partition for each broker to lead. Raises NodeRequestError.

    The topic is deleted afterwards, also if the run is interrupted. `warn` is told if that fails.
    """
    name, may_exist = PREFIX + secrets.token_hex(8), False
    request = CreateTopicsRequestData(
        [CreatableTopic(name, broker_count, min(broker_count, REPLICAS_MAX))], _TIMEOUT_MS
    )
    try:
        async with log.search.connected(TIMEOUT_S) as (node, _):
            may_exist = True
            (result,) = (await node.ask(request, CreateTopicsResponseData)).topics
        if result.error_code:
            may_exist = result.error_code in (ErrorCode.REQUEST_TIMED_OUT, ErrorCode.NOT_CONTROLLER)
            raise RejectedError(_rejection("CreateTopics", result.error_code, result.error_message))
        yield name
    finally:
        if may_exist:
            with trio.CancelScope(shield=True):
                if problem := await _delete(log, name):
                    warn(f"the empty topic {name} may be left over ({problem}): delete it when you can")


async def _delete(log: LeadersLog, name: str) -> str | None:
    """Delete a topic, and return why that has failed, if so."""
    request = DeleteTopicsRequestData([DeleteTopicState(name)], timeout_ms=_TIMEOUT_MS)
    try:
        async with log.search.connected(TIMEOUT_S) as (node, _):
            (result,) = (await node.ask(request, DeleteTopicsResponseData)).responses
    except NodeRequestError as error:
        return str(error)
    if result.error_code in (ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION):
        return None
    return _rejection("DeleteTopics", result.error_code, result.error_message)


def _rejection(api: str, code: int, message: str | None) -> str:
    return f"the controller rejects {api} with {error_name(code)}" + (f": {one_line(message)}" if message else "")
