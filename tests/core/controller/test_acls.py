"""CreateAcls, DeleteAcls, DescribeAcls: codes, filters, and the records that are written."""

from random import Random
from typing import Any

import pytest

from pykraft.core.controller import acl_filters, time_slices
from pykraft.core.controller.acl_filters import AclFilter, AclMatches
from pykraft.core.controller.acls import (
    acls_to_describe,
    check_create_acls_body,
    check_delete_acls_body,
    check_describe_acls_body,
    create_acls,
    delete_acls,
    describe_acls,
)
from pykraft.core.controller.errors import ApiError, TooManyRecordsError
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import Acl
from pykraft.protocol.errors import DecodeError, ErrorCode
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from tests.core.controller.cluster import Cluster
from tests.support.situations import reached
from tests.support.work import steps_of

AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
NONE, BAD_REQUEST, SERVER_ERROR = ErrorCode.NONE, ErrorCode.INVALID_REQUEST, ErrorCode.UNKNOWN_SERVER_ERROR
LITERAL, PREFIXED, MATCH, ANY = 3, 4, 2, 1


@pytest.fixture
def cluster() -> Cluster:
    return Cluster(authorizer_class_name=AUTHORIZER)


def acl(name: str = "t", **fields: Any) -> AclCreation:
    values: dict[str, Any] = {
        "resource_type": 2,
        "resource_pattern_type": LITERAL,
        "principal": "User:a",
        "host": "*",
        "operation": 3,
        "permission_type": 3,
    }
    return AclCreation(resource_name=name, **(values | fields))


def create(cluster: Cluster, *creations: AclCreation) -> list[ErrorCode]:
    request = CreateAclsRequestData(list(creations))
    return [ErrorCode(result.error_code) for result in cluster.run(lambda ctx: create_acls(ctx, request)).results]


def one_filter(name: str | None = None, **fields: Any) -> DeleteAclsFilter:
    values: dict[str, Any] = {
        "resource_type_filter": ANY,
        "pattern_type_filter": ANY,
        "principal_filter": None,
        "host_filter": None,
        "operation": ANY,
        "permission_type": ANY,
    }
    return DeleteAclsFilter(resource_name_filter=name, **(values | fields))


def delete(cluster: Cluster, *filters: DeleteAclsFilter) -> list[tuple[ErrorCode, list[str]]]:
    request = DeleteAclsRequestData(list(filters))
    response = cluster.run(lambda ctx: delete_acls(ctx, request))
    return [
        (ErrorCode(result.error_code), sorted(found.resource_name for found in result.matching_acls))
        for result in response.filter_results
    ]


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({}, NONE),
        ({"resource_type": 7}, NONE),
        ({"resource_type": 8}, BAD_REQUEST),
        ({"resource_type": 4}, BAD_REQUEST),
        ({"resource_type": 4, "name": "kafka-cluster"}, NONE),
        ({"resource_type": 4, "name": ""}, BAD_REQUEST),
        ({"name": ""}, BAD_REQUEST),
        ({"resource_pattern_type": PREFIXED}, NONE),
        ({"resource_pattern_type": 5}, BAD_REQUEST),
        ({"operation": 2}, NONE),
        ({"operation": 14}, NONE),
        ({"operation": 15}, BAD_REQUEST),
        ({"operation": -1}, BAD_REQUEST),
        ({"permission_type": 2}, NONE),
        ({"permission_type": 4}, BAD_REQUEST),
        ({"principal": "a"}, BAD_REQUEST),
        ({"principal": ""}, BAD_REQUEST),
        ({"principal": ":"}, NONE),
        ({"host": ""}, NONE),
    ],
)
def test_create_acls_validates_each_acl_separately(cluster: Cluster, fields: dict[str, Any], code: ErrorCode) -> None:
    assert create(cluster, acl(**fields), acl("other")) == [code, NONE]
    assert len(cluster.image.acls) == (2 if code is NONE else 1)


