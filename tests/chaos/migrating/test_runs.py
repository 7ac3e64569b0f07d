"""A chaos run takes an application through a migration, and judges it."""

import subprocess

import pytest

from pykraft.errors import PykraftError
from pykraft.testing import ChaosError, FaultError, cluster, kafka_migration
from pykraft.testing.clusters.chaos import migrator
from tests.chaos.migrating.runs import SERVICE, command_of, report_of
from tests.chaos.wire import produce
from tests.support.command import PYKRAFT
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def schedule(directory, *faults):
    (path := directory / "steps.toml").write_text("".join(f"[[step]]\nat_s = 0.5\nfault = {f}\n" for f in faults))
    return path


def advance(stage):
    return f'"advance"\nstage = "{stage}"'


def test_a_correct_service_works_in_each_stage_of_a_rollback_and_a_second_migration(tmp_path):
    steps = schedule(tmp_path, advance("dual-write"), '"rollback"', advance("finalized"))
    report = report_of(tmp_path, command_of("one-address", tmp_path), "--schedule", steps, *SERVICE)
    assert report["findings"] == []
    names = ["zookeeper", "quorum", "dual-write", "rollback", "quorum", "dual-write", "kraft-brokers", "finalized"]
    assert [(each["name"], each["has_worked"]) for each in report["stages"]] == [(name, True) for name in names]
    assert report["figures"]["inputs_found"] == report["figures"]["inputs"] > 0


def test_a_service_that_finds_its_brokers_in_zookeeper_fails_when_they_are_in_kraft_mode(tmp_path):
    steps = schedule(tmp_path, advance("kraft-brokers"), '"restart_application"\nsignal = "SIGTERM"')
    steps.write_text("wait_for_application = true\n" + steps.read_text())
    report = report_of(tmp_path, command_of("brokers-from-zookeeper", tmp_path), "--schedule", steps, *SERVICE)
    [finding] = report["findings"]
    assert (finding["kind"], finding["stage"]) == ("crashed", "kraft-brokers")
    assert finding["step"].endswith("restarts in KRaft mode")


def test_the_migration_does_not_go_on_without_the_application(tmp_path):
    with kafka_migration(simulated=True, topics={"t": 1}) as m:
        steps = schedule(tmp_path, advance("dual-write"))

        def write_once():
            with m.chaos(schedule=steps, catch_up_s=1) as run:
                produce(m.broker(1), b"value")
                run.wait()

        with pytest.raises(ChaosError, match="no record in the stage") as caught:
            write_once()
        assert "dual-write" not in [each.name for each in caught.value.report.stages]
        assert {each.mode for each in m.brokers} == {"zookeeper"}
        m.advance("quorum")
        with pytest.raises(FaultError, match="begins in ZooKeeper mode"):
            m.chaos(schedule=steps).__enter__()


def test_a_run_that_is_left_during_a_blocked_stage_gives_it_up_and_has_no_verdict(tmp_path, monkeypatch):
    monkeypatch.setattr(migrator, "LAST_STEP_S", 0)
    with kafka_migration(simulated=True, topics={"t": 1}) as m:
        m.controller.on("BrokerRegistration", hold=True, optional=True, times=None)

        def write_until_dual_write_begins():
            with m.chaos(schedule=schedule(tmp_path, advance("dual-write"))):
                until(lambda: len(m.faults) == 2 or not produce(m.broker(1), b"value"), retried=(OSError, PykraftError))

        with pytest.raises(ChaosError, match="did not reach the stage dual-write: the run has ended"):
            write_until_dual_write_begins()


def test_a_cluster_without_zookeeper_refuses_the_steps():
    with cluster(1) as c:
        with pytest.raises(FaultError, match="advance is a step for"):
            c.chaos(schedule="migration").__enter__()
        with pytest.raises(FaultError, match="rollback is a step for"):
            c.inject("rollback")


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--schedule migration --mode kraft -- true", "leave out --mode"),
        ("-- true {zookeeper_connect}", "needs ZooKeeper"),
    ],
)
def test_the_command_refuses_options_that_contradict_each_other(words, message):
    done = subprocess.run([*PYKRAFT, "chaos", *words.split()], capture_output=True, text=True)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr
