"""Creates and deletes ACLs at the migrating controller."""

from __future__ import annotations

import logging
from typing import Final

from msgspec.structs import astuple

from pykraft.conformance.case import FailedError, SkippedError, expect
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.seeds import OPEN_CLUSTER, cluster_acl
from pykraft.image.model import Acl
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData

log = logging.getLogger(__name__)

COPIED: Final = "secured"
WRITTEN: Final = "granted"
"""The names for `acls_of_each_kind` before the copy, and during dual write."""


async def create_acls(migration: MigrationRun, *acls: Acl) -> None:
    """Create ACLs in one request. Raises FailedError, and SkippedError without an authorizer."""
    request = CreateAclsRequestData([AclCreation(*astuple(acl)) for acl in acls])
    for result in (await migration.controller.send(request)).results:
        if result.error_code == ErrorCode.SECURITY_DISABLED:
            raise SkippedError("this controller has no authorizer")
        expect(result, error_code=ErrorCode.NONE)


async def delete_acls(migration: MigrationRun, *acls: Acl) -> None:
    """Delete ACLs in one request. Raises FailedError."""
    request = DeleteAclsRequestData([DeleteAclsFilter(*astuple(acl)) for acl in acls])
    for result in (await migration.controller.send(request)).filter_results:
        expect(result, error_code=ErrorCode.NONE)


async def delete_cluster_acls(migration: MigrationRun) -> None:
    """Delete the suite's ACLs of the cluster, so that the same users have access as before. Warns if that fails.

    An equal ACL for every user is left alone in a log that has none of the others: there it is not the suite's.
    """
    if not migration.seeded:
        return
    try:
        present = (await migration.controller.image()).acls.values()
        if own := [acl for acl in map(cluster_acl, (COPIED, WRITTEN)) if acl in present]:
            await delete_acls(migration, *own, OPEN_CLUSTER)
    except (FailedError, SkippedError, OSError) as error:
        log.warning(
            "The controller may still have the suite's ACL that allows User:* all operations on the cluster (%s)."
            " Discard its data, or delete that ACL.",
            error,
        )
