"""The context and services that API handlers use, provided by a controller or by the replay of a recorded log."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple, Protocol

import msgspec

from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclResourceType, Authorizer
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import default_error
from pykraft.core.controller.heartbeats import SessionChange
from pykraft.core.controller.mutation_quotas import ControllerMutationQuotas, MutationQuota
from pykraft.core.controller.result import ControllerResult, OperationContext, Requester
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Endpoint
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.raft import voter_set
from pykraft.core.raft.events import RaftRequest, RaftResponse
from pykraft.gate import Gate
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.server.join_failures import JoinFailureReporter
from pykraft.server.scheduler import Scheduling
from pykraft.server.unsent import UnsentResponses
lazy from pykraft.security.login import SaslServerAuthenticator


class Operation[T](Protocol):
    """A controller operation: a pure function that takes the context, and returns records to write and a response."""

    def __call__(self, ctx: OperationContext, /) -> ControllerResult[T]: ...


class ReadImage[T](Protocol):
    def __call__(self, image: MetadataImage, /) -> T: ...


class MetadataWriter(Protocol):
    """The interface through which handlers read and change the cluster's metadata; see pykraft.server.writer."""

    async def read[T](self, fn: ReadImage[T], /, scheduling: Scheduling = Scheduling.INLINE) -> T:
        """Return the result of `fn` on the committed image. Raises ApiError NOT_CONTROLLER."""

    async def write[T](
        self,
        op: Operation[T],
        /,
        *,
        name: str = "",
        runs_in_premigration: bool = False,
        timeout_ms: int | None = None,
        on_timeout: Callable[[OperationContext], SessionChange] | None = None,
        raises: tuple[type[Exception], ...] = (),
        inline_if: Callable[[OperationContext], bool] | None = None,
    ) -> T:
        """Run an operation and return its response once its records are committed, as `Writer.write`."""


class Quorum(Protocol):
    """The raft quorum as this node knows it."""

    @property
    def leader_id(self) -> int | None:
        """The node id of the current epoch's leader, or None if no leader is known."""

    @property
    def epoch(self) -> int:
        """The latest leader epoch."""

    @property
    def high_watermark(self) -> int | None:
        """The offset before which everything is committed, None while this node does not know."""

    @property
    def leads(self) -> bool:
        """Whether this node leads, and the first record of its epoch is committed."""

    @property
    def kraft_version(self) -> int:
        """1 when the voters are kept in the log, 0 when they are configured (KIP-853)."""

    def leader_endpoint(self, listener: str) -> voter_set.Endpoint | None:
        """Where clients of this listener reach the leader, None when that is unknown."""

    async def ask(self, request: RaftRequest, api_version: int, listener: str) -> RaftResponse:
        """Handle a Raft request; a Fetch may wait. For FetchSnapshot, the caller adds the snapshot's bytes."""

    async def change_voters(
        self,
        request: AddRaftVoterRequestData | RemoveRaftVoterRequestData | UpdateRaftVoterRequestData,
        writer: MetadataWriter,
    ) -> None:
        """Add, remove or update a voter. Raises ApiError."""

    async def upgrade_kraft_version(self, writer: MetadataWriter, *, validate_only: bool = False) -> None:
        """Upgrade to kraft.version 1, which stores the voters in the log. Raises ApiError."""


class SnapshotFiles(Protocol):
    """The directory of the metadata log's snapshots, and the ids of those that can be fetched."""

    @property
    def directory(self) -> Path: ...

    @property
    def snapshots(self) -> Sequence[OffsetAndEpoch]:
        """The ids of the snapshots that can be fetched, oldest first."""


