"""Tests how the endpoint suite reports publicly known bugs of Kafka proxies and brokers."""

import time
from contextlib import closing

import pytest
from confluent_kafka import Producer

from pykraft.cli.main import main
from pykraft.common.address import HostPort
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint import connection, search
from pykraft.conformance.endpoint.client import Client
from pykraft.conformance.endpoint.discovery import discover
from pykraft.conformance.endpoint.findings import Symptom
from pykraft.conformance.endpoint.generator.defaults import CLIENTS
from pykraft.conformance.endpoint.messages import message, values
from pykraft.conformance.known import KnownFailures
from pykraft.lab.configs import properties_text
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.frame import decode_request
from tests.conformance.endpoint.proxy import Fault, change, proxied
from tests.conformance.endpoint.real_clients import patient_cluster, uses
from tests.conformance.endpoint.runs import SHORT, run, stopped_clients

pytestmark = pytest.mark.integration
QUICK = ("--settle-time", "0.1")


def closes(key, when):
    def before(call):
        if call.key == key and when(call):
            raise ConnectionError

    return Fault(before)


def writes(key, name, function, when=lambda _: True):
    return Fault(
        after=lambda call: call.key == key and when(call) and change(call.response, call.version, name, function)
    )


def names_the_brokers_port(key):
    def after(call):
        if call.key == key:
            of_brokers = {own: port for port, own in call.link.ports.items()}
            change(call.response, call.version, "port", lambda own: of_brokers.get(own, own))

    return Fault(after=after)


def overtakes(call):
    if call.key == K.API_VERSIONS and call.link.open_calls:
        call.response = response_class(call.key)()


def holds_a_fetch(call):
    """Delay a Fetch response, so that it is still pending when even a slow client sends its next request."""
    if call.key == K.FETCH:
        time.sleep(10)


def sent(call, name):
    return values(call.request, call.version, [name])


def has(path, kind):
    return lambda call: any((use.path, use.kind) == (path, kind) for use in uses(call))


def is_behind(key):
    return lambda call: any(earlier.key == key for earlier in [*call.link.open_calls])


FAULTS = {
    "null records": (writes(K.FETCH, "records", lambda records: records or None), "E-REC", None),
    "writes in flight": (closes(K.PRODUCE, is_behind(K.PRODUCE)), "E-NET-00004", None),
    "a write behind another request": (closes(K.PRODUCE, is_behind(K.METADATA)), "E-NET-00004", None),
    "a null client id": (closes(K.METADATA, has("header.client_id", "null")), "E-NET-0000C", None),
    "a waiting fetch": (closes(K.FETCH, lambda call: call.request.max_wait_ms), "E-REC", "serve records"),
    "a fetch session": (closes(K.FETCH, lambda call: call.request.session_epoch > 0), "E-NET-00008", None),
    "all topics": (closes(K.METADATA, lambda call: call.request.topics is None), "E-TOP-685DB", "describe topics"),
    "a large record": (closes(K.PRODUCE, lambda call: len(call.frame) > 1 << 19), "E-NET-00006", None),
    "overtaking": (Fault(overtakes, holds_a_fetch), "E-NET-00003", None),
    "pieces": (Fault(reads_once=True), "E-NET-00005", None),
    "a newer client": (closes(K.API_VERSIONS, lambda call: call.version > 4), "E-NET-00002", None),
    "a second login": (closes(K.SASL_HANDSHAKE, lambda call: call.key in call.link.answered), "E-NET-0000A", None),
    "the first handshake": (closes(K.SASL_HANDSHAKE, lambda call: call.version == 0), "E-NET-0000B", None),
    "a coordinator's address": (names_the_brokers_port(K.FIND_COORDINATOR), "E-OFF-34D84", "keep committed offsets"),
    "a new leader's address": (names_the_brokers_port(K.PRODUCE), "E-NET-00009", None),
    "four configs": (writes(K.CREATE_TOPICS, "configs", lambda configs: configs and configs[:4]), "E-TOP-09046", None),
    "a message": (writes(K.DESCRIBE_CONFIGS, "error_message", lambda text: text or "NONE"), "E-TOP-3DB32", None),
    "default replicas": (closes(K.CREATE_TOPICS, lambda call: -1 in sent(call, "replication_factor")), "E-TOP", None),
}
"""The proxy faults to test, by name.

Each value has the fault, the id of the case or case group that must detect it, and the broker capability that the
report must show as broken, or None.
"""


@pytest.fixture(scope="module")
def secured():
    with patient_cluster(2, security="sasl_plaintext", connections_max_reauth_ms=600_000) as c:
        c.create_topic("of-another-team")
        yield c


