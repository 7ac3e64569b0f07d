"""Tests `Cluster.chaos` and `pykraft chaos`, with a few raw requests standing in for the application."""

import json
import os
import subprocess
import sys
import threading
from contextlib import nullcontext, suppress
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.report import junit_xml
from pykraft.chaos.schedule import Schedule, Step, load_schedule
from pykraft.testing import ChaosError, FaultError, WaitTimeoutError, async_cluster, cluster
from pykraft.testing.clusters.chaos.input_writer import InputWriter
from pykraft.testing.clusters.chaos.run import ChaosDriver
from pykraft.testing.clusters.chaos.schedule_runner import ScheduleRunner
from tests.chaos.wire import PATIENT, commit, coordinator, fetch, produce, produce_request_of, send
from tests.support.command import PYKRAFT
from tests.support.waiting import until

pytestmark = pytest.mark.integration
CALM = Schedule("calm", "", 0.0, ())


def endless(*faults):
    return Schedule("endless", "", 600.0, tuple(Step(0.0, each) for each in faults))


@pytest.fixture
def c():
    with cluster(**PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        yield c


def test_findings_include_the_client_id_the_offsets_the_causing_fault_and_config_advice(c, monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    schedule = endless(f.Isolate(broker=1))

    def application():
        assert produce(c.broker(1), b"kept") == "NONE"
        until(lambda: c.broker(1).is_cut_off)
        assert produce(c.broker(1), b"a", b"b", acks=1) == "NONE"
        c.fence(1)
        until(lambda: all(c.broker(each).leaders["t", 0] == 2 for each in (2, 3)))
        c.end_faults()
        until(lambda: produce(c.broker(2), b"c") == "NONE")
        with c.inject("on", api="Produce", lose_response=True), pytest.raises(Exception, match="closed"):
            produce(c.broker(2), b"d")
        assert produce(c.broker(2), b"d") == "NONE"
        until(lambda: commit(c.broker(coordinator(c.broker(2))), 0) == "NONE")
        until(lambda: commit(c.broker(coordinator(c.broker(2))), 2) == "NONE")

    with pytest.raises(ChaosError) as raised, c.chaos(schedule=schedule, allow=["skipped"]):
        application()
    report = raised.value.report
    lost, duplicated = report.findings
    assert (lost.kind, lost.client, lost.topic, lost.partition, lost.offsets) == ("lost", "test", "t", 0, [(1, 2)])
    assert (lost.fault_number, lost.advice) == (1, "use acks=all")
    assert (duplicated.kind, duplicated.offsets, duplicated.fault_number) == ("duplicated", [(3, 3)], 2)
    assert [(each.kind, each.offsets) for each in report.allowed] == [("skipped", [(0, 1)])]
    assert load_schedule(report.schedule_file).steps == schedule.steps


def test_a_consumer_that_never_catches_up_is_reported_as_stalled(c, monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr("pykraft.chaos.catch_up.RESUME_S", 0)
    produce(c.broker(1), b"a")
    with pytest.raises(ChaosError) as raised, c.chaos(schedule=CALM, catch_up_s=0) as run:  # noqa: PT012 - one run
        c.on("Fetch", client_id="stuck", error="NOT_LEADER_OR_FOLLOWER")
        fetch(c.broker(1), client_id="stuck")
        run.wait()
    assert [(each.kind, each.client, each.offsets) for each in raised.value.report.findings] == [
        ("stalled", "stuck", [(0, 0)])
    ]
    with c.chaos(schedule=CALM, catch_up_s=0) as run:
        assert fetch(c.broker(1)) == [b"a"]
        run.wait()
    assert (run.report.findings, run.report.ended_early, run.report.figures.records_delivered) == ([], False, 1)


@pytest.mark.filterwarnings("ignore:the block ended")
def test_compacted_and_expired_records_are_not_reported_as_lost_or_skipped(c):
    c.create_topic("prices", assignments=[[1, 2, 3]], configs={"cleanup.policy": "compact"})
    group = c.broker(coordinator(c.broker(1)))
    with c.chaos(schedule=endless(), allow=["skipped"]) as run:
        assert produce(c.broker(1), b"old") == "NONE"
        assert c.apply_retention("t") == 1
        for values in ([b"1"], [b"2", b"3"]):
            assert produce(c.broker(1), *values, topic="prices", key=b"tea") == "NONE"
        assert c.compact("prices") == 2
        assert [commit(group, each, topic="prices") for each in (0, 3)] == ["NONE", "NONE"]
    assert [(each.kind, each.offsets) for each in run.report.allowed] == [("skipped", [(2, 2)])]


def test_a_chaos_run_without_any_client_raises_chaos_error(c):
    with pytest.raises(ChaosError) as raised, c.chaos(seed=1):
        pass
    assert not raised.value.report.was_used


def test_leaving_a_chaos_run_before_its_schedule_ends_gives_a_warning(c):
    with pytest.warns(UserWarning, match="run.wait"), c.chaos(schedule=endless()):
        assert produce(c.broker(1), b"a") == "NONE"


@pytest.mark.filterwarnings("ignore:the block ended")
def test_a_batch_with_an_unknown_compression_codec_is_not_counted_in_the_report(c):
    request = produce_request_of([b"a"])
    data = request.topic_data[0].partition_data[0]
    data.records = data.records[:22] + b"\x07" + data.records[23:]  # No codec has this number.
    with c.chaos(schedule=endless()) as run:
        assert send(c.broker(1), request, 9).responses[0].partition_responses[0].error_code
        assert produce(c.broker(1), b"a") == "NONE"
    assert (run.report.figures.records_acknowledged, run.report.figures.failed_batches) == (1, 0)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"seed": 1, "schedule": "backlog"}, "either"),
        ({"schedule": "backlogg"}, "did you mean 'backlog'"),
        ({"schedule": "new-addresses"}, "bootstrap_port"),
        ({"schedule": "expired-sessions"}, "needs a listener with SASL"),
        ({"allow": ["duplicate"]}, "did you mean 'duplicated'"),
        ({"seed": 1, "duration_s": 0}, "seconds"),
        ({"schedule": CALM.with_restarts(1)}, "starts the application itself"),
        ({"input": "tt"}, "create the input topic"),
        ({"output_topic": "t"}, "give an input topic"),
        ({"input": "t", "output_topic": "t"}, "give another"),
        ({"input": "t", "output": "u"}, "must be a function"),
        ({"input": "t", "exactly_once": True}, "an input and an output"),
        ({"input": "t", "output": list, "output_topic": "u"}, "only one output"),
        ({"input": "t", "output": list, "input_value": "order"}, "for the token"),
        ({"input": "t", "output_topic": ["u", "t"]}, "give another"),
        ({"input": "t", "output_topic": []}, "output topic is empty"),
        ({"input": "t", "output_topic": ["u", ""]}, "output topic is empty"),
        ({"input": "t", "output_topic": ["u", 3]}, "output_topic"),
    ],
)
def test_invalid_options_are_refused(c, options, message):
    with pytest.raises(FaultError, match=message):
        c.chaos(**options)


