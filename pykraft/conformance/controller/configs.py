"""C-CFG: configs, quotas, SCRAM credentials and ACLs."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.case import (
    Group,
    Level,
    Option,
    SkippedError,
    expect,
    expect_error_pairs,
    expect_errors,
    on,
    one_of,
    only,
    require,
)
from pykraft.conformance.controller.partitions import new_partition
from pykraft.conformance.controller.quorum_requests import describe
from pykraft.conformance.controller.target import Controller
from pykraft.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.image.model import ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)

GROUP: Final = Group[Controller]("C-CFG", "configs, quotas, SCRAM and ACLs")
ACCEPTED: Final = on("IncrementalAlterConfigs", change={"responses": {"error_code": "NONE"}})
UNKNOWN: Final = 99
"""A resource type, operation and SCRAM mechanism that no release has."""
SCRAM_SHA_256: Final = 1
SCRAM_ITERATIONS: Final = 4096


class Operation(IntEnum):
    """ConfigOperation of IncrementalAlterConfigs (KIP-339)."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


def change(
    name: str, key: str, value: str | None, operation: int = Operation.SET, *, kind: int = ResourceType.TOPIC,
    validate_only: bool = False,
) -> IncrementalAlterConfigsRequestData:  # fmt: skip
    """Build a request that changes one config of a resource of type `kind`."""
    resource = AlterConfigsResource(kind, name, [AlterableConfig(key, operation, value)])
    return IncrementalAlterConfigsRequestData([resource], validate_only)


async def alter(controller: Controller, request: IncrementalAlterConfigsRequestData) -> int:
    """Send the request and return the error code of its only resource. Raises FailedError for another resource."""
    found = only((await controller.send(request)).responses)
    resource = request.resources[0]
    expect(found, resource_type=resource.resource_type, resource_name=resource.resource_name)
    return int(found.error_code)


async def new_topic(controller: Controller) -> str:
    """Create a topic with default configs."""
    return (await new_partition(controller, *await controller.live_brokers(1))).topic


async def configs(controller: Controller, topic: str) -> Mapping[str, str]:
    """Return the configs of a topic in the metadata log."""
    return (await controller.image()).topic_configs(topic)


@GROUP.case(
    "C-CFG-01", Level.MUST, "IncrementalAlterConfigs applies SET, APPEND, SUBTRACT and DELETE",
    rule="IncrementalAlterConfigs must SET and DELETE a topic config, APPEND to and SUBTRACT from a list config, and "
    "write each result to the log.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.incrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": True}),
)  # fmt: skip
async def altered(controller: Controller) -> None:
    topic = await new_topic(controller)
    changes: tuple[tuple[Operation, str | None, dict[str, str]], ...] = (
        (Operation.SET, "delete", {"cleanup.policy": "delete"}),
        (Operation.APPEND, "compact", {"cleanup.policy": "delete,compact"}),
        (Operation.SUBTRACT, "delete", {"cleanup.policy": "compact"}),
        (Operation.DELETE, None, {}),
    )
    for operation, value, wanted in changes:
        expect_errors(
            {operation.name: ErrorCode.NONE},
            {operation.name: await alter(controller, change(topic, "cleanup.policy", value, operation))},
        )
        found = dict(await configs(controller, topic))
        require(found == wanted, "topic config", wanted, found)


@GROUP.case(
    "C-CFG-02", Level.SHOULD, "an unknown config or an invalid value gets INVALID_CONFIG",
    rule="A controller should reject a change of a topic config with INVALID_CONFIG when the config is unknown, the "
    "value does not parse, or APPEND is used on a config that is no list.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs",
    source="ConfigurationControlManager.validateAlterConfig",
    mutant=ACCEPTED,
)  # fmt: skip
async def wrong_values(controller: Controller) -> None:
    topic = await new_topic(controller)
    found = {
        "non-numeric retention.ms": await alter(controller, change(topic, "retention.ms", "soon")),
        "APPEND to retention.ms": await alter(controller, change(topic, "retention.ms", "1", Operation.APPEND)),
        "an unknown config": await alter(controller, change(topic, "no.such.config", "1")),
    }
    expect_errors(dict.fromkeys(found, ErrorCode.INVALID_CONFIG), found)


