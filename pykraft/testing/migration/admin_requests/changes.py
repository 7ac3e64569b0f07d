"""Carries out an admin request as a broker in ZooKeeper mode does.

The KRaft controller's operation validates the request against the znodes, and the migration's planner turns its records
into writes. This module adds what Kafka does differently in ZooKeeper mode, where only the controller changes
partitions. Sources: ZkAdminManager, AdminZkClient and KafkaController (Kafka 3.9).
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from random import Random
from typing import Any, Final

import trio
from msgspec.structs import replace

from pykraft.broker.metadata.zk_metadata import live_broker
from pykraft.broker.state import BrokerState
from pykraft.broker.wakeup import Wakeup
from pykraft.common.java.znode_paths import is_znode_name
from pykraft.core.controller.acls import create_acls, delete_acls
from pykraft.core.controller.alter_configs import alter_configs, incremental_alter_configs
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.election import ElectionType, elect_leaders
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.quotas import alter_client_quotas, host_names
from pykraft.core.controller.reassignment import alter_partition_reassignments, list_partition_reassignments
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.scram import alter_user_scram_credentials
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, ConfigResource, ResourceType
from pykraft.core.image.replay import apply_messages
from pykraft.core.migration.operations import paths_to_check, repair
from pykraft.core.migration.zk_contents import PasswordEncoder
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.server.handlers.alter_client_quotas import unresolvable_hosts
from pykraft.testing.migration.admin_requests.znode_image import CLIENT_ENTITIES, ZnodeImage
from pykraft.testing.migration.zookeeper_controller import Work
from pykraft.testing.migration.zookeeper_sessions import ZooKeeperSessions
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

OPERATIONS: Final[Mapping[int, Callable[..., ControllerResult[Any]]]] = {
    ApiKey.CREATE_TOPICS: create_topics,
    ApiKey.DELETE_TOPICS: delete_topics,
    ApiKey.CREATE_PARTITIONS: create_partitions,
    ApiKey.ELECT_LEADERS: elect_leaders,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: alter_partition_reassignments,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: lambda ctx, request: ControllerResult(
        list_partition_reassignments(ctx.image, request)
    ),
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: alter_user_scram_credentials,
    ApiKey.ALTER_CONFIGS: alter_configs,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: incremental_alter_configs,
    ApiKey.ALTER_CLIENT_QUOTAS: alter_client_quotas,
    ApiKey.CREATE_ACLS: create_acls,
    ApiKey.DELETE_ACLS: delete_acls,
}
_TOPIC_RESULTS: Final = {
    ApiKey.CREATE_TOPICS: "topics",
    ApiKey.DELETE_TOPICS: "responses",
    ApiKey.CREATE_PARTITIONS: "results",
}
_MARKED_FOR_DELETION: Final = {
    ApiKey.DELETE_TOPICS: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ApiKey.CREATE_PARTITIONS: ErrorCode.INVALID_TOPIC_EXCEPTION,
    ApiKey.ELECT_LEADERS: ErrorCode.INVALID_TOPIC_EXCEPTION,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
}
"""The error of each API for a topic that waits for its deletion."""
_CONFIG_APIS: Final = (ApiKey.ALTER_CONFIGS, ApiKey.INCREMENTAL_ALTER_CONFIGS)
_EMPTY: Final = znodes.encode_config({})


class ZooKeeperChanges:
    """Carries out admin requests for one incarnation of a broker. `current` follows the znodes."""

    def __init__(
        self,
        broker: BrokerState,
        config: ControllerConfig,
        sessions: ZooKeeperSessions,
        current: ZnodeImage,
        passwords: PasswordEncoder,
        metadata_changed: Wakeup,
    ) -> None:
        self._metadata_changed = metadata_changed
        self._broker, self._config, self._sessions, self._current = broker, config, sessions, current
        self._zookeeper, self._tree = sessions.zookeeper, sessions.zookeeper.tree
        self._planner = ZkPlanner(0, passwords, reconciled=True)  # A broker also writes what has not changed.

    async def carry_out(self, request: Any, version: int) -> Any:
        """Return the response to a request of the OPERATIONS. Raises ApiError."""
        key = request.API_KEY
        options: dict[str, Any] = {}
        if key in (ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS):
            options = {"api_version": version}
        elif key in _CONFIG_APIS:
            options = {"forwarded": True}  # The broker's handler has checked the values.
        elif key == ApiKey.ALTER_CLIENT_QUOTAS:
            options = {"unresolvable_hosts": await unresolvable_hosts(host_names(request))}
        await self._sessions.wait_connected()
        with self._zookeeper.lock:
            self._sessions.control()
            image = self._current.with_topics()
            image.brokers = self._brokers_for(request)
            response, ops = self._plan(image, request, options)
            if key in _TOPIC_RESULTS:
                changed = self._change_topics(image, request, response, ops)
            elif key == ApiKey.ELECT_LEADERS:
                self._elect(request, response)
            elif key == ApiKey.ALTER_PARTITION_REASSIGNMENTS:
                self._reassign(image, request, response)
            else:
                self._change_entities(request, response, ops)
        if key in _TOPIC_RESULTS:
            await self._wait_announced(request, changed)
        return response

    def _brokers_for(self, request: Any) -> dict[int, Any]:
        """Return the live brokers, and those that the operation must accept in an assignment although they are not."""
        named: set[int] = set()
        is_placing = False
        if request.API_KEY == ApiKey.CREATE_TOPICS:
            named = {each for topic in request.topics for entry in topic.assignments for each in entry.broker_ids}
            is_placing = not all(topic.assignments for topic in request.topics)
        elif request.API_KEY == ApiKey.ALTER_PARTITION_REASSIGNMENTS:
            named = {each for topic in request.topics for entry in topic.partitions for each in entry.replicas or ()}
        absent = (live_broker(UpdateMetadataBroker(each)) for each in named)
        accepted = {each.id: replace(each, in_controlled_shutdown=is_placing) for each in absent}
        return {**accepted, **self._broker.zk_replicas.metadata.brokers}

    def _plan(self, image: MetadataImage, request: Any, options: Mapping[str, Any]) -> tuple[Any, list[Op]]:
        """Run the operation, and return its response and the writes of a dual write. The image stays as it was."""
        now_ms = self._zookeeper.now_ms()
        ctx = OperationContext(image, self._config, BrokerHeartbeatManager(0), "", 0, now_ms, 0, Random())
        delta = None
        try:
            if request.API_KEY == ApiKey.CREATE_TOPICS:
                _drop_leftover_configs(image, request)
            result = OPERATIONS[request.API_KEY](ctx, request, **options)
            while True:
                apply_messages(image, [each.message for each in result.records], 0, 0)
                if result.rest is None:
                    break
                result = result.rest(ctx)
            delta = image.take_delta() or MetadataDelta()
            if getattr(request, "validate_only", False):
                return result.response, []
            _add_named_entities(delta, image, result.response)
            return result.response, [op for each in self._planner.delta(image, delta) for op in each.ops]
        finally:
            if (delta := delta or image.take_delta()) is not None:
                image.revert(delta)

    def _accepts(self, key: ApiKey, name: str | None, result: Any) -> bool:
        """Reject a topic that waits for its deletion, and return whether the result has no error."""
        if key in _MARKED_FOR_DELETION and paths.delete_topic(name or "") in self._tree.nodes:
            _reject(result, _MARKED_FOR_DELETION[key], f"The topic {name} is queued for deletion.")
        return not result.error_code

    def _change_topics(self, image: MetadataImage, request: Any, response: Any, ops: list[Op]) -> list[Any]:
        """Write the assignments or deletion markers, and return the results of the topics that have changed."""
        key, results = request.API_KEY, getattr(response, _TOPIC_RESULTS[request.API_KEY])
        for each in results:
            if key == ApiKey.CREATE_PARTITIONS and (topic := image.topics_by_name.get(each.name)):
                if any(partition.is_reassigning for partition in topic.partitions.values()):
                    _reject(each, ErrorCode.REASSIGNMENT_IN_PROGRESS, f"The topic {each.name} is being reassigned.")
            elif key == ApiKey.CREATE_TOPICS and paths.topic(each.name) in self._tree.nodes and not each.error_code:
                _reject(each, ErrorCode.TOPIC_ALREADY_EXISTS, f"The topic {each.name} has a damaged znode.")
        changed = {each.name: each for each in results if self._accepts(key, each.name, each)}
        if key == ApiKey.DELETE_TOPICS:
            self._write([Create(paths.delete_topic(name)) for name in changed])
        else:
            wanted = {path for name in changed for path in (paths.topic(name), paths.topic_config(name))}
            self._write([each for op in ops if op.path in wanted for each in _emptied_as_by_a_broker(op, self._tree)])
        self._sessions.control()
        return [] if getattr(request, "validate_only", False) else [*changed.values()]

    async def _wait_announced(self, request: Any, results: list[Any]) -> None:
        """Wait until this broker's metadata shows the changed topics. The others get REQUEST_TIMED_OUT."""
        counts = {each.name: each.count for each in request.topics if hasattr(each, "count")}

        def is_announced(result: Any) -> bool:
            topic = self._broker.zk_replicas.metadata.topics.get(result.name)
            if request.API_KEY == ApiKey.DELETE_TOPICS:
                return topic is None
            leaders = [each for each in topic.partitions.values() if each.leader != NO_LEADER] if topic else []
            return len(leaders) >= int(counts.get(result.name) or result.num_partitions)

        with trio.move_on_after(max(0, request.timeout_ms) / 1000):
            while not all(map(is_announced, results)):
                await self._metadata_changed.wait()
        for each in results:
            if request.timeout_ms <= 0 or not is_announced(each):
                _reject(each, ErrorCode.REQUEST_TIMED_OUT, "ZooKeeper has the change, but it is not complete yet.")

    def _elect(self, request: Any, response: Any) -> None:
        elected = {
            (topic.topic, each.partition_id): each
            for topic in response.replica_election_results
            for each in topic.partition_result
            if self._accepts(ApiKey.ELECT_LEADERS, topic.topic, each)
        }
        is_unclean = request.election_type == ElectionType.UNCLEAN
        self._ask_controller(Work(unclean=elected) if is_unclean else Work(preferred=elected), elected)

    def _reassign(self, image: MetadataImage, request: Any, response: Any) -> None:
        work, accepted, live = Work(), {}, self._broker.zk_replicas.metadata.brokers
        for topic, results in zip(request.topics, response.responses, strict=True):
            for entry, result in zip(topic.partitions, results.partitions, strict=True):
                found = image.topics_by_name.get(topic.name)
                partition = found.partitions.get(entry.partition_index) if found else None
                origin = (
                    [each for each in partition.replicas if each not in partition.adding_replicas] if partition else []
                )
                target = origin if entry.replicas is None else entry.replicas
                if entry.replicas is not None and not 0 < len(target) == len({*target} & {*origin, *live}):
                    reason = f"The replicas {target} must be distinct, at least one, and alive if they are new."
                    _reject(result, ErrorCode.INVALID_REPLICA_ASSIGNMENT, reason)
                elif self._accepts(ApiKey.ALTER_PARTITION_REASSIGNMENTS, topic.name, result):
                    work.reassignments[topic.name, entry.partition_index] = target
                    accepted[topic.name, entry.partition_index] = result
        self._ask_controller(work, accepted)

    def _ask_controller(self, work: Work, results: Mapping[tuple[str, int], Any]) -> None:
        """Let ZooKeeper's controller do the work, and reject the result of each partition that it skips."""
        self._sessions.control(work)
        reason = f"The controller skips this partition: its state or {paths.CONTROLLER_EPOCH} is missing or damaged."
        for key in results.keys() - work.handled:
            _reject(results[key], ErrorCode.UNKNOWN_SERVER_ERROR, reason)

    def _change_entities(self, request: Any, response: Any, ops: list[Op]) -> None:
        """Write configs, quotas, credentials or ACLs, and reject those that the planner has no znode for."""
        if request.API_KEY == ApiKey.CREATE_ACLS:
            for acl, result in zip(request.creations, response.results, strict=True):
                if not result.error_code and not is_znode_name(acl.resource_name):
                    _reject(result, ErrorCode.INVALID_REQUEST, "This name is no znode name: leave out simulated=True.")
        for result in response.responses if request.API_KEY in _CONFIG_APIS else ():
            if result.resource_type not in (ResourceType.TOPIC, ResourceType.BROKER):
                _reject(result, ErrorCode.INVALID_REQUEST, f"Unknown resource type {result.resource_type}")
            elif (
                result.resource_type == ResourceType.TOPIC
                and paths.topic(name := result.resource_name) not in self._tree.nodes
            ):
                _reject(result, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")
        is_config = any(op.path.startswith(paths.CONFIG) for op in ops)
        if is_config and f"{paths.BROKER_IDS}/{self._sessions.controller_id}" not in self._tree.nodes:
            raise ApiError(ErrorCode.STALE_CONTROLLER_EPOCH, "A broker writes no config under a KRaft controller.")
        if damaged := [op.path for op in ops if op.path in self._current.damaged]:
            reason = f"The znode {damaged[0]} is damaged, and the request would erase what it holds."
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, reason)
        for op in ops:
            self._write([*_emptied_as_by_a_broker(op, self._tree)])

    def _write(self, ops: Sequence[Op]) -> None:
        if ops := repair(ops, [path for path in paths_to_check(ops) if path in self._tree.nodes]):
            results = self._tree.multi(ops, 0, ())
            if (index := failed_index(results)) is not None:
                reason = f"ZooKeeper rejects the write of {ops[index].path} with {results[index].code.name}."
                raise default_error(ErrorCode.UNKNOWN_SERVER_ERROR, reason)


