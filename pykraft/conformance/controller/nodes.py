"""C-CLU: DescribeCluster, and the registration and removal of nodes."""

from functools import partial
from typing import Final

from pykraft.conformance.case import (
    Group,
    Level,
    Option,
    SkippedError,
    expect,
    expect_all,
    expect_error_pairs,
    expect_success,
    on,
    require,
)
from pykraft.conformance.controller.brokers import WISHES
from pykraft.conformance.controller.partitions import new_partition
from pykraft.conformance.controller.quorum_requests import expect_reachable
from pykraft.conformance.controller.rejections import error_codes, rejects
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import (
    expect_left_isrs,
    registered_brokers,
    share_partitions,
    states_with,
    unregister,
)
from pykraft.conformance.controller.target import Controller
from pykraft.core.controller.describe_cluster import EndpointType
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.controller_registration_request import (
    ControllerRegistrationRequestData,
    Feature,
    Listener,
)
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.messages.unregister_controller_request import UnregisterControllerRequestData
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-CLU", "DescribeCluster and unregistration", runs=in_rounds)
UNKNOWN_ENDPOINT_TYPE: Final = 7
UNREGISTERED: Final = on("UnregisterBroker", change={"error_code": "NONE"})


def _require_controller_registrations(controller: Controller) -> None:
    """Raise SkippedError if the metadata.version has no registered controllers, which DescribeCluster needs."""
    level = controller.finalized.get(FEATURE_NAME)
    if level is not None and level < MetadataVersion.IBP_3_7_IV0:
        raise SkippedError("metadata.version is below 3.7-IV0")


@GROUP.case(
    "C-CLU-01",
    Level.SHOULD,
    "DescribeCluster lists the controllers with reachable addresses",
    rule="DescribeCluster for the EndpointType of controllers should return the cluster id, the id of the active "
    "controller, and every voter with an address that accepts connections.",
    apis="DescribeCluster v1+, DescribeQuorum",
    source="ControllerApis.handleDescribeCluster; KIP-919",
    since="3.7",
    mutant=on("DescribeCluster", change={"controller_id": -1}),
)
async def controllers(controller: Controller) -> None:
    _require_controller_registrations(controller)
    voters = set(controller.quorum.voters)
    describe = partial(controller.send, DescribeClusterRequestData(endpoint_type=EndpointType.CONTROLLER))
    # A controller registers soon after it has started.
    response = await controller.repeat(describe, lambda found: voters <= {each.broker_id for each in found.brokers})
    expect(response, error_code=ErrorCode.NONE, controller_id=controller.quorum.leader_id)
    expect(response, endpoint_type=EndpointType.CONTROLLER, cluster_id=await controller.cluster_id())
    ids = {each.broker_id for each in response.brokers}
    require(ids >= voters, "DescribeClusterResponse.brokers", f"controllers {sorted(voters)}", sorted(ids))
    for each in response.brokers:
        if each.broker_id in voters:
            await expect_reachable(controller, each.host, each.port)


@GROUP.case(
    "C-CLU-02",
    Level.KAFKA,
    "DescribeCluster rejects every EndpointType but that of controllers",
    rule="Kafka's controller rejects DescribeCluster with MISMATCHED_ENDPOINT_TYPE for the EndpointType of brokers, "
    "UNSUPPORTED_ENDPOINT_TYPE for an unknown one, and INVALID_REQUEST in version 0.",
    apis="DescribeCluster v0, DescribeCluster v1+",
    source="AuthHelper.computeDescribeClusterResponse",
    since="3.7",
    mutant=on("DescribeCluster", change={"error_code": "NONE"}),
)
async def endpoint_types(controller: Controller) -> None:
    _require_controller_registrations(controller)

    async def send(endpoint_type: int, version: int | None = None) -> int:
        return int((await controller.send(DescribeClusterRequestData(endpoint_type=endpoint_type), version)).error_code)

    codes = {
        "EndpointType of brokers": (await send(EndpointType.BROKER), ErrorCode.MISMATCHED_ENDPOINT_TYPE),
        "unknown EndpointType": (await send(UNKNOWN_ENDPOINT_TYPE), ErrorCode.UNSUPPORTED_ENDPOINT_TYPE),
        "version 0": (await send(EndpointType.BROKER, 0), ErrorCode.INVALID_REQUEST),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-CLU-03",
    Level.MUST,
    "UnregisterBroker removes the broker from the ISR and from the registered brokers",
    rule="UnregisterBroker must remove the broker from every ISR and elect other leaders, and must respond with "
    "BROKER_ID_NOT_REGISTERED once the broker is gone.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, UnregisterBroker, Fetch v13+",
    source="QuorumControllerTest.testUnregisterBroker",
    mutant=UNREGISTERED,
)
async def unregistered(controller: Controller) -> None:
    broker, other, fenced = await controller.brokers(live=2, fenced=1)
    await share_partitions(controller, broker, other)
    before = await states_with(controller, broker)
    await unregister(controller, broker)
    await expect_left_isrs(controller, broker, before)
    await unregister(controller, fenced)
    gone = {"unfenced before": broker, "fenced before": fenced, "never registered": await controller.broker()}
    requests = {label: UnregisterBrokerRequestData(each.id) for label, each in gone.items()}
    expect_all(await error_codes(controller, requests), ErrorCode.BROKER_ID_NOT_REGISTERED)
    left = (await controller.image()).brokers.keys() & {broker.id, fenced.id}
    require(not left, "unregistered brokers in the log", "none", left)


