"""ApiVersions negotiation: the request with its fallback to older versions, and the choice of a version for each API.

Source: NodeApiVersions.java, NetworkClient.java.
"""

from collections.abc import Awaitable, Callable
from typing import Self

from pykraft.protocol.api import request_class, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData


class NodeApiVersions(dict[int, tuple[int, int]]):
    """The lowest and highest version of each API that a node supports, by API key."""

    @classmethod
    def of(cls, response: ApiVersionsResponseData) -> Self:
        """Read the versions from an ApiVersions response."""
        return cls({api.api_key: (api.min_version, api.max_version) for api in response.api_keys})

    def supports(self, key: int, version: int) -> bool:
        """Tell whether the node supports this version of an API."""
        return key in self and self[key][0] <= version <= self[key][1]

    def latest_usable(self, key: int, at_most: int | None = None) -> int | None:
        """Return the highest version of an API that the node and pykraft both support, or None if there is none."""
        if key not in self:
            return None
        lowest, highest = self[key]
        highest = min(highest, request_class(key).MAX_VERSION, response_class(key).MAX_VERSION)
        if at_most is not None:
            highest = min(highest, at_most)
        return highest if highest >= max(lowest, request_class(key).MIN_VERSION) else None


async def request_api_versions(
    send: Callable[[ApiVersionsRequestData, int], Awaitable[ApiVersionsResponseData]],
    version: int = ApiVersionsResponseData.MAX_VERSION,
    *,
    software: tuple[str, str] = ("pykraft", "1"),
    is_undecodable: Callable[[Exception], bool] = lambda error: isinstance(error, ProtocolError),
) -> ApiVersionsResponseData:
    """Send ApiVersions with `send(request, version)`, falling back to older versions if the node rejects `version`.

    A node rejects a version that is too new with a version 0 response that lists its versions (KIP-511).
    `is_undecodable` recognises the error that `send` raises if it cannot decode that response. Other errors of `send`
    propagate. `software` is the client's name and version.
    """
    request = ApiVersionsRequestData(client_software_name=software[0], client_software_version=software[1])
    while version > 0:
        try:
            response = await send(request, version)
            if response.error_code != ErrorCode.UNSUPPORTED_VERSION:
                return response
            listed = [api.max_version for api in response.api_keys if api.api_key == request.API_KEY]
            version = min([version - 1, *listed])
        except Exception as error:
            if not is_undecodable(error):
                raise
            version -= 1
    return await send(request, 0)
