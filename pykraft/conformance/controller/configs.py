"""C-CFG: configs, quotas, SCRAM credentials and ACLs."""

from collections.abc import Mapping, Sequence
from enum import IntEnum
from functools import partial
from itertools import cycle, product
from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.case import (
    Group,
    Level,
    Option,
    SkippedError,
    expect,
    expect_all,
    expect_equal,
    expect_error_pairs,
    expect_errors,
    on,
    one_of,
    only,
    require,
    setting_up,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.quorum_requests import describe
from pykraft.conformance.controller.rejections import changing_nothing
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.target import Controller
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.api import ApiKey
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

GROUP: Final = Group[Controller]("C-CFG", "configs, quotas, SCRAM and ACLs", runs=in_rounds)
ACCEPTED: Final = on("IncrementalAlterConfigs", change={"responses": {"error_code": "NONE"}})
UNKNOWN: Final = 99
"""A resource type, operation and SCRAM mechanism that no release has."""
SCRAM_SHA_256: Final = 1
SCRAM_ITERATIONS: Final = 4096
LIST_KEY: Final = "leader.replication.throttled.replicas"
SCRAM_SHA_512: Final = 2
type Edit = tuple[str, int, str | None]
"""The key, ConfigOperation and value of one change."""
BROKER_CONFIGS: Final = {"log.cleaner.backoff.ms": "20000", "log.retention.bytes": "123456789"}


class ConfigOperation(IntEnum):
    """ConfigOperation of IncrementalAlterConfigs (KIP-339)."""

    SET = 0
    DELETE = 1
    APPEND = 2
    SUBTRACT = 3


def change(
    name: str,
    key: str,
    value: str | None,
    operation: int = ConfigOperation.SET,
    *,
    kind: int = ResourceType.TOPIC,
    validate_only: bool = False,
) -> IncrementalAlterConfigsRequestData:
    """Build a request that changes one config of a resource of type `kind`."""
    resource = AlterConfigsResource(kind, name, [AlterableConfig(key, operation, value)])
    return IncrementalAlterConfigsRequestData([resource], validate_only)


async def alter(controller: Controller, request: IncrementalAlterConfigsRequestData) -> int:
    """Send an IncrementalAlterConfigs request for one resource, and return that resource's error code.

    Raises FailedError if the response is for a different resource.
    """
    found = only((await controller.send(request)).responses)
    resource = request.resources[0]
    expect(found, resource_type=resource.resource_type, resource_name=resource.resource_name)
    return int(found.error_code)


async def new_topic(controller: Controller) -> str:
    """Create a topic with default configs."""
    return await controller.topic(await controller.live_brokers(1), configs={})


async def configs(controller: Controller, topic: str) -> Mapping[str, str]:
    """Return the configs of a topic in the metadata log."""
    return (await controller.image()).topic_configs(topic)


async def edit_errors(
    controller: Controller, resources: Sequence[ConfigResource], *edits: Edit, validate_only: bool = False
) -> dict[str, int]:
    """Make the same changes to each resource in one request, and return the error codes by name. Raises FailedError."""
    entries = [AlterConfigsResource(*resource, [AlterableConfig(*edit) for edit in edits]) for resource in resources]
    response = await controller.send(IncrementalAlterConfigsRequestData(entries, validate_only))
    codes = {result.resource_name: result.error_code for result in response.responses}
    expect_equal("resources in the response", {resource.name for resource in resources}, set(codes))
    return codes


async def edit_configs(
    controller: Controller, resources: Sequence[ConfigResource], *edits: Edit, validate_only: bool = False
) -> None:
    """Make the same changes to each resource in one request. Raises FailedError if one is rejected."""
    expect_all(await edit_errors(controller, resources, *edits, validate_only=validate_only), ErrorCode.NONE)


async def replace_configs(
    controller: Controller, resources: Sequence[ConfigResource], wanted: Mapping[str, str], version: int | None = None
) -> None:
    """Give each resource exactly these configs with AlterConfigs. Raises FailedError."""
    entries = [legacy.AlterableConfig(key, value) for key, value in wanted.items()]
    request = legacy.AlterConfigsRequestData(
        [legacy.AlterConfigsResource(*resource, entries) for resource in resources]
    )
    codes = {result.resource_name: result.error_code for result in (await controller.send(request, version)).responses}
    expect_errors({resource.name: ErrorCode.NONE for resource in resources}, codes)


async def _resources(
    controller: Controller, at_creation: Mapping[str, str] | None = None
) -> tuple[list[ConfigResource], list[ConfigResource]]:
    """Create a broker and a topic, and return two lists of config resources: the topics and the broker.

    The richer set-up (`controller.is_varied`) has three topics. The broker's configs are removed after the case.
    """
    (broker,) = await controller.live_brokers(1)
    names = await controller.topics(*[[[broker]]] * (3 if controller.is_varied else 1), configs=at_creation or {})
    return [ConfigResource(ResourceType.TOPIC, name) for name in names], [broker_resource(controller, broker)]


def broker_resource(controller: Controller, broker: Broker) -> ConfigResource:
    """Return a broker's ConfigResource, and have its BROKER_CONFIGS deleted when the case ends.

    They would otherwise outlast the broker's registration.
    """
    resource = ConfigResource(ResourceType.BROKER, str(broker.id))
    removals = [AlterableConfig(key, ConfigOperation.DELETE, None) for key in BROKER_CONFIGS]
    controller.send_at_end(IncrementalAlterConfigsRequestData([AlterConfigsResource(*resource, removals)]))
    return resource


async def _expect_configs(
    controller: Controller, resources: Sequence[ConfigResource], wanted: Mapping[str, str]
) -> None:
    image = await controller.image()
    for resource in resources:
        expect_equal(f"{ResourceType(resource.type).name.lower()} config", wanted, image.configs.get(resource, {}))


@GROUP.case(
    "C-CFG-01",
    Level.MUST,
    "IncrementalAlterConfigs applies SET, APPEND, SUBTRACT and DELETE",
    rule="IncrementalAlterConfigs must SET and DELETE a topic config, APPEND to and SUBTRACT from a list config, and "
    "write each result to the log. The items of a list may have any order.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.incrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": True}),
)
async def altered(controller: Controller) -> None:
    policy, retention = "cleanup.policy", "retention.ms"
    at_creation = {policy: "compact", retention: "9", LIST_KEY: "0:11"} if controller.is_varied else {}
    topics, _ = await _resources(controller, at_creation)
    changes: list[list[tuple[str, ConfigOperation, str | None, str | None]]] = [  # Each with the value afterwards.
        [(policy, ConfigOperation.SET, "delete", "delete")],
        [
            (policy, ConfigOperation.APPEND, "compact", "delete,compact"),
            (LIST_KEY, ConfigOperation.APPEND, "0:11", "0:11"),
        ],
        [
            (retention, ConfigOperation.SET, "1", "1"),
            (LIST_KEY, ConfigOperation.APPEND, "0:1,0:11,2:2,3:3", "0:11,0:1,2:2,3:3"),
        ],
        [
            (policy, ConfigOperation.SUBTRACT, "delete", "compact"),
            (LIST_KEY, ConfigOperation.SUBTRACT, "3:3,9:9,0:1", "0:11,2:2"),
        ],
        [(retention, ConfigOperation.SET, "2", "2"), (policy, ConfigOperation.DELETE, None, None)],
        [
            (policy, ConfigOperation.APPEND, "compact", "delete,compact"),
            (LIST_KEY, ConfigOperation.SUBTRACT, "0:11,2:2", ""),
        ],
        [
            (policy, ConfigOperation.DELETE, "", None),
            (retention, ConfigOperation.DELETE, "2", None),
            (LIST_KEY, ConfigOperation.DELETE, None, None),
        ],
    ]
    values: dict[str, str | None] = dict(at_creation)
    for edits in changes:
        await edit_configs(controller, topics, *(edit[:3] for edit in edits))
        values |= {key: result for key, _, _, result in edits}
        for topic in topics:
            expect_equal("topic config", _as_lists(values), _as_lists(await configs(controller, topic.name)))


