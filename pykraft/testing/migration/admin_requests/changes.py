"""Carries out an admin request as a broker in ZooKeeper mode does, and waits until its metadata shows the change."""

from collections.abc import Callable, Mapping
from random import Random
from typing import Any, Final

import trio

from pykraft.broker.state import BrokerState
from pykraft.broker.wakeup import Wakeup
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.heartbeats import BrokerHeartbeatManager
from pykraft.core.controller.mutation_quotas import UNBOUNDED, ControllerMutationQuotas, MutationQuota
from pykraft.core.controller.quotas import host_names
from pykraft.core.controller.result import OperationContext, Requester
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.server.handlers import create_partitions, create_topics, delete_topics
from pykraft.server.host_lookup import unresolvable_hosts
from pykraft.testing.migration.admin_requests import acls, clients, configs, partitions, topics
from pykraft.testing.migration.admin_requests.context import AdminContext
from pykraft.testing.migration.admin_requests.znode_image import ZnodeImage
from pykraft.testing.migration.zookeeper_sessions import ZooKeeperSessions

OPERATIONS: Final[Mapping[int, Callable[[AdminContext, Any], Any]]] = {
    ApiKey.CREATE_TOPICS: topics.create_topics,
    ApiKey.DELETE_TOPICS: topics.delete_topics,
    ApiKey.CREATE_PARTITIONS: topics.create_partitions,
    ApiKey.ELECT_LEADERS: partitions.elect_leaders,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: partitions.alter_reassignments,
    ApiKey.LIST_PARTITION_REASSIGNMENTS: partitions.list_reassignments,
    ApiKey.ALTER_CONFIGS: configs.alter_configs,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: configs.incremental_alter_configs,
    ApiKey.ALTER_CLIENT_QUOTAS: clients.alter_client_quotas,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: clients.alter_user_scram_credentials,
    ApiKey.CREATE_ACLS: acls.create_acls,
    ApiKey.DELETE_ACLS: acls.delete_acls,
}
_TOPIC_RESULTS: Final = {
    ApiKey.CREATE_TOPICS: "topics",
    ApiKey.DELETE_TOPICS: "responses",
    ApiKey.CREATE_PARTITIONS: "results",
}
_STRICT_SINCE: Final[Mapping[int, int]] = {
    ApiKey.CREATE_TOPICS: create_topics.STRICT_SINCE,
    ApiKey.DELETE_TOPICS: delete_topics.STRICT_SINCE,
    ApiKey.CREATE_PARTITIONS: create_partitions.STRICT_SINCE,
}
"""The first version of each API that an exceeded controller_mutation_rate rejects. Earlier ones are only throttled."""


class ZooKeeperChanges:
    """Carries out admin requests for one incarnation of a broker. `announced` follows the change notifications."""

    def __init__(
        self,
        broker: BrokerState,
        config: ControllerConfig,
        sessions: ZooKeeperSessions,
        announced: ZnodeImage,
        metadata_changed: Wakeup,
    ) -> None:
        self._broker, self._config, self._sessions = broker, config, sessions
        self._announced, self._metadata_changed = announced, metadata_changed
        window_ms = config.controller_quota_window_size_seconds * 1000
        self._mutations = ControllerMutationQuotas(config.controller_quota_window_num, window_ms)

    async def carry_out(self, request: Any, version: int, requester: Requester | None = None) -> Any:
        """Return the response to a request of the OPERATIONS. Raises ApiError."""
        key, zookeeper = request.API_KEY, self._sessions.zookeeper
        unresolvable = await unresolvable_hosts(host_names(request)) if key == ApiKey.ALTER_CLIENT_QUOTAS else ()
        await self._sessions.wait_connected()
        now_ms, quota = zookeeper.now_ms(), self._quota(key, version, requester)
        operation = OperationContext(
            self._broker.image, self._config, BrokerHeartbeatManager(0), "", 0, now_ms, 0, Random()
        )
        with self._sessions.controlling() as controller:
            ctx = AdminContext(
                tree=zookeeper.tree,
                operation=operation,
                metadata=self._broker.zk_replicas.metadata,
                announced=self._announced,
                version=version,
                quota=quota,
                unresolvable_hosts=frozenset(unresolvable),
                working_controller=controller,
            )
            response = OPERATIONS[key](ctx, request)
        if key in _TOPIC_RESULTS and not getattr(request, "validate_only", False):
            changed = {
                each.name: each for each in reversed(getattr(response, _TOPIC_RESULTS[key])) if not each.error_code
            }
            await self._wait_announced(request, [*changed.values()])
        response.throttle_time_ms = quota.throttle_time_ms(zookeeper.now_ms())
        return response

    def _quota(self, key: int, version: int, requester: Requester | None) -> MutationQuota:
        if requester is None or key not in _STRICT_SINCE:
            return UNBOUNDED
        self._mutations.load(self._broker.image)
        return self._mutations.quota_for(requester.principal, requester.client_id, strict=version >= _STRICT_SINCE[key])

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
                each.error_code = ErrorCode.REQUEST_TIMED_OUT
                each.error_message = "ZooKeeper has the change, but it is not complete yet."
                if request.API_KEY == ApiKey.CREATE_TOPICS:
                    each.num_partitions, each.replication_factor, each.configs = -1, -1, []
