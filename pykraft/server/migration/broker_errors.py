"""Logs the errors in the responses of one ZooKeeper-mode broker.

Two problems on a broker are persistent: a partition log without a topic id, and the log of an older topic under the
name of a new one. Each is logged as one warning, with its possible causes and its remedy. The warning is not repeated
until the broker rejoins or the controller fails over.
"""

import logging
from collections.abc import Iterator
from typing import Final

from pykraft.common.wording import counted, some
from pykraft.core.migration.propagator import ControlRequest, RequestType
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.leader_and_isr_response import LeaderAndIsrResponseData
from pykraft.protocol.messages.stop_replica_response import StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData

log = logging.getLogger("pykraft.server.migration.broker_channels")
"""This module logs as `broker_channels`, because users' logging configurations refer to that name."""

type ControlResponse = LeaderAndIsrResponseData | UpdateMetadataResponseData | StopReplicaResponseData

PARTITION_LINES_MAX: Final = 10
"""The most partition errors of one response that are logged on a line each."""

_CAUSES_OF_REJECTION: Final = (
    "The broker's log has the cause, such as an expired ZooKeeper session, or a directory in its log.dirs without a"
    " topic id in partition.metadata, as a kill leaves it"
)
_REMEDY: Final = (
    'stop the broker and start it again. If its log names a directory with "does not have a topic ID", move that'
    " directory out of log.dirs before the start, unless the partition is assigned to the broker"
)


def is_rejected_full(request: ControlRequest, response: ControlResponse) -> bool:
    """Return whether a FULL LeaderAndIsr failed with UNKNOWN_SERVER_ERROR, as when a log has no topic id.

    Source: LogManager.findStrayReplicas (Kafka 3.6.2 to 3.9).
    """
    is_full = isinstance(request, LeaderAndIsrRequestData) and request.type == RequestType.FULL
    return is_full and response.error_code == ErrorCode.UNKNOWN_SERVER_ERROR


class BrokerErrors:
    """Logs the errors in one broker's responses, warning only once about each lasting problem."""

    def __init__(self, broker_id: int) -> None:
        self._broker_id = broker_id
        self._warned_of_old_logs = False
        self._warned_of_rejected_full = False

    def log_response(self, request: ControlRequest, response: ControlResponse, *, replaces_full: bool) -> None:
        """Log the errors of a response. With `replaces_full`, the request follows a FULL one that was rejected."""
        api = type(response).__name__.removesuffix("ResponseData")
        errors = [] if response.error_code else list(_partition_errors(request, response))
        old_logs = [name for name, code in errors if code == ErrorCode.INCONSISTENT_TOPIC_ID]
        if replaces_full:
            if old_logs and not self._warned_of_old_logs:
                self._warned_of_rejected_full = False  # An earlier warning has named no partition that is not served.
            self._warn_of_rejected_full(_after_replacement(response, old_logs))
            self._warned_of_old_logs |= bool(old_logs)
        elif is_rejected_full(request, response):
            self._warn_of_rejected_full("The broker has not got its partitions. To repair that")
        elif response.error_code:
            log.warning("Broker %d rejected %s: %s", self._broker_id, api, error_name(response.error_code))
        elif old_logs:
            self._warn_of_old_logs(old_logs)
        others = [(name, code) for name, code in errors if code != ErrorCode.INCONSISTENT_TOPIC_ID]
        for name, code in others[:PARTITION_LINES_MAX]:
            log.warning("Broker %d: %s of partition %s: %s", self._broker_id, api, name, error_name(code))
        if rest := others[PARTITION_LINES_MAX:]:
            names = some(sorted({error_name(code) for _, code in rest}))
            log.warning("Broker %d: %s of %s: %s", self._broker_id, api, counted(len(rest), "more partition"), names)

    def _warn_of_rejected_full(self, outcome: str) -> None:
        log.log(
            logging.INFO if self._warned_of_rejected_full else logging.WARNING,
            "Broker %d rejected LeaderAndIsr: UNKNOWN_SERVER_ERROR. %s",
            self._broker_id,
            f"{_CAUSES_OF_REJECTION}. {outcome}, {_REMEDY}",
        )
        self._warned_of_rejected_full = True

    def _warn_of_old_logs(self, partitions: list[str]) -> None:
        log.log(
            logging.INFO if self._warned_of_old_logs else logging.WARNING,
            "Broker %d: LeaderAndIsr of partition %s: INCONSISTENT_TOPIC_ID. The likely cause is the log of a deleted"
            " topic of that name. Stop the broker, move these directories out of its log.dirs, and"
            " start it",
            self._broker_id,
            some(partitions),
        )
        self._warned_of_old_logs = True


def _after_replacement(response: ControlResponse, old_logs: list[str]) -> str:
    """Describe, for a warning, how a broker responded when its rejected FULL request was resent as INCREMENTAL."""
    if response.error_code:
        return (
            f"The broker also rejected its partitions as an INCREMENTAL request, with {error_name(response.error_code)}"
            ", and does not serve them. To repair that"
        )
    if old_logs:
        return (
            f"The broker got its partitions as an INCREMENTAL request, but does not serve {some(old_logs)}"
            " (INCONSISTENT_TOPIC_ID), since it cannot set aside the logs of deleted topics. To repair that"
        )
    return (
        "The broker got its partitions as an INCREMENTAL request, but has not looked for stray replicas."
        " If one of its replicas stays out of the ISR, or if this recurs"
    )


def _partition_errors(request: ControlRequest, response: ControlResponse) -> Iterator[tuple[str, int]]:
    if isinstance(request, LeaderAndIsrRequestData) and isinstance(response, LeaderAndIsrResponseData):
        names = {each.topic_id: each.topic_name for each in request.topic_states}
        for topic in response.topics:
            for each in topic.partition_errors:
                if each.error_code:
                    yield f"{names.get(topic.topic_id, 'an unknown topic')}-{each.partition_index}", each.error_code
    elif isinstance(response, StopReplicaResponseData):
        for stopped in response.partition_errors:
            if stopped.error_code:
                yield f"{stopped.topic_name}-{stopped.partition_index}", stopped.error_code