def _as_lists(values: Mapping[str, str | None]) -> dict[str, str]:
    """Normalize configs by sorting their list items and dropping empty values, since neither matters to a broker."""
    return {key: ",".join(sorted(value.split(","))) for key, value in values.items() if value}


@GROUP.case(
    "C-CFG-02",
    Level.SHOULD,
    "an unknown config or an invalid value gets INVALID_CONFIG",
    rule="A controller should reject a change of a topic config with INVALID_CONFIG when the config is unknown, the "
    "value does not parse, or APPEND is used on a config that is no list.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs",
    source="ConfigurationControlManager.validateAlterConfig",
    mutant=ACCEPTED,
)
async def wrong_values(controller: Controller) -> None:
    topic = await new_topic(controller)
    found = {
        "non-numeric retention.ms": await alter(controller, change(topic, "retention.ms", "soon")),
        "APPEND to retention.ms": await alter(controller, change(topic, "retention.ms", "1", ConfigOperation.APPEND)),
        "an unknown config": await alter(controller, change(topic, "no.such.config", "1")),
    }
    expect_errors(dict.fromkeys(found, ErrorCode.INVALID_CONFIG), found)


@GROUP.case(
    "C-CFG-03",
    Level.SHOULD,
    "a config change for an unknown topic, broker or resource type is rejected",
    rule="A controller should reject a config change with UNKNOWN_TOPIC_OR_PARTITION for an unknown topic, "
    "BROKER_ID_NOT_REGISTERED for an unknown broker, INVALID_REQUEST for a broker name that is no number, and "
    "UNSUPPORTED_VERSION for an unknown resource type. The empty broker name is the cluster-wide default.",
    apis="IncrementalAlterConfigs",
    source="QuorumControllerTest.testConfigResourceExistenceChecker",
    mutant=ACCEPTED,
)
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
    "C-CFG-04",
    Level.SHOULD,
    "a duplicate resource in IncrementalAlterConfigs gets INVALID_REQUEST",
    rule="A controller should reject a resource that occurs twice in one IncrementalAlterConfigs request with "
    "INVALID_REQUEST.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs",
    source="ControllerApisTest.testInvalidIncrementalAlterConfigsResources",
    mutant=ACCEPTED,
)
async def resource_twice(controller: Controller) -> None:
    request = change(await new_topic(controller), "retention.ms", "1")
    request.resources *= 2
    response = await controller.send(request)
    require(response.responses, "IncrementalAlterConfigsResponse.responses", "an error for the resource", "no entry")
    for each in response.responses:
        expect(each, error_code=ErrorCode.INVALID_REQUEST)


