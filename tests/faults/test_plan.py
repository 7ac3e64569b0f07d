"""Fault rules in a TOML file behave like the same options in Python."""

import inspect
import signal
from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pykraft.common.formats import FormatVersionError
from pykraft.faults import rule
from pykraft.faults.errors import FaultError
from pykraft.faults.kinds import KINDS, ON, Kind
from pykraft.faults.plan import load_plan
from pykraft.faults.rule import Rules
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ReplicaState
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.testing import Controller
from pykraft.transport import BlockingConnection
from tests.faults.heartbeats import REFUSED, TIMEOUT_S, USUAL, c, connect, heartbeat
from tests.support.command import started

__all__ = ["c"]


def plan(folder: Path, text: str) -> Path:
    path = folder / "plan.toml"
    path.write_text(text)
    return path


def test_a_fault_plan_with_an_explicit_format_version_is_loaded(tmp_path):
    rules = Rules()
    load_plan(plan(tmp_path, 'format = 1\n[[on]]\napi = "Fetch"\ndrop = true'), rules)
    assert len(rules) == 1


def test_a_plan_in_a_newer_format_raises_a_version_error_rather_than_an_unknown_rule_error(tmp_path):
    with pytest.raises(FormatVersionError, match="has format version 2"):
        load_plan(plan(tmp_path, "format = 2\n[[on_clock]]\nskew_s = 5"), Rules())


def test_rules_from_a_plan_change_the_controllers_responses(c: Controller, tmp_path: Path) -> None:
    text = """
[[on]]
api = "BrokerHeartbeat"
broker = 2
error = "NOT_CONTROLLER"
times = 2

[[on]]
api = "BrokerHeartbeat"
wantFence = false
respond = { error_code = "NOT_CONTROLLER" }
times = inf
nth = 3
"""
    load_plan(plan(tmp_path, text), c.rules)
    with connect(c) as connection:
        assert [heartbeat(connection) for _ in range(6)] == [REFUSED, REFUSED, USUAL, USUAL, REFUSED, REFUSED]
    assert [rule.description for rule in c.rules] == [
        "on('BrokerHeartbeat', broker=2, error='NOT_CONTROLLER', times=2)",
        "on('BrokerHeartbeat', want_fence=False, respond={'error_code': 'NOT_CONTROLLER'}, times=None, nth=3)",
    ]


