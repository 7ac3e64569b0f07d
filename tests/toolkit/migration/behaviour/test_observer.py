"""Tests the requests that record a cluster's behaviour, including when a broker denies or delays them."""

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.toolkit.migration.behaviour import observer
from pykraft.toolkit.migration.behaviour.comparison import differences, differences_from_store
from pykraft.toolkit.migration.behaviour.observer import Logins, Target, observe
from pykraft.toolkit.migration.behaviour.stored import IN_LOG, Stored

from .scripted_broker import ScriptedBroker


@pytest.fixture
def broker(monkeypatch) -> ScriptedBroker:
    monkeypatch.setattr(observer, "OFFSET_PAUSE_S", 0)
    return ScriptedBroker()


async def test_the_observer_sends_only_read_only_requests_and_keeps_no_secret(broker, nursery):
    found = await observe(Logins(), await broker.start(nursery))
    assert (found.listener, found.gaps, found.wrong_ids) == ("OPEN", {}, {})
    assert found.end_offsets["orders"].offsets == [42]
    assert found.facts["quota"] == {"default-user": {"producer_byte_rate": "5"}}
    assert found.facts["response"]["CreateTopics with defaults"] == {"": "partitions=4, replicas=3"}
    assert set(found.facts["broker-config"]["1"].values()) == {"[hidden]"}
    is_harmless = {
        "Metadata": lambda request: request.topics is None and not request.allow_auto_topic_creation,
        "CreateTopics": lambda request: request.validate_only,
        "IncrementalAlterConfigs": lambda request: request.validate_only,
        "ListOffsets": lambda request: request.replica_id == -1,
        "Fetch": lambda request: (request.replica_state.replica_id, request.session_epoch) == (-1, -1),
        "DescribeUserScramCredentials": lambda request: request.users == [],
    }
    names = [api_name(request.API_KEY) for request in broker.requests]
    assert set(names) == {*is_harmless, "ApiVersions", "DescribeAcls", "DescribeClientQuotas", "DescribeConfigs"}
    assert all(is_harmless.get(name, bool)(request) for name, request in zip(names, broker.requests, strict=True))


async def test_the_observer_skips_its_create_topics_probe_if_a_mutation_quota_is_set(broker, nursery):
    broker.quota = "controller_mutation_rate"
    found = await observe(Logins(), await broker.start(nursery))
    assert list(found.gaps) == ["new-topic"]
    assert ApiKey.CREATE_TOPICS not in [request.API_KEY for request in broker.requests]


async def test_the_observer_lists_the_metadata_categories_that_it_is_not_authorized_to_read(broker, nursery):
    broker.is_denied, broker.fetch_error = True, ErrorCode.TOPIC_AUTHORIZATION_FAILED
    target = await broker.start(nursery)
    found = await observe(Logins(), target._replace(stored_ids={"orders": "", "hidden": "", "deleted": ""}))
    assert found.hidden_topics == ["hidden"]
    assert set(found.gaps) == {
        "acl",
        "quota",
        "scram",
        "topic",
        "topic-config",
        "broker-config",
        "topic-id",
        "new-topic",
    }
    assert found.end_offsets["orders"].offsets == [42]


async def test_a_sasl_listener_is_not_contacted_without_credentials(broker, nursery):
    listeners = (await broker.start(nursery)).brokers[1]
    found = await observe(Logins(), Target({1: {"INTERNAL": listeners["INTERNAL"]}}))
    assert (found.listener, broker.requests) == ("", [])
    assert "no login for INTERNAL, which uses SASL_SSL" in found.gaps["behaviour"]


async def test_the_observer_detects_a_topic_id_that_differs_between_zookeeper_and_a_broker(broker, nursery):
    target = await broker.start(nursery)
    found = await observe(Logins(), target._replace(stored_ids={"orders": "other"}))
    assert found.wrong_ids == {"orders": "the brokers, which know it as AAECAwQFBgcICQoLDA0ODw"}
    broker.fetch_error = ErrorCode.INCONSISTENT_TOPIC_ID
    assert (await observe(Logins(), target)).wrong_ids == {"orders": "the log orders-0 on broker 1"}


async def test_a_failed_end_offset_request_is_retried_a_limited_number_of_times(broker, nursery):
    target, broker.offset_errors = await broker.start(nursery), observer.OFFSET_ATTEMPTS_MAX - 1
    assert (await observe(Logins(), target)).end_offsets["orders"].offsets == [42]
    broker.offset_errors = observer.OFFSET_ATTEMPTS_MAX
    with pytest.raises(NodeRequestError, match="end offset of orders-0"):
        await observe(Logins(), target)


async def test_a_quota_or_a_right_that_only_the_second_kraft_broker_has_lost_is_a_difference(broker, nursery):
    second, broker.known_brokers = ScriptedBroker(), [1, 2]
    target = Target({id_: (await each.start(nursery)).brokers[1] for id_, each in ((1, broker), (2, second))})
    baseline = await observe(Logins(), target)

    async def changes():
        now = await observe(Logins(), target._replace(baseline=baseline, kraft_brokers=[1, 2]))
        stored = Stored(IN_LOG, baseline.facts, {})
        return {each.id: each.change for each in (*differences(baseline, now), *differences_from_store(stored, now))}

    assert await changes() == {}
    second.quota = "consumer_byte_rate"
    assert (await changes())["changed:quota:default-user:producer_byte_rate"].endswith("absent on broker 2")
    broker.quota, second.is_denied = second.quota, True
    assert (await changes())["changed:response:DescribeAcls"].endswith("on broker 2")
    second.is_denied = False
    assert (await changes())["changed:quota:default-user:producer_byte_rate"].endswith("absent on the brokers")


async def test_brokers_that_agree_on_their_quotas_share_one_copy_of_them(broker, nursery):
    broker.known_brokers = [1, 2, 3]
    target = Target(dict.fromkeys(broker.known_brokers, (await broker.start(nursery)).brokers[1]))
    baseline = await observe(Logins(), target)
    found = await observe(Logins(), target._replace(baseline=baseline, kraft_brokers=broker.known_brokers))
    assert [facts["quota"] is found.facts["quota"] for facts in found.access_by_broker.values()] == [True] * 3
