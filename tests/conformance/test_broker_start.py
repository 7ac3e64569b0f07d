"""The broker suite names the step at which a broker's start fails, and does not wait for that step again."""

import sys
from functools import partial
from pathlib import Path

import pytest

from pykraft.conformance import broker, zk_broker
from pykraft.conformance.broker.process import CommandProcess
from pykraft.conformance.broker.start_steps import WORDING, Step, needed_step
from pykraft.conformance.broker.starts import Starts
from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.case import on
from pykraft.conformance.report import Verdict, load
from pykraft.conformance.runner import BLOCKED, Selection
from pykraft.conformance.suite import Output, run_suite
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance import simulated
from tests.conformance.broker_mutants import at_once
from tests.conformance.broker_runs import CASES, RELEASE
from tests.conformance.simulated import SimulatedProcess
from tests.support.in_process import run as run_command

pytestmark = pytest.mark.integration

PROGRAM = sys.executable, str(Path(__file__).with_name("small_broker.py")), "{properties}"
NEVER_S = 10_000
REFUSED = {
    "no-header-tags": (Step.REGISTER, "cannot be decoded"),
    "no-metadata-version": (Step.REGISTER, "UNSUPPORTED_VERSION; Features must have ranges that include"),
    "no-log-dirs": (Step.REGISTER, "INVALID_REGISTRATION; LogDirs"),
    "other-cluster-id": (Step.REGISTER, "INCONSISTENT_CLUSTER_ID; ClusterId"),
    "other-broker-id": (Step.REGISTER, "has BrokerId 1,"),
    "no-fetch": (Step.FETCH, "sends no Fetch"),
    "zero-topic-id": (Step.FETCH, "INVALID_REQUEST; Topics must have only partition 0 of TopicId"),
    "no-last-fetched-epoch": (Step.FETCH, "INVALID_REQUEST; LastFetchedEpoch must not be negative"),
    "leader-epoch-0": (Step.FETCH, "FENCED_LEADER_EPOCH; CurrentLeaderEpoch"),
    "last-fetched-epoch-0": (Step.SNAPSHOT, "LastFetchedEpoch must then be"),
    "same-fetch-offset": (Step.FETCH, "repeats its FetchOffset"),
    "no-fetch-snapshot": (Step.SNAPSHOT, "sends no FetchSnapshot"),
    "forgets-the-snapshot": (Step.SNAPSHOT, "FetchOffset must then be"),
    "forgets-a-whole-snapshot": (Step.SNAPSHOT, "FetchOffset must then be"),
    "snapshot-position-0": (Step.SNAPSHOT, "repeats its Position"),
    "no-broker-epoch": (Step.CATCH_UP, "STALE_BROKER_EPOCH"),
    "no-metadata-offset": (Step.CATCH_UP, "CurrentMetadataOffset stays at 0"),
    "wants-shut-down": (Step.UNFENCE, "WantShutDown"),
    "no-listener": (Step.CLIENTS, "a connection to 127.0.0.1"),
    "mute-listener": (Step.CLIENTS, "ApiVersions gets no response"),
}
"""The mistakes that the suite finds without its long limit, each with its step and the words that name it."""
SILENT = {
    "silent": (Step.CONNECT, "no complete request"),
    "registers-once": (Step.REGISTER, "does not send BrokerRegistration again"),
    "wants-fence": (Step.UNFENCE, "keep WantFence"),
}


async def suite_run(directory, process, cases, *, kind=Broker, known=None, release=RELEASE, **settings):
    """Run the suite, and return its exit code and its report."""
    directory.mkdir(exist_ok=True)
    groups = zk_broker.groups() if kind is ZkBroker else broker.groups()
    output = Output(report=directory / "report.json", known_failures=known)
    async with kind.started(Settings(process, directory, release, **{"timeout_s": 2.0} | settings)) as target:
        code = await run_suite(groups, target, Selection(cases, release=release), output, [])
    return code, load(output.report)


def planted(directory, mistake):
    return CommandProcess([*PROGRAM, mistake], directory)


