"""A migration by hand is rolled back with a plan that is written afterwards, as docs/migration-manual.md says."""

import shlex
import shutil
from pathlib import Path

import pytest

from pykraft import testing
from pykraft.testing.migration.handle import stages_of
from pykraft.toolkit.migration.orchestrator.actions import managed_node
from pykraft.toolkit.migration.orchestrator.plans.plan import read_plan
from tests.docs.checkout import blocks
from tests.support.in_process import run

pytestmark = pytest.mark.integration
BACKUP = ".before-migration"
BROKERS = 1, 2


@pytest.fixture
def m(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with testing.kafka_migration(simulated=True, like_kafka=True, topics={"orders": 2}) as migration:
        yield migration


def go_to(m, stage):
    m.advance("quorum" if stage in ("quorum", "one-migrating") else "dual-write")
    moves = {
        "one-migrating": [(1, "migration")],
        "one-kraft": [(1, "kraft")],
        "all-kraft": [(1, "kraft"), (2, "kraft")],
    }
    for broker_id, mode in moves.get(stage, ()):
        m.broker(broker_id).restart(mode)


def collect(m, given):
    """Copy the nodes' files here: the `present` ones with their backups, or only the brokers' `saved` ones."""
    nodes = stages_of(m).nodes
    for each in BROKERS:
        present, copy = nodes.path(each), f"broker-{each}.properties"
        saved = Path(f"{present}{BACKUP}")
        shutil.copy(saved if given == "saved" and saved.exists() else present, copy)
        if given == "present" and saved.exists():
            shutil.copy(saved, copy + BACKUP)
    if given == "present":
        shutil.copy(nodes.path(3000), "controller.properties")


def manuals_command(m, action):
    lines = (line for block in blocks("migration-manual.md") for line in block.text.splitlines())
    line = next(each for each in lines if each.startswith(f"pykraft migration {action} "))
    words = shlex.split(line.replace("zk:2181", m.zookeeper.address).replace("c:9093", m.controller.address))[1:]
    return [name for word in words for name in (sorted(Path().glob(word)) if word.endswith(".properties") else [word])]


def adapt_commands(m, monkeypatch):
    """Replace the plan's ssh commands by ones that operate the simulated nodes, each on its own file."""
    nodes, lines = stages_of(m).nodes, []
    for line in Path("PLAN.toml").read_text().splitlines():
        key = line.partition(" = ")[0]
        if key in ("format", "restart", "stop", "check", "fetch"):
            line = f'{key} = "{key} {{id}} {{properties}}"'
        lines.append("settle_s = 0" if key == "settle_s" else line)
    Path("PLAN.toml").write_text("\n".join(lines))

    async def in_shell(directory, command, **_):
        action, node_id, copy = shlex.split(command)
        if action == "fetch":
            shutil.copy(nodes.path(int(node_id)), directory / copy)
            return 0
        if action == "restart":
            shutil.copy(directory / copy, nodes.path(int(node_id)))
        return await nodes.execute(f"{action} {node_id}")

    monkeypatch.setattr(managed_node, "in_shell", in_shell)


@pytest.mark.parametrize(
    ("stage", "given"),
    [
        ("quorum", "present"),
        ("one-migrating", "present"),
        ("one-kraft", "present"),
        ("one-migrating", "saved"),
        ("dual-write", "saved"),
        ("all-kraft", "saved"),
        *(pytest.param(each, "present", marks=pytest.mark.nightly) for each in ("dual-write", "all-kraft")),
        *(pytest.param(each, "saved", marks=pytest.mark.nightly) for each in ("quorum", "one-kraft")),
    ],
)
def test_a_migration_by_hand_is_rolled_back_from_every_stage(m, monkeypatch, stage, given):
    nodes = stages_of(m).nodes
    before = [dict(nodes.config(each)) for each in BROKERS]
    go_to(m, stage)
    collect(m, given)
    assert run(*manuals_command(m, "plan")).code == 0
    assert read_plan(Path("PLAN.toml")).brokers.hosts == dict.fromkeys(BROKERS, "127.0.0.1")
    adapt_commands(m, monkeypatch)
    assert run(*manuals_command(m, "rollback"), "--approve", "never", "--timeout", 60).code == 0
    assert [dict(nodes.config(each)) for each in BROKERS] == before
    assert (nodes.runs(3000), "migration" in m.zookeeper.get_children("/")) == (False, False)
    assert m.zookeeper.get_children("/brokers/ids") == ["1", "2"]


def test_no_plan_is_written_without_a_broker_in_kraft_mode_or_without_its_backup(m, capsys):
    go_to(m, "one-kraft")
    collect(m, "present")
    command = manuals_command(m, "plan")
    assert run(*command[: command.index("--properties")]).code == 2
    assert run(*(word for word in command if str(word) != "broker-1.properties")).code == 2
    assert "broker 1 is missing" in capsys.readouterr().err
    Path(f"broker-1.properties{BACKUP}").unlink()
    assert run(*command).code == 2
    assert (f"broker-1.properties{BACKUP}" in capsys.readouterr().err, Path("PLAN.toml").exists()) == (True, False)
