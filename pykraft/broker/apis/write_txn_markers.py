"""WriteTxnMarkers (27): appends markers and waits for the ISR, for a coordinator or for `kafka-transactions.sh abort`.

Needs ALTER or CLUSTER_ACTION on the cluster. Source: KafkaApis.handleWriteTxnMarkersRequest.
"""

from collections.abc import Mapping

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import AFTER_APPEND, wait_for_commits
from pykraft.broker.settings import number
from pykraft.broker.storage.record_batch import Marker
from pykraft.broker.transactions.transaction import VERSION_2, PartitionName
from pykraft.common.partitions import by_topic
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import write_txn_markers_response as m
from pykraft.protocol.messages.write_txn_markers_request import WritableTxnMarker, WriteTxnMarkersRequestData
from pykraft.server.services import RequestError

type _Codes = dict[PartitionName, ErrorCode]


def _names(marker: WritableTxnMarker) -> list[PartitionName]:
    return list(dict.fromkeys((topic.name, index) for topic in marker.topics for index in topic.partition_indexes))


def _response(results: Mapping[int, _Codes]) -> m.WriteTxnMarkersResponseData:
    def topics(codes: _Codes) -> list[m.WritableTxnMarkerTopicResult]:
        return [
            m.WritableTxnMarkerTopicResult(
                topic, [m.WritableTxnMarkerPartitionResult(index, codes[topic, index]) for index in indexes]
            )
            for topic, indexes in by_topic(codes).items()
        ]

    return m.WriteTxnMarkersResponseData(
        [m.WritableTxnMarkerResult(producer_id, topics(codes)) for producer_id, codes in results.items()]
    )


def _place_error(
    context: ClientContext, request: WriteTxnMarkersRequestData, error: RequestError
) -> m.WriteTxnMarkersResponseData:
    return _response({each.producer_id: dict.fromkeys(_names(each), error.code) for each in request.markers})


@handles(ApiKey.WRITE_TXN_MARKERS, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: WriteTxnMarkersRequestData) -> m.WriteTxnMarkersResponseData:
    if not context.may_on_cluster(AclOperation.ALTER):
        context.check_cluster_operation(AclOperation.CLUSTER_ACTION)
    results: dict[int, _Codes] = {}
    appended: dict[tuple[int, PartitionName], tuple[SimulatedPartition, int]] = {}
    for marker in request.markers:
        for name in _names(marker):
            try:
                appended[marker.producer_id, name] = _append(context, marker, *name)
            except ApiError as error:
                if error.code is ErrorCode.UNKNOWN_SERVER_ERROR and context.injected is None:
                    raise  # Kafka fails the whole request.
                results.setdefault(marker.producer_id, {})[name] = context.injected_error(*name) or error.code
    timeout_s = number(context.services.config, "request.timeout.ms") / 1000
    codes = await wait_for_commits(list(appended.values()), timeout_s)
    for (producer_id, name), code in zip(appended, codes, strict=True):
        results.setdefault(producer_id, {}).setdefault(name, context.injected_error(*name) or code)
    return _response(results)


def _append(context: ClientContext, each: WritableTxnMarker, topic: str, index: int) -> tuple[SimulatedPartition, int]:
    if context.injected_error(topic, index) not in AFTER_APPEND:
        context.check_injected(topic, index)
    try:
        replica = context.services.replicas.find(topic, index)
    except ApiError as error:  # Kafka only looks for a local log.
        raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, error.message) from error
    if each.producer_id < 0 or each.producer_epoch < 0:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "A marker needs a producer id and an epoch.")
    marker = Marker(each.producer_id, each.producer_epoch, each.transaction_result, each.coordinator_epoch)
    return replica, replica.append_marker(marker, bumps_epoch=each.transaction_version >= VERSION_2)
