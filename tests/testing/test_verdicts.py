"""Checks that typical user tests written with `pykraft.testing` neither pass vacuously nor fail spuriously."""

import socket
import subprocess
import sys
from dataclasses import dataclass

import pytest

import pykraft.testing
from pykraft.faults.errors import FaultError, UnmetRuleError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData
from pykraft.testing import ControllerError, SimulatedBrokerError, WaitTimeoutError, small_zookeeper

DEADLINE_S = 60
pytestmark = pytest.mark.integration


@pytest.fixture
def c(kraft_controller):
    return kraft_controller


# -- one cluster -------------------------------------------------------------------------------------------------


def test_simulated_brokers_join_the_quorum(kraft_quorum, simulated_brokers):
    brokers = simulated_brokers(3)
    assert kraft_quorum.leader.read(lambda image: sorted(image.brokers)) == [4, 5, 6]
    assert {each.cluster_id for each in brokers} == {kraft_quorum.cluster_id}


def test_the_simulated_brokers_fixture_accepts_a_controller_and_a_broker_count(kraft_quorum, simulated_brokers):
    assert [each.broker_id for each in simulated_brokers(kraft_quorum, 2)] == [4, 5]
    assert [each.broker_id for each in simulated_brokers(kraft_quorum.leader, brokers=1)] == [6]


@pytest.fixture(scope="module")
def shared(kraft_controller_factory):
    controller = kraft_controller_factory()
    yield controller
    controller.stop()


def test_simulated_brokers_join_a_shared_controller(shared, simulated_brokers):
    assert simulated_brokers(1)[0].cluster_id == shared.cluster_id


def test_the_simulated_brokers_fixture_uses_the_only_running_controller(simulated_brokers):
    with pykraft.testing.controller() as first:
        assert simulated_brokers(1)[0].cluster_id == first.cluster_id
        with pykraft.testing.controller(), pytest.raises(pytest.fail.Exception, match="several clusters"):
            simulated_brokers(1)


def test_a_test_fails_if_its_pytest_mark_configures_a_fixture_that_it_does_not_use(tmp_path):
    (tmp_path / "test_it.py").write_text(
        """
import pytest

@pytest.mark.kraft_controller(release="3.6")
def test_wrong_mark(kraft_quorum):
    pass

@pytest.mark.kraft_quorum(controllers=5)
def test_only_a_mark(simulated_brokers):
    simulated_brokers(1)
"""
    )
    command = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "."]
    printed = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert "1 failed, 1 error" in printed
    assert "@pytest.mark.kraft_controller would have no effect, because this test uses kraft_quorum" in printed
    assert "@pytest.mark.kraft_quorum would have no effect" in printed


def test_broker_properties_lists_all_voters_of_a_quorum(kraft_quorum):
    q = kraft_quorum
    for handle in (q.leader, q):
        assert handle.broker_properties(node_id=7)["controller.quorum.voters"] == q.voters


def test_simulated_brokers_skip_an_id_that_broker_properties_has_assigned(c, simulated_brokers):
    c.broker_properties(2)
    assert simulated_brokers(1)[0].broker_id == 3


@pytest.mark.expiry
def test_a_simulated_broker_can_create_a_topic_after_a_controller_failover(kraft_quorum, simulated_brokers):
    [broker] = simulated_brokers(1)
    kraft_quorum.kill_leader()
    broker.create_topic("t", assignments=[[4]], configs={"retention.ms": 5})
    assert kraft_quorum.read(lambda image: image.topic_configs("t")) == {"retention.ms": "5"}


def test_a_second_simulated_broker_with_the_same_id_gets_duplicate_broker_registration(c, simulated_brokers):
    simulated_brokers([2])
    m = c.mark()
    simulated_brokers([2], wait=False)
    second = c.wait_request("BrokerRegistration", since=m, timeout_s=DEADLINE_S)
    assert second.errors == ["DUPLICATE_BROKER_REGISTRATION"]


def test_a_simulated_broker_survives_malformed_requests_and_responses(c, simulated_brokers):
    [broker] = simulated_brokers(1)
    for frame in (b"\0\0\0\3abc", b"\0\0\0\x0a\0\4\0\x63\0\0\0\1\xff\xff", b"\xff\xff\xff\xff"):
        with socket.create_connection(("127.0.0.1", broker.port), DEADLINE_S) as connection:
            connection.sendall(frame)
            assert connection.recv(1) == b""
    rules = [
        c.on("BrokerHeartbeat", change=lambda _, response: setattr(response, "error_code", 9999)),
        c.on("BrokerHeartbeat", truncate=6),
        c.on("Fetch", corrupt="crc"),
    ]
    c.create_topic("orders")
    c.create_topic("payments")
    for rule in rules:
        rule.wait(DEADLINE_S)
    c.wait_request("BrokerHeartbeat", since=c.mark(), count=2, timeout_s=DEADLINE_S)
    broker.wait(lambda each: each.leaders["payments", 0] == 2, DEADLINE_S)
    assert broker.failure is None


# -- waits -------------------------------------------------------------------------------------------------------


