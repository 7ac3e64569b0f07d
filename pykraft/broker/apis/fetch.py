"""Fetch (1), from v4, of consumers and followers.

- Waits up to MaxWaitMs for MinBytes. The first batch is whole, however large it is; the last one may be cut off.
- v4 adds the isolation level, v5 the log start offset, v9 the leader epoch, v10 zstd, and v13 topic ids.
- v7 adds fetch sessions. If a fault rule fires on a request, the response covers all partitions of its session.
- v11 lets a consumer read from a follower, which the leader suggests if replica.selector.class is set.
- v12 adds the diverging epoch, v15 a follower's broker epoch, and v16 the address of a new leader.
- The fields of v17 and v18 concern the metadata log, and are ignored.
Source: KafkaApis.handleFetchRequest.
"""

import struct
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Final

from pykraft.broker.client_quotas import ClientQuotas
from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.leader_hints import LeaderHints
from pykraft.broker.purgatory import Delayed
from pykraft.broker.registry import handles, part
from pykraft.broker.replication.fetch_session import FetchSession, Result, fetch_response
from pykraft.broker.replication.partition_read import Fetcher, rejected
from pykraft.broker.replication.session_cache import NEW_SESSION, NO_SESSION, FetchSessionCache
from pykraft.broker.settings import number
from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import default_error
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import RequestHead
from pykraft.protocol.messages import fetch_response as m
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.server.services import RequestError

_SESSIONS_SINCE: Final = 7
_DIVERGING_EPOCH_SINCE: Final = 12
_LEADER_HINTS_SINCE: Final = 16
_READ_COMMITTED: Final = 1
_SESSION_ERRORS: Final = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND,
    ErrorCode.INVALID_FETCH_SESSION_EPOCH,
    ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)
_SLOTS: Final = "max.incremental.fetch.session.cache.slots"
_SELECTOR: Final = "replica.selector.class"
_API_KEY: Final = ApiKey.FETCH.to_bytes(2)
_UP_TO_SESSION: Final = struct.Struct(">13xii")
"""Unpacks SessionId and SessionEpoch from a Fetch request, starting at the position of MaxWaitMs."""
_REPLICA_ID_BYTES: Final = 4