def test_a_successful_create_acls_result_has_an_empty_error_message(cluster: Cluster) -> None:
    """Kafka leaves the error message at its default, the empty string, and does not send null."""
    created = cluster.run(lambda ctx: create_acls(ctx, CreateAclsRequestData([acl()])))
    assert [(result.error_code, result.error_message) for result in created.results] == [(0, "")]


def test_release_4_1_accepts_acls_for_the_two_phase_commit_operation() -> None:
    cluster = Cluster(MetadataVersion.IBP_4_1_IV1, authorizer_class_name=AUTHORIZER)
    assert create(cluster, acl(operation=15), acl(operation=16)) == [NONE, BAD_REQUEST]
    assert delete(cluster, one_filter(operation=15)) == [(NONE, ["t"])]


@pytest.mark.parametrize(
    "fields",
    [
        {"resource_type": ANY},
        {"operation": ANY},
        {"permission_type": ANY},
        {"resource_pattern_type": ANY},
        {"resource_pattern_type": MATCH},
    ],
)
def test_an_acl_with_the_enum_value_any_or_match_fails_the_whole_create_acls_request(
    cluster: Cluster, fields: dict[str, Any]
) -> None:
    with pytest.raises(ApiError) as refused:
        create(cluster, acl("other"), acl(**fields))
    assert refused.value.code is SERVER_ERROR


def test_creating_a_duplicate_acl_succeeds_without_writing_another_record(cluster: Cluster) -> None:
    assert create(cluster, acl(), acl(), acl("u")) == [NONE] * 3
    assert len(cluster.messages) == 2
    assert create(cluster, acl()) == [NONE]
    assert cluster.messages == []
    assert list(cluster.image.acls.values()) == [
        Acl(2, "t", LITERAL, "User:a", "*", 3, 3),
        Acl(2, "u", LITERAL, "User:a", "*", 3, 3),
    ]


@pytest.fixture
def stocked(cluster: Cluster) -> Cluster:
    create(
        cluster,
        acl("t"),
        acl("t-", resource_pattern_type=PREFIXED),
        acl("*"),
        acl("g", resource_type=3),
        acl("h", host="h"),
        acl("p", principal="User:p"),
        acl("o", operation=4),
        acl("d", permission_type=2),
    )
    return cluster


FILTERS: list[tuple[dict[str, Any], list[str]]] = [
    ({}, ["*", "d", "g", "h", "o", "p", "t", "t-"]),
    ({"name": "t"}, ["t"]),
    ({"name": "t", "pattern_type_filter": PREFIXED}, []),
    ({"name": "t-", "pattern_type_filter": PREFIXED}, ["t-"]),
    ({"name": "t-1", "pattern_type_filter": MATCH}, ["*", "t-"]),
    ({"name": "t", "pattern_type_filter": MATCH}, ["*", "t"]),
    ({"pattern_type_filter": MATCH, "resource_type_filter": 3}, ["g"]),
    ({"name": "*"}, ["*"]),
    ({"pattern_type_filter": PREFIXED}, ["t-"]),
    ({"host_filter": "h"}, ["h"]),
    ({"principal_filter": "User:p"}, ["p"]),
    ({"operation": 4}, ["o"]),
    ({"permission_type": 2}, ["d"]),
    ({"permission_type": 3, "resource_type_filter": 3}, ["g"]),
    ({"operation": 14}, []),
    ({"name": ""}, []),
]


@pytest.mark.parametrize(("fields", "names"), FILTERS)
def test_a_filter_describes_and_deletes_exactly_the_matching_acls(
    stocked: Cluster, fields: dict[str, Any], names: list[str]
) -> None:
    wanted = one_filter(**fields)
    request = DescribeAclsRequestData(
        wanted.resource_type_filter,
        wanted.resource_name_filter,
        wanted.pattern_type_filter,
        wanted.principal_filter,
        wanted.host_filter,
        wanted.operation,
        wanted.permission_type,
    )
    described = describe_acls(stocked.image.acls.values(), stocked.config, request)
    assert sorted(resource.resource_name for resource in described.resources) == names
    assert delete(stocked, wanted) == [(NONE, names)]
    assert len(stocked.image.acls) == 8 - len(names)


