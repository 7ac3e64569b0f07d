"""The examples of docs/migration.md work as printed. tests/with_kafka/kafka runs its commands on a real cluster."""

import re

from pykraft.cli.main import parse
from pykraft.toolkit.migration.findings import Severity
from pykraft.toolkit.migration.orchestrator.plans.first_plan import first_plan
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, in_mode
from pykraft.toolkit.migration.orchestrator.plans.node_properties import parse as parse_properties
from pykraft.toolkit.migration.orchestrator.plans.plan import parse_plan
from pykraft.toolkit.migration.preflight.properties import check_properties
from tests.docs.checkout import blocks, migration_commands

PAGE = "migration.md"


def shown(language: str, page: str = PAGE) -> list[str]:
    """Return the text of each code block in `language` on a documentation page."""
    return [block.text for block in blocks(page) if block.language == language]


def test_the_commands_in_the_migration_guide_have_valid_options() -> None:
    actions = [parse(words).action for words in migration_commands()]
    assert actions == ["plan", "run", "rehearse", "run", "run", "run", "rollback", "agent"]


def test_the_plan_fragments_in_the_migration_guide_can_be_parsed() -> None:
    written = first_plan("zk:2181", "id", {3000: "c1"}, {1: "b1"})
    own = written[written.index("[brokers]") : written.index("[brokers.hosts]")]
    *brokers, agents = shown("toml")
    accept = shown("toml", "reference/migration-checks.md")[0]
    for text in brokers:
        nodes = parse_plan(written.replace(own, text)).brokers
        assert "{id}" not in nodes.command(nodes.restart + nodes.check + nodes.fetch, 1)
    assert len(parse_plan(accept + written).accept) == 2
    assert parse_plan(agents + re.sub(r"(?m)^fetch = .*", "", written)).agents


def test_the_documented_controller_settings_have_no_migration_blockers() -> None:
    text = shown("properties", "reference/migration-plan.md")[0]
    settings = parse_properties(text)
    migrating = in_mode(Mode.MIGRATION, Kind.CONTROLLER, text, text, settings, "zk:2181")
    found = check_properties({"controller.properties": parse_properties(migrating)}, None, "zk:2181")
    assert [finding for finding in found if finding.severity is Severity.BLOCKER] == []


def test_the_documented_notify_and_fetch_commands_are_accepted_in_a_plan() -> None:
    written = first_plan("zk:2181", "id", {3000: "c1"}, {1: "b1"})
    *notifies, fetch = shown("toml", "reference/migration-plan.md")
    assert [bool(parse_plan(notify + written).notify) for notify in notifies] == [True, True]
    assert fetch in written


def test_the_settings_of_the_manual_migration_pass_the_preflight_with_any_default_listener() -> None:
    controller, added, protocols, _ = shown("properties", "migration-manual.md")
    own = "broker.id=0\nzookeeper.connect=zk:2181\nlisteners=PLAINTEXT://b:9092,SSL://b:9094,SASL_SSL://b:9095\n"
    files = {"broker.properties": own + added + protocols, "controller.properties": controller}
    assert check_properties({name: parse_properties(text) for name, text in files.items()}) == []