def report_of(c, application, schedule=CALM, **options):
    """Call `application` during a chaos run on the cluster `c`, and return the report.

    Assert that the run raises ChaosError if and only if the report has findings or no verdict.
    """
    try:
        with c.chaos(schedule=schedule, catch_up_s=0, **options) as run:
            application()
            run.wait()
    except ChaosError:
        assert run.report.findings or run.report.no_verdict
    else:
        assert (run.report.findings, run.report.no_verdict) == ([], None)
    return run.report


def test_a_chaos_run_is_inconclusive_without_traffic_an_effective_fault_or_a_recovered_cluster(c, monkeypatch):
    def write():
        assert produce(c.broker(1), b"a") == "NONE"

    def never_heal(_):
        raise WaitTimeoutError("timed out")

    idle = (
        f.Isolate(broker="leader", topic="misspelt"),
        f.On(rule={"api": "EndTxn", "lose_response": True}),
        f.KillInCommit(),
        f.MoveLeader(to=1),
        f.HoldFetches(broker=1),
    )
    slow = f.Slow(broker=1, delay_s=0)
    void = {
        "moved no record": report_of(c, lambda: fetch(c.broker(1))),
        "no step": report_of(c, write, endless(*idle).lasting(0)),
        "before any fault": report_of(c, write, "backlog", duration_s=0),
    }
    partly = report_of(c, write, endless(*idle, slow).lasting(0))
    assert (partly.no_verdict, [each.name for each in partly.faults if each.took_effect]) == (None, ["slow"])
    assert all(each in str(partly) for each in ("1 fault in", "misspelt"))
    monkeypatch.setattr("pykraft.testing.clusters.chaos.effects.FaultEffects.heal", never_heal)
    for reason, report in (void | {"did not heal": report_of(c, write)}).items():
        assert reason in report.no_verdict
        assert {each.result for each in report.checks} == {"not_checked"}
        assert ET.fromstring(junit_xml([report])).get("errors") == str(len(report.checks))


