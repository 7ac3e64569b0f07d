"""The choice of API versions, and the fallback for a node that is older than the client."""

import pytest

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.fetch_request import FetchRequestData

NEWEST = FetchRequestData.MAX_VERSION


@pytest.mark.parametrize(
    ("theirs", "at_most", "usable"),
    [((4, 13), None, 13), ((4, 99), None, NEWEST), ((4, 13), 12, 12), ((13, 15), 12, None), ((98, 99), None, None)],
)
def test_latest_usable_is_the_highest_version_that_both_sides_support(theirs, at_most, usable):
    versions = NodeApiVersions({ApiKey.FETCH: theirs})
    assert versions.latest_usable(ApiKey.FETCH, at_most) == usable
    assert versions.latest_usable(ApiKey.VOTE) is None


@pytest.mark.parametrize(("error", "tried"), [(ProtocolError, [3, 2, 1, 0]), (OSError, [3])])
async def test_api_versions_is_retried_with_an_older_version_only_after_an_undecodable_response(error, tried):
    sent = []

    async def send(request, version):
        sent.append(version)
        raise error("no response")

    with pytest.raises(error):
        await request_api_versions(send, 3)
    assert sent == tried
