"""Tests which changes from a cluster's pre-migration behaviour count as differences, and how they are reported."""

from pathlib import Path

import pytest

from pykraft.toolkit.migration.behaviour.baseline import Baseline
from pykraft.toolkit.migration.behaviour.comparison import (
    EXPECTED_BROKER_CONFIGS,
    altered_configs,
    differences,
    differences_from_store,
    latest_offsets,
    set_before,
)
from pykraft.toolkit.migration.behaviour.observation import Aspect, Observation
from pykraft.toolkit.migration.behaviour.review import LISTED_MAX, difference_findings, unaccepted
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.settings.setting_readers import STANDARD_AUTHORIZER

from .observations import observation, stored


def ids(now: Observation, before: Observation | None = None) -> list[str]:
    return [each.id for each in (*differences(before or observation(), now), *differences_from_store(stored(), now))]


@pytest.mark.parametrize(
    ("change", "id_"),
    [
        (("address", "1", "EXTERNAL", "SSL://other:9093"), "address:1:EXTERNAL"),
        (("address", "1", "EXTERNAL", None), "address:1:EXTERNAL"),
        (("topic", "orders", None, None), "topic:orders:id"),
        (("topic", "orders", "id", "BBB"), "topic:orders:id"),
        (("topic", "orders", "partitions", "3"), "topic:orders:partitions"),
        (("replicas", "orders", "1", "1,2"), "replicas:orders:1"),
        (("topic-default", "min.insync.replicas", "", "1"), "topic-default:min.insync.replicas"),
        (("broker-config", "1", "authorizer.class.name", ""), "broker-config:authorizer.class.name:1"),
        (("broker-config", "2", "ssl.keystore.password", None), "broker-config:ssl.keystore.password:2"),
        (("controller-config", "", "delete.topic.enable", "true"), "controller-config:delete.topic.enable"),
        (("controller-config", "", "authorizer.class.name", ""), "controller-config:authorizer.class.name"),
        (("controller-config", "", "num.partitions", "1"), "controller-config:num.partitions"),
        (("acl", "TOPIC:LITERAL:orders", None, None), "acl:TOPIC:LITERAL:orders:User:eve:DENY:READ"),
        (
            ("acl", "TOPIC:LITERAL:*", "User:$(x):ALLOW:ALL", "present"),
            "acl:TOPIC:LITERAL:%2A:User:%24%28x%29:ALLOW:ALL",
        ),
        (("quota", "user=ann", "producer_byte_rate", "200"), "quota:user=ann:producer_byte_rate"),
        (("scram", "ann", None, None), "scram:ann:SCRAM-SHA-256"),
        (
            ("response", "CreateTopics with defaults", "", "partitions=1, replicas=1"),
            "response:CreateTopics-with-defaults",
        ),
    ],
)
def test_a_value_that_differs_from_the_baseline_or_the_store_is_reported_once_with_the_expected_finding_id(change, id_):
    assert ids(observation(change)) == [f"changed:{id_}"]


@pytest.mark.parametrize(
    "change",
    [
        ("topic", "new", "id", "CCC"),
        ("topic-config", "new", "retention.ms", "5"),
        ("broker-config", "1", "zookeeper.connect", ""),
        ("broker-config", "1", "authorizer.class.name", STANDARD_AUTHORIZER),
        ("broker-config", "1", "listener.name.controller.ssl.keystore.location", "/keys/c.p12"),
        ("broker-config", "1", "listener.name.cp.ssl.keystore.location", None),
        ("controller-config", "", "authorizer.class.name", STANDARD_AUTHORIZER),
        ("controller-config", "", "num.partitions", "6"),
        ("controller-config", "", "log.retention.hours", "168"),
    ],
)
def test_changes_expected_from_a_migration_or_normal_use_are_not_reported(change):
    assert ids(observation(change)) == []


@pytest.mark.parametrize(
    "change",
    [
        ("topic", "orders", None, None),
        ("topic", "orders", "partitions", "3"),
        ("replicas", "orders", "1", "1,2"),
        ("topic-config", "orders", "retention.ms", None),
        ("acl", "TOPIC:LITERAL:orders", None, None),
        ("quota", "user=ann", "producer_byte_rate", "200"),
        ("scram", "ann", None, None),
    ],
)
def test_a_change_that_the_store_has_too_is_not_reported(change):
    now = observation(change)
    assert [*differences(observation(), now), *differences_from_store(stored(change), now)] == []


def test_a_dynamic_broker_config_that_a_client_has_set_explains_only_its_own_differences():
    now = observation(
        ("broker-config", "1", "min.insync.replicas", "1"),
        ("broker-config", "1", "num.partitions", "1"),
        ("topic-default", "min.insync.replicas", "", "1"),
    )
    before = observation(("broker-config", "1", "min.insync.replicas", "2"))
    kept = {"num.partitions": {"default": "4"}}
    altered = altered_configs(kept, kept | {"min.insync.replicas": {"default": "1"}})
    assert [each.id for each in differences(before, now, altered)] == ["changed:broker-config:num.partitions:1"]
    assert len(differences(before, now)) == 3


def test_a_topic_that_the_login_may_not_describe_is_not_missing():
    now = observation(("topic", "orders", None, None))
    now.hidden_topics = ["orders"]
    assert ids(now) == []


def test_a_controller_config_that_already_differed_in_the_baseline_is_not_reported_as_new():
    deletes, single = (
        ("controller-config", "", "delete.topic.enable", "true"),
        ("controller-config", "", "num.partitions", "1"),
    )
    late, now = observation(deletes), observation(deletes, single)
    assert ids(now, before=late) == ["changed:controller-config:num.partitions"]
    assert [each.id for each in set_before(late, now)] == ["changed:controller-config:delete.topic.enable"]


def test_a_metadata_category_missing_from_either_observation_is_not_compared():
    partial = observation()
    del partial.facts["acl"], partial.facts["topic"]
    assert ids(partial) == ids(observation(), before=partial) == []


def test_a_partitions_end_offset_is_reported_only_if_it_has_decreased():
    assert ids(observation(offsets=(10, 99, 0))) == ids(observation(offsets=(-1, 20))) == []
    assert ids(observation(offsets=(0, 19))) == ["changed:end-offset:orders:0", "changed:end-offset:orders:1"]
    assert ids(observation(("topic", "orders", "id", "BBB"), offsets=(0, 0), topic_id="BBB")) == [
        "changed:topic:orders:id"
    ]
    assert latest_offsets(observation(), observation(offsets=(-1, 25, 3)))["orders"].offsets == [10, 25, 3]


def test_differences_beyond_the_listing_limit_are_summarized_in_one_finding():
    found = differences_from_store(stored(), observation(*(("acl", f"T{n}\n", "x", "present") for n in range(25))))
    findings = difference_findings(found, Baseline(observation=observation(), recorded_s=0), can_stop=True)
    assert len(findings) == LISTED_MAX + 1
    first = r"BLOCKER changed: the ACL x on T0\n is absent in the metadata log, but present on the brokers"
    assert str(findings[0]).splitlines()[0] == first
    assert (findings[-1].problem, findings[-1].id) == ("has 15 more differences", "changed:acl")
    assert unaccepted(found, Acceptances([findings[-1].id])) == []
    assert len(unaccepted(found, Acceptances([findings[0].id]))) == 24


def test_the_docs_list_each_compared_category_and_each_broker_config_that_is_expected_to_change():
    page = (Path(__file__).parents[4] / "docs/reference/migration-checks.md").read_text()
    assert [word for word in (*Aspect, *EXPECTED_BROKER_CONFIGS) if f"`{word}`" not in page] == []