@GROUP.case(
    "C-CFG-05",
    Level.MUST,
    "an unknown ConfigOperation is rejected, and the quorum leader does not resign",
    rule="A controller must reject an unknown ConfigOperation with INVALID_REQUEST or INVALID_CONFIG, and stay the "
    "leader of the same epoch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, DescribeQuorum, IncrementalAlterConfigs",
    source="ControllerApis.handleIncrementalAlterConfigs",
    needs=Option.DISRUPTIVE,
    mutant=ACCEPTED,
)
async def unknown_operation(controller: Controller) -> None:
    (topics, brokers), before = await _resources(controller), await describe(controller)
    valid = "retention.bytes", ConfigOperation.SET, "1"
    requests: dict[str, tuple[list[ConfigResource], list[Edit]]] = {
        "operation 99": (topics, [("retention.ms", UNKNOWN, "1")]),
        "after a valid operation": (topics, [valid, ("retention.ms", UNKNOWN, "1")]),
        "before a valid operation": (topics, [("retention.ms", UNKNOWN, None), valid]),
        "operation 4": (topics, [("cleanup.policy", max(ConfigOperation) + 1, "compact")]),
        "operation -1": (topics, [("cleanup.policy", -1, "compact")]),
        "of a broker": (brokers, [("log.retention.bytes", UNKNOWN, "1")]),
    }
    key = ApiKey.INCREMENTAL_ALTER_CONFIGS
    for version, validate_only in product(controller.each_version(key)[::-1], (False, True)):
        with controller.varied({key: version}):
            async with changing_nothing(controller):
                for label, (resources, edits) in requests.items():
                    (code,) = (await edit_errors(controller, resources, *edits, validate_only=validate_only)).values()
                    expect_all({label: code}, one_of(ErrorCode.INVALID_REQUEST, ErrorCode.INVALID_CONFIG))
    await controller.follow_leader()
    expect(await describe(controller), leader_id=before.leader_id, leader_epoch=before.leader_epoch)