@pytest.mark.filterwarnings("ignore:the block ended")
@pytest.mark.parametrize("options", [{}, {"allow": ["abandoned"]}, {"strict": False}])
def test_records_that_were_sent_but_never_stored_fail_a_run_unless_they_are_allowed(c, options):
    with nullcontext() if options else pytest.raises(ChaosError), c.chaos(schedule=endless(), **options) as run:
        c.on("Produce", error="NOT_ENOUGH_REPLICAS")
        assert [produce(c.broker(1), b"a", b"b"), produce(c.broker(1), b"c")] == ["NOT_ENOUGH_REPLICAS", "NONE"]
    assert [each.kind for each in (run.report.allowed if options else run.report.findings)] == ["abandoned"]
    headline = str(run.report).splitlines()[0]
    assert headline.count("2 records") == 1
    assert ("2 records were sent and never stored" if options else "2 records abandoned") in headline
    assert "without a flush" in str(run.report)
    passed = [each.get("name") for each in ET.fromstring(junit_xml([run.report])).iter("testcase") if not len(each)]
    assert passed == ["lost", "duplicated", "reordered", "crashed"]


@pytest.fixture
def serve(c, monkeypatch, tmp_path):
    """A function that does a chaos run with at least three input records, and returns the report.

    Its argument `process` plays the service, and is called with the values of the input records.
    """
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(ScheduleRunner, "run", lambda _: c.wait_records("t", count=3, timeout_s=60))
    monkeypatch.setattr("pykraft.testing.clusters.chaos.input_writer.WRITE_S", 60)

    def serve(process, **options):
        def catch_up(driver, original=ChaosDriver._catch_up):
            process(fetch(c.broker(1)))
            original(driver)

        monkeypatch.setattr(ChaosDriver, "_catch_up", catch_up)
        return report_of(c, lambda: fetch(c.broker(1)), input="t", **options)

    return serve


def test_input_record_ids_are_found_in_output_keys_values_and_headers(c, serve):
    def process(values):
        first, second, *others = (json.loads(each)["order"] for each in values)
        c.produce("out", key=first, value=None)
        c.produce("out", value="paid", headers={"order": second})
        for each in others:
            c.produce("out", key=each, value=each)

    report = serve(process, input_value='{"order": "{id}"}', output_topic="out", exactly_once=True)
    assert {"missing", "repeated"} <= {each.kind for each in report.checks if each.result == "passed"}
    assert report.figures.inputs_found == report.figures.inputs >= 3


def test_a_record_counts_as_repeated_only_if_it_appears_twice_in_the_same_output_topic(c, serve):
    def process(values):
        for value in values[1:]:
            c.produce("out", value)
        for value in [*values[:3], values[2]]:
            c.produce("rejected", value)

    report = serve(process, output_topic=["out", "rejected"], exactly_once=True)
    assert [(finding.kind, finding.offsets) for finding in report.findings] == [("repeated", [(2, 2)])]


