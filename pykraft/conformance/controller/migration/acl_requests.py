"""Creates and deletes ACLs at the migrating controller."""

import logging
from typing import Final

import trio
from msgspec.structs import astuple

from pykraft.conformance.case import FailedError, SkippedError, expect
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.seeds import OPEN_CLUSTER, cluster_acl
from pykraft.core.image.model import Acl
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.toolkit.migration.comparison.znode_check.facts import acl_path
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import ANY_VERSION, Delete

log = logging.getLogger(__name__)

COPIED: Final = "secured"
WRITTEN: Final = "granted"
"""The resource name of the ACLs that are created during dual write. COPIED names those from before the migration."""


async def create_acls(migration: MigrationRun, *acls: Acl) -> None:
    """Create ACLs in one request. Raises FailedError, and SkippedError without an authorizer."""
    migration.has_opened_cluster |= OPEN_CLUSTER in acls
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
    """Delete the suite's ACLs on the cluster resource, even if the run was cancelled.

    Logs a warning if the deletion cannot be confirmed.
    """
    if not migration.has_opened_cluster:
        return
    problem: str | None = "the deletion did not end"
    try:
        with trio.CancelScope(shield=True), trio.move_on_after(2 * migration.controller.settings.timeout_s):
            problem = await _delete_everywhere(migration)
    except (FailedError, SkippedError, OSError, ZooKeeperError) as error:
        problem = str(error)
    finally:
        if problem is not None:
            log.warning(
                "The controller or ZooKeeper may still have the suite's ACL that allows User:* all operations on the"
                " cluster (%s). Discard the data of both, or delete that ACL.",
                problem,
            )


async def _delete_everywhere(migration: MigrationRun) -> str | None:
    """Delete the suite's cluster ACLs at the controller and in ZooKeeper.

    Returns None on success, or the reason why the User:* ACL may remain. If the metadata log has none of the suite's
    other cluster ACLs, a User:* ACL in the log belongs to someone else and is kept.
    """
    has_copied = await migration.znodes.field(paths.MIGRATION, "kraft_metadata_offset") not in (None, -1)
    image = await migration.controller.image()
    if own := [acl for acl in map(cluster_acl, (COPIED, WRITTEN)) if acl in image.acls.values()]:
        await delete_acls(migration, *own, OPEN_CLUSTER)
    path = acl_path(OPEN_CLUSTER)
    if await migration.znodes.read(path) is not None:  # A controller that has lost its claim writes no deletion.
        await migration.znodes.port.multi([Delete(path, ANY_VERSION)])
    if await migration.znodes.read(path) is not None:
        return f"{path} still exists"
    return None if has_copied else "the controller has not finished its copy"
