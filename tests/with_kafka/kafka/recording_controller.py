"""Runs `pykraft` and records what it sends to ZooKeeper-mode brokers about one topic.

Usage: recording_controller.py FILE TOPIC [pykraft's arguments]. Once a broker has responded to an UpdateMetadata or
LeaderAndIsr request for TOPIC, FILE gets a JSON line with the broker, the leaders and the epochs.
"""

import json
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from pykraft.cli.main import main
from pykraft.gate import Gate, Interceptor
from pykraft.protocol.frame import decode_request
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.transport import KafkaRequest

CONTROL_REQUESTS = LeaderAndIsrRequestData | UpdateMetadataRequestData


def record(file: Path, topic: str) -> None:
    """Patch `Gate` so that each control request about `topic` that this process sends is appended to `file`."""

    async def interceptor(message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        sent = time.time()
        response = await deliver(message)
        if isinstance(message, KafkaRequest) and not message.is_incoming:
            _, _, request = decode_request(message.frame)
            if isinstance(request, CONTROL_REQUESTS):
                write(request, message.peer, sent)
        return response

    def write(request: CONTROL_REQUESTS, peer: str, sent: float) -> None:
        partitions = {
            state.partition_index: {
                "leader": state.leader,
                "leader_epoch": state.leader_epoch,
                "isr": list(state.isr),
            }
            for each in request.topic_states
            if each.topic_name == topic
            for state in each.partition_states
        }
        if partitions:
            line = {
                "sent": sent,
                "answered": time.time(),
                "broker": peer,
                "request": type(request).__name__.removesuffix("RequestData"),
                "live_brokers": [each.id for each in request.live_brokers]
                if isinstance(request, UpdateMetadataRequestData)
                else [each.broker_id for each in request.live_leaders],
                "partitions": partitions,
            }
            with file.open("a") as output:
                output.write(json.dumps(line) + "\n")

    def __init__(self: Gate, *interceptors: Interceptor) -> None:  # noqa: N807 - replaces that of Gate
        self.interceptors = (interceptor, *interceptors)

    Gate.__init__ = __init__  # type: ignore[method-assign]  # to see what passes it


if __name__ == "__main__":
    record(Path(sys.argv.pop(1)), sys.argv.pop(1))
    sys.exit(main())
