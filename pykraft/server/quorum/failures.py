"""Says why a request to another controller failed, and what to do if that controller runs and rejects it."""

import os
from typing import Final, NamedTuple

from pykraft.errors import root_causes
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.security.settings import HandshakeError

_ADD_SUPER_USER: Final = "add this node's principal to super.users on every controller, and restart them"
_REMEDIES: Final[dict[int, str]] = {
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED: _ADD_SUPER_USER,
    # AuthorizerNotReadyException has no error code of its own.
    ErrorCode.UNKNOWN_SERVER_ERROR: "with an authorizer, a controller serves only super users until it has a leader,"
    f" and logs whom it rejects; {_ADD_SUPER_USER}",
    ErrorCode.INCONSISTENT_CLUSTER_ID: "check the voters' addresses, and that all data directories have the same"
    " cluster.id in meta.properties",
}
_HANDSHAKE_REMEDY: Final = "check the TLS and SASL settings of the controller listener on both nodes"


class Failure(NamedTuple):
    """The reason of a failed request in a few words. It has a `remedy` only if the other controller runs."""

    reason: str
    remedy: str = ""

    @staticmethod
    def of_code(error_code: int) -> Failure:
        """Describe a response with a top-level error."""
        return Failure(error_name(error_code), _REMEDIES.get(error_code, "look for the reason in the voter's log"))

    @staticmethod
    def of_exception(error: BaseException) -> Failure:
        """Describe a request without a response by its innermost cause, such as `Connection refused`."""
        is_rejected = isinstance(error, HandshakeError)
        while isinstance(error, BaseExceptionGroup) or error.__cause__ is not None:
            error = error.__cause__ or next(iter(root_causes(error)))
            is_rejected |= isinstance(error, HandshakeError)
        remedy = _HANDSHAKE_REMEDY if is_rejected else ""
        if isinstance(error, ConnectionError) and error.errno:
            return Failure(os.strerror(error.errno), remedy)
        return Failure(str(error) or "the request timed out", remedy)