def test_a_plan_can_match_and_change_fields_inside_arrays(c: Controller, tmp_path: Path) -> None:
    text = """
[[on]]
api = "Fetch"
topics.partitions.partition = 1
drop = true
optional = true

[[on]]
api = "Fetch"
topics.partitions.partition = 0
change.responses.partitions = { error_code = "KAFKA_STORAGE_ERROR", current_leader.leader_id = 7 }
"""
    load_plan(plan(tmp_path, text), c.rules)
    with connect(c) as connection:
        topic = FetchTopic(topic_id=METADATA_TOPIC_ID, partitions=[FetchPartition(partition_max_bytes=1 << 20)])
        request = FetchRequestData(replica_state=ReplicaState(replica_id=2), topics=[topic], cluster_id=c.cluster_id)
        [partition] = connection.ask(request, 17, FetchResponseData).responses[0].partitions
    assert (partition.error_code, partition.current_leader.leader_id) == (56, 7)
    assert partition.current_leader.leader_epoch > 0


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "[[on]]\napi = 'BrokerHartbeat'",
            "[[on]] number 1: 'BrokerHartbeat' is not a known API: did you mean 'BrokerHeartbeat'?",
        ),
        (
            "[[on_disk]]\nop = 'append'\nhold = true\nrules = 3",
            (
                "[[on_disk]] number 1: 'rules' is not a known option: use one of 'error', 'delay_s', 'hold',"
                " 'times', 'nth', 'every', 'probability', 'optional'"
            ),
        ),
        (
            "[[on]]\napi = 'Fetch'\ndrop = true\n[[on]]\nerror = 'X'",
            "[[on]] number 2: missing a required argument: 'api'",
        ),
        ("[[onn]]\napi = 'Fetch'", "'onn' is not a known kind of rule: did you mean 'on'?"),
        ("[on]\napi = 'Fetch'", "begin each rule with [[on]], on a line of its own"),
        ("[[on]]\napi = Fetch", "Invalid value (at line 2, column 7); the format is TOML"),
        ("[[on]]\napi = 'Fetch'\nbroker = '2'", "[[on]] number 1: broker: expected whole number, got '2'"),
        ("[[on]]\napi = 'Fetch'\nhold = 1", "[[on]] number 1: hold: expected true or false, got 1"),
        ("[[on]]\napi = 'Fetch'\ntimes = true", "[[on]] number 1: times: expected whole number, or inf, got True"),
        ("[[on]]\napi = 'Fetch'\nrespond = 5", "[[on]] number 1: respond: expected table of fields, got 5"),
        (
            "[[on]]\napi = 'Fetch'\nwhen = 'x'",
            "[[on]] number 1: when takes a function, so it works only in Python: match fields of the request instead",
        ),
        (
            "[[on]]\napi = 'Fetch'\ndelay = 1",
            "[[on]] number 1: 'delay' is not a known option or field of FetchRequest: did you mean 'delay_s'?",
        ),
        (
            "[[on]]\napi = 'Fetch'\nchange.responses.partitions.erorr_code = 1",
            "[[on]] number 1: 'erorr_code' is not a known field of Partition: did you mean 'error_code'?",
        ),
        (
            "[[on]]\napi = 'Fetch'\nrespond.error_code = 'NOT_CONTROLER'",
            "[[on]] number 1: 'NOT_CONTROLER' is not a known error: did you mean 'NOT_CONTROLLER'?",
        ),
        (
            "[[on]]\napi = 'Fetch'\nrespond.responses = 5",
            "[[on]] number 1: responses: expected array, got 5",
        ),
        (
            "[[on]]\napi = 'Fetch'\nrespond.throttle_time_ms = 'x'",
            "[[on]] number 1: throttle_time_ms: expected int32, got str 'x'",
        ),
    ],
)
def test_an_invalid_plan_is_refused_with_its_path_and_the_reason(text: str, message: str, tmp_path: Path) -> None:
    path = plan(tmp_path, text)
    with pytest.raises(FaultError) as refused:
        load_plan(path, Rules())
    assert str(refused.value).replace(" is not a fault plan:", ":") == f"{path}: {message}"


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_a_toml_fault_rule_accepts_each_parameter_of_the_equivalent_python_method(kind: Kind) -> None:
    """A TOML rule may have more options than its Python method has named parameters, if the method takes `**fields`."""
    parameters = inspect.signature(getattr(Controller, kind.name)).parameters
    named = {name for name, each in parameters.items() if each.kind is not each.VAR_KEYWORD and name != "self"}
    assert named <= set(kind.words)
    assert named == set(kind.words) or "fields" in parameters


def test_the_number_of_rules_has_a_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(rule, "RULES_MAX", 1)
    rules, options = Rules(), {"api": "Fetch", "drop": True}
    first = ON.make(rules, options)
    with pytest.raises(FaultError, match="there are 1 rules already: remove some first"):
        ON.make(rules, options)
    first.remove()
    ON.make(rules, options)


VALUES = st.recursive(
    st.one_of(
        st.none(),
        st.booleans(),
        st.integers(),
        st.floats(),
        st.sampled_from(["", "Fetch", "AlterPartition", "NOT_CONTROLLER", "crc"]),
    ),
    lambda inner: st.one_of(
        st.lists(inner, max_size=2),
        st.dictionaries(st.sampled_from(["topics", "responses", "partitions", "error_code", "x"]), inner, max_size=2),
    ),
    max_leaves=4,
)


