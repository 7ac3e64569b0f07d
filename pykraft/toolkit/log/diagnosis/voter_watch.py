"""Polls the leader with DescribeQuorum until each voter has either caught up or been silent for too long."""

from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.core.raft.requests import describe_quorum
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import error_name
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData, PartitionData
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.log.diagnosis.quorum import VOTER_SILENCE_MS, silence_ms

TIMEOUT_S: Final = 30.0
PAUSE_S: Final = 0.25
FOLLOWING_MS: Final = 1_000
"""A voter counts as following the leader if it was caught up at most this long ago."""
_TIMESTAMPS_SINCE_VERSION: Final = 1


async def watch_voters(leader: str, security: ClientSecurity | None) -> PartitionData:
    """Poll DescribeQuorum until each voter is clearly following or silent, and return the last result.

    Polling ends after VOTER_SILENCE_MS even if a voter is still undecided. Raises NodeRequestError.
    """
    async with connected(leader, TIMEOUT_S, security) as node:
        if not node.supports(ApiKey.DESCRIBE_QUORUM, _TIMESTAMPS_SINCE_VERSION):
            raise NodeRequestError(f"{leader} does not say when its voters last fetched")
        deadline_s = trio.current_time() + VOTER_SILENCE_MS / 1000
        while True:
            response = await node.ask(describe_quorum(), DescribeQuorumResponseData)
            quorum = next((partition for topic in response.topics for partition in topic.partitions), None)
            if (code := response.error_code or (quorum.error_code if quorum else 0)) or quorum is None:
                raise NodeRequestError(f"{leader} rejects DescribeQuorum with {error_name(code)}")
            silences = [silence_ms(quorum, each) for each in quorum.current_voters]
            is_undecided = any(each is None or FOLLOWING_MS < each <= VOTER_SILENCE_MS for each in silences)
            if not is_undecided or trio.current_time() > deadline_s:
                return quorum
            await trio.sleep(PAUSE_S)