@pytest.fixture
def run_with(secured, tmp_path):
    def run_with(fault, *words):
        (config := tmp_path / "client.properties").write_text(properties_text(secured.client_settings("java")))
        with proxied(secured.bootstrap_servers, fault or Fault()) as address:
            address = address if fault else secured.bootstrap_servers
            return run(tmp_path, address, "--command-config", config, "--strict", *QUICK, *words)

    return run_with


def test_pykraft_passes_every_connection_level_case(run_with):
    code, report = run_with(None, "--case", "E-NET")
    assert (code, {case.verdict for case in report.cases}) == (0, {"pass"})


def test_the_pipelining_case_detects_a_fault_that_begins_after_the_first_burst_of_writes(run_with):
    def is_in_a_later_burst(call):
        return call.link.answered.count(K.PRODUCE) >= 5 and is_behind(K.PRODUCE)(call)

    code, _ = run_with(closes(K.PRODUCE, is_in_a_later_burst), *SHORT, "--case", "E-NET-00004")
    assert code == 1


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("name", FAULTS)
def test_the_report_groups_the_failures_from_one_proxy_fault_under_a_single_cause(run_with, monkeypatch, name):
    fault, selected, denied = FAULTS[name]
    monkeypatch.setattr(connection, "_PIECE_PAUSE_S", 1.5)  # On a busy host, the proxy would read the pieces at once.
    if name != "a message":
        monkeypatch.setattr(search, "ROUNDS", (0,))
    code, report = run_with(fault, *SHORT, "--case", selected)
    assert (code, len(report.causes)) == (1, 1)
    assert denied is None or [ability.works for ability in report.abilities if ability.name == denied] == [False]


OF_ONE_CLIENT = {
    "a batch's epoch": (closes(K.PRODUCE, has("batch.leader_epoch", "0")), "store records", "librdkafka"),
    "raw snappy": (closes(K.PRODUCE, has("batch.framing", "snappy-raw")), "store records", "librdkafka with snappy"),
    "an empty client id": (closes(K.PRODUCE, has("header.client_id", "empty")), "store records", "kafka-go"),
}


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("name", OF_ONE_CLIENT)
def test_a_fault_that_breaks_one_client_library_fails_the_run_and_the_report_names_the_library(
    run_with, monkeypatch, capsys, name
):
    fault, ability, client = OF_ONE_CLIENT[name]
    monkeypatch.setattr(search, "ROUNDS", (0,))
    code, report = run_with(fault, *SHORT, "--case", "E-REC", "--skip", "E-TXN")
    assert (code, [case.level for case in report.cases if case.cause]) == (1, [Level.MUST])
    assert stopped_clients(report, ability) == {client}
    [listed] = [listed for listed in report.abilities if listed.name == ability]
    has_default_settings = client in CLIENTS
    assert (listed.works, bool(listed.works_for_some)) == (not has_default_settings, has_default_settings)
    assert (client in listed.reason, listed.reason in capsys.readouterr().out) == (True, True)


def test_no_broker_feature_is_reported_as_working_if_no_client_can_connect(run_with, monkeypatch):
    def is_of_a_real_client(call):
        return any(client.consumer_client_id.encode() in call.frame for client in CLIENTS.values())

    monkeypatch.setattr(search, "ROUNDS", (0,))
    cases = ("--case", "E-NET-00001", "--case", "E-TOP")
    _, report = run_with(closes(K.API_VERSIONS, is_of_a_real_client), *SHORT, *cases)
    assert stopped_clients(report, "connect") == set(CLIENTS)
    assert {(ability.works, bool(ability.works_for_some)) for ability in report.abilities} == {(False, False)}


@pytest.mark.parametrize(("key", "stopped"), [(K.INIT_PRODUCER_ID, {"Java's client"}), (K.PRODUCE, set())])
def test_a_client_that_is_offered_no_usable_version_of_an_api_is_reported_as_stopped(
    run_with, monkeypatch, key, stopped
):
    """Only Java's client sends ApiVersions v4. It can do with Produce v7, but knows no InitProducerId v7."""

    def after(call):
        if (call.key, call.version) == (K.API_VERSIONS, 4):
            for api in call.response.api_keys:
                if api.api_key == key:
                    api.min_version = 7

    monkeypatch.setattr(search, "ROUNDS", (0,))
    code, report = run_with(Fault(after=after), *SHORT, "--case", "E-NET-00001", "--case", "E-REC")
    assert (code, stopped_clients(report, "store records")) == (1, stopped)
    assert [ability.works for ability in report.abilities if ability.name == "store records"] == [not stopped]


