"""Scripted tests of a connection: version negotiation, response order, frame sizes and authentication."""

from collections.abc import Iterable, Iterator, Mapping
from itertools import product
from typing import Final

from pykraft.client.api_versions import NodeApiVersions
from pykraft.conformance.endpoint.abilities import ABILITIES, KEEP_OFFSETS, RUN_CLASSIC_GROUPS, STORE_RECORDS
from pykraft.conformance.endpoint.allow_list import BATCH_BYTES_MAX
from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.discovery import listed_versions
from pykraft.conformance.endpoint.generator.defaults import CLIENTS, LIBRDKAFKA, Defaults
from pykraft.conformance.endpoint.own_values import contradictions
from pykraft.conformance.endpoint.trial import FailedError, SkippedError, Trial, require
from pykraft.conformance.report import CONNECT
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.errors import ErrorCode

K = ApiKey
_BURSTS: Final = 5
"""The number of bursts of pipelined writes.

One burst can miss a fault, because a busy proxy may pass on a response before it reads the next request.
"""
_IN_FLIGHT: Final = 5
"""The number of Produce requests in flight at once, as in the Java producer by default."""
_USUAL_BATCH_BYTES_MAX: Final = 1_000_000
"""The batch size limit that is assumed if the target does not report one. It is librdkafka's default."""
_BATCH_OVERHEAD_MAX: Final = 80
_ALSO_NEEDED_TO: Final = {
    K.METADATA: [CONNECT],
    K.INIT_PRODUCER_ID: [STORE_RECORDS],
    K.FIND_COORDINATOR: [KEEP_OFFSETS, RUN_CLASSIC_GROUPS],
}
"""What else a client cannot do without an API that it uses by default, apart from that API's own ability."""


def _offered_versions(t: Trial, version: int) -> NodeApiVersions:
    """Return the target's API versions. Like a client, send ApiVersions in `version`, and fall back to v0."""
    is_offered = version == 0 or t.target.listed.supports(K.API_VERSIONS, version)
    response = t.response(t.send(K.API_VERSIONS, version), *([] if is_offered else [ErrorCode.UNSUPPORTED_VERSION]))
    return listed_versions(t.response(t.send(K.API_VERSIONS, 0)) if response.error_code else response)


def _require_as_in_version_0(t: Trial, offers: Iterable[NodeApiVersions]) -> None:
    listed = _offered_versions(t, 0)
    for offered, key in product(offers, APIS):
        require(f"the versions of API {key:d}, as in v0", listed.get(key), offered.get(key))


def _ids_that_send(client: Defaults, key: ApiKey) -> set[str]:
    """Return the client ids under which a client library uses an API: its producer's, its consumer's, or both."""
    if key in (K.API_VERSIONS, K.METADATA):
        return {client.producer_client_id, client.consumer_client_id}
    if key in (K.PRODUCE, K.INIT_PRODUCER_ID):
        return {client.producer_client_id}
    return {client.consumer_client_id}


def _stopped_by_their_offers(offers: Mapping[tuple[str, str], NodeApiVersions]) -> Iterator[tuple[str, str]]:
    """Yield each client and the ability that it loses, because it gets no usable version of an API that others get.

    `offers` has the ApiVersions response for each pair of a client's name and its client id.
    """
    for (name, client_id), offered in offers.items():
        for key, highest in CLIENTS[name].versions.items():
            if client_id not in _ids_that_send(CLIENTS[name], key):
                continue
            is_usable = any(offered.supports(key, version) for version in range(highest + 1))
            others_get_the_same = all(other.get(key) == offered.get(key) for other in offers.values())
            if not (is_usable or others_get_the_same):
                own = [ability for ability, (needed, _) in ABILITIES.items() if key in needed]
                yield from ((name, ability) for ability in [*own, *_ALSO_NEEDED_TO.get(key, ())])