class FinalizedFeatures:
    """The finalized feature levels, and the image's offset when they were last changed or loaded (-1: none yet)."""

    def __init__(self) -> None:
        self.levels: Mapping[str, int] = {}
        self.offset = -1

    def load(self, image: MetadataImage) -> None:
        """Copy the feature levels and the offset from an image, unless it has no features yet."""
        if image.features:
            self.levels, self.offset = dict(image.features), image.offset

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Reload the feature levels from the image if `delta` changes any."""
        if delta.features:
            self.load(image)


class Services(msgspec.Struct, frozen=True):
    """The components of a node that API handlers use.

    `endpoint` is the advertised listener. `apis` has the (lowest, highest) version of each offered API, and `handler`
    finds its handler. `now_ms` is the wall clock, in ms since 1970, and never goes back. Every message passes the fault
    injection `gate`. `refusals` reports brokers that cannot join; it is None when a recorded log is replayed.
    """

    config: ControllerConfig
    cluster_id: str
    endpoint: Endpoint
    apis: Mapping[ApiKey, tuple[int, int]]
    handler: Callable[[ApiKey], Handler]
    writer: MetadataWriter
    quorum: Quorum
    log: SnapshotFiles
    authorizer: Authorizer
    mutation_quotas: ControllerMutationQuotas
    now_ms: Callable[[], int]
    unsent: UnsentResponses
    gate: Gate
    refusals: JoinFailureReporter | None = None
    features: FinalizedFeatures = msgspec.field(default_factory=FinalizedFeatures)
    unlisted_apis: Mapping[ApiKey, tuple[int, int]] = frozendict()
    """The APIs that have a handler although ApiVersions does not offer them, for clients that send them anyway."""
    logged_warnings: set[str] = msgspec.field(default_factory=set)
    """The warnings that this node has logged, of those that it logs only once."""


class RequestContext(msgspec.Struct, frozen=True):
    """A request as handlers see it: the services, the API and its version, the requester, the peer as `host:port`,
    and the SASL exchange if the listener has SASL."""

    services: Services
    api_key: ApiKey
    api_version: int
    requester: Requester
    peer: str
    login: SaslServerAuthenticator | None = None

    def authorize(self, operation: AclOperation, resource_type: AclResourceType, name: str) -> bool:
        """Whether the requester may do the operation on a resource."""
        requester = self.requester
        return self.services.authorizer.authorize(
            requester.principal, requester.client_host, operation, resource_type, name
        )

    def mutation_quota(self, strict_since: int) -> MutationQuota:
        """Return the requester's controller mutation quota, which is strict from API version `strict_since` on."""
        requester = self.requester
        return self.services.mutation_quotas.quota_for(
            requester.principal, requester.client_id, strict=self.api_version >= strict_since
        )

    def check_cluster_operation(self, needed: AclOperation) -> None:
        """Raise ApiError CLUSTER_AUTHORIZATION_FAILED unless the requester has this permission on the cluster."""
        if not self.authorize(needed, AclResourceType.CLUSTER, CLUSTER_NAME):
            raise default_error(
                ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
                f"{self.api_key.name} needs {needed.name} on the cluster, which {self.requester.principal} at"
                f" {self.requester.client_host} is not allowed.",
            )


class SuperUserContext(RequestContext, frozen=True):
    """Permits everything, so that a test's set-up and the web UI work with any authorizer."""

    def authorize(self, operation: AclOperation, resource_type: AclResourceType, name: str) -> bool:
        return True


class RequestError(NamedTuple):
    """Why a whole request failed."""

    code: ErrorCode
    message: str | None


type Handle = Callable[..., Awaitable[Any]]
"""An API handler: `await handle(context, request)` returns the response or raises ApiError."""
type PlaceError = Callable[..., Any]
"""A function `(context, request, error)` that builds the response for a request-level error."""
type CheckBody = Callable[..., None]
"""`check_body(request, api_version)` raises DecodeError for a body that decodes but that Kafka refuses to parse."""


class Handler(NamedTuple):
    """An API's handler function and its options.

    `place_error` builds the response for a request-level error (Kafka's getErrorResponse). `check_body` rejects a body
    that decodes but that Kafka would fail to parse. `needs` is the cluster permission that is checked before `handle`
    is called (ControllerApis.scala, AclApis.scala). Without it, the handler calls `RequestContext.authorize` itself, or
    serves everyone. `forwardable` says whether a broker may send the request in an Envelope (ApiKeys.java).
    """

    handle: Handle
    place_error: PlaceError
    check_body: CheckBody | None = None
    needs: AclOperation | None = None
    forwardable: bool = False
