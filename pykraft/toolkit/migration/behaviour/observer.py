"""Observes a running cluster with requests that change nothing.

Source: KafkaApis.scala, ZkAdminManager.scala, ReplicaManager.scala, ReplicationControlManager.java and
QuorumController.java. Metadata for all topics never creates a topic. FindCoordinator does, and DeleteTopics has no
`validateOnly`, so neither is sent.
"""

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Final, NamedTuple

import trio

from pykraft.client.quorum import NodeClient, NodeRequestError, connected_to_leader
from pykraft.common.wording import some
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.model import Acl, ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.messages import create_topics_request as create
from pykraft.protocol.messages import fetch_request as fetch
from pykraft.protocol.messages import incremental_alter_configs_request as alter
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_acls_response import DescribeAclsResponseData
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_client_quotas_response import DescribeClientQuotasResponseData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_configs_response import DescribeConfigsResponseData, DescribeConfigsResult
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.describe_user_scram_credentials_response import DescribeUserScramCredentialsResponseData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.incremental_alter_configs_response import IncrementalAlterConfigsResponseData
from pykraft.protocol.messages.list_offsets_response import ListOffsetsResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.metadata_response import MetadataResponseData, MetadataResponseTopic
from pykraft.protocol.uuids import ZERO_UUID
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.behaviour import observation as observed
from pykraft.toolkit.migration.behaviour.listener import Listener, connected_to_listener
from pykraft.toolkit.migration.behaviour.observation import UNKNOWN_OFFSET, Aspect, EndOffsets, Facts, Observation

FIRST_CONTACT_TIMEOUT_S: Final = 10.0
TIMEOUT_S: Final = 600.0
"""The total timeout for all requests on one connection to a broker or controller."""
TOPICS_PER_REQUEST_MAX: Final = 500
OFFSET_ATTEMPTS_MAX: Final = 5
OFFSET_PAUSE_S: Final = 1.0

