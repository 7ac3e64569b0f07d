"""Errors that reject a request or one of its entries, with Kafka's error code and a message.

Each message starts with Kafka's text, which people search for and tests match. pykraft's advice follows.
"""

from collections.abc import Iterable, Mapping, Sized
from typing import Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration
from pykraft.errors import PykraftError
from pykraft.protocol.errors import ErrorCode

RECORDS_PER_USER_OPERATION_MAX = 10_000
"""QuorumController.MAX_RECORDS_PER_USER_OP: one request may not write more; it is refused with POLICY_VIOLATION."""
PARTITIONS_NAMED_MAX: Final = 200_000
"""The maximum number of partitions in a request. Kafka has no such limit.

Each partition takes 300 bytes of memory until the response is sent.
"""

DEFAULT_MESSAGES: Final[Mapping[ErrorCode, str]] = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "This server does not host this topic-partition.",
    ErrorCode.TOPIC_AUTHORIZATION_FAILED: "Topic authorization failed.",
    ErrorCode.GROUP_AUTHORIZATION_FAILED: "Group authorization failed.",
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: "Cluster authorization failed.",
    ErrorCode.TOPIC_DELETION_DISABLED: "Topic deletion is disabled.",
    ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE: "The preferred leader was not available.",
    ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE: "Eligible topic partition leaders are not available.",
    ErrorCode.ELECTION_NOT_NEEDED: "Leader election not needed for topic partition.",
    ErrorCode.NO_REASSIGNMENT_IN_PROGRESS: "No partition reassignment is in progress.",
    ErrorCode.THROTTLING_QUOTA_EXCEEDED: "The throttling quota has been exceeded.",
    ErrorCode.UNKNOWN_TOPIC_ID: "This server does not host this topic ID.",
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS: "The coordinator is loading and hence can't process requests.",
    ErrorCode.NOT_COORDINATOR: "This is not the correct coordinator.",
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED: "Transactional Id authorization failed.",
    ErrorCode.PRODUCER_FENCED: "There is a newer producer with the same transactionalId which fences the current one.",
    ErrorCode.INVALID_PRODUCER_ID_MAPPING: (
        "The producer attempted to use a producer id which is not currently assigned to its transactional id."
    ),
}
"""The text that clients show for an error without a message (Errors.java)."""


class ApiError(PykraftError):
    """The rejection of a request, or of one entry if the response has a result for each entry.

    When an operation raises it, the whole request is refused: the server puts the code where Kafka's
    getErrorResponse does.
    """

    def __init__(self, code: ErrorCode, message: str) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message

    def __str__(self) -> str:
        return f"{self.code.name}: {self.message}"


def default_message(code: ErrorCode, addition: str = "") -> str:
    """Return Kafka's default message for an error code, followed by pykraft's addition."""
    return f"{DEFAULT_MESSAGES[code]} {addition}".rstrip()


def default_error(code: ErrorCode, addition: str = "") -> ApiError:
    """Build an ApiError with Kafka's default message for the code, followed by `addition`."""
    return ApiError(code, default_message(code, addition))


class TooManyRecordsError(ApiError):
    """A request would write more than RECORDS_PER_USER_OPERATION_MAX records; it is always refused as a whole."""

    def __init__(
        self,
        message: str = "Unable to perform excessively large batch operation. Split the request: it needs more than"
        f" {RECORDS_PER_USER_OPERATION_MAX} metadata records.",
    ) -> None:
        super().__init__(ErrorCode.POLICY_VIOLATION, message)


def check_record_limit(records: Sized, more: int = 0) -> None:
    """Raise TooManyRecordsError if `records` plus `more` further records exceed the limit for one request."""
    if len(records) + more > RECORDS_PER_USER_OPERATION_MAX:
        raise TooManyRecordsError


def partition_limit_error(topics: Iterable[Sized]) -> ApiError | None:
    """Return the error for a request with too many partitions, or None. `topics` has each topic's partitions."""
    named = sum(map(len, topics))
    if named <= PARTITIONS_NAMED_MAX:
        return None
    return TooManyRecordsError(
        f"Unable to perform excessively large batch operation. Split the request: it names {named} partitions, and"
        f" {PARTITIONS_NAMED_MAX} are allowed."
    )


def broker_with_epoch(image: MetadataImage, broker_id: int, epoch: int) -> BrokerRegistration:
    """Return a broker's registration after checking its epoch (ClusterControlManager.checkBrokerEpoch).

    Raises ApiError STALE_BROKER_EPOCH if the broker is not registered or has another epoch.
    """
    broker = image.brokers.get(broker_id)
    if broker is None:
        raise ApiError(ErrorCode.STALE_BROKER_EPOCH, f"No broker registration found for broker id {broker_id}")
    if broker.epoch != epoch:
        raise ApiError(
            ErrorCode.STALE_BROKER_EPOCH,
            f"Expected broker epoch {broker.epoch}, but got broker epoch {epoch}. Broker {broker_id} has registered"
            " again since it sent the request.",
        )
    return broker