@pytest.mark.parametrize(
    ("client_id", "key", "lost_ability"),
    [
        ("producer-1", K.PRODUCE, "store records"),
        ("producer-1", K.FETCH, None),
        ("consumer-pykraft-1", K.FETCH, "serve records"),
        ("consumer-pykraft-1", K.INIT_PRODUCER_ID, None),
    ],
)
def test_an_api_that_is_hidden_from_one_client_id_stops_the_client_only_if_it_uses_the_api_under_that_id(
    run_with, monkeypatch, client_id, key, lost_ability
):
    def after(call):
        if call.key == K.API_VERSIONS and decode_request(call.frame).header.client_id == client_id:
            call.response.api_keys = [api for api in call.response.api_keys if api.api_key != key]

    monkeypatch.setattr(search, "ROUNDS", (0,))
    code, report = run_with(Fault(after=after), *SHORT, "--case", "E-NET-00001")
    stops = {name: stopped_clients(report, name) for name in ("store records", "serve records")}
    assert code == 1
    assert stops == {name: {"Java's client"} if name == lost_ability else set() for name in stops}


def test_librdkafkas_mock_broker_is_reported_as_storing_records_but_unusable_by_the_java_client(
    tmp_path, monkeypatch, capsys
):
    """The mock's response to a newer ApiVersions is malformed. Java's client gives up, and librdkafka falls back."""
    monkeypatch.setattr(search, "ROUNDS", (0,))
    mock = Producer({"test.mock.num.brokers": 1, "log_level": 0})
    [broker] = mock.list_topics(timeout=60).brokers.values()
    skipped = (f"--skip=E-{group}" for group in ("OFF", "GRP", "CON", "TXN"))
    cases = ("--case", "E-NET-00001", "--case", "E-REC", *skipped)
    code, report = run(tmp_path, f"{broker.host}:{broker.port}", *SHORT, *QUICK, *cases)
    assert [ability.works for ability in report.abilities if ability.name == "store records"] == [True]
    assert (code, stopped_clients(report, "connect")) == (1, {"Java's client"})
    assert any("E-NET-00001" in line and "Java's client" in line for line in capsys.readouterr().out.splitlines())
    assert main(["conformance", "matrix", str(tmp_path / "report.json"), "--html", str(tmp_path / "pages")]) == 0
    assert "cannot connect" in (tmp_path / "pages" / "index.html").read_text()


def test_the_report_omits_other_users_topic_names(run_with, monkeypatch, tmp_path):
    monkeypatch.setattr(search, "ROUNDS", (0,))
    fault = writes(K.METADATA, "is_internal", lambda _: True, lambda call: call.request.topics is None)
    _, report = run_with(fault, *SHORT, "--case", "E-TOP")
    assert "topics=null" in report.cases[0].sequence[-1]
    written = (tmp_path / "report.json").read_text()
    assert b"plain".hex() in written
    assert not any(form in written for form in ("another-team", b"another-team".hex()))


def test_a_general_entry_in_the_known_failures_file_covers_more_specific_failures_of_the_same_kind(
    run_with, monkeypatch, tmp_path
):
    def after(call):
        if call.key == K.FETCH and not call.request.max_wait_ms:
            call.response.responses = []
        elif call.key == K.FETCH:
            change(call.response, call.version, "error_code", lambda code: 0 if code == E.OFFSET_OUT_OF_RANGE else code)
        elif call.key == K.LIST_OFFSETS and set(sent(call, "timestamp")) == {-1}:
            change(call.response, call.version, "offset", lambda offset: min(offset, 1))

    monkeypatch.setattr(search, "ROUNDS", (1, 4, 2, 0))
    (known := tmp_path / "known.txt").write_text(
        "E-REC-8C34F # ListOffsets has another value in offset\nE-REC-DFE14 # ours\n"
    )
    _, report = run_with(Fault(after=after), "--case", "E-REC", "--skip", "E-TXN", "--known-failures", known)
    first, *others = (case for case in report.cases if case.cause)
    assert (first.title, first.verdict) == ("ListOffsets has another value in offset for the latest offset", "known")
    assert {(case.title, case.verdict) for case in others} == {
        ("Fetch lacks an entry in responses only with maxWaitMs=0", "known"),
        ("Fetch succeeds where Kafka returns OFFSET_OUT_OF_RANGE", "fail"),
    }
    assert [case.reason for case in report.cases if case.verdict == "known"] == [first.title, "ours"]
    assert all("maxWaitMs=" in case.sequence[-1] for case in others)
    assert any(f"E-REC-8C34F covers {first.id}" in note for note in report.notes)
    assert [ability.works for ability in report.abilities if ability.name == "serve records"] == [True]


