"""For a controller with missing or stubbed APIs, the suite reports the causes and has no internal errors.

Every build tries a few APIs, and PYKRAFT_PROFILE=nightly all of them.
"""

import json
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest
import trio

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.case import Option
from pykraft.conformance.causes import causes
from pykraft.conformance.controller import groups
from pykraft.conformance.controller.configs import change
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict, load
from pykraft.conformance.runner import Selection, run
from pykraft.conformance.terminal import details
from pykraft.core.image.model import ResourceType
from pykraft.faults.requests import RequestFaults, api_key, request_rule
from pykraft.faults.rule import Rules
from pykraft.gate import Gate
from pykraft.protocol.api import ApiKey, api_name, response_class
from pykraft.toolkit.proxy.relay import Route, run_proxy
from tests.conformance.controller_runs import CASES, NEEDS_REAL_REJECTION, RELEASE, SESSION_MS, listing, offering
from tests.conformance.irregular_logs import without_offset_deltas
from tests.support.profile import NIGHTLY

APIS = [api_name(key) for key in RELEASE.apis]
FIRST_SCREEN_LINES = 24
ABOUT_THE_LIST = {"C-AV-01", "C-AV-06", "C-AV-07", "C-AV-08"}
QUICK_TIMEOUT_S = 0.5

pytestmark = pytest.mark.integration


def without(*names):
    return {key: versions for key, versions in RELEASE.apis.items() if api_name(key) not in names}


def users_of(api):
    """Return the ids of the cases that declare `api`, and of those that use any API that the target advertises."""
    declaring = [case.id for case in CASES if any(need.key == api_key(api) for need in case.apis)]
    others = ["C-AV", "C-COD-17", "C-FET-01", "C-FET-12", "C-REG-01", "C-SHD-03", "C-TOP-01", "C-TOP-13"]
    return declaring + others


@contextmanager
def controller(listed=None, **options):
    with pykraft.testing.controller(release=str(RELEASE), seed=1, **options) as c, ExitStack() as exits:
        if listed is not None:
            exits.enter_context(listing(c, listed))
        yield c


def results_of(c, chosen=(), **options):
    async def run_all():
        settings = Settings([c.address], c.cluster_id, RELEASE, seed=1, session_s=SESSION_MS / 1000, **options)
        # The sessions of C-TIM would take ten seconds.
        selection = Selection(chosen, ["C-TIM-0[1-357]"], release=RELEASE, allowed=[Option.DISRUPTIVE])
        return await run(groups(), await Controller.find(settings), selection)

    return trio.run(run_all)


def described(results, *verdicts, unless=lambda result: False):
    return "\n".join(
        line for each in results if each.verdict in verdicts and not unless(each) for line in details(each, "")
    )


def assert_clean(results):
    """Assert that no case ends in an error, and that only the cases about the ApiVersions list fail or warn."""
    wrong = described(results, Verdict.FAIL, Verdict.WARN, unless=lambda each: each.id in ABOUT_THE_LIST)
    assert not (wrong := wrong + described(results, Verdict.ERROR)), wrong


@pytest.mark.parametrize("api", APIS if NIGHTLY else ["Envelope", "DescribeQuorum", "DeleteTopics"])
def test_cases_that_need_an_unadvertised_api_are_skipped_and_do_not_fail(api):
    with controller(without(api)) as c:
        results = results_of(c, users_of(api))
        assert api == "ApiVersions" or not c.requests(api)
    assert_clean(results)
    needing = {case.id for case in CASES if any(need.key == api_key(api) for need in case.apis)}
    reasons = {each.reason for each in results if each.id in needing}
    assert all(each.verdict is Verdict.SKIP for each in results if each.id in needing)
    assert f"needs {api}" in reasons or not any(reason.startswith("needs") for reason in reasons)
    assert f"{api} is missing" in [cause.title for cause in causes(results)]


OLDER = [(api_name(key), version) for key, (low, high) in RELEASE.apis.items() for version in range(low, high)]


@pytest.mark.parametrize(("api", "version"), OLDER if NIGHTLY else [("ApiVersions", 0), ("Fetch", 12)])
def test_cases_that_need_a_newer_api_version_are_skipped_and_do_not_fail(api, version):
    key = api_key(api)
    # Only an older metadata.version accepts a registration without LogDirs.
    options = {"inter_broker_protocol_version": "3.6"} if key == ApiKey.BROKER_REGISTRATION and version < 2 else {}
    with controller({**RELEASE.apis, key: (RELEASE.apis[key][0], version)}, **options) as c:
        results = [each for each in results_of(c, users_of(api)) if each.id != NEEDS_REAL_REJECTION]
    assert_clean(results)
    assert all(name.startswith(f"{api} v") for each in results for name in each.missing)


