"""AlterUserScramCredentials: the SCRAM credentials of users, made from salted passwords.

Sources: metadata/.../controller/ScramControlManager.java, clients/.../scram/internals/ScramFormatter.java, RFC 5802.
"""

from collections.abc import Sequence
from enum import IntEnum
from functools import partial
from itertools import chain
from typing import Final

from pykraft.core.controller.errors import ApiError, check_record_limit
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.model import ScramKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.alter_user_scram_credentials_response import (
    AlterUserScramCredentialsResponseData,
    AlterUserScramCredentialsResult,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.security.scram import derive_keys

ITERATIONS_MIN: Final = 4_096
ITERATIONS_MAX: Final = 16_384


type ScramChange = ScramCredentialDeletion | ScramCredentialUpsertion


class ScramMechanism(IntEnum):
    """The mechanisms by their codes on the wire."""

    SCRAM_SHA_256 = 1
    SCRAM_SHA_512 = 2

    @property
    def digest(self) -> str:
        return "sha256" if self is ScramMechanism.SCRAM_SHA_256 else "sha512"


_MECHANISMS: Final = frozenset(ScramMechanism)


def alter_user_scram_credentials(
    ctx: OperationContext, request: AlterUserScramCredentialsRequestData
) -> ControllerResult[AlterUserScramCredentialsResponseData]:
    """Handle AlterUserScramCredentials (v0), deletions first. A request may have only one change per user.

    Raises ApiError POLICY_VIOLATION for too many records.
    """

    def work(time_slice: TimeSlice) -> TimeSliced[AlterUserScramCredentialsResponseData]:
        changes: dict[str, list[ScramChange]] = {}
        for change in chain[ScramChange](request.deletions, request.upsertions):
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            changes.setdefault(change.name, []).append(change)
        refusals, records = yield from validated(time_slice, [*changes.values()], lambda ctx: partial(_change, ctx))
        check_record_limit(records)
        time_slice.write(records)
        done: list[AlterUserScramCredentialsResult] = []
        refused: list[AlterUserScramCredentialsResult] = []
        for user, refusal in zip(changes, refusals, strict=True):
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            if refusal is None:
                done.append(AlterUserScramCredentialsResult(user=user, error_message=None))
            else:
                refused.append(AlterUserScramCredentialsResult(user, refusal.code, refusal.message))
        return AlterUserScramCredentialsResponseData(results=done + refused)

    return in_time_slices(ctx, work)


def _change(ctx: OperationContext, changes: Sequence[ScramChange]) -> Records:
    """Validate one user's SCRAM change and return its record. Raises ApiError, also for more than one change."""
    _check(ctx, changes[0])
    if len(changes) > 1:
        raise ApiError(ErrorCode.DUPLICATE_RESOURCE, "A user credential cannot be altered twice in the same request")
    return [_record(changes[0])]


def _check(ctx: OperationContext, change: ScramChange) -> None:
    """Validate a SCRAM credential deletion or upsertion. Raises ApiError."""
    if not ctx.image.metadata_version.is_scram_supported:
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "The current metadata.version does not support SCRAM")
    check_change(change)
    if isinstance(change, ScramCredentialDeletion) and ScramKey(change.mechanism, change.name) not in ctx.image.scram:
        raise ApiError(ErrorCode.RESOURCE_NOT_FOUND, "Attempt to delete a user credential that does not exist")


def check_change(change: ScramChange) -> None:
    """Validate the fields of a deletion or upsertion, whatever credentials exist. Raises ApiError."""
    if not change.name:
        raise ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Username must not be empty")
    if change.mechanism not in _MECHANISMS:
        raise ApiError(ErrorCode.UNSUPPORTED_SASL_MECHANISM, "Unknown SCRAM mechanism")
    if isinstance(change, ScramCredentialDeletion):
        return
    if change.iterations < ITERATIONS_MIN:
        raise ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too few iterations")
    if change.iterations > ITERATIONS_MAX:
        raise ApiError(ErrorCode.UNACCEPTABLE_CREDENTIAL, "Too many iterations")
    if not change.salted_password:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "Empty salted password")


def _record(change: ScramChange) -> ApiMessageAndVersion:
    if isinstance(change, ScramCredentialDeletion):
        removal = RemoveUserScramCredentialRecord(name=change.name, mechanism=change.mechanism)
        return ApiMessageAndVersion(removal, 0)
    stored_key, server_key = scram_keys(ScramMechanism(change.mechanism), change.salted_password)
    credential = UserScramCredentialRecord(
        name=change.name,
        mechanism=change.mechanism,
        salt=change.salt,
        stored_key=stored_key,
        server_key=server_key,
        iterations=change.iterations,
    )
    return ApiMessageAndVersion(credential, 0)


def scram_keys(mechanism: ScramMechanism, salted_password: bytes) -> tuple[bytes, bytes]:
    """StoredKey and ServerKey of a salted password (RFC 5802 §3)."""
    keys = derive_keys(mechanism.digest, salted_password)
    return keys.stored, keys.server