def test_a_wait_with_since_ignores_earlier_events_and_requests(c, simulated_brokers):
    simulated_brokers(1)
    c.fence(2, hold=True)
    assert c.wait_event("broker_unfenced", broker_id=2)
    m = c.mark()
    heartbeats = c.wait_requests("BrokerHeartbeat", since=m, count=2, timeout_s=DEADLINE_S)
    assert heartbeats[0].number > m.last_request
    assert [each.response.is_fenced for each in heartbeats] == [True, True]
    with pytest.raises(ControllerError, match=r"no event broker_unfenced broker_id=2 .* since the mark there were no"):
        c.wait_event("broker_unfenced", broker=2, since=m, timeout_s=0)
    with pytest.raises(ControllerError, match="only 1 of 2 events broker_unfenced"):
        c.wait_event("broker_unfenced", count=2, timeout_s=0)
    assert c.requests("BrokerRegistration", since=m) == []
    c.unfence(2)
    next_one = c.wait_event("broker_unfenced", DEADLINE_S, broker=2, since=str(m))
    assert c.wait_event("broker_unfenced", count=2) is next_one


def test_wait_treats_a_key_error_in_its_condition_as_not_yet_true(c, simulated_brokers):
    with pytest.raises(ControllerError, match="not true within 0 s, but raised KeyError: 2") as failure:
        c.wait(lambda image: not image.brokers[2].fenced, timeout_s=0)
    assert isinstance(failure.value.__cause__, KeyError)
    registration = c.on("BrokerRegistration", hold=True)
    simulated_brokers(1, wait=False)

    def is_unfenced(image):
        registration.release()
        return not image.brokers[2].fenced

    assert c.wait(is_unfenced, DEADLINE_S)


@dataclass(frozen=True)
class Snapshot:
    topics: dict


def test_a_value_read_from_the_metadata_image_is_unaffected_by_later_changes(c, simulated_brokers):
    [broker] = simulated_brokers(1)
    broker.create_topic("first")
    reads = [
        (lambda image: image, lambda image: image.topics_by_name),
        (lambda image: image.topics_by_name, dict),
        (lambda image: image.topics_by_name.keys(), list),
        (lambda image: image.topics_by_name.items(), dict),
        (lambda image: image.topics_by_name.values(), lambda topics: [each.name for each in topics]),
        (lambda image: (name for name in image.topics_by_name), list),
        (lambda image: [(1, {"a": image.topics_by_name})], lambda nested: nested[0][1]["a"]),
        (lambda image: Snapshot(image.topics_by_name), lambda snapshot: snapshot.topics),
    ]
    results = [c.read(read) for read, _ in reads]
    waited = c.wait(lambda image: image.topics_by_name["first"])
    broker.create_topic("second")
    assert [list(names(result)) for (_, names), result in zip(reads, results, strict=True)] == [["first"]] * len(reads)
    c.fence(2, hold=True)
    assert waited.partitions[0].leader == results[0].topics_by_name["first"].partitions[0].leader == 2
    assert results[0].topics_by_id[waited.id] is results[0].topics_by_name["first"]


def test_a_broker_fenced_with_hold_stays_fenced_despite_other_heartbeat_rules(c, simulated_brokers):
    simulated_brokers(1)
    c.fence(2, hold=True)
    c.rules.clear()  # As at the end of a test with a shared controller.
    c.fence(2, hold=True)
    delayed = c.on("BrokerHeartbeat", delay_s=0.001, times=2)
    delayed.wait(DEADLINE_S)
    assert [each.response.is_fenced for each in delayed.requests] == [True, True]


def test_a_search_raises_if_the_journal_has_dropped_a_request_that_could_match(c, simulated_brokers, monkeypatch):
    monkeypatch.setattr("pykraft.journal.journal.BYTES_KEPT_MAX", 1)
    m = c.mark()
    simulated_brokers(1)
    with pytest.raises(ControllerError, match="has dropped older BrokerRegistration requests since this mark"):
        c.requests("BrokerRegistration", since=m)
    for options in {"api": "BrokerRegistration"}, {"error": "any"}:
        with pytest.raises(ControllerError, match="pass it as since"):
            c.requests(**options)
    with pytest.raises(ControllerError, match=r"no request.*has dropped older BrokerRegistration"):
        c.wait_request("BrokerRegistration", timeout_s=0)
    assert c.requests("CreateTopics") == c.requests("BrokerRegistration", since=c.mark()) == []


def test_a_search_raises_if_an_event_of_its_name_was_dropped(c, simulated_brokers, monkeypatch):
    monkeypatch.setattr("pykraft.testing.controllers.history.EVENTS_KEPT_MAX", 1)
    simulated_brokers(1)
    for name in "leader", None:
        with pytest.raises(ControllerError, match="older events have been dropped"):
            c.find_events(name)
    assert c.find_events("broker_refused") == []


# -- words -------------------------------------------------------------------------------------------------------


async def never(_):
    return False


