"""The sizes of Fetch requests and responses between running controllers."""

import pytest

import pykraft.testing


@pytest.mark.integration
def test_followers_ask_for_the_configured_size_and_the_leader_keeps_to_it():
    with pykraft.testing.quorum(release="4.4", controller_quorum_fetch_max_bytes=1) as quorum:
        leader = quorum.wait_leader()
        follower = next(each for each in quorum.controllers.values() if each is not leader)
        follower.kill()
        for number in range(5):
            leader.alter_configs({"log.retention.ms": 1000 + number}, broker="default")
        offset, since = leader.read(lambda image: image.offset), leader.mark()
        follower.start()
        follower.wait(lambda image: image.offset >= offset)
        fetches = [each.message for each in leader.requests("Fetch", since=since)]
        assert {each.max_bytes for each in fetches} == {1}
        asked = {each.topics[0].partitions[0].fetch_offset for each in fetches}
        assert asked >= set(range(offset - 3, offset + 1)), "each response has one batch"
