"""Rewrites the controllers' addresses in their responses, so that brokers and clients keep using the proxy.

A broker finds the leader's address in Fetch responses (NodeEndpoints, KIP-853). It also uses the log's
KRaftVotersRecord with kraft.version 1, and controller.quorum.voters with kraft.version 0. Admin clients use the
addresses in DescribeCluster and DescribeQuorum.

Source: KafkaRaftClient.java, NodeToControllerChannelManager.scala.
"""

import logging
from collections.abc import Iterator, Mapping
from typing import Any, Final

from pykraft.core.log.batch import ControlRecordType, decode_batch, encode_control_batch, iter_headers
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import LogError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, decode_request_header, decode_response, encode_request
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.fetch_response import PartitionData as FetchedPartition
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData, PartitionSnapshot
from pykraft.protocol.messages.voters_record import VotersRecord

log = logging.getLogger(__name__)

type Address = tuple[str, int]

SNAPSHOTS_MAX: Final = 1_000
"""The number of recent snapshots whose size change from rewritten addresses is remembered."""

_ADDRESSES_IN: Final = frozenset({ApiKey.FETCH, ApiKey.FETCH_SNAPSHOT, ApiKey.DESCRIBE_QUORUM, ApiKey.DESCRIBE_CLUSTER})
_CONTROLLERS: Final = 2
"""The endpoint type of controllers in DescribeCluster (KIP-919)."""
_LOOPBACK: Final = frozenset({"localhost", "127.0.0.1", "::1"})


class ControllerAddresses:
    """Rewrites the controllers' addresses in responses.

    `instead` maps each real address to its replacement. An unknown address is left unchanged, with one warning.
    """

    def __init__(self, instead: Mapping[Address, Address]) -> None:
        self._instead = {_normalized(address): other for address, other in instead.items()}
        self._reported: set[Address] = set()
        self._growth: dict[OffsetAndEpoch, int] = {}
        """The number of bytes by which rewriting the voters' addresses has grown each snapshot."""

    def replaced(self, request: bytes, response: bytes) -> bytes:
        """Return the response frame with the controllers' addresses rewritten, or unchanged if it has none."""
        header = decode_request_header(request)[0]
        if header.request_api_key not in _ADDRESSES_IN:
            return response
        key, version = header.request_api_key, header.request_api_version
        try:
            response_header, header_version, body = decode_response(response, key, version)
        except ProtocolError as error:
            log.warning("a response to %s cannot be read: its addresses stay: %s", ApiKey(key).name, error)
            return response
        changed = [self._replace(each) for each in _endpoints(body)]
        if isinstance(body, FetchResponseData):
            changed += [self._replace_in_log(each) for topic in body.responses for each in topic.partitions]
        elif isinstance(body, FetchSnapshotResponseData):
            changed += [self._replace_in_snapshot(each) for topic in body.topics for each in topic.partitions]
        return response_header.encode(header_version) + body.encode(version) if any(changed) else response

    def asked(self, request: bytes) -> bytes:
        """Return the request to forward to the controller, with its byte positions corrected if it is a FetchSnapshot.

        Rewriting addresses changes a snapshot's size, so the broker's positions differ from those in the controller's
        file.
        """
        if not self._growth or int.from_bytes(request[:2], "big") != ApiKey.FETCH_SNAPSHOT:
            return request
        try:
            header, _, body = decode_request(request)
        except ProtocolError:
            return request
        assert isinstance(body, FetchSnapshotRequestData)
        for topic in body.topics:
            for partition in topic.partitions:
                if partition.position:
                    partition.position -= self._growth.get(_snapshot(partition.snapshot_id), 0)
        return encode_request(header, body)

    def _replace_in_log(self, partition: FetchedPartition) -> bool:
        records = self._rewrite_voter_addresses(partition.records or b"")
        if records is None:
            return False
        partition.records = records
        return True

    def _replace_in_snapshot(self, partition: PartitionSnapshot) -> bool:
        """Rewrite the voters in a snapshot's first chunk, and adjust size and position. Return whether it changed."""
        snapshot = _snapshot(partition.snapshot_id)
        data = partition.unaligned_records or b""
        if not partition.position and (records := self._rewrite_voter_addresses(data)) is not None:
            partition.unaligned_records = records
            self._growth[snapshot] = len(records) - len(data)
            if len(self._growth) > SNAPSHOTS_MAX:
                del self._growth[next(iter(self._growth))]
        growth = self._growth.get(snapshot)
        if growth is None:
            return False
        partition.size += growth
        partition.position += growth if partition.position else 0
        return True

    def _replace(self, endpoint: Any) -> bool:
        """Rewrite an endpoint's `host` and `port` in place, and return whether it changed."""
        address = _normalized((endpoint.host, endpoint.port))
        instead = self._instead.get(address)
        if instead is None:
            if address not in self._reported and address not in map(_normalized, self._instead.values()):
                self._reported.add(address)
                log.warning(
                    "a controller is at %s:%d, which is not proxied: brokers may go there directly; give this address"
                    " as --to, with a --listen of its own",
                    endpoint.host,
                    endpoint.port,
                )
            return False
        endpoint.host, endpoint.port = instead
        return True

    def _rewrite_voter_addresses(self, data: bytes) -> bytes | None:
        """Return record batches with the voters' addresses rewritten, or None if there are none to replace.

        A truncated or corrupt batch, and everything after it, stays unchanged.
        """
        parts, changed, end = [], False, 0
        try:
            for position, header in iter_headers(data):
                part = data[position : position + header.size]
                if header.is_control:
                    batch = decode_batch(part)
                    records = [
                        self._rewrite_record(*each) for each in zip(batch.control_types, batch.values, strict=True)
                    ]
                    if [value for _, value in records] != batch.values:
                        changed = True
                        part = encode_control_batch(
                            records,
                            base_offset=header.base_offset,
                            leader_epoch=header.leader_epoch,
                            timestamp_ms=header.base_timestamp_ms,
                        )
                parts.append(part)
                end = position + header.size
        except LogError, ProtocolError:
            parts.append(data[end:])
        return b"".join(parts) if changed else None

    def _rewrite_record(self, control_type: int, value: bytes) -> tuple[int, bytes]:
        if control_type != ControlRecordType.KRAFT_VOTERS:
            return control_type, value
        voters = VotersRecord.decode(value, 0)
        changed = [self._replace(endpoint) for voter in voters.voters for endpoint in voter.endpoints]
        return control_type, voters.encode(0) if any(changed) else value


def _snapshot(snapshot_id: Any) -> OffsetAndEpoch:
    return OffsetAndEpoch(snapshot_id.end_offset, snapshot_id.epoch)


def _normalized(address: Address) -> Address:
    host, port = address
    return "localhost" if host.lower() in _LOOPBACK else host.lower(), port


def _endpoints(body: Any) -> Iterator[Any]:
    """Yield the structs in a response that hold a controller's address."""
    if isinstance(body, DescribeClusterResponseData):
        if body.endpoint_type == _CONTROLLERS:
            yield from body.brokers
    elif isinstance(body, DescribeQuorumResponseData):
        for node in body.nodes:
            yield from node.listeners
    else:
        yield from body.node_endpoints
