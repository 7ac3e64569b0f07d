"""Finds the quorum leader with whichever APIs a controller offers, and a broker of its cluster."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Final, NamedTuple

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.metadata_log import fetch_request
from pykraft.client.quorum import NodeRequestError, QuorumFacts, RejectedError, connected_to_leader
from pykraft.conformance.case import FailedError, expect
from pykraft.conformance.controller.metadata_log import LOG, metadata_partition
from pykraft.conformance.wire import Traffic, WireConnection, connected
from pykraft.core.raft.requests import describe_quorum
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.security.client import ClientSecurity

CONTROLLER_APIS: Final = (ApiKey.BROKER_REGISTRATION, ApiKey.BROKER_HEARTBEAT, ApiKey.VOTE)
"""The APIs that identify a listener as a controller's, even if it also serves clients. Any one is enough."""
UNKNOWN_QUORUM: Final = QuorumFacts(-1, 0, -1, {}, {})
"""The placeholder for the quorum's state when neither DescribeQuorum nor Fetch reveals it."""


class AdminBroker(NamedTuple):
    """The broker of --bootstrap-server. `cluster_id` is None if the broker does not report it."""

    address: str
    versions: NodeApiVersions
    cluster_id: str | None


class Discovery:
    """Finds the quorum leader among `addresses` with DescribeQuorum, falling back to Fetch.

    If neither API works, the first node is assumed to lead.
    """

    def __init__(self, addresses: Sequence[str], timeout_s: float, security: ClientSecurity | None) -> None:
        self._addresses = addresses
        self._timeout_s = timeout_s
        self._security = security
        self._has_describe_quorum: bool | None = None
        """Whether DescribeQuorum finds the leader; None until the first search has ended."""

    async def require_controllers(self) -> None:
        """Raise NodeRequestError if an address offers Produce but no controller API. Ignores unreachable addresses."""
        for address in self._addresses:
            try:
                versions = NodeApiVersions.of(await self.api_versions(address))
            except NodeRequestError:
                continue
            if ApiKey.PRODUCE in versions and not any(key in versions for key in CONTROLLER_APIS):
                raise NodeRequestError(
                    f"{address} is a listener for clients: it offers Produce, and no BrokerRegistration. Give"
                    " the address of the controller's listener, or test this one with"
                    f" `pykraft conformance endpoint --bootstrap-server {address}`"
                )

    async def leader(self) -> tuple[str, QuorumFacts]:
        """Return the leader's address and its view of the quorum. Raises NodeRequestError."""
        error = NodeRequestError("no leader of the quorum was found")
        if self._has_describe_quorum is not False:
            try:
                async with connected_to_leader(self._addresses, self._timeout_s, self._security) as (node, quorum):
                    self._has_describe_quorum = True
                    return node.address, quorum
            except NodeRequestError as failure:
                if self._has_describe_quorum or isinstance(failure, RejectedError):
                    raise
                error = failure
        for address in self._addresses:
            with suppress(NodeRequestError):
                async with self._connected(address) as (connection, response):
                    versions = NodeApiVersions.of(response)
                    if self._has_describe_quorum is None and await _denies_leadership(connection, versions):
                        continue
                async with self._connected(address) as (connection, _):
                    if (found := await _leadership(connection, versions)) is not None:
                        self._has_describe_quorum = False
                        return address, found
        raise error

    async def api_versions(self, address: str) -> ApiVersionsResponseData:
        """Return a node's ApiVersions response in the highest common version. Raises NodeRequestError."""
        async with self._connected(address) as (_, response):
            return response

    async def broker(self, addresses: Sequence[str]) -> AdminBroker:
        """Return the first of these brokers that can create topics. Raises NodeRequestError."""
        reasons = []
        for address in addresses:
            try:
                async with self._connected(address) as (connection, response):
                    versions, cluster_id = NodeApiVersions.of(response), None
                    if (version := versions.latest_usable(ApiKey.DESCRIBE_CLUSTER)) is not None:
                        with suppress(FailedError):
                            cluster_id = (await connection.send(DescribeClusterRequestData(), version)).cluster_id
                if versions.latest_usable(ApiKey.CREATE_TOPICS) is not None:
                    return AdminBroker(address, versions, cluster_id or None)
                reasons.append(f"{address} does not list CreateTopics")
            except NodeRequestError as error:
                reasons.append(str(error))
        raise NodeRequestError(f"--bootstrap-server must name a broker that creates topics: {'; '.join(reasons)}")

    @asynccontextmanager
    async def _connected(self, address: str) -> AsyncIterator[tuple[WireConnection, ApiVersionsResponseData]]:
        try:
            async with connected(address, Traffic(), self._timeout_s, self._security) as connection:
                response = await request_api_versions(
                    connection.send,
                    is_undecodable=lambda error: isinstance(error, FailedError) and connection.is_usable,
                )
                expect(response, error_code=ErrorCode.NONE)
                yield connection, response
        except FailedError as failure:
            raise NodeRequestError(f"{address} cannot be tested, because ApiVersions failed: {failure}") from failure
        except OSError as error:
            raise NodeRequestError(f"{address} cannot be reached: {error}") from error


async def _denies_leadership(connection: WireConnection, versions: NodeApiVersions) -> bool:
    """Return whether the node's DescribeQuorum works, and says that the node does not lead."""
    if (version := versions.latest_usable(ApiKey.DESCRIBE_QUORUM)) is not None:
        with suppress(FailedError):
            response = await connection.send(describe_quorum(), version)
            code = response.error_code or metadata_partition(response.topics).error_code
            return bool(code == ErrorCode.NOT_LEADER_OR_FOLLOWER)
    return False


async def _leadership(connection: WireConnection, versions: NodeApiVersions) -> QuorumFacts | None:
    """Find the quorum's leader and epoch with Fetch, as a broker does.

    Returns None if this node says that it is not the leader, and UNKNOWN_QUORUM if Fetch does not work.
    """
    if (version := LOG.version(versions)) is None:
        return UNKNOWN_QUORUM
    epoch = 0
    with suppress(FailedError):
        for _ in range(2):
            partition = metadata_partition((await connection.send(fetch_request(epoch, 0, 0), version)).responses)
            leader = partition.current_leader
            if partition.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
                return None
            if partition.error_code != ErrorCode.FENCED_LEADER_EPOCH:
                voters = {leader.leader_id: partition.high_watermark}
                return QuorumFacts(
                    leader.leader_id, max(epoch, leader.leader_epoch), partition.high_watermark, voters, {}
                )
            epoch = leader.leader_epoch
    return UNKNOWN_QUORUM
