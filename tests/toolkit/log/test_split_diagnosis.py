"""`log diagnose` compares all the controllers that it is given, and reports several quorums or cluster ids."""

import socket

import pytest

from pykraft.cli.main import main
from pykraft.protocol.messages.describe_quorum_response import PartitionData, ReplicaState
from pykraft.testing import controller, quorum
from pykraft.toolkit.log.diagnosis import controller_views
from pykraft.toolkit.log.diagnosis.split import has_kept_majority
from tests.toolkit.log.logs import objects
from tests.toolkit.log.plain_client import STEADY_QUORUM


@pytest.fixture(autouse=True)
def patience(monkeypatch):
    monkeypatch.setattr(controller_views, "RESPONSE_TIMEOUT_S", 60)
    monkeypatch.setattr(controller_views, "MAJORITY_POLLS_MAX", 120)


def problems(capsys, *addresses, code=1):
    found = objects(capsys, "diagnose", "--bootstrap-controller", ",".join(addresses), code=code)
    return {each["kind"]: each["text"] for each in found}


@pytest.mark.integration
def test_a_standalone_controller_beside_a_quorum_with_its_cluster_id_is_a_split(capsys):
    with quorum(3, **STEADY_QUORUM) as q, controller(node_id=q.leader.node_id, cluster_id=q.cluster_id) as alone:
        text = problems(capsys, alone.address, *(each.address for each in q.controllers.values()))["split-quorum"]
        assert alone.address in text
        assert q.leader.address in text


@pytest.mark.integration
@pytest.mark.parametrize("reveals_id", [True, False])
def test_a_controller_with_another_cluster_id_is_named(capsys, reveals_id):
    with controller() as one, controller(release="3.9" if reveals_id else "3.6") as two:
        text = problems(capsys, one.address, two.address)["mixed-cluster-ids"]
        assert (one.cluster_id in text, two.address in text, two.cluster_id in text) == (True, True, reveals_id)


@pytest.mark.integration
def test_two_addresses_of_one_controller_are_no_split(capsys):
    with controller() as c:
        assert problems(capsys, c.address, c.address.replace("127.0.0.1", "localhost"), code=0) == {}


@pytest.mark.integration
def test_a_silent_address_is_no_problem_and_is_listed_as_not_checked(capsys, monkeypatch):
    monkeypatch.setattr(controller_views, "RESPONSE_TIMEOUT_S", 0.3)
    with controller() as c, socket.create_server(("127.0.0.1", 0)) as server:
        silent = f"127.0.0.1:{server.getsockname()[1]}"
        assert main(["log", "diagnose", "--bootstrap-controller", f"{silent},{c.address}"]) == 0
    assert silent in capsys.readouterr().out.partition("Not checked")[2]


def described(epoch, *fetched_ms):
    voters = [ReplicaState(replica_id=id_, last_fetch_timestamp=ms) for id_, ms in enumerate(fetched_ms, 1)]
    return PartitionData(leader_id=1, leader_epoch=epoch, current_voters=voters)


@pytest.mark.parametrize(
    ("after", "expected"),
    [(described(4, 9, 9, 9, 5, 5), True), (described(4, 9, 9, 5, 5, 5), False), (described(6, 9, 9, 9, 9, 9), False)],
    ids=["a majority", "deposed with one follower", "elected again"],
)
def test_a_leader_counts_in_a_split_only_while_a_majority_fetches_in_its_epoch(after, expected):
    assert has_kept_majority(described(4, 5, 5, 5, 5, 5), after) is expected


@pytest.mark.integration
def test_a_diagnosis_of_the_past_does_not_compare_todays_controllers(capsys):
    with controller() as one, controller() as two:
        until = min(each.read(lambda image: image.offset) for each in (one, two))
        addresses = f"{one.address},{two.address}"
        assert objects(capsys, "diagnose", "--bootstrap-controller", addresses, "--until", str(until), code=0) == []
