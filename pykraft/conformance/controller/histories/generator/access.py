"""Generates the requests that change ACLs, client quotas and SCRAM credentials, all for a history's own names."""

import secrets
from typing import Final

from msgspec.structs import astuple, replace

from pykraft.conformance.controller.histories.generator.configs import UNKNOWN_KEY
from pykraft.conformance.controller.histories.generator.history import History
from pykraft.core.controller.acl_filters import ANY
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.scram import ITERATIONS_MAX, ITERATIONS_MIN, ScramMechanism
from pykraft.core.image.model import Acl
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData

PATTERNS_SINCE_VERSION: Final = 1
QUOTAS: Final = {
    "producer_byte_rate": (1024.0, 2.0**40),
    "consumer_byte_rate": (1.0, 2048.0),
    "request_percentage": (0.1, 250.0),
    "controller_mutation_rate": (1.5, 10.0),
}
"""The valid values of the quotas that histories change."""
UNKNOWN_MECHANISM: Final = 0


def _existing_acls(history: History) -> list[Acl]:
    """Return the history's ACLs in an order that does not depend on their random ids."""
    return sorted(history.image.acls.values(), key=astuple)


def _any_acl(history: History) -> Acl:
    """Return a random ACL. Often it exists already, or differs from an existing one in a single field."""
    choice = history.rng.choice
    acl = Acl(
        choice([AclResourceType.TOPIC, AclResourceType.GROUP, AclResourceType.TRANSACTIONAL_ID]).value,
        choice(history.own.acl_names),
        choice([PatternType.LITERAL, PatternType.PREFIXED]).value,
        f"User:{choice(history.own.users)}",
        choice(["192.0.2.1", "2001:db8:0:0:0:0:0:1"]),
        choice([AclOperation.ALL, AclOperation.READ, AclOperation.DESCRIBE]).value,
        choice([AclPermission.ALLOW, AclPermission.DENY]).value,
    )
    existing, field = _existing_acls(history), choice(Acl.__struct_fields__)
    return replace(choice(existing), **{field: getattr(acl, field)}) if existing and history.chance(0.7) else acl


async def _send_with_patterns(history: History, request: CreateAclsRequestData | DeleteAclsRequestData) -> None:
    """Send a request in a version that has pattern types, or not at all if the controller has none."""
    if (version := history.version(request.API_KEY, PATTERNS_SINCE_VERSION)) >= PATTERNS_SINCE_VERSION:
        await history.send(request, version)


async def any_acl_creation(history: History) -> None:
    """Create a few ACLs. Some requests have an invalid one, and about half name an ACL twice (KAFKA-19347)."""
    acls = list(dict.fromkeys(_any_acl(history) for _ in range(history.rng.randint(2, 5))))
    if history.deal("invalid ACL", [True, False, False]):
        acls.append(replace(acls[0], resource_type=AclResourceType.CLUSTER.value))
    creations = [AclCreation(*astuple(each)) for each in history.shuffled(acls)]
    if len(creations) % 2:  # This needs no random choice, which would change every later step of a seed.
        creations.append(creations[0])
    await _send_with_patterns(history, CreateAclsRequestData(creations))


async def any_acl_deletion(history: History) -> None:
    """Delete ACLs with filters that name one of the history's resources, and each another of its principals."""
    acls = [_any_acl(history), *history.some(_existing_acls(history), 2)]
    filters = []
    for acl in {each.principal: each for each in acls}.values():
        exact = DeleteAclsFilter(*astuple(acl))
        wide = replace(exact, resource_type_filter=ANY, host_filter=None, operation=ANY, permission_type=ANY)
        variants = [
            exact,
            wide,
            replace(exact, operation=ANY),
            replace(exact, host_filter=None),
            replace(wide, pattern_type_filter=PatternType.ANY.value),
            replace(wide, pattern_type_filter=PatternType.MATCH.value),
            replace(wide, pattern_type_filter=PatternType.MATCH.value, resource_name_filter=f"{acl.resource_name}x"),
        ]
        filters.append(history.deal("filter", variants))
    await _send_with_patterns(history, DeleteAclsRequestData(filters))


async def any_quota_change(history: History) -> None:
    """Set and remove quotas of a few entities. Some entries have a mistake, and some remove every quota."""
    entries = []
    for entity in history.some(history.own.quota_entities, 3):
        changes = [
            quotas.OpData(key, history.rng.choice(QUOTAS[key]), history.chance(0.35))
            for key in history.some(list(QUOTAS), 3)
        ]
        mistakes = [(UNKNOWN_KEY, 1.0), ("connection_creation_rate", 1.0), ("producer_byte_rate", 1.5)]
        mistakes += [("consumer_byte_rate", -1.0), ("request_percentage", 0.0)]
        if history.deal("invalid quota", [True, False, False, False]):
            key, value = history.deal("quota", mistakes)
            changes = [*(each for each in changes if each.key != key), quotas.OpData(key, value, False)]
        elif history.chance(0.2):
            changes = [quotas.OpData(key, 0.0, True) for key in QUOTAS]
        parts = [quotas.EntityData(*each) for each in history.shuffled(entity)]
        entries.append(quotas.EntryData(parts, history.shuffled(changes)))
    validate_only = history.deal("validate quotas", [True, False, False, False])
    await history.send(quotas.AlterClientQuotasRequestData(entries, validate_only))


async def any_credential_change(history: History) -> None:
    """Set or delete a SCRAM credential for each of a few users. Some of the changes are invalid."""
    if not history.image.metadata_version.is_scram_supported:
        return
    rng, request = history.rng, scram.AlterUserScramCredentialsRequestData()
    for user in history.some(history.own.users, 3):
        mechanism = rng.choice(list(ScramMechanism))
        # The password does not come from the seed, or anyone could log in with it.
        password = secrets.token_bytes(32 if mechanism is ScramMechanism.SCRAM_SHA_256 else 64)
        iterations = rng.choice([ITERATIONS_MIN, 8192, ITERATIONS_MAX])
        upsertion = scram.ScramCredentialUpsertion(user, mechanism.value, iterations, rng.randbytes(20), password)
        deletion = scram.ScramCredentialDeletion(user, mechanism.value)
        variants: list[tuple[list[scram.ScramCredentialDeletion], list[scram.ScramCredentialUpsertion]]] = [
            *[([], [upsertion])] * 6,
            *[([deletion], [])] * 4,
            ([deletion], [upsertion]),
            ([], [replace(upsertion, iterations=ITERATIONS_MIN - 1)]),
            ([], [replace(upsertion, iterations=ITERATIONS_MAX + 1)]),
            ([], [replace(upsertion, mechanism=UNKNOWN_MECHANISM)]),
        ]
        deletions, upsertions = history.deal("credential", variants)
        request.deletions += deletions
        request.upsertions += upsertions
    await history.send(request)