@GROUP.case(
    "C-CLU-04",
    Level.KAFKA,
    "ControllerRegistration of a non-voter is accepted (before 4.4 it cannot be undone)",
    rule="Kafka's controller accepts a ControllerRegistration from a node that is no voter.",
    apis="ControllerRegistration",
    source="ClusterControlManager.registerController",
    since="3.7",
    needs=Option.HOSTILE,
    mutant=on("ControllerRegistration", change={"error_code": "INVALID_REGISTRATION"}),
)
async def another_controller(controller: Controller) -> None:
    broker = await controller.broker()  # This id is unused.
    request = ControllerRegistrationRequestData(
        controller_id=broker.id,
        incarnation_id=random_uuid(controller.random),
        listeners=[Listener("CONTROLLER", "127.0.0.1", 9)],
        features=[
            Feature(each.name, each.min_supported_version, each.max_supported_version) for each in controller.features
        ],
    )
    if ApiKey.UNREGISTER_CONTROLLER in controller.versions:
        controller.send_at_end(UnregisterControllerRequestData(broker.id))
    expect(await controller.send(request), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-CLU-05",
    Level.KAFKA,
    "UnregisterController for an unknown id gets CONTROLLER_ID_NOT_REGISTERED",
    rule="Kafka's controller rejects UnregisterController for an id that has no registration with "
    "CONTROLLER_ID_NOT_REGISTERED.",
    apis="UnregisterController",
    source="ClusterControlManager.unregisterController",
    since="4.4",
    mutant=on("UnregisterController", change={"error_code": "NONE"}),
)
async def unknown_controller(controller: Controller) -> None:
    unknown = await controller.broker()
    response = await controller.send(UnregisterControllerRequestData(unknown.id))
    expect(response, error_code=ErrorCode.CONTROLLER_ID_NOT_REGISTERED)


@GROUP.case(
    "C-CLU-06",
    Level.MUST,
    "after UnregisterBroker, heartbeats get STALE_BROKER_EPOCH until a new registration",
    rule="A controller must reject the heartbeats of an unregistered broker, and let that broker register and be "
    "unfenced again. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, UnregisterBroker",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", nth=2, change={"error_code": "NONE"}),
)
async def unregistered_alive(controller: Controller) -> None:
    for broker in await registered_brokers(controller):
        await unregister(controller, broker)
        for flags in WISHES:
            await rejects(controller, broker.heartbeat_request(**flags), ErrorCode.STALE_BROKER_EPOCH)
        if controller.is_varied:
            broker.restart()
        await broker.serve()


@GROUP.case(
    "C-CLU-07",
    Level.MUST,
    "a partition whose only replica is unregistered has no leader",
    rule="When the only replica of a partition is unregistered, a controller must set the leader to -1 and keep the "
    "broker among the replicas.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, UnregisterBroker, Fetch v13+",
    source="ReplicationControlManager.handleBrokerUnregistered",
    mutant=on("UnregisterBroker", respond={}),
)
async def only_replica(controller: Controller) -> None:
    broker, fenced = await controller.live_brokers(2)
    partitions = [await new_partition(controller, broker), await new_partition(controller, fenced)]
    expect_success(await fenced.heartbeat(want_fence=controller.is_varied))
    for partition in partitions:
        (replica,) = partition.replicas
        await unregister(controller, replica)
        await partition.expect_state(replicas=(replica.id,), leader=NO_LEADER)
