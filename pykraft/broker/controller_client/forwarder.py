"""Forwards admin requests to the controller in an Envelope. Source: ForwardingManager.scala."""

from contextlib import suppress
from ipaddress import ip_address
from typing import Any, Final

import trio

from pykraft.broker.controller_client.channel import (
    BACKOFF_S_MAX,
    BACKOFF_S_MIN,
    CONNECTION_ERRORS,
    REQUEST_TIMEOUT_S,
    ControllerChannel,
    is_from_standby,
)
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import Requester
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData

FORWARDING_TIMEOUT_S: Final = 60.0
FORWARDABLE: Final = frozenset({
    ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_ACLS, ApiKey.DELETE_ACLS, ApiKey.ALTER_CONFIGS,
    ApiKey.CREATE_PARTITIONS, ApiKey.CREATE_DELEGATION_TOKEN, ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN, ApiKey.ELECT_LEADERS, ApiKey.INCREMENTAL_ALTER_CONFIGS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS, ApiKey.LIST_PARTITION_REASSIGNMENTS, ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS, ApiKey.DESCRIBE_QUORUM, ApiKey.UPDATE_FEATURES, ApiKey.UNREGISTER_BROKER,
    ApiKey.ALLOCATE_PRODUCER_IDS, ApiKey.ADD_RAFT_VOTER, ApiKey.REMOVE_RAFT_VOTER, ApiKey.UNREGISTER_CONTROLLER,
})  # fmt: skip
"""The APIs that brokers forward to the controller. They are listed here to avoid importing its handlers at startup."""


class Forwarder:
    """Sends requests to the controller on behalf of clients, and retries for up to `timeout_s`."""

    def __init__(self, channel: ControllerChannel, release: str) -> None:
        self.timeout_s = FORWARDING_TIMEOUT_S
        self._channel = channel
        self.forwardable = FORWARDABLE.intersection(Release.from_text(release).apis)

    def admit(self, key: ApiKey) -> None:
        """Raise ApiError if the broker does not serve an API at this moment. A broker in KRaft mode serves all."""

    def amend(self, request: Message, response: Message) -> None:
        """Change a handler's response where the broker's mode answers differently than KRaft mode. Raises ApiError."""

    def version(self, key: ApiKey) -> int | None:
        """Return the highest version in which an API can be forwarded, or None if it cannot."""
        return self._channel.usable_version(key) if key in self.forwardable else None

    async def forward(self, frame: bytes, requester: Requester) -> bytes:
        """Return the frame of the controller's response to a client's request. Raises ApiError, NoResponseError."""
        kind, _, name = requester.principal.partition(":")
        principal = b"\0\0" + DefaultPrincipalData(kind, name, requester.token_authenticated).encode(0)
        try:
            response = await self.send(EnvelopeRequestData(frame, principal, ip_address(requester.client_host).packed))
        except trio.TooSlowError:
            raise ApiError(
                ErrorCode.REQUEST_TIMED_OUT, f"The broker has not reached the controller in {self.timeout_s:g} s."
            ) from None
        if response.error_code == ErrorCode.UNSUPPORTED_VERSION:
            raise NoResponseError(closes=True)  # The client reconnects and sends ApiVersions again.
        if response.error_code or response.response_data is None:
            raise ApiError(
                ErrorCode.UNKNOWN_SERVER_ERROR,
                f"The controller rejected the broker's Envelope: {error_name(response.error_code)}.",
            )
        return bytes(response.response_data)

    async def send(self, request: Message) -> Any:
        """Return the active controller's response to a request. Raises trio.TooSlowError."""
        key, backoff_s = request.API_KEY, BACKOFF_S_MIN
        with trio.fail_after(self.timeout_s):
            while True:
                with suppress(*CONNECTION_ERRORS):
                    async with self._channel.connect() as connection:
                        with trio.fail_after(REQUEST_TIMEOUT_S):
                            response: Any = await connection.ask(
                                request, self._channel.version(key), response_class(key)
                            )
                        if not is_from_standby(response):
                            return response
                await trio.sleep(backoff_s)
                backoff_s = min(2 * backoff_s, BACKOFF_S_MAX)
