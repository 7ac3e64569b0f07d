"""CreateAcls and DeleteAcls in ZooKeeper mode. Source: AclAuthorizer.scala (Kafka 3.9).

Unlike in KRaft mode, a request has no limit of 10,000 ACLs, an invalid principal fails all new ACLs of its resource,
and an ACL that two filters match is only in the result of the first. The KRaft controller's operations check the rest.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable
from functools import partial
from itertools import batched
from typing import Any, Final

from msgspec.structs import replace

from pykraft.common.java.znode_paths import is_znode_name
from pykraft.core.controller import acls as shared
from pykraft.core.controller.acl_filters import ANY, AclFilter
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_acls_request import CreateAclsRequestData
from pykraft.protocol.messages.create_acls_response import CreateAclsResponseData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsRequestData
from pykraft.protocol.messages.delete_acls_response import DeleteAclsResponseData
from pykraft.security.settings import ANONYMOUS
from pykraft.testing.migration.admin_requests.context import AdminContext, outcome
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.acl_znodes import AclEntry, AclResource, Operation, PermissionType, ResourceType
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, SetData

_CHECKED_AT_ONCE: Final = 1_000


def create_acls(ctx: AdminContext, request: CreateAclsRequestData) -> CreateAclsResponseData:
    """Add entries to the znodes of their resources."""
    creations = [replace(each, principal=ANONYMOUS) for each in request.creations]  # `add` checks the principals.
    parts = [*batched(creations, _CHECKED_AT_ONCE, strict=False)] or [()]
    results = [
        each for part in parts for each in _checked(ctx, shared.create_acls, CreateAclsRequestData([*part])).results
    ]
    wanted = defaultdict(list)
    for creation, result in zip(request.creations, results, strict=True):
        if not result.error_code:
            acl = shared.acl_of(creation)
            wanted[_resource(acl)].append((_entry(acl), result))

    def add(resource: AclResource, entries: list[AclEntry]) -> None:
        if wrong := [each.principal for each in entries if ":" not in each.principal]:
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The principal {wrong[0]} is not of the form Type:name.")
        _update(ctx, resource, lambda before: [*before, *entries])

    for resource, added in wanted.items():
        code, message = outcome(add, resource, [entry for entry, _ in added])
        for _, result in added:
            result.error_code, result.error_message = code, message
    return CreateAclsResponseData(results=results)


def delete_acls(ctx: AdminContext, request: DeleteAclsRequestData) -> DeleteAclsResponseData:
    """Remove entries from the znodes of the resources that the broker knows, or that a filter names exactly."""
    response: DeleteAclsResponseData = _checked(ctx, shared.delete_acls, request)
    filters = [
        (shared.filter_of(each), result)
        for each, result in zip(request.filters, response.filter_results, strict=True)
        if not result.error_code
    ]

    def without_matches(resource: AclResource, entries: Iterable[AclEntry]) -> list[AclEntry]:
        kept = []
        for entry in entries:
            acl = _acl(resource, entry)
            if (first := next((result for each, result in filters if each.matches(acl)), None)) is None:
                kept.append(entry)
            elif acl not in deleted:
                deleted.add(acl)
                first.matching_acls.append(shared.matching_acl(acl))
        return kept

    deleted: set[Acl] = set()
    of_resources = [each._replace(principal=None, host=None, operation=ANY, permission_type=ANY) for each, _ in filters]
    known = map(_resource, ctx.announced.entities().acls.values())
    for resource in dict.fromkeys([*known, *_named(of_resources)]):
        some = _acl(resource, AclEntry("", "", Operation.ALL, PermissionType.ALLOW))
        if any(each.matches(some) for each in of_resources):
            _update(ctx, resource, partial(without_matches, resource))
    return response


def _checked(
    ctx: AdminContext, operation: Callable[[OperationContext, Any], ControllerResult[Any]], request: Any
) -> Any:
    """Return the response of an operation in a cluster without ACLs."""
    empty = replace(ctx.operation, image=MetadataImage())
    result = operation(empty, request)
    while result.rest is not None:
        result = result.rest(empty)
    return result.response


def _named(filters: Iterable[AclFilter]) -> Iterable[AclResource]:
    for each in filters:
        if each.resource_type in ResourceType and is_znode_name(each.resource_name or ""):
            patterns = (pattern for pattern in paths.PatternType if each.pattern_type in (pattern, ANY))
            yield from (_resource(each._replace(pattern_type=pattern)) for pattern in patterns)


def _resource(acl: Acl | AclFilter) -> AclResource:
    return AclResource(ResourceType(acl.resource_type), acl.resource_name or "", paths.PatternType(acl.pattern_type))


def _entry(acl: Acl) -> AclEntry:
    return AclEntry(acl.principal, acl.host, Operation(acl.operation), PermissionType(acl.permission_type))


def _acl(on: AclResource, entry: AclEntry) -> Acl:
    return Acl(
        on.resource_type, on.name, on.pattern_type, entry.principal, entry.host, entry.operation, entry.permission_type
    )


def _stored(ctx: AdminContext, resource: AclResource) -> list[AclEntry]:
    if not is_znode_name(resource.name):
        raise ApiError(ErrorCode.INVALID_REQUEST, "This name is no znode name: leave out simulated=True.")
    try:
        return acl_znodes.decode_acl_entries(resource.path, ctx.data(resource.path))
    except znodes.ZnodeError as error:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error)) from error


def _update(ctx: AdminContext, resource: AclResource, change: Callable[[list[AclEntry]], list[AclEntry]]) -> None:
    """Change a resource's entries. Only a change is announced, but the writing broker always learns the result.

    Kafka changes the entries that it knows, and reads the znode only if it knows none or its conditional write fails.
    So it overwrites a znode that a tool has deleted and created again, if that has the same version as before.
    """
    path, named = resource.path, ctx.announced.entities().acls_named([resource.name]).values()
    before = [_entry(each) for each in named if _resource(each) == resource]
    entries, node = change(before), ctx.tree.nodes.get(path)
    is_written = not entries if node is None else node.version == ctx.announced.versions.get(path)
    if not (before and is_written):
        entries = change(before := _stored(ctx, resource))
    data = acl_znodes.encode_acl_entries(dict.fromkeys(entries))
    ctx.write([SetData(path, data, ANY_VERSION) if entries else Delete(path, ANY_VERSION)])
    ctx.announced.note(path)
    if {*entries} != {*before}:
        prefix = paths.acl_change_prefix(resource.pattern_type)
        ctx.write([Create(prefix, acl_znodes.encode_acl_change(resource), sequential=True)])
