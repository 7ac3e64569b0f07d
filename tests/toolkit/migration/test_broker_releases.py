"""Tests that brokers count as too old for Kafka's stale configs only if their own responses show it."""

import pytest
import trio

from pykraft import testing
from pykraft.toolkit.migration.progress.broker_releases import are_all_before_3_8


@pytest.mark.integration
@pytest.mark.parametrize(("release", "expected"), [("3.7", True), ("3.8", False)])
def test_only_a_responding_broker_of_an_older_release_counts_as_before_3_8(release, expected):
    with testing.cluster(brokers=1, release=release) as cluster:
        brokers = cluster.read(lambda image: list(image.brokers.values()))
        assert trio.run(are_all_before_3_8, brokers, 60) is expected
        cluster.broker(brokers[0].id).stop()
        assert not trio.run(are_all_before_3_8, brokers, 1)