@pytest.mark.parametrize(
    "fields",
    [
        {"resource_type_filter": 8},
        {"pattern_type_filter": 5},
        {"operation": 15},
        {"permission_type": 4},
    ],
)
def test_a_filter_with_an_unknown_enum_code_fails_delete_acls_and_matches_nothing_in_describe_acls(
    stocked: Cluster, fields: dict[str, Any]
) -> None:
    assert delete(stocked, one_filter(**fields), one_filter("t")) == [(BAD_REQUEST, []), (NONE, ["t"])]
    wanted = one_filter(**fields)
    request = DescribeAclsRequestData(
        wanted.resource_type_filter,
        None,
        wanted.pattern_type_filter,
        None,
        None,
        wanted.operation,
        wanted.permission_type,
    )
    assert describe_acls(stocked.image.acls.values(), stocked.config, request).resources == []


def test_overlapping_delete_filters_each_list_the_shared_acl(stocked: Cluster) -> None:
    both = one_filter("t", pattern_type_filter=MATCH)
    assert delete(stocked, one_filter("t"), both) == [(NONE, ["t"]), (NONE, ["*", "t"])]
    assert len(stocked.messages) == 2


def test_acls_of_a_resource_are_described_together(cluster: Cluster) -> None:
    create(cluster, acl("t"), acl("t", operation=4), acl("t", resource_pattern_type=PREFIXED))
    request = DescribeAclsRequestData(ANY, None, ANY, None, None, ANY, ANY)
    described = describe_acls(cluster.image.acls.values(), cluster.config, request)
    assert [(found.pattern_type, [entry.operation for entry in found.acls]) for found in described.resources] == [
        (LITERAL, [3, 4]),
        (PREFIXED, [3]),
    ]


def test_acl_requests_without_an_authorizer_get_security_disabled() -> None:
    bare = Cluster()
    for attempt in (
        lambda: create(bare, acl(operation=ANY)),
        lambda: delete(bare, one_filter()),
        lambda: describe_acls((), bare.config, DescribeAclsRequestData()),
    ):
        with pytest.raises(ApiError) as refused:
            attempt()
        assert refused.value.code is ErrorCode.SECURITY_DISABLED


@pytest.mark.integration
def test_an_acl_request_that_needs_over_10_000_records_gets_policy_violation(cluster: Cluster) -> None:
    creations = [acl(f"t{number}") for number in range(10_001)]
    with pytest.raises(ApiError) as refused:
        create(cluster, *creations)
    assert refused.value.code is ErrorCode.POLICY_VIOLATION
    create(cluster, *creations[1:])
    create(cluster, acl("one more"))
    with pytest.raises(ApiError) as refused:
        delete(cluster, one_filter())
    assert refused.value.code is ErrorCode.POLICY_VIOLATION


@pytest.mark.parametrize("field", ["resource_type", "resource_pattern_type", "operation", "permission_type"])
def test_an_acl_with_enum_code_0_is_a_decode_error(field: str) -> None:
    unknown = acl()
    setattr(unknown, field, 77)
    check_create_acls_body(CreateAclsRequestData([unknown]))
    setattr(unknown, field, 0)
    with pytest.raises(DecodeError):
        check_create_acls_body(CreateAclsRequestData([acl(), unknown]))


@pytest.mark.parametrize("field", ["resource_type_filter", "pattern_type_filter", "operation", "permission_type"])
def test_a_filter_with_enum_code_0_is_a_decode_error(field: str) -> None:
    unknown, describe = one_filter(), DescribeAclsRequestData(ANY, None, ANY, None, None, ANY, ANY)
    for value in (77, 0):
        setattr(unknown, field, value)
        setattr(describe, field, value)
        if value:
            check_delete_acls_body(DeleteAclsRequestData([unknown]), 3)
            check_describe_acls_body(describe, 3)
    with pytest.raises(DecodeError):
        check_delete_acls_body(DeleteAclsRequestData([one_filter(), unknown]), 3)
    with pytest.raises(DecodeError):
        check_describe_acls_body(describe, 3)


