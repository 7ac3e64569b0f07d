"""Compares pykraft with Apache Kafka's controller, each with one real broker of the same release.

Every build tests 3.9.1. The nightly profile adds 3.6.2 and 4.0.2 to 4.4.0.

The same requests must produce the same responses, records and image, whether they go to the controller's listener or
through the broker, one by one or concurrently. pykraft's error messages must begin with Kafka's. Documentation, random
ids, ports and times are not compared.

FOLLOWS_3_9 lists the cases in which pykraft behaves like 3.9 even when it emulates 3.6. These requests are not tested,
because pykraft intentionally differs from Kafka:

- Adding too many partitions to an existing topic. Kafka returns UNKNOWN_SERVER_ERROR and creates 10,000.
- Changing an ongoing reassignment to a target that itself adds or removes no replica. Kafka keeps the old
  reassignment's adding or removing replicas, and completes with them.
- Any request after a rejected CreateAcls with too many ACLs. Kafka treats those ACLs as existing, so it is sent last.
"""

import sys
from collections.abc import Callable, Iterator, Mapping
from typing import Final

import pytest

from tests.support.profile import chosen
from tests.with_kafka.kafka import (
    admin_cases,
    broker_cases,
    config_cases,
    protocol_cases,
    racing_cases,
    security_cases,
    topic_cases,
    user_cases,
)
from tests.with_kafka.kafka.admin_clusters import Clusters, start, start_bare
from tests.with_kafka.kafka.case import Case, through_broker
from tests.with_kafka.kafka.racing_cases import Race

VERSIONS: Final = chosen("3.9.1", nightly=("3.6.2", "4.4.0", "4.3.2", "4.2.2", "4.1.2", "4.0.2"))
SETTINGS: Final = {
    "delegation.token.secret.key": "secret",
    "delegation.token.max.lifetime.ms": 100_000_000,
    "broker.session.timeout.ms": 3_600_000,
    "replica.lag.time.max.ms": 3_600_000,
    "auto.leader.rebalance.enable": "false",
    "log.retention.hours": 72,
    "min.insync.replicas": 2,
    "num.partitions": 3,
}

DIFFERENCES_SHOWN: Final = 50

BARE_LEVEL: Final = "3.4-IV0"
BARE_SETTINGS: Final = {"authorizer.class.name": "", "broker.session.timeout.ms": 3_600_000}

Group = Callable[[Clusters], Iterator[Case]]


def _through_broker(group: Group) -> Group:
    return lambda clusters: through_broker(group(clusters))


CONTROLLER_GROUPS: Final[Mapping[str, Group]] = {
    "topic config values": lambda _: config_cases.topic_value_cases(),
    "topic config combinations": lambda _: config_cases.topic_combination_cases(),
    "resources": lambda _: config_cases.resource_cases(),
    "config changes": lambda _: config_cases.config_change_cases(),
    "quotas": lambda _: admin_cases.quota_cases(),
    "acls": lambda _: security_cases.acl_cases(),
    "scram": lambda _: security_cases.scram_cases(),
    "tokens": lambda _: security_cases.token_cases(),
    "features": lambda clusters: admin_cases.feature_cases(clusters.release.level),
    "features down and up": lambda clusters: admin_cases.feature_move_cases(clusters.release.level),
    "cluster": lambda _: admin_cases.cluster_cases(),
    "producer ids": lambda _: admin_cases.producer_id_cases(),
    "too many records": lambda _: admin_cases.size_cases(),
}
"""The groups of requests that are sent to the controller's listener."""
BROKER_GROUPS: Final[Mapping[str, Group]] = {
    name: _through_broker(CONTROLLER_GROUPS[name])
    for name in (
        "topic config combinations",
        "resources",
        "config changes",
        "quotas",
        "acls",
        "scram",
        "features",
        "features down and up",
        "cluster",
        "too many records",
    )
}
"""The groups of requests that are also sent through the broker."""
SCRIPT: Final[Mapping[str, Group]] = {
    **CONTROLLER_GROUPS,
    **{f"{name} through the broker": group for name, group in BROKER_GROUPS.items()},
    "topics": lambda _: topic_cases.topic_cases("direct"),
    "topics through the broker": lambda _: through_broker(topic_cases.topic_cases("forwarded")),
    "protocol": lambda clusters: protocol_cases.protocol_cases(clusters.release),
    "users of the broker": lambda _: user_cases.user_cases(),
    "registrations": lambda clusters: broker_cases.registration_cases(clusters.release, clusters.cluster_id),
    "heartbeats": lambda clusters: broker_cases.heartbeat_cases(clusters.release),
    "placements": lambda _: broker_cases.placement_cases(),
    "in-sync replicas": lambda _: broker_cases.alter_partition_cases(),
    "elections": lambda clusters: broker_cases.by_turns(broker_cases.election_cases(clusters.release)),
    "reassignments": lambda _: broker_cases.by_turns(broker_cases.reassignment_cases()),
    "directories": lambda clusters: broker_cases.directory_cases(clusters.release),
}
"""The groups of requests for which both controllers must write the same records in the same order."""
LAST: Final[Mapping[str, Group]] = {
    "farewells": lambda clusters: broker_cases.by_turns(broker_cases.farewell_cases(clusters.release)),
    "at last": lambda _: security_cases.too_many_acls(),
}


