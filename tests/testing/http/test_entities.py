"""Tests that the routes for topics and the image keep their work out of the controller's thread."""

import json
from concurrent.futures import ThreadPoolExecutor

import msgspec
import pytest

from pykraft.server.http import HttpError
from pykraft.testing import controller, simulated_brokers
from pykraft.testing.controllers.controller_thread import NodeThread
from pykraft.testing.http import observations, responses
from pykraft.testing.http.lists import INSTEAD_SHOWN_MAX, filters
from pykraft.testing.http.routes import Arguments
from pykraft.toolkit.log.records import image_json
from tests.support.waiting import until
from tests.support.work import calls_by_thread

pytestmark = pytest.mark.integration

TOPICS = 3 * INSTEAD_SHOWN_MAX


@pytest.fixture(scope="module")
def c():
    with controller() as handle, simulated_brokers(handle, 1):
        for number in range(TOPICS):
            handle.create_topic(f"t{number}")
        yield handle


@pytest.fixture
def converted(monkeypatch):
    return calls_by_thread(monkeypatch, image_json, "_partition")


def topics(c, **given):
    arguments = msgspec.convert(given, filters(responses.Topic), strict=False)
    return json.loads(msgspec.json.encode(observations.list_topics(c, arguments, given)))


def test_the_controllers_thread_converts_no_topic(c, converted):
    listed = topics(c)
    image = json.loads(msgspec.json.encode(observations.read_image(c, Arguments())))
    assert [each["name"] for each in listed] == [*image["topics"]] == sorted(f"t{n}" for n in range(TOPICS))
    assert topics(c, configs="{}", count=str(TOPICS), wait_s="10") == listed
    assert converted.total() >= 3 * TOPICS
    assert not converted[NodeThread]


def test_a_lookup_converts_only_what_it_returns(c, converted):
    [found] = topics(c, name="t7")
    assert topics(c, id=found["id"]) == [found]
    assert topics(c, id="no id") == []
    with pytest.raises(HttpError) as missing:
        topics(c, name="later", count="1")
    assert len(missing.value.details["instead"]) == INSTEAD_SHOWN_MAX
    assert converted.total() <= INSTEAD_SHOWN_MAX + 4


def test_a_wait_converts_only_changed_topics_and_sees_a_state_that_lasts_for_one_commit(c, converted):
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(topics, c, configs='{"retention.ms" = "7"}', wait_s="60")
        until(lambda: converted.total() >= TOPICS, "the first comparison", deadline_s=60)
        for value in "5", "6", "7", None:
            c.alter_configs({"retention.ms": value}, topic="t3")
        assert [(each["name"], each["configs"]) for each in waiting.result()] == [("t3", {"retention.ms": "7"})]
    assert converted.total() <= TOPICS + 4