def test_version_0_filters_support_only_literal_patterns() -> None:
    request = DeleteAclsRequestData([one_filter(), one_filter(pattern_type_filter=LITERAL)])
    check_delete_acls_body(request, 0)
    assert [wanted.pattern_type_filter for wanted in request.filters] == [LITERAL, LITERAL]
    with pytest.raises(DecodeError):
        check_delete_acls_body(DeleteAclsRequestData([one_filter(pattern_type_filter=PREFIXED)]), 0)
    describe = DescribeAclsRequestData(ANY, None, ANY, None, None, ANY, ANY)
    check_describe_acls_body(describe, 1)
    assert describe.pattern_type_filter == ANY
    check_describe_acls_body(describe, 0)
    assert describe.pattern_type_filter == LITERAL


@pytest.mark.parametrize(
    ("host", "at_3_9", "at_4_4_iv0", "at_4_4_iv1"),
    [
        ("10.0.0.1/8", NONE, ErrorCode.UNSUPPORTED_VERSION, NONE),
        ("2001:db8::/32", NONE, ErrorCode.UNSUPPORTED_VERSION, NONE),
        ("10.0.0.0/33", NONE, ErrorCode.UNSUPPORTED_VERSION, BAD_REQUEST),
        ("10.0.0.0/255.0.0.0", NONE, ErrorCode.UNSUPPORTED_VERSION, BAD_REQUEST),
        ("", NONE, BAD_REQUEST, BAD_REQUEST),
        ("*", NONE, NONE, NONE),
    ],
)
def test_cidr_hosts_are_validated_according_to_the_metadata_version(
    host: str, at_3_9: ErrorCode, at_4_4_iv0: ErrorCode, at_4_4_iv1: ErrorCode
) -> None:
    versions = (MetadataVersion.IBP_3_9_IV0, MetadataVersion.IBP_4_4_IV0, MetadataVersion.IBP_4_4_IV1)
    for version, expected in zip(versions, (at_3_9, at_4_4_iv0, at_4_4_iv1), strict=True):
        assert create(Cluster(version, authorizer_class_name=AUTHORIZER), acl(host=host)) == [expected]


def random_filters(rng: Random, count: int) -> list[AclFilter]:
    def some(*values: Any) -> Any:
        return rng.choice(values)

    return [
        AclFilter(
            some(ANY, 2, 3),
            some(None, "*", "a", "ab", "abc", "b"),
            some(ANY, MATCH, LITERAL, PREFIXED),
            some(None, "User:a", "User:b"),
            some(None, "*", "h"),
            some(ANY, 3, 4),
            some(ANY, 2, 3),
        )
        for _ in range(count)
    ]


def random_acls(rng: Random, count: int) -> dict[bytes, Acl]:
    def one() -> Acl:
        name = "".join(rng.choices("ab", k=rng.randrange(1, 4)))
        return Acl(
            rng.choice((2, 3)),
            rng.choice(("*", name)),
            rng.choice((LITERAL, PREFIXED)),
            rng.choice(("User:a", "User:b")),
            rng.choice(("*", "h")),
            rng.choice((3, 4)),
            rng.choice((2, 3)),
        )

    return {number.to_bytes(16): one() for number in range(count)}


@pytest.mark.reaches("a filter matches several ACLs, but not all", "a filter matches nothing")
@pytest.mark.parametrize("seed", range(5))
def test_matching_many_acl_filters_at_once_equals_matching_each_separately(seed: int) -> None:
    rng = Random(seed)
    acls, filters = random_acls(rng, 100), random_filters(rng, 200)
    matches = AclMatches(acls.values())
    for acl_filter in filters:
        matches.add(acl_filter)
    for keyed in acls.items():
        matches.compare(keyed)
    for acl_filter in filters:
        matching = sum(map(acl_filter.matches, acls.values()))
        reached("a filter matches several ACLs, but not all", 1 < matching < len(acls))
        reached("a filter matches nothing", matching == 0)
        assert sorted(acl_id for acl_id, _ in matches.of(acl_filter)) == [
            acl_id for acl_id, one in acls.items() if acl_filter.matches(one)
        ]
    assert set(matches.ids()) == {
        acl_id for acl_filter in filters for acl_id, one in acls.items() if acl_filter.matches(one)
    }