@pytest.mark.parametrize(
    ("options", "found"),
    [
        ({"output_command": "cat out.log"}, [("missing", [(0, 0)])]),
        ({"output": Path("out.log").read_text, "exactly_once": True}, [("missing", [(0, 0)]), ("repeated", [(2, 2)])]),
    ],
)
def test_input_records_that_are_missing_or_repeated_in_the_output_file_are_reported(serve, options, found):
    report = serve(lambda values: Path("out.log").write_bytes(b"\n".join([*values[1:], values[2]])), **options)
    assert ([(each.kind, each.offsets) for each in report.findings], report.figures.inputs_repeated) == (found, 1)


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({"output": list}, "tokens arrived"),
        ({"output": lambda: 1 / 0}, "ZeroDivisionError"),
        ({"output_command": "echo no table >&2; exit 3"}, "code 3: no table"),
        ({"output_command": "seq 1000"}, "printed more than"),
        ({"output_topic": "misspelt"}, "no topic"),
    ],
)
def test_an_output_without_any_input_record_ids_gives_no_verdict(serve, monkeypatch, options, reason):
    monkeypatch.setattr("pykraft.testing.clusters.chaos.output_reader.COMMAND_BYTES_MAX", 1000)
    assert reason in serve(len, **options).no_verdict


@pytest.mark.parametrize(("again", "result"), [(0, "passed"), (1, "not_checked")])
def test_the_exactly_once_check_is_inconclusive_if_a_record_appears_twice_on_one_output_line(serve, again, result):
    stored = []
    report = serve(lambda values: stored.extend(values + values[:again]), output=stored.__repr__, exactly_once=True)
    assert {each.kind: each.result for each in report.checks}["repeated"] == result
    assert bool(report.no_verdict) == bool(again)


def test_compacted_output_records_give_no_verdict_instead_of_being_reported_as_missing(c, serve):
    def process(values):
        for each in values:
            c.produce("out", each, key="latest")
        assert c.compact("out") == len(values) - 1

    c.create_topic("out", configs={"cleanup.policy": "compact"})
    report = serve(process, output_topic="out")
    assert (report.findings, "compacted" in str(report.no_verdict)) == ([], True)


@pytest.mark.parametrize(("hangs", "result"), [(True, "failed"), (False, "passed")])
def test_the_stall_check_sends_extra_input_to_distinguish_a_hung_service_from_an_idle_service(
    c, monkeypatch, tmp_path, hangs, result
):
    def wait_for_input(_):
        c.wait_records("t", count=3, timeout_s=60)

    def write(writer, partition, number, acknowledged, original=InputWriter._write):
        """Write an input record, and then, unless the service hangs, commit the records before it."""
        with in_step:
            original(writer, partition, number, acknowledged)
            last_offset = len(fetch(c.broker(1))) - 1
            if not (hangs and writer._written.further):
                assert commit(group, last_offset) == "NONE"

    in_step = threading.Lock()
    group = c.broker(coordinator(c.broker(1)))
    until(lambda: commit(group, 0) == "NONE")
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr("pykraft.chaos.catch_up.RESUME_S", 0)
    monkeypatch.setattr(ScheduleRunner, "run", wait_for_input)
    monkeypatch.setattr(InputWriter, "_write", write)
    with suppress(ChaosError), c.chaos(schedule=CALM, input="t", catch_up_s=4) as run:
        fetch(c.broker(1))
        run.wait()
    assert [check.result for check in run.report.checks if check.kind == "stalled"] == [result], str(run.report)
    assert run.report.figures.inputs < len(c.records("t"))


def test_a_chaos_run_is_inconclusive_if_the_service_never_fetches_the_input_topic(c, serve, monkeypatch):
    monkeypatch.setattr("pykraft.testing.clusters.chaos.input_writer.POSITIONING_S", 0)
    c.create_topic("other", assignments=[[1]])
    c.produce("other", "a")
    assert "never fetched" in report_of(c, lambda: fetch(c.broker(1), topic="other"), input="t").no_verdict


