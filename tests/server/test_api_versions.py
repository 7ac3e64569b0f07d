"""Tests that ApiVersions responses match those of each Kafka release, and that every API has a handler."""

import pytest
import trio

from pykraft.core.controller.releases import RELEASES
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.server.node import Node
from pykraft.server.registry import handler
from pykraft.testing import serve_controller
from tests.server.client import connected, header

REQUEST = ApiVersionsRequestData(client_software_name="apache-kafka-java", client_software_version="3.9.1")


def test_every_api_of_every_release_has_a_handler() -> None:
    offered = set().union(*(release.apis for release in RELEASES))
    for key in offered:
        assert handler(key).handle.__module__.startswith("pykraft.server.handlers.")


# What the released controllers answered: key, then versions by release; "-" is not offered, "=" as in the one before.
OFFERED = """
    3.4  3.5  3.6  3.7  3.8  3.9  4.0  4.1  4.2  4.3  4.4
1   0-13 0-15 =    0-16 =    0-17 4-17 4-18 =    =    =
7   0-3  =    =    =    =    =    -    -    =    =    =
17  0-1  =    =    =    =    =    =    =    =    =    =
18  0-3  =    =    =    =    0-4  =    =    =    =    0-5
19  0-7  =    =    =    =    =    2-7  =    =    =    =
20  0-6  =    =    =    =    =    1-6  =    =    =    =
29  0-3  =    =    =    =    =    1-3  =    =    =    =
30  0-3  =    =    =    =    =    1-3  =    =    =    =
31  0-3  =    =    =    =    =    1-3  =    =    =    =
32  -    -    -    0-4  =    =    1-4  =    =    =    =
33  0-2  =    =    =    =    =    =    =    =    =    =
36  0-2  =    =    =    =    =    =    =    =    =    =
37  0-3  =    =    =    =    =    =    =    =    =    =
38  -    -    0-3  =    =    =    1-3  =    =    =    =
39  -    -    0-2  =    =    =    1-2  =    =    =    =
40  -    -    0-2  =    =    =    1-2  =    =    =    =
41  -    -    0-3  =    =    =    1-3  =    =    =    =
43  0-2  =    =    =    =    =    =    =    =    =    =
44  0-1  =    =    =    =    =    =    =    =    =    =
45  0-0  =    =    =    =    =    =    0-1  =    =    =
46  0-0  =    =    =    =    =    =    =    =    =    =
49  0-1  =    =    =    =    =    =    =    =    =    =
50  -    0-0  =    =    =    =    =    =    =    =    =
51  -    0-0  =    =    =    =    =    =    =    =    =
52  0-0  =    =    =    =    0-1  0-2  =    =    =    =
53  0-0  =    =    =    =    0-1  =    =    =    =    =
54  0-0  =    =    =    =    0-1  =    =    =    =    =
55  0-1  =    =    =    =    0-2  =    =    =    =    =
56  0-2  0-3  =    =    =    =    2-3  =    =    =    =
57  0-1  =    =    =    =    =    0-2  =    =    =    =
58  0-0  =    =    =    =    =    =    =    =    =    =
59  0-0  =    =    =    =    0-1  =    =    =    =    =
60  -    -    -    0-1  =    =    0-2  =    =    =    =
62  0-1  =    =    0-3  =    0-4  =    =    =    =    =
63  0-0  =    =    0-1  =    =    =    =    =    0-2  =
64  0-0  =    =    =    =    =    =    =    =    =    =
67  0-0  =    =    =    =    =    =    =    =    =    =
70  -    -    -    0-0  =    =    =    =    =    =    =
73  -    -    -    0-0  =    =    =    =    =    =    =
80  -    -    -    -    -    0-0  =    =    0-1  =    =
81  -    -    -    -    -    0-0  =    =    =    =    =
82  -    -    -    -    -    0-0  =    =    =    =    =
94  -    -    -    -    -    -    -    -    -    -    0-0
"""


def offered(release: str) -> dict[int, tuple[int, int]]:
    heads, *rows = (row.split() for row in OFFERED.strip("\n").splitlines())
    found = {}
    for key, *cells in rows:
        column = heads.index(release)
        while cells[column] == "=":
            column -= 1
        if cells[column] != "-":
            low, high = cells[column].split("-")
            found[int(key)] = int(low), int(high)
    return found