def assert_first_cause(report, step, words):
    assert report.causes[0].title.startswith(f"the broker {WORDING[step].failure}: "), report.causes[0].title
    assert words in report.causes[0].title
    first = next(case for case in report.cases if case.id in report.causes[0].cases)
    assert WORDING[step].kafka in first.reason
    assert ("last request: " in first.reason) == (step not in (Step.CONNECT, Step.ZNODE))


def test_a_repeated_refusal_is_the_first_cause_and_blocks_the_other_cases_at_once(tmp_path):
    async def check(mistake):
        directory = tmp_path / mistake
        cases = ["B-HB-05", "B-APP", "B-SNP"]
        code, report = await suite_run(directory, planted(directory, mistake), cases, start_timeout_s=NEVER_S)
        first, *others = report.cases
        assert_first_cause(report, *REFUSED[mistake])
        may_be_slow = mistake in ("no-fetch", "no-metadata-offset", "no-listener", "mute-listener")
        assert ("raise --timeout" in first.reason) == may_be_slow, mistake
        assert (code, first.verdict, bool(first.wire)) == (1, Verdict.FAIL, True), mistake
        assert {(case.verdict, case.reason, case.seconds) for case in others} == {(Verdict.SKIP, BLOCKED, 0)}

    at_once((partial(check, mistake) for mistake in REFUSED), 4)


async def test_a_broker_that_catches_up_only_by_one_snapshot_after_the_other_fails_its_start(tmp_path):
    """Within this timeout the controller writes a snapshot that includes the broker's registration."""
    mistake = "last-fetched-epoch-0"
    _, report = await suite_run(tmp_path, planted(tmp_path, mistake), ["B-HB-05"], timeout_s=15.0)
    assert [case.verdict for case in report.cases] == [Verdict.FAIL]
    assert_first_cause(report, *REFUSED[mistake])


def test_a_silent_broker_costs_the_long_limit_once(tmp_path, monkeypatch):
    async def check(mistake):
        directory = tmp_path / mistake
        process = planted(directory, mistake)
        code, report = await suite_run(directory, process, ["B-HB-0[35]", "B-SNP"], release=None, start_timeout_s=20.0)
        assert code == 1
        assert_first_cause(report, *SILENT[mistake])

    timeouts, note_timeout = [], Starts.note_timeout
    monkeypatch.setattr(Starts, "note_timeout", lambda *each: (timeouts.append(each[1]), note_timeout(*each)))
    at_once(partial(check, mistake) for mistake in SILENT)
    assert timeouts == [20.0] * len(SILENT)


def test_after_the_long_limit_a_start_gets_a_multiple_of_the_slowest_step():
    starts = Starts(300, 10)
    starts.note_step(Step.CONNECT, 40)
    starts.note_timeout(10)
    assert starts.limit_s == 300
    starts.note_timeout(300)
    assert starts.limit_s == 120


def test_a_slow_start_and_a_long_recovery_pass(tmp_path):
    async def check(name):
        directory = tmp_path / name
        _, report = await suite_run(directory, planted(directory, name), ["B-HB-03"], timeout_s=2.0)
        assert [case.verdict for case in report.cases] == [Verdict.PASS], report.cases[0].reason

    at_once(partial(check, name) for name in ("starts-after-8-s", "recovers-for-8-s"))


@pytest.mark.expiry
async def test_a_duplicate_registration_may_wait_for_the_session_to_end(tmp_path, nursery):
    """Before its takeover the controller fences nobody, so a killed broker's session lasts."""
    zookeeper = FakeZooKeeper()
    process = SimulatedProcess(nursery, str(RELEASE), zookeeper=zookeeper, quiet_s=1)
    async with ZkBroker.started(Settings(process, tmp_path, RELEASE, 2.0, zookeeper=zookeeper)) as target:
        await target.registered()
        await target.kill()
        await target.registered()
        refused = [each for each in target.requests.sent("BrokerRegistration") if each.errors]
    assert {error for each in refused for error in each.errors} == {"DUPLICATE_BROKER_REGISTRATION"}
    assert refused[-1].time_ms - refused[0].time_ms > 2000


