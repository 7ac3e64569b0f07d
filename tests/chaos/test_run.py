"""`Cluster.chaos` and `pykraft chaos`, with single requests as the application."""

import json
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step, load_schedule
from pykraft.testing import ChaosError, FaultError, async_cluster, cluster
from tests.chaos.wire import commit, coordinator, fetch, produce, produce_request_of, send, until

pytestmark = pytest.mark.integration
PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}
CALM = Schedule("calm", "", 0.0, ())


def endless(*faults):
    return Schedule("endless", "", 600.0, tuple(Step(0.0, each) for each in faults))


@pytest.fixture
def c():
    with cluster(**PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        yield c


def test_findings_name_the_client_the_offsets_the_fault_and_the_setting(c, monkeypatch, tmp_path):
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
        group = c.broker(coordinator(c.broker(2)))
        assert [commit(group, each) for each in (0, 2)] == ["NONE", "NONE"]

    with pytest.raises(ChaosError) as raised, c.chaos(schedule=schedule, allow=["skipped"]):
        application()
    report = raised.value.report
    lost, duplicated = report.findings
    assert (lost.kind, lost.client, lost.topic, lost.partition, lost.offsets) == ("lost", "test", "t", 0, [(1, 2)])
    assert (lost.fault_number, lost.advice) == (1, "use acks=all")
    assert (duplicated.kind, duplicated.offsets, duplicated.fault_number) == ("duplicated", [(3, 3)], 2)
    assert [(each.kind, each.offsets) for each in report.allowed] == [("skipped", [(0, 1)])]
    assert load_schedule(report.schedule_file).steps == schedule.steps


def test_a_consumer_that_stays_behind_has_stalled(c, monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr("pykraft.testing.chaos_run.RESUME_S", 0)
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
def test_compacted_and_expired_records_are_neither_lost_nor_skipped(c):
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


def test_a_block_without_clients_or_that_ends_early_does_not_pass_in_silence(c):
    with pytest.raises(ChaosError) as raised, c.chaos(seed=1):
        pass
    assert not raised.value.report.was_used
    request = produce_request_of([b"a"])
    data = request.topic_data[0].partition_data[0]
    data.records = data.records[:22] + b"\x07" + data.records[23:]  # No codec has this number: the ledger must cope.
    with pytest.warns(UserWarning, match="run.wait"), c.chaos(schedule=endless()):
        assert send(c.broker(1), request, 9).responses[0].partition_responses[0].error_code
    for options, message in [
        ({"seed": 1, "schedule": "backlog"}, "either"),
        ({"schedule": "backlogg"}, "did you mean 'backlog'"),
        ({"schedule": "new-addresses"}, "bootstrap_port"),
        ({"schedule": "expired-sessions"}, "needs a listener with SASL"),
        ({"allow": ["duplicate"]}, "did you mean 'duplicated'"),
        ({"seed": 1, "duration_s": 0}, "seconds"),
    ]:
        with pytest.raises(FaultError, match=message):
            c.chaos(**options)


async def test_a_run_is_awaitable():
    async with async_cluster(brokers=1, **PATIENT) as c:
        with pytest.raises(ChaosError):
            async with c.chaos(seed=1):
                pass


def chaos(directory, code, *options):
    """Run the command with an application that has the functions of tests/chaos/wire.py and the broker `a`."""
    (directory / "long.toml").write_text("duration_s = 600")
    prelude = f"import os, sys; sys.path[0] = {str(Path(__file__).parents[2])!r}; from tests.chaos.wire import *\n"
    prelude += "a = sys.argv[1]; assert a == os.environ['KAFKA_BOOTSTRAP_SERVERS']\n"
    command = [sys.executable, "-m", "pykraft", "chaos", "--brokers", "1", "--topic", "t", "--schedule", "long.toml"]
    application = [sys.executable, "-c", prelude + code, "{bootstrap_servers}"]
    return subprocess.run([*command, *options, "--", *application], cwd=directory, capture_output=True, text=True)


def test_the_command_reports_a_crash_in_all_forms(tmp_path):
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


def test_the_command_gives_its_application_the_credentials(tmp_path):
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


def test_an_application_that_exits_in_a_transaction_has_left_it_open(tmp_path):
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


def test_the_command_ends_its_application_and_tells_an_idle_one(tmp_path):
    code = (
        "import signal; signal.signal(signal.SIGTERM, lambda *_: sys.exit(print('terminated') or 5)); produce(a, b'a')"
    )
    result = chaos(tmp_path, f"{code}; signal.pause()", "--duration", "0", "--catch-up", "0")
    assert (result.returncode, result.stdout.split()[0]) == (0, "terminated"), result.stderr
    assert chaos(tmp_path, "pass").returncode == 2