@pytest.mark.integration
@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
@given(data=st.data())
def test_arbitrary_option_values_raise_only_fault_error(kind: Kind, data: st.DataObject) -> None:
    names = st.sampled_from([*kind.words, "topics", "x"])
    options = data.draw(st.dictionaries(names, VALUES, max_size=4))
    if "api" in kind.words:
        options.setdefault("api", "Fetch")
    with suppress(FaultError):
        kind.make(Rules(), options)


@pytest.mark.integration
def test_a_controller_process_applies_its_plan_and_reports_unused_rules(tmp_path: Path) -> None:
    text = """
[[on]]
api = "BrokerHeartbeat"
error = "NOT_CONTROLLER"

[[on]]
api = "Fetch"
hold = true
"""
    options = "--listen", "127.0.0.1:0", "--data", tmp_path / "data", "--faults", plan(tmp_path, text)
    with started("controller", *options) as controller:
        ready = controller.ready
        host, _, port = ready["listener"].rpartition(":")
        with BlockingConnection(host, int(port), "2", TIMEOUT_S) as connection:
            assert [heartbeat(connection) for _ in range(2)] == [REFUSED, USUAL]
    assert "rules that never fired: <on('Fetch', hold=True): applied to 0 of 0>" in controller.stderr


@pytest.mark.integration
def test_a_crash_rule_in_a_fault_plan_ends_the_process_with_sigkill(tmp_path: Path) -> None:
    text = """
[[crash]]
at = "reply"
api = "BrokerHeartbeat"
before = true
"""
    words = ["controller", "--listen", "127.0.0.1:0", "--data", tmp_path / "d", "--faults", plan(tmp_path, text)]
    with started(*words, exit_code=-signal.SIGKILL) as controller:
        host, _, port = controller.ready["listener"].rpartition(":")
        with BlockingConnection(host, int(port), "2", TIMEOUT_S) as connection, pytest.raises(ConnectionError):
            heartbeat(connection)
        assert controller.process.wait(timeout=30) == -signal.SIGKILL


def test_a_plan_can_have_crash_disk_and_zookeeper_rules(tmp_path: Path) -> None:
    text = """
[[on_zookeeper]]
op = "set"
path = "/brokers/topics/*"
error = "ConnectionLoss"
applied = true
times = inf

[[on_disk]]
op = "fsync"
delay_s = 0.5
every = 3

[[crash]]
at = "fsync"
before = true
"""
    rules = Rules()
    load_plan(plan(tmp_path, text), rules)
    assert sorted(rule.description for rule in rules) == [
        "crash(at='fsync', before=True)",
        "on_disk('fsync', '*', delay_s=0.5, every=3)",
        "on_zookeeper('set', '/brokers/topics/*', error='ConnectionLoss', applied=True, times=None)",
    ]


@pytest.mark.integration
def test_the_recording_proxy_applies_a_fault_plan(c: Controller, tmp_path: Path) -> None:
    path = plan(tmp_path, "[[on]]\napi = 'BrokerHeartbeat'\nerror = 'NOT_CONTROLLER'")
    options = ["--listen", "127.0.0.1:0", "--to", c.address, "--faults", str(path), "--json"]
    with started("record", *options) as proxy:
        host, _, port = proxy.ready["routes"][0]["listen"].rpartition(":")
        with BlockingConnection(host, int(port), "2", TIMEOUT_S) as connection:
            assert [heartbeat(connection) for _ in range(2)] == [REFUSED, USUAL]


@pytest.mark.parametrize("text", ["", "format = 1\n", '# [[on]]\n# api = "Fetch"\n', "on = []\n"])
def test_a_plan_without_a_rule_is_refused(text: str, tmp_path: Path) -> None:
    (path := tmp_path / "faults.toml").write_text(text)
    with pytest.raises(FaultError, match=r"faults\.toml.*no rule"):
        load_plan(path, Rules())