@GROUP.case(
    "C-CFG-06",
    Level.MUST,
    "AlterConfigs removes the configs that the request omits",
    rule="AlterConfigs must replace all configs of a resource, so that a config that the request omits is removed.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.legacyAlterConfigs",
    mutant=on("AlterConfigs", change_request={"validate_only": True}),
)
async def replaced(controller: Controller) -> None:
    topics, brokers = await _resources(controller, {"flush.ms": "7"} if controller.is_varied else None)
    three = {"retention.ms": "12345", "retention.bytes": "12345", "cleanup.policy": "compact"}
    steps = [(topics, wanted) for wanted in (three, {"retention.ms": "12345"}, {"segment.ms": "7000000"}, {})]
    if controller.is_varied and ApiKey.ALTER_CONFIGS in controller.versions:  # A broker takes only its own configs.
        steps += [(brokers, wanted) for wanted in (BROKER_CONFIGS, {"log.retention.bytes": "7"}, {})]
    for (resources, wanted), version in zip(steps, cycle(controller.tried_versions(ApiKey.ALTER_CONFIGS))):
        await replace_configs(controller, resources, wanted, version)
        await _expect_configs(controller, resources, wanted)


def quota_changes(
    entities: Sequence[Mapping[str, str | None]], values: Mapping[str, float | None]
) -> AlterClientQuotasRequestData:
    """Build a request that sets the same quotas for each entity, and removes those whose value is None."""
    ops = [OpData(key, float(value or 1), remove=value is None) for key, value in values.items()]
    return AlterClientQuotasRequestData(
        [EntryData([EntityData(kind, name) for kind, name in entity.items()], ops) for entity in entities]
    )


async def set_quotas(
    controller: Controller, entities: Sequence[Mapping[str, str | None]], values: Mapping[str, float | None]
) -> None:
    """Set these quotas for each entity, and remove those whose value is None. Raises FailedError."""
    codes = [entry.error_code for entry in (await controller.send(quota_changes(entities, values))).entries]
    expect_equal("AlterClientQuotasResponse.entries[].errorCode", [ErrorCode.NONE] * len(entities), codes)


def quota(entity: Mapping[str, str | None], key: str, value: float) -> AlterClientQuotasRequestData:
    """Build a request that sets one quota."""
    return quota_changes([entity], {key: value})


