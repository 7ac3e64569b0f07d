"""`pykraft migration status` reports a cluster as healthy only if it works, and its advice loses no topics."""

from random import Random

import pytest

from tests.core.migration.procedures.generator import OTHER_CLUSTER_ID, config, draw_misleading_story
from tests.core.migration.procedures.hidden_faults import HIDDEN_FAULTS
from tests.core.migration.procedures.mistakes import FORGET, MIGRATE, RELEASE, START, STOP, short_story
from tests.core.migration.procedures.risky_changes import RISKY_CHANGES
from tests.core.migration.procedures.verdicts import judge
from tests.support.profile import fixed_nightly_seeds, seeds

pytestmark = pytest.mark.integration

OLDER_LOG = [*MIGRATE, ["back-up-disks"], START, ["create-topic", "recent"], ["restore-disks"], START]
FINALIZE = ["start-controllers", False]
ONLY_WARNINGS = {
    "ipv6_quota": "escaped-address",
    "acl_with_slash": "acl-with-slash",
    "client_metrics": "client-metrics",
}
ALL_BUT_ONE = [["restart-broker", broker_id, "kraft"] for broker_id in (1, 2, 3)]


@pytest.mark.parametrize(
    ("cause", "like_kafka", "steps"),
    [
        ("other-cluster", True, [["set-cluster-id", OTHER_CLUSTER_ID], *MIGRATE]),
        ("left-behind", True, [*MIGRATE, *ALL_BUT_ONE, FINALIZE]),
        ("older-log", False, OLDER_LOG),
        ("older-log", True, OLDER_LOG),
        ("deleted-migration", False, [*MIGRATE, STOP, FORGET, START]),
        ("rolled-back", False, [*MIGRATE, RELEASE, ["create-topic", "later", "at the quorum"]]),
        ("leftover-migration", True, [*MIGRATE, ["erase-disks"], RELEASE, START]),
        ("forgotten-attempt", True, [*MIGRATE, ["erase-disks"], RELEASE, START, FORGET, *MIGRATE[1:]]),
        ("leftover-claim", True, [*MIGRATE, START, ["erase-disks"], FORGET, *MIGRATE]),
        ("broken-znode", False, [["write", "/config/clients/tool", config({"producer_byte_rate": "fast"})], *MIGRATE]),
        ("outside", False, [*MIGRATE, ["retire-broker"], ["unregister-broker"], ["start-spare-broker", "zookeeper"]]),
    ],
)
def test_migration_status_reports_each_operator_mistake_and_its_advice_unblocks_the_migration(cause, like_kafka, steps):
    seen = judge(short_story(steps) | {"like_kafka": like_kafka, "patience": len(steps) - 1})
    assert {f"followed {cause}", "complete" if cause == "left-behind" else "on track"} <= seen


@pytest.mark.parametrize("fault", HIDDEN_FAULTS)
def test_the_migration_status_matches_the_cluster_after_each_silent_dual_write_fault(fault):
    assert fault in judge(short_story(MIGRATE) | {"like_kafka": True, "hidden_faults": [fault]})


@pytest.mark.parametrize("change", sorted(RISKY_CHANGES.keys() - {*ONLY_WARNINGS, "lost_producer_ids"}))
def test_a_harmful_change_in_dual_write_blocks_until_the_printed_advice_is_followed(change):
    assert "risky and blocked" in judge(short_story(MIGRATE) | {"like_kafka": True, "risky_changes": [change]})


@pytest.mark.parametrize("like_kafka", [True, False])
def test_metadata_that_kafka_cannot_mirror_does_not_block_and_warns_only_with_kafkas_problems(like_kafka):
    seen = judge(short_story(MIGRATE) | {"like_kafka": like_kafka, "risky_changes": ONLY_WARNINGS})
    assert "risky and on track" in seen
    assert [code in seen for code in ONLY_WARNINGS.values()] == [like_kafka] * 3


@pytest.mark.sample("0")
@pytest.mark.parametrize("seed", [*seeds(2, nightly=100), *fixed_nightly_seeds(range(2, 4))])
def test_the_printed_advice_leads_to_on_track_after_several_risky_changes_together(seed):
    changes = Random(seed).sample(list(RISKY_CHANGES), 6)
    story = short_story(MIGRATE) | {"like_kafka": True, "seed": seed, "risky_changes": changes}
    assert "risky and blocked" in judge(story)


@pytest.mark.sample("0", "3")
@pytest.mark.parametrize("seed", [*seeds(10, nightly=200), *fixed_nightly_seeds(range(22))])
def test_migration_status_matches_the_cluster_after_each_step_of_a_random_migration(seed):
    story, rng = draw_misleading_story(seed), Random(f"hidden faults {seed}")
    story["hidden_faults"] = rng.sample(list(HIDDEN_FAULTS), 3)
    story["hidden_faults_from"] = rng.randrange(len(story["steps"]))
    if not judge(story):
        pytest.skip("every controller of this story exits, so there is no status to test")
