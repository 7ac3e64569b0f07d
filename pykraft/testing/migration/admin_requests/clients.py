"""AlterClientQuotas and AlterUserScramCredentials in ZooKeeper mode. Source: ZkAdminManager (Kafka 3.9).

Unlike in KRaft mode:

* A quota may be 0, and one that is not a whole number may be negative. An entity or a key may be repeated.
* An IPv6 address has no quota, because the broker escapes its colons before it checks the address.
* One request may change both of a user's SCRAM mechanisms.
* An entity cannot be changed while its znode has an unknown key or an invalid value.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from itertools import chain

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.quotas import entity_of, quota_limits
from pykraft.core.controller.scram import ScramChange, ScramMechanism, check_change, scram_keys
from pykraft.core.image.model import ScramCredential
from pykraft.core.migration import client_entities
from pykraft.core.migration.client_entities import (
    INTEGER_QUOTA_BITS,
    INTEGER_TOLERANCE,
    IP,
    SCRAM_CODES,
    SCRAM_MECHANISMS,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_client_quotas_response as quotas
from pykraft.protocol.messages import alter_user_scram_credentials_response as scram
from pykraft.protocol.messages.alter_client_quotas_request import AlterClientQuotasRequestData, EntryData
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialUpsertion,
)
from pykraft.testing.migration.admin_requests.context import AdminContext, outcome
from pykraft.testing.migration.admin_requests.znode_image import CLIENT_ENTITIES, client_keys
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import ANY_VERSION, Delete


def alter_client_quotas(
    ctx: AdminContext, request: AlterClientQuotasRequestData
) -> quotas.AlterClientQuotasResponseData:
    """Apply the entries in order. A repeated entity gets the result of its last entry."""

    def alter(entry: EntryData) -> None:
        keys = quota_limits(entity := entity_of(entry), ctx.unresolvable_hosts)
        address, path = dict(entity).get(IP) or "", client_entities.entity_path(entity)
        if path is None or paths.sanitize(address) != address:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"{address} is not a valid IP or resolvable host.")
        config = ctx.config(path)
        for op in entry.ops:
            if op.remove:
                config.pop(op.key, None)
            elif op.key in keys:
                config[op.key] = _quota_text(op.key, op.value)
            else:
                raise ApiError(ErrorCode.INVALID_REQUEST, f"Invalid configuration key {op.key}")
        if not request.validate_only:
            _write(ctx, path, config)

    results = {entity_of(entry): outcome(alter, entry) for entry in request.entries}
    return quotas.AlterClientQuotasResponseData(
        entries=[
            quotas.EntryData(*result, [quotas.EntityData(*each) for each in entity])
            for entity, result in results.items()
        ]
    )


def _quota_text(key: str, value: float) -> str:
    text = client_entities.quota_text(key, value)
    if key in INTEGER_QUOTA_BITS and abs(float(text) - value) > INTEGER_TOLERANCE:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"Configuration {key} must be a whole number, and not negative.")
    return text


def alter_user_scram_credentials(
    ctx: AdminContext, request: AlterUserScramCredentialsRequestData
) -> scram.AlterUserScramCredentialsResponseData:
    """Apply all of a user's changes, or none."""
    changes: defaultdict[str, list[ScramChange]] = defaultdict(list)
    for change in chain[ScramChange](request.deletions, request.upsertions):
        changes[change.name].append(change)
    result = scram.AlterUserScramCredentialsResult
    return scram.AlterUserScramCredentialsResponseData(
        results=[result(user, *outcome(_alter_user, ctx, user, each)) for user, each in changes.items()]
    )


def _alter_user(ctx: AdminContext, user: str, changes: Sequence[ScramChange]) -> None:
    for change in reversed(changes):  # Of several mistakes, Kafka names the last.
        check_change(change)
    if len({each.mechanism for each in changes}) < len(changes):
        raise ApiError(ErrorCode.DUPLICATE_RESOURCE, "A user credential cannot be altered twice in the same request")
    config = ctx.config(path := paths.user_config(user))
    for change in changes:
        key = SCRAM_MECHANISMS[change.mechanism]
        if isinstance(change, ScramCredentialUpsertion):
            keys = scram_keys(ScramMechanism(change.mechanism), change.salted_password)
            config[key] = client_entities.scram_text(ScramCredential(change.salt, *keys, change.iterations))
        elif config.pop(key, None) is None:
            raise ApiError(ErrorCode.RESOURCE_NOT_FOUND, "Attempt to delete a user credential that does not exist")
    _write(ctx, path, config)


def _write(ctx: AdminContext, path: str, config: Mapping[str, str]) -> None:
    try:
        if unknown := config.keys() - client_keys(path):
            raise ValueError(f"it has the unknown key {min(unknown)}")
        client_entities.read_by_broker(path, {key: value for key, value in config.items() if key not in SCRAM_CODES})
    except ValueError as error:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"The znode {path} is invalid: {error}") from error
    if config or not ctx.operation.config.release.deletes_empty_client_znodes or not (unused := _unused(ctx, path)):
        ctx.write_config(path, config)
    else:
        ctx.write([Delete(each, ANY_VERSION) for each in unused])
    ctx.notify(path)


def _unused(ctx: AdminContext, path: str) -> list[str]:
    """Return an emptied entity's znode unless it has children, and those of its user that are then of no use."""
    if path not in ctx.tree.nodes or ctx.tree.nodes[path].children:
        return [] if path in ctx.tree.nodes else [path]
    unused = [path]
    while (above := paths.parent(unused[-1])).startswith(CLIENT_ENTITIES):
        if len(ctx.tree.nodes[above].children) > 1 or ctx.config(above):
            break
        unused.append(above)
    return unused