@GROUP.case(
    "C-CFG-03", Level.SHOULD, "a config change for an unknown topic, broker or resource type is rejected",
    rule="A controller should reject a config change with UNKNOWN_TOPIC_OR_PARTITION for an unknown topic, "
    "BROKER_ID_NOT_REGISTERED for an unknown broker, INVALID_REQUEST for a broker name that is no number, and "
    "UNSUPPORTED_VERSION for an unknown resource type. The empty broker name is the cluster-wide default.",
    apis="IncrementalAlterConfigs",
    source="QuorumControllerTest.testConfigResourceExistenceChecker",
    mutant=ACCEPTED,
)  # fmt: skip
async def resources(controller: Controller) -> None:
    unknown = await controller.broker()
    of_broker = partial(change, key="max.connections.per.ip", value="1000", kind=ResourceType.BROKER)
    cases = {
        "unknown topic": (change(controller.topic_name(), "retention.ms", "1"), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        "unknown broker": (of_broker(str(unknown.id)), ErrorCode.BROKER_ID_NOT_REGISTERED),
        "non-numeric broker id": (of_broker("abc"), ErrorCode.INVALID_REQUEST),
        "unknown resource type": (of_broker(controller.prefix, kind=UNKNOWN), ErrorCode.UNSUPPORTED_VERSION),
        "cluster-wide default": (of_broker("", validate_only=True), ErrorCode.NONE),
    }
    expect_error_pairs({label: (await alter(controller, request), code) for label, (request, code) in cases.items()})


@GROUP.case(
    "C-CFG-04", Level.SHOULD, "a duplicate resource in IncrementalAlterConfigs gets INVALID_REQUEST",
    rule="A controller should reject a resource that occurs twice in one IncrementalAlterConfigs request with "
    "INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs",
    source="ControllerApisTest.testInvalidIncrementalAlterConfigsResources",
    mutant=ACCEPTED,
)  # fmt: skip
async def resource_twice(controller: Controller) -> None:
    request = change(await new_topic(controller), "retention.ms", "1")
    request.resources *= 2
    response = await controller.send(request)
    require(response.responses, "IncrementalAlterConfigsResponse.responses", "an error for the resource", "no entry")
    for each in response.responses:
        expect(each, error_code=ErrorCode.INVALID_REQUEST)


@GROUP.case(
    "C-CFG-05", Level.MUST, "an unknown ConfigOperation is rejected, and the quorum leader does not resign",
    rule="A controller must reject an unknown ConfigOperation with INVALID_REQUEST or INVALID_CONFIG, and stay the "
    "leader of the same epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, IncrementalAlterConfigs",
    source="ControllerApis.handleIncrementalAlterConfigs", needs=Option.DISRUPTIVE,
    mutant=ACCEPTED,
)  # fmt: skip
async def unknown_operation(controller: Controller) -> None:
    topic, before = await new_topic(controller), await describe(controller)
    found = await alter(controller, change(topic, "retention.ms", "1", UNKNOWN))
    await controller.follow_leader()
    wanted = one_of(ErrorCode.INVALID_REQUEST, ErrorCode.INVALID_CONFIG)
    expect_errors({"operation 99": wanted}, {"operation 99": found})
    expect(await describe(controller), leader_id=before.leader_id, leader_epoch=before.leader_epoch)


@GROUP.case(
    "C-CFG-06", Level.MUST, "AlterConfigs removes the configs that the request omits",
    rule="AlterConfigs must replace all configs of a resource, so that a config that the request omits is removed.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.legacyAlterConfigs",
    mutant=on("AlterConfigs", change_request={"validate_only": True}),
)  # fmt: skip
async def replaced(controller: Controller) -> None:
    topic = await new_topic(controller)
    for keys in (("retention.ms", "retention.bytes"), ("retention.ms",)):
        resource = legacy.AlterConfigsResource(
            ResourceType.TOPIC, topic, [legacy.AlterableConfig(key, "12345") for key in keys]
        )
        expect(
            only((await controller.send(legacy.AlterConfigsRequestData([resource]))).responses),
            error_code=ErrorCode.NONE,
        )
        found = await configs(controller, topic)
        require(set(found) == set(keys), "configs of the topic in the log", keys, tuple(found))


def quota(entity: Mapping[str, str | None], key: str, value: float, **fields: Any) -> AlterClientQuotasRequestData:
    """Build a request that changes one quota."""
    entry = EntryData([EntityData(kind, name) for kind, name in entity.items()], [OpData(key, value, **fields)])
    return AlterClientQuotasRequestData([entry])


@GROUP.case(
    "C-CFG-07", Level.SHOULD, "AlterClientQuotas with an invalid entity, key or value gets INVALID_REQUEST",
    rule="A controller should reject a quota with INVALID_REQUEST when its entity is empty, of an unknown type or "
    "combines a user with an IP address, when its key is unknown, or when a byte rate is negative or fractional.",
    apis="AlterClientQuotas",
    source="ClientQuotaControlManager.validateEntity; ClientQuotaControlManager.validateQuotaKeyValue",
    mutant=on("AlterClientQuotas", change={"entries": {"error_code": "NONE"}}),
)  # fmt: skip
async def wrong_quotas(controller: Controller) -> None:
    user = {"user": controller.prefix}
    requests = {
        "empty entity": quota({}, "consumer_byte_rate", 1.0),
        "unknown entity type": quota({"x": controller.prefix}, "consumer_byte_rate", 1.0),
        "unknown quota key": quota(user, "no_such_quota", 1.0),
        "negative rate": quota(user, "consumer_byte_rate", -1.0),
        "fractional byte rate": quota(user, "consumer_byte_rate", 1.5),
        "entity with user and ip": quota({**user, "ip": "127.0.0.1"}, "connection_creation_rate", 1.0),
    }
    found = {}
    for label, request in requests.items():
        request.validate_only = True
        found[label] = only((await controller.send(request)).entries).error_code
    expect_errors(dict.fromkeys(requests, ErrorCode.INVALID_REQUEST), found)


@GROUP.case(
    "C-CFG-08", Level.SHOULD, "a SCRAM credential with 4096 iterations can be created and deleted, one with 1 cannot",
    rule="A controller should create and delete a SCRAM credential with 4096 iterations, reject one with 1 iteration "
    "with UNACCEPTABLE_CREDENTIAL, and reject the deletion of a missing one with RESOURCE_NOT_FOUND.",
    apis="AlterUserScramCredentials",
    source="ScramControlManager.alterCredentials", since="3.5",
    mutant=on("AlterUserScramCredentials", change={"results": {"error_code": "NONE"}}),
)  # fmt: skip
async def scram(controller: Controller) -> None:
    user = controller.prefix
    deletion = AlterUserScramCredentialsRequestData(deletions=[ScramCredentialDeletion(user, SCRAM_SHA_256)])

    async def send(request: AlterUserScramCredentialsRequestData) -> int:
        return int(only((await controller.send(request)).results).error_code)

    def upsertion(iterations: int) -> AlterUserScramCredentialsRequestData:
        credential = ScramCredentialUpsertion(user, SCRAM_SHA_256, iterations, b"salt", bytes(32))
        return AlterUserScramCredentialsRequestData(upsertions=[credential])

    controller.send_at_end(deletion)
    codes = {
        "1 iteration": (await send(upsertion(1)), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        "deleting a missing credential": (await send(deletion), ErrorCode.RESOURCE_NOT_FOUND),
        "4096 iterations": (await send(upsertion(SCRAM_ITERATIONS)), ErrorCode.NONE),
        "deleting the credential": (await send(deletion), ErrorCode.NONE),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-CFG-09", Level.SHOULD, "CreateAcls is idempotent, and DeleteAcls removes the ACL",
    rule="A controller with an authorizer should store an ACL once however often it is created, return it in "
    "DescribeAcls, and remove it with DeleteAcls.",
    apis="CreateAcls, DescribeAcls v1+, DeleteAcls v1+",
    source="AclControlManager.createAcls; AclControlManager.deleteAcls",
    mutant=on("DescribeAcls", change={"resources": []}),
)  # fmt: skip
async def acls(controller: Controller) -> None:
    topic, user = controller.topic_name(), f"User:{controller.prefix}"
    acl = AclCreation(
        AclResourceType.TOPIC, topic, PatternType.LITERAL, user, "*", AclOperation.READ, AclPermission.ALLOW
    )
    acl_filter = (AclResourceType.ANY, topic, PatternType.ANY, None, None, AclOperation.ANY, AclPermission.ANY)
    deletion = DeleteAclsRequestData([DeleteAclsFilter(*acl_filter)])
    for _ in range(2):
        result = only((await controller.send(CreateAclsRequestData([acl]))).results)
        if result.error_code == ErrorCode.SECURITY_DISABLED:
            raise SkippedError("this controller has no authorizer")
        controller.send_at_end(deletion)
        expect(result, error_code=ErrorCode.NONE)
    found = only((await controller.send(DescribeAclsRequestData(*acl_filter))).resources)
    expect(found, resource_type=AclResourceType.TOPIC, resource_name=topic, pattern_type=PatternType.LITERAL)
    expect(only(found.acls), principal=user, host="*", operation=AclOperation.READ, permission_type=AclPermission.ALLOW)
    expect(only((await controller.send(deletion)).filter_results), error_code=ErrorCode.NONE)
    left = (await controller.send(DescribeAclsRequestData(*acl_filter))).resources
    require(not left, "DescribeAclsResponse.resources", "no ACL", left)


@GROUP.case(
    "C-CFG-10", Level.MUST, "concurrent APPEND operations on one config are all applied",
    rule="When several APPEND operations on one config arrive at the same time, a controller must apply each to the "
    "result of the others, so that no value is lost.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.incrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", nth=2, change_request={"validate_only": True}),
)  # fmt: skip
async def concurrent(controller: Controller) -> None:
    topic = await new_topic(controller)
    values = [f"{partition}:1" for partition in range(5)]
    key = "leader.replication.throttled.replicas"
    responses = await controller.send_concurrently(*(change(topic, key, value, Operation.APPEND) for value in values))
    for response in responses:
        expect(only(response.responses), error_code=ErrorCode.NONE)
    found = (await configs(controller, topic)).get(key, "")
    require(sorted(found.split(",")) == values, f"{key} in the log", ",".join(values), found)


@GROUP.case(
    "C-CFG-11", Level.MUST, "AlterClientQuotas sets and removes a quota",
    rule="AlterClientQuotas must write a new quota to the log, and remove it from there when the request has Remove.",
    apis="AlterClientQuotas, Fetch v13+",
    source="ClientQuotaControlManager.alterClientQuotas",
    mutant=on("AlterClientQuotas", change_request={"validate_only": True}),
)  # fmt: skip
async def quotas(controller: Controller) -> None:
    entity = {"user": controller.prefix}
    removal = quota(entity, "consumer_byte_rate", 0.0, remove=True)
    controller.send_at_end(removal)
    for request, wanted in (
        (quota(entity, "consumer_byte_rate", 1000.0), {"consumer_byte_rate": 1000.0}),
        (removal, None),
    ):
        expect(only((await controller.send(request)).entries), error_code=ErrorCode.NONE)
        found = (await controller.image()).client_quotas.get((("user", controller.prefix),))
        require((found or None) == wanted, "quota in the log", wanted or "no quota", found)


@GROUP.case(
    "C-CFG-12", Level.MUST, "IncrementalAlterConfigs with ValidateOnly changes no config",
    rule="With ValidateOnly, IncrementalAlterConfigs must respond as if it had changed the config, and write nothing "
    "to the log.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ControllerApis.handleIncrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": False}),
)  # fmt: skip
async def only_validated(controller: Controller) -> None:
    topic = await new_topic(controller)
    code = await alter(controller, change(topic, "retention.ms", "1", validate_only=True))
    expect_errors({"retention.ms": ErrorCode.NONE}, {"retention.ms": code})
    found = dict(await configs(controller, topic))
    require(not found, "configs of the topic in the log", "no configs", found)


