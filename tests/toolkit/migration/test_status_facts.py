"""Tests that `migration status` reports a mismatch between the log and ZooKeeper only if a second read confirms it.

The two are read at different moments, so a single read can show a mismatch that never existed.
"""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.progress import status_facts
from pykraft.toolkit.migration.progress.status import StageName, StageState, ZooKeeperFacts, stages
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import image_of

BEFORE, DURING, AFTER = ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION, ZkMigrationState.POST_MIGRATION
CLAIMED = ZooKeeperFacts(controller=Controller(broker_id=1, timestamp_ms=0, kraft_controller_epoch=1))
COPIED = replace(CLAIMED, migration=ZkMigrationLeadershipState(kraft_metadata_offset=3, kraft_metadata_epoch=1))
RELEASED = replace(COPIED, controller=None)


@pytest.mark.parametrize(
    ("reads", "blocked"),
    [
        pytest.param([DURING, COPIED], set(), id="no contradiction"),
        pytest.param([BEFORE, COPIED, DURING, COPIED], set(), id="the copy ends between the reads"),
        pytest.param([DURING, CLAIMED, DURING, COPIED], set(), id="the copy is not yet in /migration"),
        pytest.param([DURING, RELEASED, AFTER, RELEASED], set(), id="finalized between the reads"),
        pytest.param([BEFORE, COPIED] * 2, {StageName.COPY}, id="a leftover znode"),
        pytest.param([DURING, CLAIMED] * 2, {StageName.DUAL_WRITE}, id="a leftover log"),
    ],
)
async def test_a_mismatch_between_the_log_and_zookeeper_blocks_a_stage_only_if_it_persists(
    reads, blocked, monkeypatch, autojump_clock
):
    results = iter(reads)
    quorum = SimpleNamespace(leader_id=1, leader_epoch=1, high_watermark=4, voters={1: 4}, observers={})

    async def read_log():
        return quorum, image_of(next(results))

    async def read_zookeeper(port, **options):
        return next(results)

    log = LeadersLog([])
    monkeypatch.setattr(log, "read", read_log)
    monkeypatch.setattr(status_facts, "zookeeper_facts", read_zookeeper)
    found = stages(await status_facts.status_facts(log, port=object()))
    all_blocked = {stage.stage for stage in found if stage.state is StageState.BLOCKED}
    assert all_blocked & {StageName.COPY, StageName.DUAL_WRITE} == blocked
