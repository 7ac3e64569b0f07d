"""Controller mutation quotas: selecting and refilling token buckets, and rejecting or throttling requests."""

import math
from typing import Any

import pytest

from pykraft.core.controller import mutation_quotas
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.mutation_quotas import (
    SWEEP_FROM_BUCKETS,
    UNBOUNDED,
    UNUSED_MS_MAX,
    ControllerMutationQuotas,
    MutationQuota,
)
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from tests.core.controller.cluster import Cluster

NOW_MS = 1_700_000_000_000
RATE = 5.0
BURST = 50
"""The capacity of the quota's token bucket: `RATE` mutations per second for ten one-second windows."""
Entity = dict[str, str | None]
THROTTLED = ErrorCode.THROTTLING_QUOTA_EXCEEDED


class Harness:
    """Controller mutation quotas that are updated from a metadata image, with a manual clock (`now_ms`)."""

    def __init__(self) -> None:
        self.image = MetadataImage()
        self.quotas = ControllerMutationQuotas(10, 1_000)
        self.now_ms = NOW_MS

    def set(self, rate: float | None, entity: Entity, key: str = "controller_mutation_rate") -> None:
        """Set a quota, or remove it."""
        parts = [EntityData(entity_type, name) for entity_type, name in entity.items()]
        record = ClientQuotaRecord(entity=parts, key=key, value=rate or 0.0, remove=rate is None)
        self.image.apply(record, self.image.offset + 1, 1)
        delta = self.image.take_delta()
        assert delta is not None
        self.quotas.update(self.image, delta)

    def draw(
        self, partitions: int, principal: str = "User:alice", client_id: str | None = "c", *, strict: bool = True
    ) -> int | None:
        """Charge `partitions` mutations to the quota. Return the throttle time in ms, or None if not throttled."""
        quota = self.quotas.quota_for(principal, client_id, strict=strict)
        try:
            quota.record(partitions, self.now_ms)
        except ApiError as error:
            if error.code is not THROTTLED:
                raise
            return quota.throttle_time_ms(self.now_ms)
        wait_ms = quota.throttle_time_ms(self.now_ms)
        if strict:
            assert wait_ms == 0
        return wait_ms or None


@pytest.fixture
def harness() -> Harness:
    harness = Harness()
    harness.set(RATE, {"user": "alice"})
    return harness


def test_mutations_are_unlimited_if_no_quota_is_configured() -> None:
    quotas = ControllerMutationQuotas(10, 1_000)
    assert quotas.quota_for("User:alice", "c", strict=True) is UNBOUNDED
    UNBOUNDED.record(1_000_000, NOW_MS)
    assert UNBOUNDED.throttle_time_ms(NOW_MS) == 0


def test_a_strict_quota_rejects_requests_while_its_token_bucket_is_negative(harness: Harness) -> None:
    assert harness.draw(60) is None  # ten more than there were
    assert harness.draw(1) == 2_000
    harness.now_ms += 1_999
    assert harness.draw(1) == 1
    harness.now_ms += 1
    assert harness.draw(1) is None
    assert harness.draw(1) == 200


def test_an_idle_token_bucket_refills_only_up_to_its_burst_size(harness: Harness) -> None:
    assert harness.draw(BURST) is None
    harness.now_ms += 3_000_000
    assert harness.draw(BURST) is None
    assert harness.draw(1) is None
    assert harness.draw(1) == 200


def test_a_permissive_quota_accepts_every_request_and_returns_a_throttle_time(harness: Harness) -> None:
    assert harness.draw(50, strict=False) is None
    assert harness.draw(5, strict=False) == 1_000
    assert harness.draw(5, strict=False) == 2_000
    assert harness.draw(1) == 2_000


def test_the_remaining_throttle_time_of_a_rejected_request_decreases_as_time_passes(harness: Harness) -> None:
    harness.draw(60)
    quota = harness.quotas.quota_for("User:alice", "c", strict=True)
    with pytest.raises(ApiError, match="controller_mutation_rate allows nothing for another 2000 ms"):
        quota.record(1, harness.now_ms)
    assert quota.throttle_time_ms(harness.now_ms + 500) == 1_500
    assert quota.throttle_time_ms(harness.now_ms + 5_000) == 0


def test_a_request_is_rejected_even_if_its_throttle_time_rounds_to_0(harness: Harness) -> None:
    harness.set(10_000.0, {"user": "alice"})
    harness.draw(100_001)
    assert harness.draw(1) == 0


def test_users_without_a_quota_are_not_throttled(harness: Harness) -> None:
    assert harness.draw(1_000_000, "User:bob") is None
    assert harness.draw(1_000_000, "User:bob") is None