SLIPS = {
    "did you mean 'broker_unfenced'": lambda c: c.wait_event("broker_unfence", 0),
    "did you mean 'timeout_s'": lambda c: c.wait_event("broker_unfenced", 0, timeout=1),
    "'broker' is not a known option or field of leader": lambda c: c.wait_event("leader", 0, broker=2),
    "did you mean 'DUAL_WRITE'": lambda c: c.wait_event("migration_state", 0, state="DUALWRITE"),
    "broker='2': give the id": lambda c: c.requests("BrokerHeartbeat", broker="2"),
    "broker_id='2': give the id": lambda c: c.wait_event("broker_fenced", 0, broker_id="2"),
    "want_fence='true' can never match": lambda c: c.requests("BrokerHeartbeat", want_fence="true"),
    "incarnation_id='AAAA' can never match": lambda c: c.requests("BrokerRegistration", incarnation_id="AAAA"),
    "did you mean 'NOT_CONTROLLER'": lambda c: c.requests("Fetch", error="NOT_CONTROLER"),
    "give a class such as BrokerHeartbeatRequestData": lambda c: c.requests(BrokerHeartbeatResponseData),
    "count=0: give": lambda c: c.wait_request("Fetch", count=0, timeout_s=0),
    r"since=1\.5: give the result of mark": lambda c: c.requests("Fetch", since=1.5),
    "belongs to another cluster": lambda c: c.requests("Fetch", since="00000000-0-0"),
    "when=.* give a plain function": lambda c: c.requests("Fetch", when=never),
    "condition=.* give a plain function": lambda c: c.wait(never),
    "returns an iterator, which is always true": lambda c: c.wait(lambda image: (False for _ in image.brokers)),
    r"the controllers have \[1\], so use another id": lambda c: start(c, [1, 2]),
    "broker 5 is listed twice": lambda c: start(c, [5, 5]),
    "did you mean 'racks'": lambda c: start(c, 1, rakcs=["a"]),
    "not a broker mode": lambda c: start(c, 1, mode="zookeper"),
}


def start(c, *arguments, **options):
    with pykraft.testing.simulated_brokers(c, *arguments, wait=False, **options):
        pass


@pytest.mark.parametrize("message", SLIPS)
def test_a_misspelt_or_mistyped_argument_is_refused_at_once(shared, message):
    with pytest.raises(ValueError, match=message):
        SLIPS[message](shared)


def test_wait_event_accepts_the_keyword_broker_as_an_alias_of_broker_id(c, simulated_brokers):
    simulated_brokers(2)
    assert c.wait_event("broker_unfenced", 0, broker=3)["broker_id"] == 3


def test_a_request_class_can_be_given_in_place_of_an_api_name(c, simulated_brokers):
    rule = c.on(BrokerHeartbeatRequestData, error=ErrorCode.NOT_CONTROLLER)
    assert rule.description == "on('BrokerHeartbeat', error='NOT_CONTROLLER')"
    simulated_brokers(1)
    rejected = c.wait_request(BrokerHeartbeatRequestData, error=ErrorCode.NOT_CONTROLLER)
    assert c.requests("BrokerHeartbeat", error="any") == [rejected]
    assert rejected.sent is rule.requests[0].sent


def test_the_types_that_a_test_receives_can_be_imported():
    from pykraft.testing import Request, RequestRule

    assert (pykraft.testing.UnmetRuleError, pykraft.testing.FaultError) == (UnmetRuleError, FaultError)
    assert (Request.__name__, RequestRule.__name__) == ("Request", "RequestRule")
    assert all(getattr(pykraft.testing, name) for name in pykraft.testing.__all__)


def test_a_condition_that_returns_a_coroutine_is_rejected(kraft_controller):
    async def never():
        return False

    with pytest.raises(FaultError, match="always true"):
        kraft_controller.wait(lambda _: never())


def test_a_search_raises_if_a_reset_has_forgotten_what_came_after_its_mark(c, simulated_brokers):
    mark = c.mark()
    simulated_brokers(1)
    c.reset()
    with pytest.raises(ControllerError, match="reset"):
        c.requests("BrokerRegistration", since=mark)
    with pytest.raises(ControllerError, match="reset"):
        c.find_events("broker_registered", since=mark)
    for since in None, c.mark():
        assert c.requests("BrokerRegistration", since=since) == c.find_events("broker_registered", since=since) == []


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_controller_that_the_test_has_ended_has_not_ended_by_itself(c, end):
    getattr(c, end)()
    with pytest.raises(WaitTimeoutError):
        c.wait_end(0)


@pytest.mark.parametrize("wait", ["wait_unfenced", "catch_up"])
def test_a_killed_broker_is_neither_unfenced_nor_caught_up(c, simulated_brokers, wait):
    (broker,) = simulated_brokers(1)
    broker.kill()
    with pytest.raises(SimulatedBrokerError):
        getattr(broker, wait)(0.1)


def test_a_wait_for_zookeeper_refuses_a_condition_that_is_always_true():
    async def is_written(_):
        return False

    for condition in is_written, lambda zookeeper: (name == "new" for name in zookeeper.get_children("/")):
        with pytest.raises(TypeError, match="always true"):
            small_zookeeper().wait(condition, 0)
