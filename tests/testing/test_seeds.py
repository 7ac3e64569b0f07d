"""Seeded random ids are the same in each run of a test, but differ between controller starts within it."""

import pytest

import pykraft.testing

pytestmark = pytest.mark.integration


def topic_ids(handle):
    return handle.read(lambda image: [topic.id for _, topic in sorted(image.topics_by_name.items())])


def test_seeded_topic_ids_are_reproducible_and_not_reused_after_a_restart():
    def ids():
        with pykraft.testing.controller(seed=1) as c, pykraft.testing.simulated_brokers(c, 1) as (broker,):
            for name in "ab":
                c.restart()
                broker.create_topic(name)
            return topic_ids(c)

    first = ids()
    assert len(set(first)) == 2
    assert ids() == first


def test_seeded_topic_ids_are_not_reused_by_a_new_controller_on_the_same_data_directory(tmp_path):
    for number in range(3):
        with (
            pykraft.testing.controller(seed=1, data_directory=tmp_path) as c,
            pykraft.testing.simulated_brokers(c, [10 + number]) as (broker,),
        ):
            broker.create_topic(f"topic-{number}")
            assert len(set(topic_ids(c))) == number + 1