def test_a_fetch_only_controller_is_reported_as_serving_the_log_and_lacking_the_other_apis(tmp_path, capsys):
    path = tmp_path / "report.json"
    with controller({key: RELEASE.apis[key] for key in (ApiKey.API_VERSIONS, ApiKey.FETCH)}) as c:
        assert main.main(["conformance", "controller", "--bootstrap-controller", c.address, "--report", str(path)]) == 1
    report, summary = load(path), capsys.readouterr().out.rpartition("\n\n")[2]
    assert_clean(report.cases)
    assert [each.name for each in report.abilities if each.works] == [
        "negotiate API versions",
        "serve the metadata log",
    ]
    assert [each.title for each in report.causes[:3]] == [
        f"{api} is missing" for api in ("BrokerRegistration", "BrokerHeartbeat", "CreateTopics")
    ]
    assert all(api in summary for api in ("BrokerRegistration", "AlterPartition", "Envelope", "DescribeQuorum"))


def test_the_first_lines_of_the_report_name_a_malformed_log_and_both_missing_apis(capsys):
    with controller(without("Envelope", "AlterPartition")) as c:
        c.on("Fetch", change=without_offset_deltas, times=None)
        command = [
            "conformance",
            "controller",
            "--bootstrap-controller",
            c.address,
            "--skip",
            "C-TIM",
            "--skip",
            "C-COD",
            "--skip",
            "C-GEN",
        ]
        assert main.main([*command, "--json"]) == 1
    printed = capsys.readouterr()
    lines = printed.err[printed.err.index("controller 1 of cluster") :].splitlines()
    screen = "\n".join(lines[:FIRST_SCREEN_LINES])
    for cause in "AlterPartition is missing", "Envelope is missing", "log is irregular: offset delta of a record":
        assert cause in screen, screen
    cases = {each["id"]: each for each in json.loads(printed.out)["cases"]}
    assert {id_ for id_, each in cases.items() if each["verdict"] not in ("pass", "skip")} == {"C-AV-06", "C-LOG-14"}
    assert [row["field"] for row in cases["C-AV-06"]["rows"] if row["differs"]] == ["AlterPartition", "Envelope"]
    assert cases["C-ISR-04"]["reason"] == "needs AlterPartition"


STUBS = {
    "closes": {"close": True},
    "is empty": {"respond": lambda request: response_class(request.header.request_api_key)()},
    "fails": {"error": "UNKNOWN_SERVER_ERROR"},
}
STUBBED = [(api, stub) for api in APIS if api != "ApiVersions" for stub in STUBS]


@pytest.mark.parametrize(("api", "stub"), STUBBED if NIGHTLY else [("AlterPartition", "is empty")])
def test_a_stubbed_controller_api_causes_no_internal_error_in_the_suite(api, stub):
    def is_supported(request):  # C-ENV-04 forwards v99, in which no rule can respond.
        return request.version <= RELEASE.apis[api_key(api)][1]

    with controller() as c:
        rule = c.on(api, when=is_supported, times=None, optional=True, **STUBS[stub])
        results = results_of(c, users_of(api), timeout_s=QUICK_TIMEOUT_S)
        assert rule.applied or api == "ControllerRegistration"
    assert not (errors := described(results, Verdict.ERROR)), errors


@pytest.mark.parametrize(
    ("fault", "title"),
    [
        ({"close": True}, "the connection closes after BrokerRegistration"),
        ({"drop": True}, "BrokerRegistration gets no response"),
        ({"truncate": 9}, "the connection closes after BrokerRegistration"),
        (
            {"error": "INVALID_REQUEST"},
            "registering a broker fails: BrokerRegistrationResponse.errorCode: 42 INVALID_REQUEST",
        ),
    ],
)
def test_cases_that_fail_on_the_same_registration_fault_are_grouped_under_one_cause(fault, title):
    chosen = [f"C-HB-{number:02}" for number in range(2, 10)]
    with controller() as c:
        c.on("BrokerRegistration", times=None, **fault)
        results = results_of(c, chosen, timeout_s=QUICK_TIMEOUT_S if "drop" in fault else 5)
    assert [(each.title, each.cases) for each in causes(results)] == [(title, chosen)]
    assert (results[0].verdict, results[0].step) == (Verdict.FAIL, "registering a broker")
    # After a few timeouts, the other cases do not wait.
    assert (results[-1].verdict is Verdict.SKIP) == ("drop" in fault)


