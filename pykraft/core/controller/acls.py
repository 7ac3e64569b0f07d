"""CreateAcls, DeleteAcls and DescribeAcls.

Sources: core/.../AclApis.scala, metadata/.../controller/AclControlManager.java, clients/.../requests/
{Create,Delete,Describe}AclsRequest.java.
"""

from collections.abc import Callable, Iterable
from typing import Final

from pykraft.core.controller.acl_filters import ANY, AclFilter, AclMatches, candidate_acls
from pykraft.core.controller.address_ranges import address_range
from pykraft.core.controller.authorizer import CLUSTER_NAME, AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import RECORDS_PER_USER_OPERATION_MAX, ApiError, check_record_limit
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import (
    ENTRY_RESPONSE_US,
    ENTRY_VALIDATION_US,
    Records,
    TimeSlice,
    TimeSliced,
    in_time_slices,
    validated,
)
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import Acl
from pykraft.core.image.records import access_control_entry_record
from pykraft.protocol.errors import DecodeError, ErrorCode
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_acls_response import AclCreationResult, CreateAclsResponseData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_acls_response import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsResponseData,
)
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_acls_response import (
    AclDescription,
    DescribeAclsResource,
    DescribeAclsResponseData,
)
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.uuids import random_uuid

UNKNOWN: Final = 0
"""The wire code of UNKNOWN in all ACL enums."""


_PERMISSION_MAX: Final = max(AclPermission)


def check_create_acls_body(request: CreateAclsRequestData) -> None:
    """Raise DecodeError for a request with an UNKNOWN code, which Kafka refuses to parse."""
    for index, acl in enumerate(request.creations):
        if UNKNOWN in (acl.resource_pattern_type, acl.resource_type, acl.permission_type, acl.operation):
            raise DecodeError(f"creations[{index}]", 0, "a resource, pattern, permission or operation is UNKNOWN")


def check_delete_acls_body(request: DeleteAclsRequestData, api_version: int) -> None:
    """Raise DecodeError, as Kafka does, for an UNKNOWN code, and in v0 for a pattern that is not literal.

    In v0, which has no pattern types, ANY becomes LITERAL.
    """
    for index, entry in enumerate(request.filters):
        entry.pattern_type_filter = _pattern_type(f"filters[{index}]", entry.pattern_type_filter, api_version)
        if UNKNOWN in (entry.resource_type_filter, entry.operation, entry.permission_type):
            raise DecodeError(f"filters[{index}]", 0, "a resource, permission or operation is UNKNOWN")


def check_describe_acls_body(request: DescribeAclsRequestData, api_version: int) -> None:
    """Raise DecodeError, as Kafka does, for an UNKNOWN code or a non-literal pattern in v0.

    In v0, the pattern type ANY is changed to LITERAL.
    """
    request.pattern_type_filter = _pattern_type("patternTypeFilter", request.pattern_type_filter, api_version)
    if UNKNOWN in (request.resource_type_filter, request.operation, request.permission_type):
        raise DecodeError("", 0, "a resource, permission or operation is UNKNOWN")


def _pattern_type(path: str, pattern_type: int, api_version: int) -> int:
    if pattern_type == UNKNOWN:
        raise DecodeError(path, 0, "the pattern type is UNKNOWN")
    if api_version > 0:
        return pattern_type
    if pattern_type not in (PatternType.ANY, PatternType.LITERAL):
        raise DecodeError(path, 0, f"version 0 has no pattern type {pattern_type}")
    return PatternType.LITERAL