def current_clients_negotiate(t: Trial) -> None:
    offers, failures, locked_out = {}, [], []
    for client in CLIENTS.values():
        for client_id in dict.fromkeys([client.producer_client_id, client.consumer_client_id]):
            begin = len(t.sequence)
            t.connect_as(client_id, client.first_correlation_id)
            try:
                offers[client.name, client_id] = _offered_versions(t, client.versions[K.API_VERSIONS])
            except FailedError as failure:
                failures.append((failure, t.sequence[begin:]))
                # After UNSUPPORTED_VERSION, librdkafka falls back even if it cannot read the rest of the response.
                if not (client is LIBRDKAFKA and t.connection.was_version_refused):
                    locked_out.append((client.name, CONNECT))
                break
    if failures:
        first, t.sequence = failures[0]
        first.stops = [*locked_out, *_stopped_by_their_offers(offers)]
        raise first
    try:
        _require_as_in_version_0(t, offers.values())
    except FailedError as failure:
        failure.stops = list(_stopped_by_their_offers(offers))
        raise


def a_newer_client_negotiates(t: Trial) -> None:
    offered = t.target.listed.get(K.API_VERSIONS, (0, 0))[1]
    newer = min(99, max(offered, request_class(K.API_VERSIONS).MAX_VERSION) + 1)
    _require_as_in_version_0(t, [_offered_versions(t, newer)])


def a_client_needs_no_id(t: Trial) -> None:
    t.connect_as(None)
    t.response(t.send(K.API_VERSIONS, 0))
    t.response(t.send(K.METADATA), *ErrorCode)


def responses_keep_their_order(t: Trial) -> None:
    t.create_topic()
    for key in [t.send(key) for key in (K.FETCH, K.API_VERSIONS, K.METADATA, K.API_VERSIONS)]:
        t.response(key)


def writes_keep_their_order(t: Trial) -> None:
    t.create_topic()
    for _ in range(_BURSTS):
        _write_in_a_burst(t)


def _write_in_a_burst(t: Trial) -> None:
    with t.connection.in_one_write():
        t.send(K.METADATA)
        sent = [t.send_record(b"%d" % number) for number in range(_IN_FLIGHT)]
    t.response(K.METADATA, *ErrorCode)
    offsets = [offset for key in sent for offset in t.values(t.response(key), "base_offset")]
    if sorted(set(offsets)) != offsets or len(offsets) != _IN_FLIGHT:
        raise FailedError("the offsets", f"{_IN_FLIGHT} ascending ones", offsets)


def a_frame_may_come_in_pieces(t: Trial) -> None:
    t.response(t.send(K.API_VERSIONS, 0, in_pieces=True))


def a_batch_may_reach_the_limit(t: Trial) -> None:
    limit = min(BATCH_BYTES_MAX, int(t.target.settings.get("message.max.bytes", _USUAL_BATCH_BYTES_MAX)))
    value = bytes(max(0, limit - _BATCH_OVERHEAD_MAX))
    t.create_topic()
    t.response(t.send_record(value))
    require("the sizes of the fetched values", [len(value)], [*map(len, t.fetch_until_records())])


def a_new_leader_has_its_address(t: Trial) -> None:
    if len(t.target.endpoint.brokers) < 2:
        raise SkippedError("the target has one broker")
    t.create_topic(connect_to_leader=False)
    responses = [t.response(key, *ErrorCode) for key in (t.send_record(b"astray"), t.send(K.FETCH))]
    for response in responses:
        for difference in contradictions(response, t.version(ApiKey(response.API_KEY)), t.client.cluster_metadata):
            require(difference.field, difference.expected, difference.actual)
    if not any(response.node_endpoints for response in responses):
        raise SkippedError("the target's responses do not have the leader's address of KIP-951")


def a_session_can_be_renewed(t: Trial) -> None:
    t.response(t.send(K.API_VERSIONS, 0))
    if not t.connection.session_ms:
        raise SkippedError("the target has no SASL sessions that expire")
    t.authenticate("SaslHandshake v1 and SaslAuthenticate, a second time", t.connection.log_in)


def the_first_handshake_version_works(t: Trial) -> None:
    security = t.target.endpoint.security
    has_password = security is not None and security.log_in and security.mechanism.startswith(("PLAIN", "SCRAM"))
    if not has_password or not t.target.listed.supports(K.SASL_HANDSHAKE, 0):
        raise SkippedError("it needs PLAIN or SCRAM, and SaslHandshake v0")
    t.authenticate("SaslHandshake v0, and tokens without a request header", t.connection.open_with_bare_tokens)