def test_acl_filters_are_indexed_by_the_combination_of_fields_that_they_set() -> None:
    """Filters are indexed by which fields they set. These 3,000 form three groups, so an ACL needs three lookups."""
    matches = AclMatches(())
    for number in range(1_000):
        matches.add(AclFilter(2, f"t{number}", LITERAL, None, None, ANY, ANY))
        matches.add(AclFilter(ANY, None, ANY, f"User:{number}", None, ANY, ANY))
        matches.add(AclFilter(ANY, None, ANY, None, f"h{number}", 3, ANY))
    assert matches.kinds == 3


def test_delete_acls_fails_if_its_filters_together_match_too_many_acls(
    stocked: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A repeated filter counts against the limit each time, because the response repeats its matches."""
    count = len(stocked.image.acls)
    monkeypatch.setattr(acl_filters, "MATCHES_MAX", 2 * count)
    with pytest.raises(TooManyRecordsError):
        delete(stocked, *[one_filter()] * 3)
    assert len(stocked.image.acls) == count
    assert len(delete(stocked, *[one_filter()] * 2)) == 2
    assert not stocked.image.acls


def test_a_time_sliced_deletion_skips_acls_that_another_request_has_removed(
    stocked: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time_slices, "TIME_SLICE_US", 1)
    first = delete_acls(stocked.ctx(), DeleteAclsRequestData([one_filter()]))
    assert first.rest is not None
    monkeypatch.undo()
    delete(stocked, one_filter("t"))
    left = len(stocked.image.acls)
    stocked.run(first.rest)
    assert len(stocked.messages) == left
    assert not stocked.image.acls


def test_delete_acls_fails_if_one_filter_matches_too_many_acls(
    stocked: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = len(stocked.image.acls)
    monkeypatch.setattr(acl_filters, "MATCHES_MAX", count - 1)
    with pytest.raises(TooManyRecordsError):
        delete(stocked, one_filter())
    assert len(stocked.image.acls) == count


def test_delete_acls_returns_every_deleted_acl_when_it_runs_over_many_time_slices(
    stocked: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    count = len(stocked.image.acls)
    monkeypatch.setattr(time_slices, "TIME_SLICE_US", 1)
    (result,) = stocked.run(lambda ctx: delete_acls(ctx, DeleteAclsRequestData([one_filter()]))).filter_results
    assert (len(result.matching_acls), len(stocked.image.acls)) == (count, 0)
    assert len(stocked.parts) > count


@pytest.mark.parametrize("pattern_type", [LITERAL, MATCH])
def test_the_requests_for_one_resource_cost_the_same_among_ten_times_as_many_acls(pattern_type: int) -> None:
    def cost(others: int) -> int:
        cluster = Cluster(authorizer_class_name=AUTHORIZER)
        create(cluster, acl("*"), acl("ord", resource_pattern_type=PREFIXED), *(acl(f"t{n}") for n in range(others)))
        names = ["orders"] if pattern_type == LITERAL else ["*", "ord", "orders"]
        request = DescribeAclsRequestData(ANY, "orders", pattern_type, None, None, ANY, ANY)

        def work() -> None:
            create(cluster, acl("orders"))
            described = describe_acls(acls_to_describe(cluster.image, request), cluster.ctx().config, request)
            assert sorted(each.resource_name for each in described.resources) == names
            assert delete(cluster, one_filter("orders", pattern_type_filter=pattern_type)) == [(NONE, names)]
            assert not acls_to_describe(cluster.image, request)

        return steps_of(work)

    cost(1)  # The first requests of a process also compile the codecs.
    assert cost(500) < 1.5 * cost(50)