def create_acls(ctx: OperationContext, request: CreateAclsRequestData) -> ControllerResult[CreateAclsResponseData]:
    """Handle CreateAcls (v0 to v3). Creating an existing ACL succeeds without writing a record.

    Raises ApiError: SECURITY_DISABLED without an authorizer, UNKNOWN_SERVER_ERROR (as in Kafka) if an ACL uses ANY or
    MATCH, POLICY_VIOLATION for too many records.
    """
    _check_authorizer(ctx.config)

    names: set[str] = set()
    known_at: tuple[int, set[Acl]] = -1, set()

    def validator(ctx: OperationContext) -> Callable[[Acl], Records]:
        nonlocal known_at
        if known_at[0] != ctx.image.structure_offset:
            known = {*ctx.image.acls_named(names).values()}
            known_at = ctx.image.structure_offset, known
        _, known = known_at
        operation_max = _operation_max(ctx)

        def create(acl: Acl) -> Records:
            if problem := _problem(acl, operation_max):
                raise ApiError(ErrorCode.INVALID_REQUEST, problem)
            if ctx.config.release.has_cidr_acls:
                _check_host(ctx.image.metadata_version, acl.host)
            if acl in known:
                return []
            return [ApiMessageAndVersion(access_control_entry_record(random_uuid(ctx.rng), acl), 0)]

        return create

    def work(time_slice: TimeSlice) -> TimeSliced[CreateAclsResponseData]:
        wanted: list[Acl] = []
        for creation in request.creations:
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            _check_definite(creation)
            wanted.append(acl_of(creation))
        names.update(acl.resource_name for acl in wanted)
        distinct = [*dict.fromkeys(wanted)]
        refusals, records = yield from validated(time_slice, distinct, validator)
        time_slice.write(records)
        refused = {acl: refusal for acl, refusal in zip(distinct, refusals, strict=True) if refusal is not None}
        results: list[AclCreationResult] = []
        for acl in wanted:
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            refusal = refused.get(acl)
            results.append(AclCreationResult() if refusal is None else AclCreationResult(refusal.code, refusal.message))
        return CreateAclsResponseData(results=results)

    return in_time_slices(ctx, work)


def delete_acls(ctx: OperationContext, request: DeleteAclsRequestData) -> ControllerResult[DeleteAclsResponseData]:
    """Delete the ACLs that the filters match (v0 to v3). An ACL that two filters match is in both results.

    ACLs that are created while a large request is being matched are kept. Raises ApiError: SECURITY_DISABLED without an
    authorizer, POLICY_VIOLATION for more than MATCHES_MAX matches and, before 4.0, for too many records, which
    later get INVALID_REQUEST.
    """
    _check_authorizer(ctx.config)
    operation_max = _operation_max(ctx)

    def work(time_slice: TimeSlice) -> TimeSliced[DeleteAclsResponseData]:
        filters: list[tuple[AclFilter, str | None]] = []
        acls = candidate_acls(time_slice.ctx.image, map(filter_of, request.filters))
        matches = AclMatches(acls.values())
        for entry in request.filters:
            if time_slice.is_over(ENTRY_VALIDATION_US):
                yield
            acl_filter = filter_of(entry)
            problem = acl_filter.problem(operation_max)
            filters.append((acl_filter, problem))
            if problem is None:
                matches.add(acl_filter)
        for keyed in acls.items():
            if time_slice.is_over(matches.kinds):
                yield
            matches.compare(keyed)
        matches.check(acl_filter for acl_filter, _ in filters)
        deleted_ids = [acl_id for acl_id in matches.ids() if acl_id in time_slice.ctx.image.acls]
        limit = RECORDS_PER_USER_OPERATION_MAX
        if len(deleted_ids) > limit and ctx.config.release.refuses_many_acl_deletions_as_invalid:
            reason = f"Cannot remove more than {limit} acls in a single delete operation."
            raise ApiError(ErrorCode.INVALID_REQUEST, reason)
        check_record_limit(deleted_ids)
        time_slice.write([ApiMessageAndVersion(RemoveAccessControlEntryRecord(id=acl_id), 0) for acl_id in deleted_ids])
        response = DeleteAclsResponseData()
        for acl_filter, problem in filters:
            if time_slice.is_over(ENTRY_RESPONSE_US):
                yield
            result = DeleteAclsFilterResult(ErrorCode.INVALID_REQUEST if problem else ErrorCode.NONE, problem)
            response.filter_results.append(result)
            for _, acl in matches.of(acl_filter):
                if time_slice.is_over(ENTRY_RESPONSE_US):
                    yield
                result.matching_acls.append(matching_acl(acl))
        return response

    return in_time_slices(ctx, work)


def acls_to_describe(image: MetadataImage, request: DescribeAclsRequestData) -> Iterable[Acl]:
    """Return a copy of the ACLs that `describe_acls` needs for a request."""
    return candidate_acls(image, [filter_of(request)]).values()