RACES: Final[Mapping[str, Callable[[Clusters], Iterator[Race]]]] = {
    "topics": lambda _: racing_cases.topic_races(),
    "configs": lambda _: racing_cases.config_races(),
    "security": lambda _: racing_cases.security_races(),
    "cluster": racing_cases.cluster_races,
    "partitions": lambda _: racing_cases.partition_races(),
}
REQUESTS_MIN: Final = 300
BARE_GROUPS: Final[Mapping[str, Callable[[], Iterator[Case]]]] = {
    "acls": security_cases.acl_cases,
    "scram": security_cases.scram_cases,
    "tokens": security_cases.disabled_token_cases,
    "features": lambda: admin_cases.feature_cases(8),
    "cluster": admin_cases.cluster_cases,
    "topic config combinations": config_cases.topic_combination_cases,
}


@pytest.fixture(scope="module", params=VERSIONS)
def clusters(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, kafka_class_path: str
) -> Iterator[Clusters]:
    """Yield the two compared clusters, with an authorizer, delegation tokens and the release's top metadata.version."""
    version = request.param
    with start(tmp_path_factory.mktemp(version), version, SETTINGS) as clusters:
        yield clusters


@pytest.mark.parametrize("group", SCRIPT)
def test_admin_requests_get_the_same_responses_from_pykraft_as_from_kafka(clusters: Clusters, group: str) -> None:
    _require_none(clusters.differences(SCRIPT[group](clusters)))


def test_metadata_records_match_kafkas(clusters: Clusters) -> None:
    """The logs that the preceding tests have produced are compared batch by batch."""
    _require_none(clusters.record_differences())


@pytest.mark.parametrize("group", RACES)
def test_concurrent_requests_have_outcomes_consistent_with_kafkas(clusters: Clusters, group: str) -> None:
    _require_none([line for race in RACES[group](clusters) for line in racing_cases.differences(clusters, race)])


@pytest.mark.parametrize("group", LAST)
def test_responses_to_broker_removal_and_too_many_acls_match_kafkas(clusters: Clusters, group: str) -> None:
    _require_none(clusters.differences(LAST[group](clusters)))


def test_the_comparison_has_enough_direct_forwarded_and_concurrent_requests(
    clusters: Clusters, capsys: pytest.CaptureFixture[str]
) -> None:
    """The test also prints how many requests go to the controller, go through the broker, and are concurrent."""
    script = [case for group in (*SCRIPT.values(), *LAST.values()) for case in group(clusters)]
    forwarded = sum(case.through_broker for case in script)
    racing = sum(len(run) for group in RACES.values() for race in group(clusters) for run in race.runs)
    with capsys.disabled():
        sys.stdout.write(
            f"\n{clusters.release.version}: {len(script) - forwarded} requests to the controller, {forwarded} through"
            f" the broker, {racing} racing; put to each side in this run: {clusters.asked}\n"
        )
    assert min(len(script) - forwarded, forwarded) >= REQUESTS_MIN
    assert racing >= REQUESTS_MIN / 2


def test_the_final_metadata_image_matches_kafkas(clusters: Clusters) -> None:
    _require_none(clusters.image_differences())


@pytest.fixture(scope="module")
def bare_clusters(tmp_path_factory: pytest.TempPathFactory, kafka_class_path: str) -> Iterator[Clusters]:
    """Kafka's and pykraft's controller with no authorizer and no delegation token key, at metadata.version 3.4-IV0.

    That version supports neither SCRAM nor controller registration.
    """
    with start_bare(tmp_path_factory.mktemp("bare"), BARE_LEVEL, BARE_SETTINGS) as clusters:
        yield clusters


@pytest.mark.nightly
@pytest.mark.parametrize("group", BARE_GROUPS)
def test_responses_match_kafkas_without_an_authorizer_at_metadata_version_3_4(
    bare_clusters: Clusters, group: str
) -> None:
    _require_none(bare_clusters.differences(BARE_GROUPS[group]()))


@pytest.mark.nightly
def test_records_and_image_match_kafkas_without_an_authorizer_at_metadata_version_3_4(bare_clusters: Clusters) -> None:
    _require_none(bare_clusters.record_differences() + bare_clusters.image_differences())


def _require_none(differences: list[str]) -> None:
    assert not differences, "\n".join([f"{len(differences)} differences", *differences[:DIFFERENCES_SHOWN]])