PROBE_TOPIC: Final = "pykraft-validate-only"
PROBE_RETENTION_MS: Final = str(100 * 365 * 86_400_000)
"""The retention.ms of the validate-only probe: 100 years.

A policy is likely to reject that, and no message would be lost if `validateOnly` were ignored.
"""
_LATEST: Final = -1
_CONSUMER: Final = -1
_FETCH_WITH_TOPIC_IDS: Final = 13
_FUTURE_EPOCH: Final = 2**31 - 1
"""A leader epoch that makes a broker reject a Fetch after checking the topic id, without reading the log."""
_DENIED: Final = (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
_TRANSIENT: Final = (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT)

type Partitions = dict[str, list[int]]


class Target(NamedTuple):
    """The cluster to observe.

    `brokers` has each broker's listeners by name, in the order in which they are tried. Cluster-wide queries go to the
    first broker. `controllers` has the KRaft controllers' addresses once they have taken over. `stored_ids` has the
    topic ids from ZooKeeper or the log. If a `baseline` is given, its listener and its probed topic are
    used again, and each of `kraft_brokers` is asked for its own ACLs, quotas and SCRAM users.
    """

    brokers: Mapping[int, Mapping[str, Listener]]
    controllers: Sequence[str] = ()
    stored_ids: Mapping[str, str] = {}
    baseline: Observation | None = None
    with_topic_configs: bool = True
    kraft_brokers: Sequence[int] = ()


class Logins(NamedTuple):
    brokers: ClientSecurity | None = None
    controllers: ClientSecurity | None = None


async def observe(logins: Logins, target: Target) -> Observation:
    """Query a cluster's topics, configs, ACLs, quotas and end offsets. Raises NodeRequestError.

    If the target has no baseline and the brokers cannot be queried, returns an observation whose `listener` is empty.
    """
    if target.baseline is not None:
        found = await _Observer(logins, target, target.baseline.listener).observe()
        for broker_id in target.kraft_brokers:  # Each has replayed its own log, and can have lost other entries.
            alone = Target({broker_id: target.brokers[broker_id]})
            own = await _Observer(logins, alone, found.listener).observe_access()
            # Facts on which the brokers agree are shared, so that memory grows only with the brokers that differ.
            found.access_by_broker[broker_id] = {
                aspect: found.facts[aspect] if found.facts.get(aspect) == facts else facts
                for aspect, facts in own.facts.items()
            }
            found.gaps |= own.gaps
        return found
    reasons, usable = [], []
    for name in next(iter(target.brokers.values()), {}):
        observer = _Observer(logins, target, name)
        try:
            has_rights = await observer.has_rights()
        except NodeRequestError as error:
            reasons.append(str(error))
            continue
        if has_rights:
            return await observer.observe()
        usable.append(observer)
    if usable:
        return await usable[0].observe()
    reason = "; ".join(reasons) or "no broker is registered"
    return Observation(gaps={"behaviour": f"the brokers cannot be queried ({reason})"})


class _Observer:
    """Queries a cluster once, through one broker listener, and collects the responses in an Observation."""

    def __init__(self, logins: Logins, target: Target, listener: str) -> None:
        self._logins, self._target, self._listener = logins, target, listener
        self._first = next(iter(target.brokers))
        self._found = Observation(listener=listener)
        self._responses: Facts = self._found.facts.setdefault(Aspect.RESPONSE, {})

    @asynccontextmanager
    async def _connected(self, broker_id: int, timeout_s: float = TIMEOUT_S) -> AsyncIterator[NodeClient]:
        listener = self._target.brokers.get(broker_id, {}).get(self._listener)
        if listener is None:
            raise NodeRequestError(f"broker {broker_id} has not registered the listener {self._listener}")
        login = self._logins.brokers
        async with connected_to_listener(self._listener, listener, FIRST_CONTACT_TIMEOUT_S, login) as node:
            node.extend_deadline(timeout_s)
            yield node

    async def has_rights(self) -> bool:
        """Return whether the login may describe the configs of every broker. Raises NodeRequestError."""
        errors = []
        for broker_id in self._target.brokers:
            async with self._connected(broker_id, FIRST_CONTACT_TIMEOUT_S) as node:
                errors.append((await _node_config(node, broker_id)).error_code)
        return not any(errors)

    async def observe(self) -> Observation:
        async with self._connected(self._first) as node:
            metadata = await self._metadata(node)
            topics = {topic.name or "": topic for topic in metadata.topics}
            self._found.facts |= observed.topic_facts(topics.values())
            await self._find_hidden(node, sorted(self._target.stored_ids.keys() - topics.keys()))
            await self._access(node)
            if self._target.with_topic_configs:
                await self._topic_configs(node, sorted(topics))
        self._addresses(metadata)
        if not self._target.controllers:
            self._compare_with_zookeeper(topics)
        await self._brokers(topics)
        await self._end_offsets(topics)
        is_broker = metadata.controller_id in self._target.brokers
        async with self._connected(metadata.controller_id if is_broker else self._first) as node:
            await self._validate_creation(node)
            await self._validate_alteration(node, topics)
        if self._target.controllers:
            await self._controller()
        return self._found

    async def observe_access(self) -> Observation:
        """Query only the first broker's ACLs, quotas and SCRAM users. Raises NodeRequestError."""
        async with self._connected(self._first) as node:
            await self._access(node)
        return self._found

    async def _metadata(self, node: NodeClient) -> MetadataResponseData:
        request = MetadataRequestData(topics=None, allow_auto_topic_creation=False)
        response = await node.ask(request, MetadataResponseData)
        if missing := self._target.brokers.keys() - {broker.node_id for broker in response.brokers}:
            raise NodeRequestError(f"broker {self._first} does not know broker {min(missing)} yet")
        return response

    def _addresses(self, metadata: MetadataResponseData) -> None:
        racks = {broker.node_id: broker.rack or "" for broker in metadata.brokers}
        self._found.facts[Aspect.ADDRESS] = {
            str(broker_id): {name: f"{each.protocol.name}://{each.address}" for name, each in listeners.items()}
            | {"rack": racks[broker_id]}
            for broker_id, listeners in self._target.brokers.items()
        }

    def _is_granted(self, request: str, code: int, aspect: str) -> bool:
        """Record a request's error code and return whether it succeeded.

        A rejection other than SECURITY_DISABLED marks `aspect` as unobserved. Raises NodeRequestError for a transient
        error.
        """
        if code in _TRANSIENT:
            raise NodeRequestError(f"{request} failed with {error_name(code)}")
        self._responses[request] = {"": error_name(code)}
        if code not in (ErrorCode.NONE, ErrorCode.SECURITY_DISABLED):
            self._found.gaps[aspect] = f"{request} is rejected with {error_name(code)}"
        return not code

    async def _access(self, node: NodeClient) -> None:
        facts = self._found.facts
        everything = DescribeAclsRequestData(
            AclResourceType.ANY, None, PatternType.ANY, None, None, AclOperation.ANY, AclPermission.ANY
        )
        acls = await node.ask(everything, DescribeAclsResponseData)
        if self._is_granted("DescribeAcls", acls.error_code, Aspect.ACL):
            facts[Aspect.ACL] = observed.acl_facts(
                Acl(
                    resource.resource_type,
                    resource.resource_name,
                    resource.pattern_type,
                    acl.principal,
                    acl.host,
                    acl.operation,
                    acl.permission_type,
                )
                for resource in acls.resources
                for acl in resource.acls
            )
        quotas = await node.ask(DescribeClientQuotasRequestData([], strict=False), DescribeClientQuotasResponseData)
        if self._is_granted("DescribeClientQuotas", quotas.error_code, Aspect.QUOTA):
            facts[Aspect.QUOTA] = observed.quota_facts(
                (
                    [(part.entity_type, part.entity_name) for part in entry.entity],
                    {v.key: v.value for v in entry.values},
                )
                for entry in quotas.entries or ()
            )
        if not node.supports(ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS, 0):
            self._found.gaps[Aspect.SCRAM] = f"broker {self._first} cannot describe SCRAM users"
            return
        code, users = await scram_users(node)
        if self._is_granted("DescribeUserScramCredentials", code, Aspect.SCRAM):
            facts[Aspect.SCRAM] = users

    async def _topic_configs(self, node: NodeClient, names: Sequence[str]) -> None:
        defaults: Facts = {}
        configs = await topic_overrides(node, names, defaults)
        self._found.facts |= {Aspect.TOPIC_CONFIG: configs, Aspect.TOPIC_DEFAULT: defaults}
        errors = await _topic_errors(node, undescribed := [name for name in names if name not in configs])
        # A client may just have deleted a topic.
        if others := [name for name in undescribed if errors.get(name) != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]:
            self._found.gaps[Aspect.TOPIC_CONFIG] = f"DescribeConfigs is rejected for {some(others)}"

    async def _find_hidden(self, node: NodeClient, unlisted: Sequence[str]) -> None:
        """Note which of the topics that Metadata has not listed the login may not describe."""
        errors = await _topic_errors(node, unlisted)
        if hidden := [name for name in unlisted if errors.get(name) == ErrorCode.TOPIC_AUTHORIZATION_FAILED]:
            self._found.hidden_topics = hidden
            self._found.gaps[Aspect.TOPIC] = f"Metadata does not list {some(hidden)}"

    def _compare_with_zookeeper(self, topics: Mapping[str, MetadataResponseTopic]) -> None:
        ids = self._target.stored_ids
        for name in ids.keys() & topics.keys():
            known = observed.topic_id_text(topics[name].topic_id)
            if known and ids[name] and known != ids[name]:
                self._found.wrong_ids[name] = f"the brokers, which know it as {known}"

    async def _brokers(self, topics: Mapping[str, MetadataResponseTopic]) -> None:
        replicas: dict[int, Partitions] = {}
        for name, topic in topics.items():
            if topic.topic_id != ZERO_UUID:
                for partition in topic.partitions:
                    for broker_id in partition.replica_nodes:
                        replicas.setdefault(broker_id, {}).setdefault(name, []).append(partition.partition_index)
        configs = self._found.facts[Aspect.BROKER_CONFIG] = {}
        for broker_id in self._target.brokers:
            async with self._connected(broker_id) as node:
                result = await _node_config(node, broker_id)
                if self._is_granted(f"DescribeConfigs of broker {broker_id}", result.error_code, Aspect.BROKER_CONFIG):
                    configs[str(broker_id)] = observed.node_config(result.configs)
                await self._check_topic_ids(node, broker_id, replicas.get(broker_id, {}), topics)

    async def _check_topic_ids(
        self, node: NodeClient, broker_id: int, replicas: Partitions, topics: Mapping[str, MetadataResponseTopic]
    ) -> None:
        """Find the replicas whose log has another topic id, with a Fetch that opens no session and reads nothing."""
        if node.version(ApiKey.FETCH) < _FETCH_WITH_TOPIC_IDS:
            self._found.gaps["topic-id"] = f"broker {broker_id} has no Fetch with topic ids"
            return
        for batch in _batches(list(replicas)):
            names = {topics[name].topic_id: name for name in batch}
            wanted = [
                fetch.FetchTopic(name, id_, [fetch.FetchPartition(number, _FUTURE_EPOCH) for number in replicas[name]])
                for id_, name in names.items()
            ]
            response = await node.ask(fetch.FetchRequestData(topics=wanted), FetchResponseData)
            if response.error_code or not response.responses:  # A throttled Fetch has an empty response.
                self._found.gaps["topic-id"] = f"broker {broker_id} rejects or throttles Fetch"
            for topic in response.responses:
                name = names.get(topic.topic_id, "")
                for partition in topic.partitions:
                    if partition.error_code == ErrorCode.INCONSISTENT_TOPIC_ID:
                        self._found.wrong_ids[name] = (
                            f"the log {name}-{partition.partition_index} on broker {broker_id}"
                        )
                    elif partition.error_code in _DENIED:
                        self._found.gaps["topic-id"] = f"Fetch is rejected for topics such as {name}"

    async def _end_offsets(self, topics: Mapping[str, MetadataResponseTopic]) -> None:
        """Read the high watermarks. A new leader has none until its followers have fetched, so this is retried."""
        found = self._found.end_offsets
        for name, topic in topics.items():
            found[name] = EndOffsets(observed.topic_id_text(topic.topic_id), [UNKNOWN_OFFSET] * len(topic.partitions))
        for attempt in range(OFFSET_ATTEMPTS_MAX + 1):
            led = _without_offset(topics, found)
            if not led:
                return
            if attempt < OFFSET_ATTEMPTS_MAX:
                for leader in led.keys() & self._target.brokers.keys():
                    async with self._connected(leader) as node:
                        await _list_offsets(node, led[leader], found)
                if _without_offset(topics, found):
                    await trio.sleep(OFFSET_PAUSE_S)
                    async with self._connected(self._first) as node:
                        topics = {topic.name or "": topic for topic in (await self._metadata(node)).topics}
        names = [f"{name}-{number}" for each in led.values() for name, numbers in each.items() for number in numbers]
        raise NodeRequestError(f"no leader tells the end offset of {some(names)}")

    async def _validate_creation(self, node: NodeClient) -> None:
        if self._found.has_mutation_quota:
            self._found.gaps["new-topic"] = (
                f"a {observed.MUTATION_RATE} quota may apply, and KRaft controllers charge it for `validateOnly` too"
            )
            return
        # Without configs: only a KRaft controller passes those of a new topic to the alter config policy.
        probes = {
            "CreateTopics with defaults": create.CreatableTopic(PROBE_TOPIC, -1, -1),
            "CreateTopics with one replica": create.CreatableTopic(PROBE_TOPIC, 1, 1),
        }
        for name, topic in probes.items():
            request = create.CreateTopicsRequestData([topic], validate_only=True)
            for result in (await node.ask(request, CreateTopicsResponseData)).topics:
                self._record_validation(name, result.error_code, "new-topic")
                if not result.error_code and not result.topic_config_error_code:
                    shape = f"partitions={result.num_partitions}, replicas={result.replication_factor}"
                    self._responses[name] = {"": shape}

    async def _validate_alteration(self, node: NodeClient, topics: Mapping[str, MetadataResponseTopic]) -> None:
        known = topics if self._target.baseline is None else self._target.baseline.facts.get(Aspect.TOPIC, {})
        name = min(known, key=lambda each: (each.startswith("_"), each), default="")
        if name in topics:
            change = alter.AlterableConfig("retention.ms", 0, PROBE_RETENTION_MS)
            resource = alter.AlterConfigsResource(ResourceType.TOPIC, name, [change])
            request = alter.IncrementalAlterConfigsRequestData([resource], validate_only=True)
            for result in (await node.ask(request, IncrementalAlterConfigsResponseData)).responses:
                if result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:  # A client has just deleted it.
                    label = "IncrementalAlterConfigs with long retention"
                    self._record_validation(label, result.error_code, "new-config")

    def _record_validation(self, request: str, code: int, gap: str) -> None:
        if code in _DENIED or code in _TRANSIENT:
            self._is_granted(request, code, gap)
        else:
            self._responses[request] = {"": error_name(code)}

    async def _controller(self) -> None:
        async with connected_to_leader(self._target.controllers, TIMEOUT_S, self._logins.controllers) as (node, quorum):
            if not node.supports(ApiKey.DESCRIBE_CONFIGS, 1):
                self._found.gaps[Aspect.CONTROLLER_CONFIG] = (
                    "controllers before Kafka 3.7 do not describe their configs"
                )
                return
            result = await _node_config(node, quorum.leader_id)
        if self._is_granted("DescribeConfigs of the controller", result.error_code, Aspect.CONTROLLER_CONFIG):
            self._found.facts[Aspect.CONTROLLER_CONFIG] = {"": observed.node_config(result.configs)}


async def _topic_errors(node: NodeClient, names: Sequence[str]) -> dict[str, int]:
    """Ask Metadata for topics by name, without creating them, and return the error code of each."""
    errors: dict[str, int] = {}
    for batch in _batches(names):
        request = MetadataRequestData([MetadataRequestTopic(name=n) for n in batch], allow_auto_topic_creation=False)
        errors |= {each.name or "": each.error_code for each in (await node.ask(request, MetadataResponseData)).topics}
    return errors


async def scram_users(node: NodeClient) -> tuple[int, Facts]:
    """Return the error code of DescribeUserScramCredentials and a broker's users. Raises NodeRequestError."""
    # No users means all. A broker never responds to a null list that it denies.
    users = await node.ask(DescribeUserScramCredentialsRequestData([]), DescribeUserScramCredentialsResponseData)
    return users.error_code, observed.scram_facts(
        (user.user, each.mechanism, each.iterations) for user in users.results for each in user.credential_infos
    )


async def topic_overrides(node: NodeClient, names: Sequence[str], defaults: Facts) -> Facts:
    """Return the configs that each topic overrides at a broker, and add the values of other configs to `defaults`.

    A topic that the broker does not describe is omitted. Raises NodeRequestError.
    """
    configs = {}
    for batch in _batches(names):
        request = DescribeConfigsRequestData([DescribeConfigsResource(ResourceType.TOPIC, n, None) for n in batch])
        for result in (await node.ask(request, DescribeConfigsResponseData)).results:
            if not result.error_code:
                configs[result.resource_name] = observed.topic_config(result.configs, defaults)
    return configs


async def _node_config(node: NodeClient, node_id: int) -> DescribeConfigsResult:
    request = DescribeConfigsRequestData([DescribeConfigsResource(ResourceType.BROKER, str(node_id), None)])
    results = (await node.ask(request, DescribeConfigsResponseData)).results
    if not results:
        raise NodeRequestError(f"{node.address} describes no configs")
    return results[0]


def _without_offset(
    topics: Mapping[str, MetadataResponseTopic], found: Mapping[str, EndOffsets]
) -> dict[int, Partitions]:
    """Return the partitions whose end offset is still unknown, by leader."""
    led: dict[int, Partitions] = {}
    for name in topics.keys() & found.keys():
        known = found[name].offsets
        for partition in topics[name].partitions:
            number = partition.partition_index
            if 0 <= number < len(known) and known[number] == UNKNOWN_OFFSET:
                led.setdefault(partition.leader_id, {}).setdefault(name, []).append(number)
    return led


async def _list_offsets(node: NodeClient, partitions: Partitions, found: Mapping[str, EndOffsets]) -> None:
    for batch in _batches(list(partitions)):
        wanted = [
            offsets.ListOffsetsTopic(
                name, [offsets.ListOffsetsPartition(n, timestamp=_LATEST) for n in partitions[name]]
            )
            for name in batch
        ]
        response = await node.ask(offsets.ListOffsetsRequestData(_CONSUMER, topics=wanted), ListOffsetsResponseData)
        for topic in response.topics:
            for partition in topic.partitions:
                if not partition.error_code:
                    found[topic.name].offsets[partition.partition_index] = partition.offset


def _batches[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[start : start + TOPICS_PER_REQUEST_MAX] for start in range(0, len(items), TOPICS_PER_REQUEST_MAX))