@pytest.mark.parametrize("is_part_listed", [False, True])
def test_rewriting_known_failures_keeps_an_entry_if_a_broader_or_narrower_case_is_skipped(
    run_with, monkeypatch, tmp_path, is_part_listed
):
    whole = Symptom("E-REC-8C34F", Level.MUST, "ListOffsets has another value in offset")
    part = whole.of_look_up(-2)
    listed, skipped = (part, whole) if is_part_listed else (whole, part)
    fault = writes(K.LIST_OFFSETS, "offset", lambda _: 1, lambda call: set(sent(call, "timestamp")) == {-2})
    monkeypatch.setattr(search, "ROUNDS", (0,))
    (known := tmp_path / "known.txt").write_text(f"{listed.id}\nE-REC-00000\n")
    run_with(fault, *SHORT, "--case", "E-REC", "--skip", skipped.id, "--known-failures", known, "--rewrite-known")
    assert list(KnownFailures.of_file(known).listed) == [listed.id]


def test_the_suite_exits_2_if_its_connection_cases_pass_but_no_response_can_be_compared(run_with, capsys):
    fault = writes(K.CONSUMER_GROUP_HEARTBEAT, "error_code", lambda _: E.UNSUPPORTED_VERSION)
    code, _ = run_with(fault, *SHORT, *(f"--skip=E-{group}" for group in ("TOP", "REC", "OFF", "GRP", "TXN")))
    assert (code, "nothing of E-CON could be compared" in capsys.readouterr().err) == (2, True)


def test_the_suite_retries_a_request_while_the_topic_is_still_marked_for_deletion():
    create = message(
        K.CREATE_TOPICS, topics=[{"name": "own-t", "num_partitions": 1, "replication_factor": 1}], timeout_ms=60_000
    )
    grow = message(K.CREATE_PARTITIONS, topics=[{"name": "own-t", "count": 2, "assignments": None}], timeout_ms=60_000)
    with patient_cluster() as c:
        target = discover([HostPort.parse(c.bootstrap_servers)], 60)
        with closing(Client(target.endpoint, "own-")) as client:
            client.exchange(create, 7)
            client.exchange(message(K.DELETE_TOPICS, topic_names=["own-t"], timeout_ms=60_000), 5)
            c.on("CreateTopics", error="TOPIC_ALREADY_EXISTS", times=2)
            c.on("CreatePartitions", error="INVALID_TOPIC_EXCEPTION", times=2)
            assert client.exchange(grow, 3).results[0].error_code == E.UNKNOWN_TOPIC_OR_PARTITION
            assert [client.exchange(create, 7).topics[0].error_code for _ in "12"] == [0, E.TOPIC_ALREADY_EXISTS]


@pytest.mark.parametrize("selection", [(), ("--case", "E-OFF", "--skip", "E-OFF-34D84")])
def test_support_for_classic_groups_is_reported_as_unknown_if_the_failing_case_is_excluded(
    run_with, monkeypatch, selection
):
    monkeypatch.setattr(search, "ROUNDS", (0,))
    code, report = run_with(names_the_brokers_port(K.FIND_COORDINATOR), *SHORT, "--case", "E-GRP", *selection)
    [ability] = [ability for ability in report.abilities if ability.name == "run classic groups"]
    assert (code, ability.works) == (0, None)


def test_the_check_of_a_new_leaders_address_is_skipped_if_responses_have_no_node_endpoints(run_with):
    fault = Fault(after=lambda call: change(call.response, call.version, "node_endpoints", lambda _: []))
    code, report = run_with(fault, "--case", "E-NET-00001", "--case", "E-NET-00009")
    assert (code, [case.verdict for case in report.cases]) == (0, ["pass", "skip"])


def test_connection_failures_that_affect_more_clients_are_listed_first(run_with):
    def before(call):
        is_newer = call.key == K.API_VERSIONS and call.version > 4
        is_old = call.key == K.SASL_HANDSHAKE and call.version == 0
        is_second = call.key == K.SASL_HANDSHAKE and call.key in call.link.answered
        if is_newer or is_old or is_second:
            raise ConnectionError

    _, report = run_with(Fault(before), "--case", "E-NET")
    assert [case.id for case in report.cases if case.cause] == ["E-NET-0000A", "E-NET-00002", "E-NET-0000B"]