@GROUP.case(
    "C-CFG-13", Level.SHOULD, "AlterUserScramCredentials rejects an invalid user, mechanism or iteration count",
    rule="A controller should reject a SCRAM credential with UNACCEPTABLE_CREDENTIAL for an empty user name or more "
    "than 16384 iterations, UNSUPPORTED_SASL_MECHANISM for an unknown mechanism, and DUPLICATE_RESOURCE for a "
    "user that occurs twice.",
    apis="AlterUserScramCredentials",
    source="ScramControlManager.alterCredentials", since="3.5",
    mutant=on("AlterUserScramCredentials", change={"results": {"error_code": "NONE"}}),
)  # fmt: skip
async def wrong_scram(controller: Controller) -> None:
    user = controller.prefix

    def credential(**fields: Any) -> ScramCredentialUpsertion:
        return replace(ScramCredentialUpsertion(user, SCRAM_SHA_256, SCRAM_ITERATIONS, b"salt", bytes(32)), **fields)

    async def send(*upsertions: ScramCredentialUpsertion) -> int:
        response = await controller.send(AlterUserScramCredentialsRequestData(upsertions=list(upsertions)))
        return int(only(response.results).error_code)

    codes = {
        "empty user name": (await send(credential(name="")), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        "unknown mechanism": (await send(credential(mechanism=UNKNOWN)), ErrorCode.UNSUPPORTED_SASL_MECHANISM),
        "16385 iterations": (await send(credential(iterations=16_385)), ErrorCode.UNACCEPTABLE_CREDENTIAL),
        "duplicate user": (await send(credential(), credential()), ErrorCode.DUPLICATE_RESOURCE),
    }
    expect_error_pairs(codes)
