"""AddRaftVoter (80), RemoveRaftVoter (81), UpdateRaftVoter (82): v0, AddRaftVoter from release 4.2 on v0–1.
They change the voter set (KIP-853), one change at a time.

- Errors: INCONSISTENT_CLUSTER_ID; for UpdateRaftVoter, FENCED_LEADER_EPOCH or UNKNOWN_LEADER_EPOCH;
  NOT_LEADER_OR_FOLLOWER; INVALID_REQUEST for a voter without a directory or address; UNSUPPORTED_VERSION at
  kraft.version 0; REQUEST_TIMED_OUT while another change is not committed.
- A new voter must respond and have caught up (else REQUEST_TIMED_OUT), and needs an unused id (DUPLICATE_VOTER). The
  last voter cannot be removed (VOTER_NOT_FOUND).
- After two seconds without a majority the result is REQUEST_TIMED_OUT, but the change may still be committed.
- At kraft.version 0, from 4.1 on, UpdateRaftVoter is kept in memory for the upgrade to 1.
- Adding and removing need ALTER on the cluster, updating CLUSTER_ACTION.
- Responses have a top-level error code and message; that of UpdateRaftVoter has the code and the leader.
Source: raft/internals/{AddVoter,RemoveVoter,UpdateVoter}Handler.java.
"""

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.add_raft_voter_request import AddRaftVoterRequestData
from pykraft.protocol.messages.add_raft_voter_response import AddRaftVoterResponseData
from pykraft.protocol.messages.remove_raft_voter_request import RemoveRaftVoterRequestData
from pykraft.protocol.messages.remove_raft_voter_response import RemoveRaftVoterResponseData
from pykraft.protocol.messages.update_raft_voter_request import UpdateRaftVoterRequestData
from pykraft.protocol.messages.update_raft_voter_response import CurrentLeader, UpdateRaftVoterResponseData
from pykraft.server.registry import handles, top_level_error
from pykraft.server.services import RequestContext, RequestError


def _place_update_error(
    context: RequestContext, request: UpdateRaftVoterRequestData, error: RequestError
) -> UpdateRaftVoterResponseData:
    if error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
        return UpdateRaftVoterResponseData(error_code=error.code)
    return UpdateRaftVoterResponseData(error_code=error.code, current_leader=_leader(context))


def _leader(context: RequestContext) -> CurrentLeader:
    quorum = context.services.quorum
    host, port = quorum.leader_endpoint(context.requester.listener) or ("", -1)
    return CurrentLeader(-1 if quorum.leader_id is None else quorum.leader_id, quorum.epoch, host, port)


@handles(ApiKey.ADD_RAFT_VOTER, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle_add(context: RequestContext, request: AddRaftVoterRequestData) -> AddRaftVoterResponseData:
    await _change(context, request)
    return AddRaftVoterResponseData(error_message=None)


@handles(ApiKey.REMOVE_RAFT_VOTER, place_error=top_level_error, needs=AclOperation.ALTER, forwardable=True)
async def handle_remove(context: RequestContext, request: RemoveRaftVoterRequestData) -> RemoveRaftVoterResponseData:
    await _change(context, request)
    return RemoveRaftVoterResponseData(error_message=None)


@handles(ApiKey.UPDATE_RAFT_VOTER, place_error=_place_update_error, needs=AclOperation.CLUSTER_ACTION)
async def handle_update(context: RequestContext, request: UpdateRaftVoterRequestData) -> UpdateRaftVoterResponseData:
    ours = context.services.quorum.epoch
    _check_cluster(context, request.cluster_id)
    if request.current_leader_epoch != ours:
        newer = request.current_leader_epoch > ours
        code = ErrorCode.UNKNOWN_LEADER_EPOCH if newer else ErrorCode.FENCED_LEADER_EPOCH
        raise ApiError(code, f"the epoch is {ours}")
    await _change(context, request)
    return UpdateRaftVoterResponseData(current_leader=_leader(context))


async def _change(
    context: RequestContext,
    request: AddRaftVoterRequestData | RemoveRaftVoterRequestData | UpdateRaftVoterRequestData,
) -> None:
    _check_cluster(context, request.cluster_id)
    try:
        await context.services.quorum.change_voters(request, context.services.writer)
    except ApiError as error:
        if error.code is not ErrorCode.NOT_CONTROLLER:
            raise
        raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, error.message) from None


def _check_cluster(context: RequestContext, cluster_id: str | None) -> None:
    if cluster_id is not None and cluster_id != context.services.cluster_id:
        raise ApiError(
            ErrorCode.INCONSISTENT_CLUSTER_ID,
            f'The given id "{cluster_id}" doesn\'t match the cluster id "{context.services.cluster_id}"',
        )
