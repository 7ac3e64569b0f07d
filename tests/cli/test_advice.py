"""Each kind of mistake on the command line gets an error that says what to write instead."""

import re
import shlex
import subprocess
import tarfile

import pytest

from pykraft.cli import main
from pykraft.cli.completion import load_all, subparsers
from pykraft.cli.shared import file_kinds
from pykraft.faults.errors import FaultError
from pykraft.faults.requests import error_named
from tests.support.command import DEADLINE_S, PYKRAFT
from tests.toolkit.log.samples import DATA

LOG = DATA / "incident/follower"


def stored(name):
    """Return the path of the newest stored sample with this name."""
    return max(DATA.glob(f"stored/*/*/{name}"))


@pytest.fixture
def error_of(tmp_path, monkeypatch, capsys):
    """Run a command line that fails, in a directory with files of several kinds, and return its error."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "server.properties").write_text("broker.id=1\nlog.dirs=/var/lib/kafka\n")
    (tmp_path / "slip.toml").write_text("[brokers]\nrestart = \n")
    for name in ("faults.toml", "controller.journal", "report.json", "plan.toml"):
        (tmp_path / name).symlink_to(stored(name))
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
        ("migration run --plan x", "give PLAN.toml without an option"),
        ("cluster --port 0 --topic a,b", "repeat the option for each value: --topic a --topic b"),
        ("help conformance", "run `pykraft conformance --help`"),
        ("replay x", "`pykraft log serve`"),
        ("migration help", "run `pykraft migration --help`"),
        ("cluster -brokers 3", "did you mean --brokers?"),
        ("log history x --since 10m", "did you mean --from?"),
        ("conformance broker --case B-REG,B-PID -- true", "--case B-REG --case B-PID"),
        ("cluster -d", "-d; example: pykraft cluster"),
        ("log history x --leader 2", "example: pykraft log history"),
        ("log --json diagnose x", "begin with a command"),
        ("faults freeze 2", "choose from add, inject"),
        ("lab down", "--data DIR: "),
        ("cluster --log-dirs /data", "--log-dirs N: "),
        ("cluster --log-dirs /data", "'/data' is not a whole number"),
        ("migration run x --timeout 10m", "seconds without it, as 600;"),
        ("chaos --duration 500ms -- true", "as 0.5;"),
        ("cluster --max-stored-bytes 1GB", "as 1073741824;"),
        ("migration run x --timeout-ms 500", "did you mean --timeout (in seconds)?"),
        ("migration status --bootstrap-controller 1@c1:9093", "leave out 1@"),
        ("cluster --control PLAINTEXT://localhost:9093", "leave out PLAINTEXT://"),
        ("log recover x --to y --lost-broker 1,2", "--lost-broker 1 --lost-broker 2"),
        ("chaos --allow duplicated,lost -- true", "--allow duplicated --allow lost"),
        ("cluster --topic a b", "--topic a --topic b"),
        ("cluster --broker-ids 1 2", "--broker-ids 1,2"),
        ("journal show x --error NotLeaderForPartitionError", "did you mean NOT_LEADER_OR_FOLLOWER?"),
        ("log diagnose controller.journal", " is a journal"),
        ("journal show report.json", " is a conformance report"),
        ("migration run server.properties --dry-run", " is a properties file; `pykraft migration plan`"),
        ("migration run faults.toml --dry-run", " is a fault plan; `pykraft migration plan`"),
        ("log serve copy --faults plan.toml", " is a migration plan"),
        ("log dump server.properties", "name the data directory"),
        ("--json log stats copy", "--json; begin with a command, and give its options after it"),
        ("faults inject kill 2 --control c1:8080", "is not NAME=VALUE; example: pykraft faults inject "),
    ],
)
def test_a_usage_error_suggests_the_correct_command_line(error_of, line, advice):
    assert advice in error_of(line)


@pytest.mark.parametrize(
    ("line", "guess"),
    [
        ("conformance broker --case heartbeat -- true", "did you mean"),
        ("conformance broker --case B-REG-01,B-REG-02 -- true", "did you mean"),
        ("log history x --replicas 3", "did you mean"),
        ("migration run plan.toml --force", "did you mean"),
        ("replay copy", "did you mean"),
        ("conformance controller --bootstrap-controller c1:9093 --output report.xml", "did you mean"),
        ("migration run slip.toml --dry-run", "pykraft migration plan"),
    ],
)
def test_a_usage_error_suggests_nothing_if_there_is_no_plausible_correction(error_of, line, guess):
    assert guess not in error_of(line)


@pytest.mark.parametrize("command", ["dump", "diagnose"])
def test_the_error_for_a_non_log_file_suggests_the_data_directory_only_once(error_of, command):
    assert error_of(f"log {command} controller.journal").count("name the data directory") == 1


def test_a_junit_xml_path_in_a_missing_directory_fails_with_advice_to_create_it(error_of, kraft_controller):
    line = f"conformance controller --bootstrap-controller {kraft_controller.address} --junit-xml reports/out.xml"
    assert "create the directory reports" in error_of(line)


def test_the_error_for_an_unknown_release_flag_does_not_mention_inter_broker_protocol_version(tmp_path, caplog):
    assert main.main(["controller", "--release", "7.6.0", "--listen", "127.0.0.1:0", "--data", str(tmp_path)]) == 2
    assert "'7.6.0': use one of 3.4" in caplog.text
    assert "inter.broker.protocol.version" not in caplog.text


def test_a_controller_given_a_report_as_its_fault_plan_logs_what_kind_of_file_it_is(tmp_path):
    arguments = ["controller", "--listen", "127.0.0.1:0", "--data", "data", "--faults", stored("report.json")]
    done = subprocess.run([*PYKRAFT, *arguments], cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S)
    assert done.returncode == 2
    assert "report.json is a conformance report" in done.stderr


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
def test_a_controller_started_with_a_brokers_properties_advises_using_a_separate_file(
    tmp_path, caplog, mismatch, identity, is_brokers
):
    (tmp_path / "file").write_text(f"{identity}\nzookeeper.connect=zk:2181\nlog.dirs={tmp_path}/data\n{mismatch}\n")
    assert main.main(["controller", str(tmp_path / "file"), "--listen", "127.0.0.1:0"]) == 2
    assert ("a file of its own" in caplog.text) == is_brokers
    assert bool(re.search("add (it|the node)", caplog.text)) != is_brokers


def test_passing_a_kafka_listener_as_the_http_control_address_gives_an_explanatory_error(error_of, kraft_controller):
    assert "not the one of a Kafka listener" in error_of(f"faults list --control {kraft_controller.address}")


def test_a_migration_plan_passed_as_a_properties_file_is_identified_on_stderr(capsys):
    assert main.main(["migration", "preflight", "--properties", str(stored("plan.toml"))]) == 1
    assert "plan.toml is a migration plan, but is read as a properties file" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "warnings"), [("[brokers]\nrestart = 'true'\n", 1), ("[brokers]\nnode.id=1\n", 0), ("", 0)]
)
def test_a_controller_warns_that_its_properties_file_looks_like_toml_unless_it_has_kafka_settings(
    tmp_path, text, warnings
):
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
def test_an_old_error_name_or_java_exception_name_gets_the_current_error_name_as_a_suggestion(name, present):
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
def test_the_kind_of_each_stored_sample_file_is_detected(sample, kind):
    assert file_kinds.kind_of(stored(sample)) is kind


def test_a_tar_archive_that_contains_a_properties_file_is_not_detected_as_properties(tmp_path):
    with tarfile.open(tmp_path / "copy.tar", "w") as archive:
        archive.add(stored("server.properties"), "server.properties")
    assert file_kinds.kind_of(tmp_path / "copy.tar") is None


def test_the_table_of_expected_file_kinds_lists_only_existing_cli_arguments():
    parser = main.make_parser(main.COMMANDS)
    load_all(parser)
    actions = [action for each in (parser, *subparsers(parser)) for action in each._actions]
    assert file_kinds._EXPECTED.keys() <= {name for each in actions for name in each.option_strings or [each.metavar]}


def test_the_error_of_journal_show_for_a_non_journal_file_does_not_suggest_a_new_file(error_of):
    assert "new file" not in error_of("journal show slip.toml")
