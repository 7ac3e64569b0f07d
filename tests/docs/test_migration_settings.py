"""The table and the examples of docs/reference/migration-plan.md agree with the code."""

from pykraft.toolkit.migration.preflight.release_limits import IGNORED, MISCOPIED
from pykraft.toolkit.migration.settings.setting_readers import GROUPS, Carry
from tests.docs.checkout import ROOT, blocks
from tests.toolkit.migration.orchestrator.generated_clusters import ACL_AUTHORIZER, ZOOKEEPER, cluster_of

PAGE = "reference/migration-plan.md"


def table():
    rows = [["settings", "keys", "ZooKeeper mode", "migration", "KRaft mode", "a controller needs"], ["---"] * 6]
    for title, *readers, carry, patterns in GROUPS:
        keys = " ".join(f"`{pattern}`" for pattern in patterns.split())
        rows.append([title, keys, *readers, "" if carry is Carry.NOTHING else carry.name.lower()])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def test_the_documented_table_of_settings_matches_the_code():
    assert table() in (ROOT / "docs" / PAGE).read_text("utf-8"), f"put this table into {PAGE}:\n{table()}"


def test_the_documented_limitations_of_older_controllers_match_the_code():
    rows = "\n".join(f"| `{each.name}` | {each.since} | {each.effect} |" for each in (*IGNORED, *MISCOPIED))
    assert rows in (ROOT / "docs" / PAGE).read_text("utf-8"), f"put these rows into {PAGE}:\n{rows}"


def test_the_documented_controller_config_with_authentication_passes_the_dry_run():
    _, controller, client = (block.text for block in blocks(PAGE) if block.language == "properties")
    broker = (
        f"broker.id=1\nzookeeper.connect={ZOOKEEPER}\nlisteners=PLAINTEXT://b:9092\ninter.broker.protocol.version=3.9\n"
        f"authorizer.class.name={ACL_AUTHORIZER}\nsuper.users=User:admin\n"
    )
    assert cluster_of({1: broker}, {3000: controller}, client).findings() == []