def test_a_changed_rate_applies_to_the_existing_bucket(harness: Harness) -> None:
    harness.draw(100)
    assert harness.draw(1) == 10_000
    harness.set(50.0, {"user": "alice"})
    assert harness.draw(1) == 1_000
    harness.now_ms += 1_000
    assert harness.draw(1) is None


@pytest.mark.parametrize(
    ("entities", "shares", "apart"),
    [
        ([{"user": "alice"}], [("User:alice", "other")], [("User:bob", "c")]),
        ([{"user": None}], [("User:alice", "other")], [("User:bob", "c")]),
        ([{"client-id": "c"}], [("User:bob", "c")], [("User:alice", "other")]),
        ([{"client-id": None}], [("User:bob", "c")], [("User:alice", "other")]),
        ([{"user": "alice", "client-id": "c"}], [], [("User:alice", "other"), ("User:bob", "c")]),
        ([{"user": None, "client-id": None}], [], [("User:alice", "other"), ("User:bob", "c")]),
        # Of several levels the most special one decides whose bucket it is.
        ([{"user": "alice"}, {"client-id": "c"}], [("User:alice", "other")], [("User:bob", "c")]),
        ([{"user": None}, {"client-id": "c"}], [("User:alice", "other")], [("User:bob", "c")]),
        ([{"client-id": "c"}, {"user": "bob"}], [("User:carol", "c")], [("User:bob", "c")]),
        ([{"client-id": "other"}, {"user": "alice", "client-id": None}], [], [("User:alice", "other")]),
        ([{"user": "alice"}, {"user": None, "client-id": None}], [("User:alice", "other")], [("User:bob", "c")]),
        ([{"user": "bob"}, {"user": None, "client-id": "c"}], [], [("User:carol", "c")]),
    ],
)
def test_the_quota_entity_determines_which_clients_share_a_bucket(
    entities: list[Entity], shares: list[tuple[str, str]], apart: list[tuple[str, str]]
) -> None:
    harness = Harness()
    for entity in entities:
        harness.set(RATE, entity)
    assert harness.draw(55) is None
    assert harness.draw(1) == 1_000
    for principal, client_id in shares:
        assert harness.draw(1, principal, client_id) == 1_000
    for principal, client_id in apart:
        assert harness.draw(1, principal, client_id) is None


@pytest.mark.parametrize(
    "entity",
    [
        {"user": "alice", "client-id": "c"},
        {"user": "alice", "client-id": None},
        {"user": "alice"},
        {"user": None, "client-id": "c"},
        {"user": None, "client-id": None},
        {"user": None},
        {"client-id": "c"},
        {"client-id": None},
    ],
)
def test_the_most_specific_quota_sets_the_rate(entity: Entity) -> None:
    order: list[Entity] = [
        {"user": "alice", "client-id": "c"},
        {"user": "alice", "client-id": None},
        {"user": "alice"},
        {"user": None, "client-id": "c"},
        {"user": None, "client-id": None},
        {"user": None},
        {"client-id": "c"},
        {"client-id": None},
    ]
    harness = Harness()
    for number, each in enumerate(order[order.index(entity) :]):
        harness.set(RATE * 2**number, each)
    harness.draw(100)
    assert harness.draw(1) == 10_000


def test_a_removed_quota_no_longer_throttles(harness: Harness) -> None:
    harness.draw(100)
    harness.set(None, {"user": "alice"})
    harness.now_ms += 1
    assert harness.draw(1) is None
    # The bucket of those without a quota is full when they get one again.
    harness.set(RATE, {"user": "alice"})
    assert harness.draw(BURST + 1) is None
    assert harness.draw(1) == 200


def test_a_byte_rate_quota_does_not_limit_controller_mutations() -> None:
    harness = Harness()
    harness.set(1.0, {"user": "alice"}, "producer_byte_rate")
    assert harness.quotas.quota_for("User:alice", "c", strict=True) is UNBOUNDED


def test_loading_an_image_replaces_the_mutation_quotas(harness: Harness) -> None:
    other = ControllerMutationQuotas(10, 1_000)
    other.load(harness.image)
    quota = other.quota_for("User:alice", None, strict=False)
    quota.record(55, NOW_MS)
    assert quota.throttle_time_ms(NOW_MS) == 1_000
    other.load(MetadataImage())
    assert other.quota_for("User:alice", None, strict=False) is UNBOUNDED


def test_a_bucket_that_nobody_uses_for_an_hour_is_forgotten(harness: Harness) -> None:
    harness.draw(1_000_000)
    harness.now_ms += UNUSED_MS_MAX - 1
    assert harness.draw(1) is not None
    harness.now_ms += 1
    assert harness.draw(1) is None


