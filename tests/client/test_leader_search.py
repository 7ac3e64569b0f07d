"""Tests the search for the quorum leader when controllers are slow or unresponsive.

If another controller is the leader, an unresponsive controller delays the search only briefly. If the leader itself is
slow, the search waits for its response instead of reporting that there is no leader.
"""

from collections import Counter

import pytest
import trio

from pykraft.client import quorum
from pykraft.client.quorum import LeaderSearch, NodeClient, NodeRequestError, QuorumFacts, RejectedError
from pykraft.client.slow_nodes import HEAD_START_S
from pykraft.security.settings import HandshakeError

A, B, C = ADDRESSES = ["a:1", "b:1", "c:1"]
LIMIT_S = 60


class Network:
    """A fake network. For each address, `roles` has its behaviour and `delays_s` the delay of its first response."""

    def __init__(self):
        self.roles, self.delays_s = {}, {}
        self.attempts, self.open_streams = Counter(), 0

    async def open_stream(self, host, port, _security):
        address = f"{host}:{port}"
        self.attempts[address] += 1
        if self.roles[address] == "stopped":
            raise ConnectionRefusedError
        if self.roles[address] == "rejects":
            raise HandshakeError("wrong password")
        if self.roles[address] == "drops packets":
            await trio.sleep(30)
            raise TimeoutError
        self.open_streams += 1
        return self

    async def aclose(self):
        self.open_streams -= 1

    async def read_versions(self, node):
        if self.roles[node.address] == "frozen":
            await trio.sleep_forever()
        await trio.sleep(self.delays_s.get(node.address, 0))

    async def described_quorum(self, node):
        return QuorumFacts(1, 1, 0, {}, {}) if self.roles[node.address] == "leader" else None


@pytest.fixture
def network(monkeypatch):
    network = Network()

    async def read_versions(node):
        await network.read_versions(node)

    monkeypatch.setattr(quorum, "open_stream", network.open_stream)
    monkeypatch.setattr(quorum, "described_quorum", network.described_quorum)
    monkeypatch.setattr(NodeClient, "read_versions", read_versions)
    yield network
    assert network.open_streams == 0


async def timed(search):
    """Return the leader's address or the class of the error, and the duration of the search."""
    began_s = trio.current_time()
    try:
        async with search.connected(LIMIT_S) as (node, _):
            result = node.address
    except NodeRequestError as error:
        result = type(error)
    return result, trio.current_time() - began_s


async def test_the_search_stops_at_the_first_address_that_responds_as_leader(network, autojump_clock):
    network.roles = {A: "follower", B: "leader", C: "follower"}
    assert await timed(LeaderSearch(ADDRESSES)) == (B, 0)
    assert network.attempts == {A: 1, B: 1}


@pytest.mark.parametrize("silence", ["frozen", "drops packets"])
async def test_an_unresponsive_first_address_delays_only_the_first_leader_search(silence, network, autojump_clock):
    network.roles = {A: silence, B: "follower", C: "leader"}
    search = LeaderSearch(ADDRESSES)
    assert [await timed(search), await timed(search)] == [(C, HEAD_START_S), (C, 0)]


async def test_a_slow_leader_is_awaited_on_one_connection_and_its_address_is_logged(network, autojump_clock, caplog):
    network.roles, network.delays_s = {A: "leader", B: "stopped", C: "stopped"}, {A: LIMIT_S - 1}
    assert await timed(LeaderSearch(ADDRESSES)) == (A, LIMIT_S - 1)
    assert network.attempts[A] == 1
    assert [A in message for message in caplog.messages] == [True]


async def test_the_successor_of_a_frozen_leader_is_found_as_soon_as_it_is_elected(network, autojump_clock, nursery):
    async def elect():
        await trio.sleep(4.5)
        network.roles[C] = "leader"

    network.roles = {A: "frozen", B: "follower", C: "follower"}
    nursery.start_soon(elect)
    assert await timed(LeaderSearch(ADDRESSES)) == (C, 5)


@pytest.mark.parametrize(("silence", "limit_s"), [("frozen", LIMIT_S), ("drops packets", 30)])
async def test_only_the_first_leader_search_waits_the_full_timeout_if_most_voters_are_stopped(
    silence, limit_s, network, autojump_clock
):
    network.roles = {A: silence, B: "stopped", C: "stopped"}
    search = LeaderSearch(ADDRESSES)
    search.voter_count = 3
    assert await timed(search) == (NodeRequestError, limit_s)
    for _ in range(2):
        assert await timed(search) == (NodeRequestError, quorum.RECHECK_TIMEOUT_S)
    network.roles, network.delays_s = {A: "leader", B: "follower", C: "stopped"}, {A: 20}
    assert await timed(search) == (A, 20)


@pytest.mark.parametrize("are_all_stopped", [False, True])
async def test_unresponsive_voters_get_the_full_timeout_in_each_search_unless_known_to_be_stopped(
    are_all_stopped, network, autojump_clock
):
    network.roles = {A: "frozen", B: "frozen", C: "stopped"}
    search = LeaderSearch(ADDRESSES)
    search.are_all_stopped = are_all_stopped
    (_, first_s), (_, second_s) = await timed(search), await timed(search)
    assert (first_s >= LIMIT_S, second_s >= LIMIT_S) == (True, not are_all_stopped)


@pytest.mark.parametrize("voter_count", [None, 3])
async def test_with_an_incomplete_voter_list_a_second_search_still_waits_for_a_slow_leader(
    voter_count, network, autojump_clock
):
    network.roles = {A: "frozen", B: "stopped"}
    search = LeaderSearch([A, B])
    search.voter_count = voter_count
    assert await timed(search) == (NodeRequestError, LIMIT_S)
    network.roles[A], network.delays_s = "leader", {A: 2}
    assert await timed(search) == (A, 2)


async def test_a_search_with_are_all_stopped_set_still_waits_for_a_slow_leader_if_a_follower_responds(
    network, autojump_clock
):
    network.roles = {A: "frozen", B: "follower", C: "stopped"}
    search = LeaderSearch(ADDRESSES)
    search.are_all_stopped = True
    assert await timed(search) == (NodeRequestError, LIMIT_S)
    network.roles[A], network.delays_s = "leader", {A: 2}
    assert await timed(search) == (A, 2)


async def test_a_rejected_login_is_not_retried_while_the_search_waits_for_an_unresponsive_controller(
    network, autojump_clock
):
    network.roles = {A: "frozen", B: "rejects", C: "stopped"}
    assert await timed(LeaderSearch(ADDRESSES)) == (RejectedError, LIMIT_S)
    assert network.attempts[B] == 1


async def test_the_timeout_error_has_the_address_of_the_unresponsive_leader(network, autojump_clock):
    network.roles = {A: "leader"}
    with pytest.raises(NodeRequestError, match=A):
        async with LeaderSearch([A]).connected(LIMIT_S):
            await trio.sleep_forever()
