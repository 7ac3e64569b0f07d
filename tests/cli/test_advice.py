"""Each kind of mistake on the command line gets an error that says what to write instead."""

import argparse
import re
import shlex
import subprocess
import tarfile

import pytest

from pykraft.cli import file_kinds, main, usage_advice
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.error_advice import advised
from pykraft.faults.errors import FaultError
from pykraft.faults.requests import error_named
from tests.command import DEADLINE_S, PYKRAFT
from tests.log_tools.samples import DATA

SAMPLES = DATA / "released/46ecef48"
LOG = DATA / "incident/follower"


@pytest.fixture
def error_of(tmp_path, monkeypatch, capsys):
    """Run a command line that fails, in a directory with files of several kinds, and return its error."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "server.properties").write_text("broker.id=1\nlog.dirs=/var/lib/kafka\n")
    (tmp_path / "faults.yaml").write_text("on:\n  - api: Fetch\n")
    (tmp_path / "slip.toml").write_text("[brokers]\nrestart = \n")
    for name in ("faults.toml", "controller.journal", "report.json", "plan.toml"):
        (tmp_path / name).symlink_to(SAMPLES / name)
    (tmp_path / "copy").symlink_to(LOG)

    def run(line):
        try:
            code = main.main(shlex.split(line))
        except SystemExit as exit_:
            code = exit_.code
        assert code == 2
        return re.sub(r"usage:.*\n( .*\n)*", "", capsys.readouterr().err)

    return run


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("log dump --cluster-metadata-decoder --files x", "--files; give FILE without an option"),
        ("migration run --plan x", "give PLAN.toml without an option"),
        ("lab up --zookeeper", "did you mean --mode zk?"),
        ("cluster --partitions 3", "did you mean --topic NAME:PARTITIONS:REPLICAS?"),
        ("cluster --num.partitions=3", "--override num.partitions=VALUE"),
        ("cluster -brokers 3", "did you mean --brokers?"),
        ("cluster -d", "-d; example: pykraft cluster"),
        ("log history x --leader 2", "example: pykraft log history"),
        ("log --json diagnose x", "begin with a command"),
        ("chaos python app.py --flag", "put -- before COMMAND"),
        ("faults add on Fetch --delay 5", "OPTION=VALUE, without dashes"),
        ("migration start x", "did you mean 'run'?"),
        ("help", "did you mean '--help'?"),
        ("faults freeze 2", "choose from add, inject"),
        ("lab down", "--data DIR: "),
        ("cluster --log-dirs /data", "--log-dirs N: "),
        ("cluster --log-dirs /data", "'/data' is not a whole number"),
        ("migration run x --timeout 10m", "--timeout 600;"),
        ("chaos --duration 500ms -- true", "--duration 0.5;"),
        ("cluster --max-stored-bytes 1GB", "--max-stored-bytes 1073741824;"),
        ("cluster --control 8080", "--control 127.0.0.1:8080;"),
        ("migration status --bootstrap-controller c1", "add the port"),
        ("log recover x --to y --lost-broker 1,2", "--lost-broker 1 --lost-broker 2"),
        ("chaos --allow duplicated,lost -- true", "--allow duplicated --allow lost"),
        ("cluster --topic a b", "--topic a --topic b"),
        ("cluster --broker-ids 1 2", "--broker-ids 1,2"),
        ("log history x --broker 1,2", "give only one ID"),
        ("journal show x --error NotLeaderForPartitionError", "did you mean NOT_LEADER_OR_FOLLOWER?"),
        ("log edit copy new --map-id 1=2,3=4", "--map-id 1=2 --map-id 3=4"),
        ("conformance broker --case B-REG-01,B-REG-02 -- true", "--case B-REG-01 --case B-REG-02"),
        ("migration preflight --properties a,b", "--properties a b"),
        ("log history copy --to 100", "--to is short for --topic here: did you mean --until?"),
        ("log image copy --until 1795255079037", "write it as 2026-11-21T09:57:59.037Z"),
        ("log history copy --from 1795255079", "write it as 2026-11-21T09:57:59Z"),
        ("log diff copy@10 copy@1795255079037", "write it as 2026-11-21T09:57:59.037Z"),
        ("journal show x --from 1795255079037", "write it as 2026-11-21T09:57:59.037Z"),
        ("log diagnose c1:9093", "--bootstrap-controller c1:9093"),
        ("log diagnose controller.journal", "this file is a journal"),
        ("journal show report.json", "this file is a conformance report"),
        ("journal show copy", "`pykraft record`"),
        ("migration run server.properties --dry-run", "this file is a properties file; `pykraft migration plan`"),
        ("migration run faults.toml --dry-run", "this file is a fault plan; `pykraft migration plan`"),
        ("migration run absent.toml --dry-run", "check the path; `pykraft migration plan`"),
        ("log serve copy --faults faults.yaml", "a fault plan is a TOML file"),
        ("log serve copy --faults plan.toml", "this file is a migration plan"),
        ("topics --list", "use Kafka's own kafka-topics.sh"),
        ("bin/kafka-topics.sh --list", "kafka-topics.sh, with the address that `pykraft cluster` prints\n"),
        ("kafka-dump-log.sh --files x", "did you mean 'log dump'?"),
        ("storage format", "formats an empty data directory itself"),
        ("log dump server.properties", "name the data directory"),
        ("record --listen 127.0.0.1:0 --to 127.0.0.1:0 --journal copy", "give the name of a file"),
    ],
)
def test_the_error_says_what_to_write(error_of, line, advice):
    assert advice in error_of(line)


@pytest.mark.parametrize(
    ("line", "guess"),
    [
        ("conformance broker --case heartbeat -- true", "did you mean"),
        ("conformance broker --case B-REG-01,B-REG-02 -- true", "did you mean"),
        ("log history x --replicas 3", "did you mean"),
        ("log image copy --until 9999", "timestamp"),
        ("log image absent --until 1795255079037", "timestamp"),
        ("log explain copy 1795255079037", "timestamp"),
        ("migration run slip.toml --dry-run", "pykraft migration plan"),
        ("log edit absent new --map-id 1=2 --drop 1,2", "check the path"),
        ("migration status --bootstrap-controller a:1,b", "only one"),
    ],
)
def test_no_advice_without_evidence(error_of, line, guess):
    assert guess not in error_of(line)


@pytest.mark.parametrize(
    ("line", "error", "advice"),
    [
        ("migration status --bootstrap-controller 1@c1:9093", "1@c1:9093 cannot be reached", "without 1@"),
        ("cluster --topic a:1:3", "The target replication factor of 3 cannot be reached", "no more replicas than"),
    ],
)
def test_an_error_of_a_running_command_gets_advice(line, error, advice):
    parser, _ = main._parsed(line.split())
    assert advice in advised(parser, error)
    assert advised(parser, "the disk is full") == "the disk is full"


def test_the_error_that_a_controller_logs_gets_advice(tmp_path):
    arguments = ["controller", "--listen", "127.0.0.1:0", "--data", "data", "--faults", SAMPLES / "report.json"]
    done = subprocess.run([*PYKRAFT, *arguments], cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 2
    assert "this file is a conformance report" in done.stderr


@pytest.mark.parametrize("mismatch", ["listeners=PLAINTEXT://127.0.0.1:0", "controller.quorum.voters=3000@c1:9093"])
@pytest.mark.parametrize(
    ("identity", "is_brokers"),
    [
        ("broker.id=1", True),
        ("broker.id=2", True),
        ("node.id=1", False),
        ("broker.id=1\nnode.id=1", False),
    ],
)
def test_a_brokers_file_is_not_to_be_completed_for_a_controller(tmp_path, caplog, mismatch, identity, is_brokers):
    (tmp_path / "file").write_text(f"{identity}\nzookeeper.connect=zk:2181\nlog.dirs={tmp_path}/data\n{mismatch}\n")
    assert main.main(["controller", str(tmp_path / "file"), "--listen", "127.0.0.1:0"]) == 2
    assert ("a file of its own" in caplog.text) == is_brokers
    assert bool(re.search("add (it|the node)", caplog.text)) != is_brokers


def test_a_kafka_listener_is_no_control_interface(error_of, kraft_controller):
    assert "not the one of a Kafka listener" in error_of(f"faults list --control {kraft_controller.address}")


def test_a_plan_that_is_read_as_properties_is_named(capsys):
    assert main.main(["migration", "preflight", "--properties", str(SAMPLES / "plan.toml")]) == 1
    assert "plan.toml is a migration plan, but is read as a properties file" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "warnings"), [("[brokers]\nrestart = 'true'\n", 1), ("[brokers]\nnode.id=1\n", 0), ("", 0)]
)
def test_a_controller_is_warned_only_of_a_file_without_settings(tmp_path, text, warnings):
    (tmp_path / "file").write_text(text)
    parser, _ = main._parsed(["controller", str(tmp_path / "file")])
    assert len(list(file_kinds.about_mistaken_properties(parser))) == warnings


@pytest.mark.parametrize(
    ("name", "present"),
    [
        ("NotLeaderForPartition", "NOT_LEADER_OR_FOLLOWER"),
        ("NOT_COORDINATOR_FOR_GROUP", "NOT_COORDINATOR"),
        ("NotEnoughReplicasException", "NOT_ENOUGH_REPLICAS"),
        ("NetworkException", "NETWORK_EXCEPTION"),
    ],
)
def test_another_name_of_an_error_leads_to_kafkas_present_name(name, present):
    with pytest.raises(FaultError, match=f"did you mean '{present}'"):
        error_named(name)


@pytest.mark.parametrize(
    ("sample", "kind"),
    [
        ("data/__cluster_metadata-0/00000000000000000000.log", file_kinds.LOG),
        ("dump.txt", file_kinds.LOG),
        ("controller.journal", file_kinds.JOURNAL),
        ("report.json", file_kinds.REPORT),
        ("zk-raw.json", file_kinds.RAW_DUMP),
        ("plan.toml", file_kinds.MIGRATION_PLAN),
        ("faults.toml", file_kinds.FAULT_PLAN),
        ("schedule-written.toml", file_kinds.SCHEDULE),
        ("server.properties", file_kinds.PROPERTIES),
        ("junit.xml", None),
    ],
)
def test_the_files_of_a_release_are_recognised(sample, kind):
    assert file_kinds.kind_of(SAMPLES / sample) is kind


def test_an_archive_is_not_taken_for_a_file_in_it(tmp_path):
    with tarfile.open(tmp_path / "copy.tar", "w") as archive:
        archive.add(SAMPLES / "server.properties", "server.properties")
    assert file_kinds.kind_of(tmp_path / "copy.tar") is None


def test_the_tables_name_only_arguments_and_commands_that_exist():
    parser = main.make_parser(main.COMMANDS)
    load_all(parser)
    actions = [action for each in (parser, *subparsers(parser)) for action in each._actions]
    names = {name for action in actions for name in action.option_strings or [action.metavar]}
    names.update(name for each in actions if isinstance(each, argparse._SubParsersAction) for name in each.choices)
    tables = [*usage_advice._OPTIONS_ELSEWHERE, *usage_advice._COMMANDS_ELSEWHERE, *file_kinds._EXPECTED]
    assert {each.split()[0] for each in tables} <= names