@part(settings=(_SLOTS,))
class Fetches:
    """The fetch sessions of one incarnation of a broker, and its settings for Fetch."""

    def __init__(self, services: BrokerServices) -> None:
        config = services.config
        self.cache = FetchSessionCache(services.replicas, number(config, _SLOTS), Random())
        self.bytes_max = number(config, "fetch.max.bytes")
        self.selects_replicas = bool(config.properties.get(_SELECTOR, "").strip())
        self.quotas, self.acl_changes = services.part(ClientQuotas), 0
        services.subscribe(self._on_metadata)

    def _on_metadata(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        may_have_other_acls = delta is None or bool(delta.acls)
        if may_have_other_acls:
            self.acl_changes += 1

    def completion(self, frame: bytes, head: RequestHead) -> Callable[[FetchRequestData], None] | None:
        """Return a function that expands the decoded Fetch request to list all partitions of its fetch session.

        Returns None unless `frame` is an incremental Fetch with the expected epoch of a cached session.
        """
        if not self.cache.sessions or not frame.startswith(_API_KEY):
            return None
        try:
            header, _, position = head
            version = header.request_api_version
            position += _REPLICA_ID_BYTES if version < REPLICA_STATE_SINCE else 0
            session_id, epoch = _UP_TO_SESSION.unpack_from(frame, position)
        except struct.error:
            return None
        session = self.cache.sessions.get(session_id)
        is_incremental = session is not None and version >= _SESSIONS_SINCE and epoch == session.epoch
        return session.content.complete if session is not None and is_incremental else None


def _place_error(context: ClientContext, request: FetchRequestData, error: RequestError) -> m.FetchResponseData:
    """Build an error response. Fetch session errors are top-level; others go to each partition, where clients look."""
    if error.code in _SESSION_ERRORS and context.api_version >= _SESSIONS_SINCE:
        return m.FetchResponseData(error_code=error.code)
    return m.FetchResponseData(
        responses=[
            m.FetchableTopicResponse(
                topic.topic, topic.topic_id, [rejected(each.partition, error.code) for each in topic.partitions]
            )
            for topic in request.topics
        ]
    )


def _unsupported_version(context: ClientContext, request: FetchRequestData) -> m.FetchResponseData:
    """Build the UNSUPPORTED_VERSION response that Kafka sends if a result cannot be encoded in the Fetch's version."""
    response = _place_error(context, request, RequestError(ErrorCode.UNSUPPORTED_VERSION, None))
    response.error_code, response.session_id = ErrorCode.UNSUPPORTED_VERSION, request.session_id
    if context.services.config.release.fails_fetch_with_null_records:
        for topic in response.responses:
            for each in topic.partitions:
                each.records = None
    return response


@handles(ApiKey.FETCH, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: FetchRequestData) -> m.FetchResponseData:
    if context.injected is not None and context.injected.code in _SESSION_ERRORS:
        raise context.injected.as_error()
    fetches = context.part(Fetches)
    fetcher = _fetcher(context, request, fetches)
    session = fetches.cache.open(request, fetcher, context.requester.client_id)
    is_follower = fetcher.follower_id >= 0
    is_full = request.session_epoch in (NEW_SESSION, NO_SESSION)
    has_quota = not is_follower and fetches.quotas.is_active
    bytes_max = min(request.max_bytes, fetches.bytes_max)
    if has_quota:
        bytes_max = min(bytes_max, fetches.quotas.fetch_bytes_max(context.requester))
    opened_id = session.id
    try:
        results = await _read(context, request, session, fetcher, bytes_max)
        if results is None:
            return m.FetchResponseData(error_code=ErrorCode.INVALID_FETCH_SESSION_EPOCH, session_id=opened_id)
        if has_quota and (throttle_ms := _throttle_ms(context, fetches.quotas, session, results)):
            fetches.cache.remove(session if is_full else None)
            return m.FetchResponseData(throttle_ms, session_id=session.id)
        if session.id or is_follower or not is_full:
            results = session.note_sent(results)
        if _needs_later_version(context, results):
            return _unsupported_version(context, request)
        return _with_leader_hints(context, fetch_response(session.id, results), results)
    finally:
        if not session.id:
            session.close()


async def _read(
    context: ClientContext, request: FetchRequestData, session: FetchSession, fetcher: Fetcher, bytes_max: int
) -> list[Result] | None:
    """Wait for MinBytes and return the results, or None if a later request has taken over the session meanwhile."""
    session_id, epoch = session.id, session.epoch
    begin = partial(session.begin, fetcher, min(request.min_bytes, bytes_max), _check(context, fetcher))
    begin(is_complete=context.injected is not None or context.has_fault)
    if not session.is_ready and request.max_wait_ms > 0:
        await _wait(context, session, request.max_wait_ms / 1000)
        if session.epoch != epoch:
            return None
        if session.id != session_id:  # It was closed meanwhile.
            begin()
    return session.finish(bytes_max)


def _throttle_ms(context: ClientContext, quotas: ClientQuotas, session: FetchSession, results: list[Result]) -> int:
    """Charge the size of a Fetch response to the client's quota, and return the throttle time."""
    response = fetch_response(session.id, ((read, result) for read, result in results if read.has_news(result)))
    return quotas.throttle_fetch_ms(context.requester, len(response.encode(context.api_version)))


def _needs_later_version(context: ClientContext, results: list[Result]) -> bool:
    """Return whether the results have a diverging epoch that the request's version cannot express.

    This happens when a request of a later version has put LastFetchedEpoch into the session.
    """
    is_old = context.api_version < _DIVERGING_EPOCH_SINCE
    return is_old and any(result.diverging_epoch.end_offset >= 0 for _, result in results)


def _fetcher(context: ClientContext, request: FetchRequestData, fetches: Fetches) -> Fetcher:
    version, state, requester = context.api_version, request.replica_state, context.requester
    return Fetcher(
        version,
        state.replica_id if version >= REPLICA_STATE_SINCE else request.replica_id,
        state.replica_epoch,
        request.rack_id if fetches.selects_replicas else "",
        request.isolation_level == _READ_COMMITTED,
        (requester.principal, requester.client_host, fetches.acl_changes),
    )


def _check(context: ClientContext, fetcher: Fetcher) -> Callable[[str | None, int], None]:
    """Return a function of (topic, partition) that raises ApiError for an injected error or a missing permission."""
    allowed: dict[str, bool] = {}

    def check(topic: str | None, index: int) -> None:
        if context.injected is not None:
            context.check_injected(topic, index)
        if topic is None:
            return
        if topic not in allowed:
            allowed[topic] = (
                context.may_on_cluster(AclOperation.CLUSTER_ACTION)
                if fetcher.follower_id >= 0
                else context.authorize(AclOperation.READ, AclResourceType.TOPIC, topic)
            )
        if not allowed[topic]:
            raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED)

    return check


async def _wait(context: ClientContext, session: FetchSession, timeout_s: float) -> None:
    """Wait until the session is ready, until the timeout, or until the client closes its side of the connection."""
    epoch, delayed = session.epoch, Delayed()
    session.wait(delayed.complete)
    try:
        await delayed.wait(timeout_s, context.wait_disconnected)
    finally:
        if session.epoch == epoch:
            session.stop_waiting()


def _with_leader_hints(
    context: ClientContext, response: m.FetchResponseData, results: list[Result]
) -> m.FetchResponseData:
    failed = [(read, result) for read, result in results if result.error_code]
    if failed and context.api_version >= _LEADER_HINTS_SINCE:
        hints = LeaderHints(context)
        for read, result in failed:
            result.current_leader = m.LeaderIdAndEpoch(
                *hints.leader(read.name, result.partition_index, result.error_code)
            )
        response.node_endpoints = [m.NodeEndpoint(*each) for each in hints.endpoints]
    return response
