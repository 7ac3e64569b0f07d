"""ZooKeeper's result codes, and the exceptions of pykraft's ZooKeeper clients."""

import enum

from pykraft.errors import PykraftError


class ZkCode(enum.IntEnum):
    """ZooKeeper's result codes.

    A number that is not listed becomes `SYSTEM_ERROR`.
    Source: zookeeper-server KeeperException.Code.
    """

    OK = 0
    SYSTEM_ERROR = -1
    RUNTIME_INCONSISTENCY = -2
    DATA_INCONSISTENCY = -3
    CONNECTION_LOSS = -4
    MARSHALLING_ERROR = -5
    UNIMPLEMENTED = -6
    OPERATION_TIMEOUT = -7
    BAD_ARGUMENTS = -8
    UNKNOWN_SESSION = -12
    NEW_CONFIG_NO_QUORUM = -13
    RECONFIG_IN_PROGRESS = -14
    API_ERROR = -100
    NO_NODE = -101
    NO_AUTH = -102
    BAD_VERSION = -103
    NO_CHILDREN_FOR_EPHEMERALS = -108
    NODE_EXISTS = -110
    NOT_EMPTY = -111
    SESSION_EXPIRED = -112
    INVALID_CALLBACK = -113
    INVALID_ACL = -114
    AUTH_FAILED = -115
    SESSION_MOVED = -118
    NOT_READ_ONLY = -119
    EPHEMERAL_ON_LOCAL_SESSION = -120
    NO_WATCHER = -121
    REQUEST_TIMEOUT = -122
    RECONFIG_DISABLED = -123
    SESSION_CLOSED_REQUIRE_SASL_AUTH = -124
    QUOTA_EXCEEDED = -125
    THROTTLED_OP = -127

    @classmethod
    def _missing_(cls, value: object) -> ZkCode:
        return cls.SYSTEM_ERROR


class ZooKeeperError(PykraftError):
    """A request or the connection failed as a whole; errors of single operations are returned as values."""


class ConnectionLossError(ZooKeeperError):
    """The connection was lost while requests were in flight: their outcome is unknown.

    A write may or may not have been applied. Wait for `Session.wait_connected`, read back, then decide.
    """


class NotConnectedError(ZooKeeperError):
    """The request was not sent, because there is no connection or an earlier pipelined request was lost."""


class SessionExpiredError(ZooKeeperError):
    """ZooKeeper ended the session; its ephemeral znodes are gone.

    The outcome of requests in flight is unknown. The client opens a new session automatically, which
    `Session.wait_connected` waits for.
    """


class AuthError(ZooKeeperError):
    """ZooKeeper refused the credentials of the connection."""


class ConnectTimeoutError(ZooKeeperError):
    """The first connection could not be made within `zookeeper.connection.timeout.ms`."""


class RequestTooLargeError(ZooKeeperError):
    """A request would exceed the server's `jute.maxbuffer`, at which the server closes the connection."""

    def __init__(self, request_bytes: int, request_bytes_max: int, largest_path: str) -> None:
        super().__init__(
            f"a request of {request_bytes} bytes, whose largest part is {largest_path}, exceeds the limit of "
            f"{request_bytes_max} bytes: raise -Djute.maxbuffer on the ZooKeeper servers, and give pykraft's "
            "controller the same value in the setting jute.maxbuffer"
        )
        self.request_bytes = request_bytes
        self.request_bytes_max = request_bytes_max


class RequestFailedError(ZooKeeperError):
    """ZooKeeper refused a request, or an operation that had to succeed did not.

    `code` is ZooKeeper's code, `path` the znode it is about, if any.
    """

    def __init__(self, code: ZkCode, doing: str, path: str | None = None) -> None:
        where = f" {path}" if path is not None else ""
        super().__init__(f"{doing}{where}: ZooKeeper returned {code.name} ({int(code)})")
        self.code = code
        self.path = path
