"""What the quorum says must be on the disk before."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest
import trio

from pykraft.errors import root_causes
from pykraft.log.disk import DiskOperation, DiskStep
from pykraft.log.metadata_log import MetadataLog
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.raft import requests
from pykraft.raft.config import QuorumConfig
from pykraft.raft.node import RaftNode
from pykraft.raft.voter_set import ReplicaKey, VoterNode
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.voter_connections import VoterUnreachableError
from pykraft.server.unsent import UnsentAnswers

LISTENER: Final = "CONTROLLER"


class Nobody:
    """Other controllers that do not run."""

    async def ask(self, endpoint: Any, request: Any) -> Any:
        raise VoterUnreachableError

    def close(self) -> None: ...


async def test_a_vote_that_cannot_be_stored_ends_the_node(tmp_path: Path) -> None:
    """Otherwise it could be repeated without being stored, and after a restart another candidate could get one."""

    def refuse(operation: DiskOperation, perform: Callable[[], None]) -> None:
        if operation.step is DiskStep.REPLACE:
            raise OSError("no space left")
        perform()

    with MetadataLog.open(tmp_path) as log:
        driver = QuorumDriver(
            RaftNode(QuorumConfig(1, "c", (1, 2, 3), election_timeout_ms=60_000), log, None, Random(1)),
            log,
            now_ms=lambda: int(time.time() * 1000),
            on_leader_change=lambda _: None,
            unsent=UnsentAnswers(),
            own=VoterNode(ReplicaKey(1), {LISTENER: ("localhost", 1)}),
            connect=Nobody,
        )
        vote = requests.vote("c", ReplicaKey(1, ZERO_UUID), ReplicaKey(2, ZERO_UUID), 5, log, pre_vote=False)

        async def live() -> None:
            async with trio.open_nursery() as nursery:
                await nursery.start(driver.run)
                log.disk = refuse
                with pytest.raises(OSError, match="no space left"):
                    await driver.ask(vote, 1, LISTENER)
                await trio.sleep(10)
                driver.stop()

        with pytest.raises(ExceptionGroup) as ended:
            await live()
        assert [str(each) for each in root_causes(ended.value)] == ["no space left"]