@GROUP.case(
    "C-CFG-07",
    Level.SHOULD,
    "AlterClientQuotas with an invalid entity, key or value gets INVALID_REQUEST",
    rule="A controller should reject a quota with INVALID_REQUEST when its entity is empty, of an unknown type or "
    "combines a user with an IP address, when its key is unknown, or when a byte rate is negative or fractional.",
    apis="AlterClientQuotas",
    source="ClientQuotaControlManager.validateEntity; ClientQuotaControlManager.validateQuotaKeyValue",
    mutant=on("AlterClientQuotas", change={"entries": {"error_code": "NONE"}}),
)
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
    "C-CFG-08",
    Level.SHOULD,
    "a SCRAM credential with 4096 iterations can be created and deleted, one with 1 cannot",
    rule="A controller should create and delete a SCRAM credential with 4096 iterations, reject one with 1 iteration "
    "with UNACCEPTABLE_CREDENTIAL, and reject the deletion of a missing one with RESOURCE_NOT_FOUND.",
    apis="AlterUserScramCredentials",
    source="ScramControlManager.alterCredentials",
    since="3.5",
    mutant=on("AlterUserScramCredentials", change={"results": {"error_code": "NONE"}}),
)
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
    "C-CFG-09",
    Level.SHOULD,
    "CreateAcls is idempotent, and DeleteAcls removes the ACL",
    rule="A controller with an authorizer should store an ACL once however often it is created, return it in "
    "DescribeAcls, and remove it with DeleteAcls.",
    apis="CreateAcls, DescribeAcls v1+, DeleteAcls v1+",
    source="AclControlManager.createAcls; AclControlManager.deleteAcls",
    mutant=on("DescribeAcls", change={"resources": []}),
)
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
    # Kafka's authorizer learns of a change from the log, which can be after the response (AclPublisher).
    describe = partial(controller.send, DescribeAclsRequestData(*acl_filter))
    found = only((await controller.repeat(describe, lambda response: bool(response.resources))).resources)
    expect(found, resource_type=AclResourceType.TOPIC, resource_name=topic, pattern_type=PatternType.LITERAL)
    expect(only(found.acls), principal=user, host="*", operation=AclOperation.READ, permission_type=AclPermission.ALLOW)
    expect(only((await controller.send(deletion)).filter_results), error_code=ErrorCode.NONE)
    left = (await controller.repeat(describe, lambda response: not response.resources)).resources
    require(not left, "DescribeAclsResponse.resources", "no ACL", left)


@GROUP.case(
    "C-CFG-10",
    Level.MUST,
    "concurrent APPEND operations on one config are all applied",
    rule="When several APPEND operations on one config arrive at the same time, a controller must apply each to the "
    "result of the others, so that no value is lost.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ConfigurationControlManager.incrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", nth=2, change_request={"validate_only": True}),
)
async def concurrent(controller: Controller) -> None:
    topic, values = await new_topic(controller), list[str]()
    for broker_id in 1, 2:  # The config is unset at first, and then has a value.
        added = [f"{partition}:{broker_id}" for partition in range(5)]
        for response in await controller.send_concurrently(
            *(change(topic, LIST_KEY, value, ConfigOperation.APPEND) for value in added)
        ):
            expect(only(response.responses), error_code=ErrorCode.NONE)
        values += added
        found = (await configs(controller, topic)).get(LIST_KEY, "")
        expect_equal(f"{LIST_KEY} in the log", sorted(values), sorted(found.split(",")))


async def _expect_quotas(
    controller: Controller, entities: Sequence[Mapping[str, str | None]], *changes: Mapping[str, float | None]
) -> None:
    """Apply each quota change and finally remove all quotas, checking the metadata log after each request."""
    removal = dict.fromkeys(key for values in changes for key in values)
    controller.send_at_end(quota_changes(entities, removal))
    current: dict[str, float | None] = {}
    for values in *changes, removal:
        await set_quotas(controller, entities, values)
        current |= values
        image, wanted = await controller.image(), {key: value for key, value in current.items() if value is not None}
        for entity in entities:
            found = image.client_quotas.get(tuple(sorted(entity.items())), {})
            expect_equal(f"quota in the log of {' and '.join(entity)}:", wanted, found)


@GROUP.case(
    "C-CFG-11",
    Level.MUST,
    "AlterClientQuotas sets and removes a quota",
    rule="AlterClientQuotas must write a new quota to the log, and remove it from there when the request has Remove.",
    apis="AlterClientQuotas, Fetch v13+",
    source="ClientQuotaControlManager.alterClientQuotas",
    mutant=on("AlterClientQuotas", change_request={"validate_only": True}),
)
async def quotas(controller: Controller) -> None:
    name = controller.prefix
    entities: list[Mapping[str, str | None]] = [{"user": name}]
    if controller.is_varied:
        entities += [{"client-id": name}, {"user": f"CN={name}", "client-id": "a b"}, {"user": name, "client-id": None}]
        address = f"2001:db8:0:0:0:0:{controller.random.randrange(2**16):x}:1"  # Reserved for documentation.
        await _expect_quotas(controller, [{"ip": address}], {"connection_creation_rate": 50})
    await _expect_quotas(
        controller,
        entities,
        {"consumer_byte_rate": 1000},
        {"producer_byte_rate": 2**33, "request_percentage": 12.5, "controller_mutation_rate": 0.5},
        {"consumer_byte_rate": 2000, "producer_byte_rate": None},
    )