KRAFT = {"kraft.version": (0, 1)}
FEATURES_4 = {
    **KRAFT,
    "group.version": (0, 1),
    "transaction.version": (0, 2),
    "eligible.leader.replicas.version": (0, 1),
}
SUPPORTED = {
    "3.4": {"metadata.version": (1, 8)},
    "3.5": {"metadata.version": (1, 11)},
    "3.6": {"metadata.version": (1, 14)},
    "3.7": {"metadata.version": (1, 19)},
    "3.8": {"metadata.version": (1, 20)},
    "3.9": {"metadata.version": (1, 21), **KRAFT},
    "4.0": {"metadata.version": (7, 25), **FEATURES_4},
    "4.1": {"metadata.version": (7, 27), **FEATURES_4, "share.version": (0, 1)},
    "4.2": {"metadata.version": (7, 29), **FEATURES_4, "share.version": (0, 1), "streams.version": (0, 1)},
    "4.3": {"metadata.version": (7, 30), **FEATURES_4, "share.version": (0, 1), "streams.version": (0, 1)},
    "4.4": {"metadata.version": (7, 33), **FEATURES_4, "share.version": (0, 2), "streams.version": (0, 1)},
}
FINALIZED_4_2 = {
    "eligible.leader.replicas.version": 1,
    "group.version": 1,
    "share.version": 1,
    "streams.version": 1,
    "transaction.version": 2,
}
FINALIZED = {
    "3.4": ({}, -1),
    "3.5": ({}, -1),
    "3.6": ({"metadata.version": 14}, 4),
    "3.7": ({"metadata.version": 19}, 4),
    "3.8": ({"metadata.version": 20}, 4),
    "3.9": ({"metadata.version": 21}, 4),
    "4.0": ({"metadata.version": 25, "group.version": 1, "transaction.version": 2}, 5),
    "4.1": (
        {
            "metadata.version": 27,
            "eligible.leader.replicas.version": 1,
            "group.version": 1,
            "transaction.version": 2,
        },
        7,
    ),
    "4.2": ({"metadata.version": 29, **FINALIZED_4_2}, 9),
    "4.3": ({"metadata.version": 30, **FINALIZED_4_2}, 9),
    "4.4": ({"metadata.version": 33, **FINALIZED_4_2, "share.version": 2}, 9),
}
"""The finalized features of a new cluster, and their offset."""


@pytest.mark.parametrize("release", [str(release) for release in RELEASES])
async def test_each_release_offers_the_same_apis_and_features_as_kafka(release: str, nursery: trio.Nursery) -> None:
    node = await serve_controller(nursery, release=release, controller_quorum_voters="1@localhost:9093")
    highest = node.services.config.release.apis[ApiKey.API_VERSIONS][1]
    async with connected(node) as client:
        for version in range(highest + 1):
            response = await client.ask(REQUEST, version)
            listed = {each.api_key: (each.min_version, each.max_version) for each in response.api_keys}
            assert listed == offered(release)
            supported = {each.name: (each.min_version, each.max_version) for each in response.supported_features}
            finalized = {each.name: each.max_version_level for each in response.finalized_features}
            if version < 3:
                assert supported == finalized == {}
                continue
            # Before version 4 a feature cannot have the minimum 0.
            known = SUPPORTED[release].items()
            assert supported == {name: levels for name, levels in known if version >= 4 or levels[0] > 0}
            assert (finalized, response.finalized_features_epoch) == FINALIZED[release]


@pytest.mark.parametrize("version", [0, 1, 2, 3, 4])
async def test_api_versions_lists_apis_and_features(node: Node, version: int) -> None:
    async with connected(node) as client:
        response = await client.ask(REQUEST, version)
    assert response.error_code == ErrorCode.NONE
    keys = [each.api_key for each in response.api_keys]
    assert keys == sorted(offered("3.9"))
    supported = {each.name: (each.min_version, each.max_version) for each in response.supported_features}
    if version < 3:
        assert supported == {}
    elif version == 3:
        assert supported == {"metadata.version": (1, 21)}
    else:
        assert supported == {"metadata.version": (1, 21), "kraft.version": (0, 1)}
    if version >= 3:
        finalized = {
            each.name: (each.min_version_level, each.max_version_level) for each in response.finalized_features
        }
        assert finalized == {"metadata.version": (21, 21), "kraft.version": (1, 1)}
        assert response.finalized_features_epoch == 6
        assert response.zk_migration_ready is False


async def test_a_too_new_request_gets_a_v0_error_with_the_supported_version_range(node: Node) -> None:
    async with connected(node) as client:
        # A body that no known version has: it is not decoded.
        await client.send(header(ApiKey.API_VERSIONS, 5, 9).encode(2) + b"\x01\x02\x03\x04\x05\x06\x07")
        response_header, header_version, response = decode_response(await client.receive(), ApiKey.API_VERSIONS, 0)
        assert isinstance(response, ApiVersionsResponseData)
        assert (response_header.correlation_id, header_version) == (9, 0)
        assert response.error_code == ErrorCode.UNSUPPORTED_VERSION
        assert [(e.api_key, e.min_version, e.max_version) for e in response.api_keys] == [(18, 0, 4)]
        assert (await client.ask(REQUEST, 4)).error_code == ErrorCode.NONE


@pytest.mark.parametrize(("name", "version"), [("", "1"), ("a b", "1"), ("-a", "1"), ("a", "1.")])
async def test_a_malformed_client_software_name_or_version_gets_invalid_request(
    node: Node, name: str, version: str
) -> None:
    async with connected(node) as client:
        request = ApiVersionsRequestData(client_software_name=name, client_software_version=version)
        assert (await client.ask(request, 3)).error_code == ErrorCode.INVALID_REQUEST
        assert (await client.ask(request, 2)).error_code == ErrorCode.NONE


async def test_the_client_id_may_be_null(node: Node) -> None:
    async with connected(node) as client:
        await client.send(encode_request(header(ApiKey.API_VERSIONS, 0, 1, None), ApiVersionsRequestData()))
        response = decode_response(await client.receive(), ApiKey.API_VERSIONS, 0)[2]
        assert isinstance(response, ApiVersionsResponseData)
        assert response.error_code == ErrorCode.NONE