def test_the_suite_finds_the_quorum_leader_through_fetch_if_describe_quorum_is_missing():
    with pykraft.testing.quorum(release=str(RELEASE), seed=1) as q, ExitStack() as exits:
        nodes = sorted(q.controllers.values(), key=lambda each: each is q.leader)
        for node in nodes:
            exits.enter_context(listing(node, without("DescribeQuorum")))
        found = trio.run(Controller.find, Settings([each.address for each in nodes]))
        assert found.address == {each.node_id: each.address for each in nodes}[found.quorum.leader_id]
        assert found.quorum.high_watermark > 0


async def through_a_broker(c, broker):
    """Run four conformance cases through a proxy that hides the controller's topic and leader election APIs.

    `broker` has extra command-line arguments, which may name a bootstrap server for those APIs.
    """
    hidden = "CreateTopics", "DeleteTopics", "ElectLeaders"
    rules, (host, _, port) = Rules(), c.address.rpartition(":")
    for api, options in offering(without(*hidden)):
        request_rule(rules, api, **options)
    async with trio.open_nursery() as nursery:
        route = Route(("127.0.0.1", 0), (host, int(port)))
        ((_, reached),) = await nursery.start(run_proxy, [route], Gate(RequestFaults(rules)))
        command = ["conformance", "controller", "--bootstrap-controller", f"127.0.0.1:{reached}", "--json", *broker]
        cases = [word for case in ("C-ISR-11", "C-ELE-02", "C-TOP-16", "C-COD-09") for word in ("--case", case)]
        await trio.to_thread.run_sync(partial(main.main, [*command, *cases]))
        nursery.cancel_scope.cancel()


def test_the_suite_creates_topics_via_the_bootstrap_server_if_the_controller_lacks_create_topics(capsys):
    def verdicts(*broker):
        trio.run(through_a_broker, c, broker)
        report = json.loads(capsys.readouterr().out)
        assert " ".join(broker) in report["command"]
        return {each["id"]: each["reason"] or each["verdict"] for each in report["cases"]}

    with controller() as c:
        assert verdicts()["C-ELE-02"] == "needs CreateTopics and ElectLeaders"
        assert verdicts("--bootstrap-server", c.address) == {
            "C-COD-09": "needs CreateTopics",
            "C-ISR-11": "pass",
            "C-TOP-16": "pass",
            "C-ELE-02": "pass",
        }
        assert not c.read(lambda image: image.topics_by_name)


def test_a_bootstrap_server_of_another_cluster_or_without_create_topics_is_refused(capsys):
    def describe_broker(_, response):
        response.error_code, response.cluster_id = 0, other.cluster_id

    with controller() as c, controller() as other:
        other.on("DescribeCluster", change=describe_broker)
        command = ["conformance", "controller", "--bootstrap-controller", c.address, "--cluster-id", "another"]
        c.on("DescribeCluster", error="UNKNOWN_SERVER_ERROR")
        assert main.main([*command, "--bootstrap-server", other.address]) == 2
        assert "a broker of the controller's cluster" in capsys.readouterr().err
        with listing(other, without("CreateTopics")):
            assert main.main([*command, "--bootstrap-server", other.address]) == 2
        assert "does not list CreateTopics" in capsys.readouterr().err
        assert not other.requests("CreateTopics")


def test_a_report_file_omits_passwords_and_is_readable_only_by_its_owner(tmp_path):
    secret, report, junit = "a-password-of-the-cluster", tmp_path / "report.json", tmp_path / "junit.xml"

    async def set_secret(c):
        target = await Controller.find(Settings([c.address]))
        async with target.case():
            await target.send(change("", "listener.name.a.ssl.key.password", secret, kind=ResourceType.BROKER))

    with controller() as c:
        trio.run(set_secret, c)
        assert secret in str(c.read(lambda image: image.configs))
        c.on(
            "Fetch",
            change=lambda _, response: setattr(response.responses[0].partitions[0], "high_watermark", 0),
            times=None,
        )
        files = "--report", str(report), "--junit-xml", str(junit)
        assert (
            main.main(["conformance", "controller", "--bootstrap-controller", c.address, "--case", "C-FET-01", *files])
            == 1
        )
    frames = bytes.fromhex("".join(each.hex for each in load(report).cases[0].wire))
    assert b"ssl.key.password" in frames
    assert secret.encode() not in frames
    assert {path.stat().st_mode & 0o777 for path in (report, junit)} == {0o600}