@GROUP.case(
    "C-CFG-12",
    Level.MUST,
    "IncrementalAlterConfigs with ValidateOnly changes no config",
    rule="With ValidateOnly, IncrementalAlterConfigs must respond as if it had changed the config, and write nothing "
    "to the log.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, IncrementalAlterConfigs, Fetch v13+",
    source="ControllerApis.handleIncrementalAlterConfigs",
    mutant=on("IncrementalAlterConfigs", change_request={"validate_only": False}),
)
async def only_validated(controller: Controller) -> None:
    topics, brokers = await _resources(controller)
    initial = {"retention.ms": "5", LIST_KEY: "0:1,0:2"} if controller.is_varied else {}
    if initial:
        with setting_up("changing a config"):
            await edit_configs(
                controller, topics, *((key, ConfigOperation.SET, value) for key, value in initial.items())
            )
            await _expect_configs(controller, topics, initial)
    edits = [
        ("retention.ms", ConfigOperation.SET, "1"),
        ("retention.ms", ConfigOperation.DELETE, None),
        (LIST_KEY, ConfigOperation.APPEND, "0:3"),
        (LIST_KEY, ConfigOperation.SUBTRACT, "0:1"),
    ]
    for edit in edits:
        await edit_configs(controller, topics, edit, validate_only=True)
        await _expect_configs(controller, topics, initial)
    await edit_configs(controller, brokers, ("log.retention.bytes", ConfigOperation.SET, "1"), validate_only=True)
    await _expect_configs(controller, brokers, {})
    for resources, value in (topics, "soon"), ([ConfigResource(ResourceType.TOPIC, controller.topic_name())], "1"):
        edit = "retention.ms", ConfigOperation.SET, value
        validated = await edit_errors(controller, resources, edit, validate_only=True)
        expect_errors(await edit_errors(controller, resources, edit), validated)


@GROUP.case(
    "C-CFG-13",
    Level.SHOULD,
    "AlterUserScramCredentials rejects an invalid user, mechanism or iteration count",
    rule="A controller should reject a SCRAM credential with UNACCEPTABLE_CREDENTIAL for an empty user name or more "
    "than 16384 iterations, UNSUPPORTED_SASL_MECHANISM for an unknown mechanism, and DUPLICATE_RESOURCE for a "
    "user that occurs twice.",
    apis="AlterUserScramCredentials",
    source="ScramControlManager.alterCredentials",
    since="3.5",
    mutant=on("AlterUserScramCredentials", change={"results": {"error_code": "NONE"}}),
)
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


@GROUP.case(
    "C-CFG-14",
    Level.SHOULD,
    "a SCRAM credential with 16384 iterations is accepted, and one with 4095 is not",
    rule="A controller should accept a SCRAM credential with 16384 iterations, the most that Kafka allows, and reject "
    "one with 4095 with UNACCEPTABLE_CREDENTIAL.",
    apis="AlterUserScramCredentials",
    source="ScramControlManager.validateUpsertion",
    since="3.5",
    mutant=on("AlterUserScramCredentials", change={"results": {"error_code": "UNACCEPTABLE_CREDENTIAL"}}),
)
async def scram_limits(controller: Controller) -> None:
    user = controller.prefix
    controller.send_at_end(AlterUserScramCredentialsRequestData([ScramCredentialDeletion(user, SCRAM_SHA_256)]))
    for iterations, code in (SCRAM_ITERATIONS - 1, ErrorCode.UNACCEPTABLE_CREDENTIAL), (16_384, ErrorCode.NONE):
        credential = ScramCredentialUpsertion(user, SCRAM_SHA_256, iterations, b"salt", bytes(32))
        response = await controller.send(AlterUserScramCredentialsRequestData(upsertions=[credential]))
        expect_all({f"{iterations} iterations": only(response.results).error_code}, code)