@pytest.mark.integration
def test_the_number_of_token_buckets_stays_bounded_as_users_come_and_go() -> None:
    harness = Harness()
    harness.set(RATE, {"user": None})
    for number in range(10 * SWEEP_FROM_BUCKETS):
        harness.draw(1, f"User:{number}")
        harness.now_ms += 2 * UNUSED_MS_MAX // SWEEP_FROM_BUCKETS
    assert len(harness.quotas._buckets) <= SWEEP_FROM_BUCKETS


class Counted:
    """A fake quota that records each charge and rejects one that exceeds the remaining budget."""

    def __init__(self, left: int) -> None:
        self.left = left
        self.drawn: list[int] = []

    def record(self, partitions: int, now_ms: int) -> None:
        if partitions > self.left:
            raise ApiError(THROTTLED, "too much")
        self.left -= partitions
        self.drawn.append(partitions)

    def throttle_time_ms(self, now_ms: int) -> int:
        return 0


def created(cluster: Cluster, quota: MutationQuota, *topics: CreatableTopic, **fields: Any) -> dict[str, int]:
    request = CreateTopicsRequestData(topics=list(topics), **fields)
    response = cluster.run(lambda ctx: create_topics(ctx, request, 7, quota=quota))
    return {topic.name: topic.error_code for topic in response.topics}


def ready() -> Cluster:
    cluster = Cluster()
    cluster.start(1, 2)
    cluster.create("old", [1], [1], [1])
    return cluster


def test_create_topics_charges_the_quota_only_for_valid_topics() -> None:
    cluster, quota = ready(), Counted(6)
    topics = [
        CreatableTopic("three", 3, 1),
        CreatableTopic("old", 1, 1),
        CreatableTopic("many", 4, 1),
        CreatableTopic("wide", 1, 9),
        CreatableTopic("two", 2, 2),
    ]
    codes = created(cluster, quota, *topics)
    assert codes == {
        "three": 0,
        "old": ErrorCode.TOPIC_ALREADY_EXISTS,
        "many": THROTTLED,
        "wide": ErrorCode.INVALID_REPLICATION_FACTOR,
        "two": 0,
    }
    assert quota.drawn == [3, 2]
    assert set(cluster.image.topics_by_name) == {"old", "three", "two"}
    assert created(cluster, quota, CreatableTopic("one", 1, 1), validate_only=True) == {"one": 0}
    assert quota.drawn == [3, 2, 1]


def test_create_partitions_charges_the_quota_even_with_validate_only() -> None:
    cluster, quota = ready(), Counted(2)
    wanted = [
        CreatePartitionsTopic("old", 5, None),
        CreatePartitionsTopic("nope", 5, None),
    ]
    request = CreatePartitionsRequestData(topics=wanted, validate_only=True)
    response = cluster.run(lambda ctx: create_partitions(ctx, request, quota=quota))
    assert {each.name: each.error_code for each in response.results} == {
        "old": 0,
        "nope": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
    assert quota.drawn == [2]
    response = cluster.run(lambda ctx: create_partitions(ctx, request, quota=quota))
    assert {each.error_code for each in response.results} == {THROTTLED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION}


def test_delete_topics_charges_the_quota_per_partition() -> None:
    cluster, quota = ready(), Counted(3)
    cluster.create("small", [1])
    request = DeleteTopicsRequestData(topic_names=["old", "small", "nope"])
    response = cluster.run(lambda ctx: delete_topics(ctx, request, 5, quota=quota))
    assert {each.name: each.error_code for each in response.responses} == {
        "old": 0,
        "small": THROTTLED,
        "nope": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
    assert set(cluster.image.topics_by_name) == {"small"}


def test_unused_buckets_are_freed_once_there_are_many(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(mutation_quotas, "SWEEP_FROM_BUCKETS", 4)
    harness = Harness()
    harness.set(RATE, {"user": None})
    for user in "abc":
        harness.draw(1, f"User:{user}")
    harness.now_ms += UNUSED_MS_MAX
    harness.draw(1, "User:d")
    assert len(harness.quotas._buckets) == 4, "a sweep for each new client would take quadratic time"
    harness.draw(1, "User:e")
    assert [user for user, _ in harness.quotas._buckets] == ["d", "e"]


def test_a_client_that_matches_no_user_or_client_quota_is_not_throttled(harness: Harness) -> None:
    harness.set(RATE, {"client-id": "limited"})
    assert harness.draw(10 * BURST, "User:bob", "free", strict=False) is None
    assert harness.draw(10 * BURST, "User:bob", "limited", strict=False) is not None


@pytest.mark.parametrize(
    ("rate", "wait_ms"), [(math.nan, None), (math.inf, None), (-math.inf, None), (0.0, 2**31 - 1), (1e-300, 2**31 - 1)]
)
def test_an_extreme_migrated_rate_gives_a_throttle_time_that_fits_int32(harness, rate, wait_ms):
    harness.set(rate, {"user": "alice"})
    assert harness.draw(1, strict=False) == wait_ms