def _drop_leftover_configs(image: MetadataImage, request: Any) -> None:
    """Remove the configs that ZooKeeper has for topics which do not exist yet. Kafka overwrites them."""
    for name in {each.name for each in request.topics if each.name not in image.topics_by_name}:
        keys = image.configs.get(ConfigResource(ResourceType.TOPIC, name), ())
        apply_messages(image, [ConfigRecord(ResourceType.TOPIC, name, key, None) for key in keys], 0, 0)


def _add_named_entities(delta: MetadataDelta, image: MetadataImage, response: Any) -> None:
    """Add the configs and quotas that a request has set to their present values, for which there is no record."""
    if response.API_KEY in _CONFIG_APIS:
        for resource in (
            ConfigResource(e.resource_type, e.resource_name) for e in response.responses if not e.error_code
        ):
            delta.configs.setdefault(resource, image.configs.get(resource, {}))
    elif response.API_KEY == ApiKey.ALTER_CLIENT_QUOTAS:
        for entry in (each for each in response.entries if not each.error_code):
            entity = tuple(sorted((each.entity_type, each.entity_name) for each in entry.entity))
            delta.client_quotas.setdefault(entity, image.client_quotas.get(entity, {}))


def _emptied_as_by_a_broker(op: Op, tree: Tree) -> Iterator[Op]:
    """Yield the writes for `op`. A broker keeps an empty config of a topic or broker, and deletes that of a client."""
    if isinstance(op, Delete) and paths.parent(op.path) in (paths.CONFIG_TOPICS, paths.CONFIG_BROKERS):
        yield SetData(op.path, _EMPTY, ANY_VERSION)
    elif isinstance(op, SetData) and op.data == _EMPTY and op.path.startswith(CLIENT_ENTITIES):
        path, deleted = op.path, set[str]()
        while path.startswith(CLIENT_ENTITIES) and _has_only(tree, path, deleted):
            yield Delete(path, ANY_VERSION)
            path, deleted = paths.parent(path), {path.rpartition("/")[2]}
        if path == op.path:
            yield op
    else:
        yield op


def _has_only(tree: Tree, path: str, children: Collection[str]) -> bool:
    """Return whether a znode has no other children than these. If it has any, it must also have no config."""
    node = tree.nodes.get(path)
    return node is None or (node.children.keys() == children and (not children or node.data in (None, b"", _EMPTY)))


def _reject(result: Any, code: ErrorCode, message: str) -> None:
    result.error_code, result.error_message = code, message