@pytest.mark.parametrize("api", ["BrokerRegistration", "BrokerHeartbeat"])
async def test_the_cases_that_do_not_need_the_failed_step_still_run(tmp_path, nursery, api):
    """The mistakes leave the suite no way to take the broker further, and are not what these cases are about."""
    mutants = {
        "BrokerRegistration": on(api, change_request={"listeners": {"security_protocol": 9}}),
        "BrokerHeartbeat": on(api, change_request={"current_metadata_offset": -1}),
    }
    goal = Step.REGISTER if api == "BrokerRegistration" else Step.UNFENCE
    early = [case.id for case in CASES if needed_step(case) < goal and case.id.startswith("B")]
    process = SimulatedProcess(nursery, str(RELEASE), mutants[api], quiet_s=0.3)
    _, report = await suite_run(
        tmp_path, process, [*early, "B-HB-05"], timeout_s=3.0, quiet_s=0.3, start_timeout_s=NEVER_S
    )
    assert [case.id for case in report.cases if case.verdict is not Verdict.PASS] == ["B-HB-05"]


async def test_neither_a_known_failure_nor_a_should_case_hides_a_failed_start(tmp_path):
    (known := tmp_path / "known.txt").write_text("B-HB-05\n")
    cases = ["B-HB-05", "B-HB-08", "B-HB-09", "B-HB-10"]
    code, report = await suite_run(tmp_path, planted(tmp_path, "other-broker-id"), cases, known=known)
    assert (code, [case.verdict for case in report.cases]) == (1, ["known", "warn", "fail", "skip"])


def test_a_case_that_a_failed_start_kept_from_running_may_lack_an_api_once_the_broker_starts(tmp_path):
    options = "--release", "3.9", "--case", "B-HB-05", "--case", "B-APP-01", "--known-failures", tmp_path / "known.txt"
    run_command("conformance", "broker", *options, "--rewrite-known", "--", *PROGRAM, "other-broker-id")
    done = run_command("conformance", "broker", *options, "--json", "--", *PROGRAM)
    assert "B-APP-01  # " in (tmp_path / "known.txt").read_text()
    assert [case["verdict"] for case in done.documents()[0]["cases"]] == ["warn", "skip"]


@pytest.mark.parametrize(
    ("mutant", "step", "words"),
    [
        (on("BrokerRegistration", change_request={"is_migrating_zk_broker": False}), Step.REGISTER, "IsMigrating"),
        (None, Step.ZNODE, "/brokers/ids/101 does not exist"),
        (on("UpdateMetadata", close=True), Step.MIGRATE, "UpdateMetadata gets a closed connection"),
    ],
)
async def test_the_steps_of_a_zookeeper_mode_broker(tmp_path, nursery, monkeypatch, mutant, step, words):
    if mutant is None:
        session = simulated.zookeeper_session
        monkeypatch.setattr(simulated, "zookeeper_session", lambda zookeeper, _: session(zookeeper, 7))
    zookeeper = FakeZooKeeper()
    process = SimulatedProcess(nursery, str(RELEASE), mutant, zookeeper, quiet_s=0.3)
    settings = {"kind": ZkBroker, "zookeeper": zookeeper, "start_timeout_s": NEVER_S}
    code, report = await suite_run(tmp_path, process, ["Z-REG-04", "Z-UMR"], **settings)
    assert_first_cause(report, step, words)
    assert (code, [case.verdict for case in report.cases[:3]]) == (1, ["pass", "fail", "skip"])


def test_a_registration_without_metadata_version_does_not_select_a_release_that_lacks_its_version(tmp_path):
    (tmp_path / "mistake.py").write_text('Mistaken = sending("registration", features=[])')
    options = "--timeout", "2", "--case", "B-HB-05", "--json"
    done = run_command("conformance", "broker", *options, "--", *PROGRAM, tmp_path / "mistake.py")
    assert "UNSUPPORTED_VERSION" in done.documents()[0]["causes"][0]["title"]


def test_the_guide_lists_the_steps_in_their_order():
    guide = (Path(__file__).parents[2] / "docs/conformance.md").read_text()
    positions = [guide.index(f"| {WORDING[step].failure} |") for step in Step]
    assert positions == sorted(positions)
