"""Makes a controller write many kinds of records, so that a case about its log or snapshot has something to check."""

import os
from collections.abc import Mapping
from itertools import product

from pykraft.conformance.case import concurrently, if_possible
from pykraft.conformance.controller.configs import (
    BROKER_CONFIGS,
    SCRAM_SHA_256,
    SCRAM_SHA_512,
    ConfigOperation,
    broker_resource,
    edit_configs,
    quota_changes,
    set_quotas,
)
from pykraft.conformance.controller.directories import assign
from pykraft.conformance.controller.partitions import Election, new_partition, partition_with_twins
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.controller.topics import CONFIGS
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData


async def write_all_kinds(controller: Controller) -> None:
    """Create brokers and partitions in many states, configs, producer ids, quotas, SCRAM credentials and ACLs.

    Whatever the controller cannot create is left out. The metadata lasts until the case ends.
    """
    with controller.varied({}):
        for part, write in (
            ("partitions in each state", _partitions),
            ("quotas", _quotas),
            ("credentials", _credentials),
            ("ACLs", _acls),
        ):
            with if_possible(part):
                await write(controller)


async def _partitions(controller: Controller) -> None:
    a, b, leaving, failing, fenced = await controller.brokers(live=4, fenced=1)
    await controller.topic([fenced, a, b], [leaving, failing, a], [failing, fenced, b])
    await controller.topic([failing], [leaving])
    recovering = await partition_with_twins(controller, failing, fenced)
    moving = await new_partition(controller, a, b)
    with if_possible("reassignments"):
        await moving.reassign(b)
        await moving.reassign(a, failing)
        await moving.state()
        await moving.alter(b, a, by=b)
        await moving.reassign(replicas=None)
        await moving.reassign(a, fenced)
    with if_possible("configs"):
        topics = [ConfigResource(ResourceType.TOPIC, name) for name, _ in moving.indexes]
        for resources, configs in (topics, CONFIGS), ([broker_resource(controller, a)], BROKER_CONFIGS):
            await edit_configs(
                controller, resources, *((key, ConfigOperation.SET, value) for key, value in configs.items())
            )
    with if_possible("producer ids"):
        await controller.send(AllocateProducerIdsRequestData(a.id, a.epoch))
    await concurrently(failing.fence, fenced.unfence)
    await leaving.heartbeat(want_shut_down=True)
    with if_possible("an unclean election"):
        await recovering.elect(Election.UNCLEAN, controller.version(ApiKey.ELECT_LEADERS, at_least=1))
    if controller.offers(ApiKey.ASSIGN_REPLICAS_TO_DIRS):
        with if_possible("log directories"):
            await assign(b, (moving, b.directory))
            await a.heartbeat(controller.version(ApiKey.BROKER_HEARTBEAT, at_least=1), offline_log_dirs=[a.directory])


async def _quotas(controller: Controller) -> None:
    name, values = controller.prefix, {"producer_byte_rate": 2**33, "request_percentage": 12.5}
    entities: list[Mapping[str, str | None]] = [{"user": name}, {"client-id": name}, {"user": name, "client-id": None}]
    controller.send_at_end(quota_changes(entities, dict.fromkeys(values)))
    await set_quotas(controller, entities, values)


async def _credentials(controller: Controller) -> None:
    for mechanism in SCRAM_SHA_256, SCRAM_SHA_512:  # A request may name a user only once.
        users = f"{controller.prefix}a", f"{controller.prefix}b"
        controller.send_at_end(
            AlterUserScramCredentialsRequestData([ScramCredentialDeletion(user, mechanism) for user in users])
        )
        upsertions = [ScramCredentialUpsertion(user, mechanism, 5000, b"salt", os.urandom(32)) for user in users]
        await controller.send(AlterUserScramCredentialsRequestData(upsertions=upsertions))


async def _acls(controller: Controller) -> None:
    name, user = f"{controller.prefix}group", f"User:{controller.prefix}"
    controller.version(ApiKey.CREATE_ACLS, at_least=1)
    controller.version(ApiKey.DELETE_ACLS, at_least=1)
    everything = DeleteAclsFilter(
        AclResourceType.GROUP, name, PatternType.ANY, user, None, AclOperation.ANY, AclPermission.ANY
    )
    controller.send_at_end(DeleteAclsRequestData([everything]))
    acls = [
        AclCreation(AclResourceType.GROUP, name, pattern, user, "192.0.2.1", AclOperation.READ, permission)
        for pattern, permission in product(
            (PatternType.LITERAL, PatternType.PREFIXED), (AclPermission.ALLOW, AclPermission.DENY)
        )
    ]
    await controller.send(CreateAclsRequestData(acls))