async def test_a_chaos_run_can_be_used_as_an_async_context_manager():
    async with async_cluster(brokers=1, **PATIENT) as c:
        with pytest.raises(ChaosError):
            async with c.chaos(seed=1):
                pass


def chaos(directory, code, *options):
    """Run `pykraft chaos` with the Python source `code` as the application.

    `code` can use the functions of tests/chaos/wire.py, and the broker's address in the variable `a`.
    """
    (directory / "long.toml").write_text("duration_s = 600")
    prelude = f"import os, sys; sys.path[0] = {str(Path(__file__).parents[2])!r}; from tests.chaos.wire import *\n"
    prelude += "a = sys.argv[1]; assert a == os.environ['KAFKA_BOOTSTRAP_SERVERS']\n"
    command = [*PYKRAFT, "chaos", "--brokers", "1", "--topic", "t", "--schedule", "long.toml"]
    application = [sys.executable, "-c", prelude + code, "{bootstrap_servers}"]
    return subprocess.run([*command, *options, "--", *application], cwd=directory, capture_output=True, text=True)


def test_an_application_crash_appears_in_the_json_junit_and_html_reports(tmp_path):
    code = "produce(a, b'<b>order</b>'); print('no line end', end=''); sys.exit(3)"
    result = chaos(tmp_path, code, "--json", "--junit", "junit.xml", "--html", "run.html")
    assert result.returncode == 1, result.stderr
    verdict = json.loads(result.stdout)
    assert [each["kind"] for each in verdict["findings"]] == ["crashed"]
    assert load_schedule(tmp_path / verdict["runs"][0]["schedule_file"]).duration_s == 600
    assert [each.get("name") for each in ET.parse(tmp_path / "junit.xml").iterfind(".//testcase[failure]")] == [
        "crashed"
    ]
    page = (tmp_path / "run.html").read_text()
    assert "exited with code 3" in page
    assert "&lt;b&gt;order" in page


def test_a_chaos_run_has_no_verdict_if_the_service_exits_early_with_code_0(tmp_path):
    result = chaos(tmp_path, "from tests.support.waiting import until; until(lambda: fetch(a))", "--input", "t")
    assert (result.returncode, "No verdict: the run ended before" in result.stdout) == (2, True), result.stdout


def test_chaos_exits_2_if_one_of_several_output_topics_is_also_the_input_topic(tmp_path):
    result = chaos(tmp_path, "pass", "--input", "t", "--output-topic", "t", "--output-topic", "rejected")
    assert (result.returncode, "the output topic is the input topic" in result.stderr) == (2, True), result.stderr


def test_a_chaos_run_is_inconclusive_if_the_application_exits_immediately_after_a_restart(tmp_path):
    (tmp_path / "again.toml").write_text('duration_s = 600\n[[step]]\nat_s = 0\nfault = "restart_application"')
    code = "os.path.exists('lock') and sys.exit(); os.mkdir('lock')\nwhile True: produce(a, os.urandom(8))"
    result = chaos(tmp_path, code, "--schedule", "again.toml")
    assert (result.returncode, "no work after its restart" in result.stdout) == (2, True), result.stdout


def test_pykraft_chaos_passes_sasl_credentials_to_the_application_in_a_properties_file(tmp_path):
    code = """if True:
        import confluent_kafka, pathlib
        lines = pathlib.Path(os.environ["KAFKA_LIBRDKAFKA_PROPERTIES"]).read_text().splitlines()
        producer = confluent_kafka.Producer(dict(each.split("=", 1) for each in lines))
        producer.produce("t", b"a")
        producer.flush()
    """
    result = chaos(tmp_path, code, "--security", "sasl_plaintext", "--json")
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout)["runs"][0]["figures"]["records_acknowledged"] == 1