def describe_acls(
    acls: Iterable[Acl], config: ControllerConfig, request: DescribeAclsRequestData
) -> DescribeAclsResponseData:
    """List the ACLs that a filter matches, by resource (v0 to v3). Raises ApiError SECURITY_DISABLED."""
    _check_authorizer(config, " on the broker")
    acl_filter = filter_of(request)
    resources: dict[tuple[int, str, int], DescribeAclsResource] = {}
    for acl in acls:
        if not acl_filter.matches(acl):
            continue
        key = (acl.resource_type, acl.resource_name, acl.pattern_type)
        if key not in resources:
            resources[key] = DescribeAclsResource(
                resource_type=acl.resource_type, resource_name=acl.resource_name, pattern_type=acl.pattern_type
            )
        resources[key].acls.append(
            AclDescription(
                principal=acl.principal, host=acl.host, operation=acl.operation, permission_type=acl.permission_type
            )
        )
    return DescribeAclsResponseData(error_message=None, resources=list(resources.values()))


def acl_of(creation: AclCreation) -> Acl:
    """Return the ACL that an entry of CreateAcls asks for."""
    return Acl(
        creation.resource_type,
        creation.resource_name,
        creation.resource_pattern_type,
        creation.principal,
        creation.host,
        creation.operation,
        creation.permission_type,
    )


def _check_authorizer(config: ControllerConfig, where: str = "") -> None:
    if not config.authorizer_class_name:
        raise ApiError(
            ErrorCode.SECURITY_DISABLED,
            f"No Authorizer is configured{where}. Set authorizer.class.name on the controllers and brokers.",
        )


def _check_definite(creation: AclCreation) -> None:
    """Raise ApiError if a new ACL uses ANY or MATCH, which are valid only in filters."""
    if ANY in (
        creation.resource_type,
        creation.operation,
        creation.permission_type,
    ) or creation.resource_pattern_type in (PatternType.ANY, PatternType.MATCH):
        raise ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR,
            f"The ACL of {creation.principal} on {creation.resource_name} has a code that only filters may have",
        )


def _operation_max(ctx: OperationContext) -> AclOperation:
    has_two_phase_commit = ctx.config.release.has_two_phase_commit_acls
    return AclOperation.TWO_PHASE_COMMIT if has_two_phase_commit else AclOperation.DESCRIBE_TOKENS


def _problem(acl: Acl, operation_max: AclOperation) -> str | None:
    """Why an ACL cannot be created, or None."""
    name = acl.resource_name
    if acl.resource_type == AclResourceType.CLUSTER and name != CLUSTER_NAME:
        return f"The only valid name for the CLUSTER resource is {CLUSTER_NAME}"
    if not name:
        return "Invalid empty resource name"
    if acl.resource_type not in AclResourceType.__members__.values():
        return f"Invalid resourceType UNKNOWN. Its code is {acl.resource_type}."
    if acl.pattern_type not in (PatternType.LITERAL, PatternType.PREFIXED):
        return f"Invalid patternType UNKNOWN. Its code is {acl.pattern_type}."
    if not ANY < acl.operation <= operation_max:
        return f"Invalid operation UNKNOWN. Its code is {acl.operation}."
    if not ANY < acl.permission_type <= _PERMISSION_MAX:
        return f"Invalid permissionType UNKNOWN. Its code is {acl.permission_type}."
    if ":" not in acl.principal:
        return (
            f"Could not parse principal from `{acl.principal}` (no colon is present separating the principal type"
            " from the principal name)"
        )
    return None


def _check_host(version: MetadataVersion, host: str) -> None:
    """Validate an ACL's host, which may be a CIDR range. Raises ApiError INVALID_REQUEST or UNSUPPORTED_VERSION."""
    if not host:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Host pattern cannot be null or empty")
    if "/" not in host:
        return
    if not version.is_cidr_acl_supported:
        reason = f"The host {host} is a range of addresses: it needs metadata.version 4.4-IV1, not {version.text}"
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, reason)
    try:
        address_range(host)
    except ValueError as error:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Invalid CIDR notation in the host {host}: {error}") from error


def filter_of(request: DeleteAclsFilter | DescribeAclsRequestData) -> AclFilter:
    """Return the filter of a request or of one of its entries."""
    return AclFilter(
        request.resource_type_filter,
        request.resource_name_filter,
        request.pattern_type_filter,
        request.principal_filter,
        request.host_filter,
        request.operation,
        request.permission_type,
    )


def matching_acl(acl: Acl) -> DeleteAclsMatchingAcl:
    """Return the entry of a deleted ACL in the response to DeleteAcls."""
    return DeleteAclsMatchingAcl(
        error_message=None,
        resource_type=acl.resource_type,
        resource_name=acl.resource_name,
        pattern_type=acl.pattern_type,
        principal=acl.principal,
        host=acl.host,
        operation=acl.operation,
        permission_type=acl.permission_type,
    )
