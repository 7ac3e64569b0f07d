"""Tests `pykraft log serve` as a process, with a replay that advances on HTTP requests or at a set speed."""

import json
import shutil

import pytest

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.cli.main import main
from pykraft.common.address import HostPort
from pykraft.journal.file import read_journal
from tests.support.command import send, started
from tests.support.proxies import open_directly
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA

pytestmark = pytest.mark.integration

WAIT_S = 60
SERVE = ["log", "serve", DATA / "incident/follower", "--cluster-id", "A" * 21 + "Q"]


def post(ready, path, body):
    status, content = send(ready, "POST", path, body)
    return content if status == 200 else status


def broker_of(ready):
    return running(
        [SimulatedBroker(99, ready["cluster_id"], HostPort.parse(ready["listener"]), heartbeat_interval_s=0.02)]
    )


@pytest.mark.parametrize("meta", [None, b"version=1\nnode.id=3000\n", b"\xff\xfe\x00\x00"])
def test_a_log_without_a_readable_cluster_id_is_served_with_a_new_one(tmp_path, meta):
    shutil.copytree(CONTROLLER_DATA / "__cluster_metadata-0", tmp_path / "__cluster_metadata-0")
    if meta is not None:
        (tmp_path / "meta.properties").write_bytes(meta)
    with started("log", "serve", tmp_path, "--isolate") as replay, broker_of(replay.ready):
        assert len(replay.ready["cluster_id"]) == 22
    assert "--cluster-id" in replay.stderr


def test_a_paused_replay_can_be_advanced_over_http_and_supports_the_faults_journal_and_ui_options(tmp_path):
    (tmp_path / "faults.toml").write_text('[[on]]\napi = "BrokerRegistration"\nerror = "NOT_CONTROLLER"\n')
    files = "--faults", tmp_path / "faults.toml", "--journal", tmp_path / "journal"
    with started(*SERVE, "--isolate", "--paused", "--control", "127.0.0.1:0", "--ui", "127.0.0.1:0", *files) as replay:
        ready = replay.ready
        with broker_of(ready):
            assert post(ready, "/replay/advance", {"until": 33, "wait_for": 99})["offset"] == 33
            assert post(ready, "/replay/step", {})["changes"][0]["topic"] == "orders"
            found = post(ready, "/replay/advance", {"until": {"broker": 15, "kind": "broker-fenced"}, "wait_for": [99]})
            assert (found["offset"], found["changes"][-1]["text"]) == (210, "Broker 15 fenced")
            assert post(ready, "/replay/advance", {"broker": 16, "kind": "broker-unfenced"})["offset"] == 228
            found = post(ready, "/replay/advance", {"topic": "audit.log", "partition": 1})
            assert found["changes"][-1]["text"].startswith("audit.log-1: in sync")
            assert post(ready, "/replay/advance", {"until": 400, "topic": "orders"}) == 400
            while json.loads(replay.line())["event"] != "broker_registered":
                pass
        assert [post(ready, "/replay/advance", {"until": each}) for each in (5, {"topi": "a"})] == [409, 400]
        with open_directly(ready["ui"], timeout=WAIT_S) as page:
            assert page.status == 200
    with (tmp_path / "journal").open("rb") as file:
        assert any("NOT_CONTROLLER" in each.errors for each in read_journal(file, "journal"))


def test_a_paced_replay_prints_each_change():
    with started(*SERVE, "--from", "230", "--pace", "10000") as replay, broker_of(replay.ready):
        offsets = []
        while (event := json.loads(replay.line()))["event"] != "served":
            offsets += [event["offset"]] if event["event"] == "change" else []
    assert offsets == [231, 232, 233, 234, 235, 236, 237, 424, 426, 434]


@pytest.mark.parametrize("words", [[], ["--isolate"], ["--no-isolate"]])
def test_brokers_get_the_recorded_addresses_only_on_request(words, capsys):
    def ports(*source):
        assert main(["log", "image", *map(str, source)]) == 0
        brokers = json.loads(capsys.readouterr().out)["brokers"].values()
        return {each["port"] for broker in brokers for each in broker["listeners"].values()}

    recorded = ports(SERVE[2])
    with started(*SERVE, *words) as replay:
        served = ports("--bootstrap-controller", replay.ready["listener"])
    assert served & recorded == (recorded if "--no-isolate" in words else set())