def test_an_application_that_exits_mid_transaction_gets_a_left_open_finding(tmp_path):
    code = """if True:
        import confluent_kafka
        producer = confluent_kafka.Producer({"bootstrap.servers": a, "transactional.id": "shop"})
        producer.list_topics("t")
        producer.init_transactions()
        producer.begin_transaction()
        producer.produce("t", b"a")
        producer.flush()
    """
    result = chaos(tmp_path, code, "--json")
    assert [each["kind"] for each in json.loads(result.stdout)["findings"]] == ["left_open"], result.stderr


def test_pykraft_chaos_stops_the_application_with_sigterm_and_exits_2_if_no_request_was_sent(tmp_path):
    code = (
        "import signal; signal.signal(signal.SIGTERM, lambda *_: sys.exit(print('terminated') or 5)); produce(a, b'a')"
    )
    result = chaos(tmp_path, f"{code}; signal.pause()", "--duration", "0", "--catch-up", "0")
    assert (result.returncode, result.stdout.split()[0]) == (0, "terminated"), result.stderr
    assert chaos(tmp_path, "pass").returncode == 2


def test_the_verdict_is_printed_even_if_the_html_page_cannot_be_written(tmp_path):
    result = chaos(tmp_path, "produce(a, b'a'); os.mkdir('run.html'); sys.exit(3)", "--json", "--html", "run.html")
    assert (result.returncode, json.loads(result.stdout)["findings"][0]["kind"]) == (1, "crashed")
    assert "run.html was not written" in result.stderr


@pytest.mark.filterwarnings("ignore:the block ended")
def test_a_scheduled_produce_error_affects_only_the_given_partition(c, tmp_path):
    c.create_topic("invoices", assignments=[[1], [1]])
    rule = 'api = "Produce"\ntopic = "invoices"\npartition = 0\nerror = "NOT_ENOUGH_REPLICAS"\ntimes = 3'
    (tmp_path / "one.toml").write_text(f'duration_s = 600\n[[step]]\nat_s = 0\nfault = "on"\n{rule}')
    with c.chaos(schedule=tmp_path / "one.toml", allow=["abandoned"]):
        until(lambda: produce(c.broker(1), os.urandom(8), topic="invoices") == "NOT_ENOUGH_REPLICAS")
        assert produce(c.broker(1), b"a", topic="invoices", partition=1) == produce(c.broker(1), b"b") == "NONE"


@pytest.mark.parametrize(
    ("top", "option", "code"), [("", "", 2), ("", "optional = true", 0), ("optional_rules = true", "", 0)]
)
def test_a_run_has_no_verdict_if_an_on_step_of_ones_own_schedule_never_fired(tmp_path, top, option, code):
    step = '[[step]]\nat_s = 0\nfault = "on"\napi = "Produce"\ndelay_s = 0.01\n'
    (tmp_path / "own.toml").write_text(f'{top}\nduration_s = 1\n{step}{step}topic = "ordres"\n{option}\n')
    application = "import time\nwhile True:\n    produce(a, os.urandom(8))\n    time.sleep(0.05)"
    result = chaos(tmp_path, f"import os\n{application}", "--json", "--schedule", "own.toml")
    assert result.returncode == code, result.stderr
    assert ("ordres" in (json.loads(result.stdout)["runs"][0]["no_verdict"] or "")) == bool(code)


@pytest.mark.parametrize(
    ("rule", "code"), [('api = "Produce"', 0), ('api = "EndTxn"', 2), ('api = "EndTxn"\noptional = true', 0)]
)
def test_a_run_has_no_verdict_if_a_rule_of_its_fault_plan_never_fired(tmp_path, rule, code):
    (tmp_path / "faults.toml").write_text(f"[[on]]\n{rule}\ndelay_s = 0.01\n")
    result = chaos(tmp_path, "produce(a, b'order')", "--json", "--faults", "faults.toml", "--junit-xml", "junit.xml")
    assert result.returncode == code, result.stderr
    assert ("EndTxn" in (json.loads(result.stdout)["runs"][0]["no_verdict"] or "")) == bool(code)
    assert (ET.parse(tmp_path / "junit.xml").getroot().get("errors") != "0") == bool(code)
