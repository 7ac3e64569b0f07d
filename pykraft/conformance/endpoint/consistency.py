"""Checks values that the target may choose freely against the request and against its earlier responses.

A target may choose any producer id, for example, but not one that it has given to another producer. The rules that need
only the response and the cluster's metadata are in `own_values`.
"""

from collections import Counter
from collections.abc import Iterator
from typing import Final

from pykraft.conformance.endpoint.apis import APIS, Route
from pykraft.conformance.endpoint.messages import TOPIC_CONFIG_SOURCE, ApiMessage, values, walk
from pykraft.conformance.endpoint.outcomes import Outcome, is_response
from pykraft.conformance.endpoint.own_values import ClusterMetadata
from pykraft.conformance.endpoint.trees import FieldDifference
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode

K = ApiKey
REPEATED: Final = "repeated_entry"
"""The `FieldDifference.field` that reports a list with the same entry twice."""
_OPERATIONS_OMITTED: Final = -(1 << 31)
_NO_SESSION: Final = -1


class Consistency:
    """Checks that the target's responses to one request sequence are consistent, and tracks the ids
    that they assign.
    """

    def __init__(self) -> None:
        self._topic_ids: set[bytes] = set()
        self._members: set[tuple[str, str]] = set()
        self._producers: dict[int, tuple[str | None, int]] = {}
        """The transactional id and the latest epoch of each producer id."""

    def violations(
        self, request: ApiMessage, version: int, expected: Outcome, response: ApiMessage, cluster: ClusterMetadata
    ) -> Iterator[FieldDifference]:
        """Yield the rules that a response breaks. `expected` is the outcome of the same request at the reference."""
        if getattr(response, "error_code", ErrorCode.NONE) not in (ErrorCode.NONE, ErrorCode.MEMBER_ID_REQUIRED):
            return
        if (repeated := _repeated_entry(response, version)) and not _repeated_entry(expected, version):
            yield FieldDifference(REPEATED, "each entry once", repeated, "")
        match request.API_KEY:
            case K.CREATE_TOPICS if not request.validate_only:
                yield from self._new_topics(request, response, cluster)
            case K.INIT_PRODUCER_ID | K.END_TXN if response.producer_id >= 0:
                yield from self._new_producer(request, response)
            case K.DESCRIBE_TRANSACTIONS:
                yield from self._described_epochs(response)
            case K.JOIN_GROUP if not request.member_id:
                yield from self._new_member(request, response)
            case K.LEAVE_GROUP:
                yield from _leaving_members(request, response)
            case K.FETCH if request.session_epoch == _NO_SESSION and response.session_id:
                yield FieldDifference("session_id", "0, as the request wants no session", response.session_id, "")
            case K.DESCRIBE_CONFIGS:
                yield from _resource_types(request, version, response)
                yield from _described_configs(request, version, response, cluster)
            case K.ALTER_CONFIGS | K.INCREMENTAL_ALTER_CONFIGS:
                yield from _resource_types(request, version, response)
            case K.METADATA | K.DESCRIBE_CLUSTER | K.DESCRIBE_GROUPS | K.CONSUMER_GROUP_DESCRIBE:
                yield from _authorized_operations(request, version, response)

    def _new_topics(
        self, request: ApiMessage, response: ApiMessage, cluster: ClusterMetadata
    ) -> Iterator[FieldDifference]:
        """Check that each created topic has a new id, and the requested configs and replicas."""
        requested = {topic.name: topic for topic in request.topics}
        for topic in (topic for topic in response.topics if not topic.error_code and topic.name in requested):
            if any(topic.topic_id) and topic.topic_id in self._topic_ids:
                yield FieldDifference("topic_id", "an id that no topic has had", topic.topic_id.hex(), topic.name)
            self._topic_ids.add(topic.topic_id)
            configs = {config.name: config.value for config in requested[topic.name].configs}
            for config in topic.configs or ():
                if configs.get(config.name, config.value) != config.value:
                    yield FieldDifference(
                        "config_value", f"{config.name}={configs[config.name]}", config.value, topic.name
                    )
            replicas = {entry.partition_index: entry.broker_ids for entry in requested[topic.name].assignments}
            for partition in getattr(cluster.topics.get(topic.name), "partitions", ()):
                if (wanted := replicas.get(partition.partition_index)) not in (None, partition.replica_nodes):
                    yield FieldDifference("replica_nodes", wanted, partition.replica_nodes, topic.name)

    def _new_producer(self, request: ApiMessage, response: ApiMessage) -> Iterator[FieldDifference]:
        """Check that InitProducerId or EndTxn assigns no id that another producer has.

        With a shared id, batches would be dropped as duplicates.
        """
        if response.producer_id in self._producers and response.producer_id != request.producer_id:
            owner, _ = self._producers[response.producer_id]
            if owner is None or owner != request.transactional_id:
                yield FieldDifference("new_producer_id", "an id that no other producer has", response.producer_id, "")
        self._producers[response.producer_id] = request.transactional_id, response.producer_epoch

    def _described_epochs(self, response: ApiMessage) -> Iterator[FieldDifference]:
        for state in response.transaction_states:
            owner, epoch = self._producers.get(state.producer_id, (None, -1))
            if not state.error_code and owner == state.transactional_id and state.producer_epoch < epoch:
                yield FieldDifference("current_epoch", f"at least {epoch}, the producer's", state.producer_epoch, "")

    def _new_member(self, request: ApiMessage, response: ApiMessage) -> Iterator[FieldDifference]:
        """Check that a joining member gets an unused member id, since only a new id fences its predecessor."""
        if response.member_id and (request.group_id, response.member_id) in self._members:
            yield FieldDifference("new_member_id", "an id that no other member has had", response.member_id, "")
        self._members.add((request.group_id, response.member_id))


def _repeated_entry(response: Outcome, version: int) -> str | None:
    """Describe a duplicate entry in a response's lists of structs, other than NodeEndpoints, or return None.

    Responses that were merged from all brokers are not checked.
    """
    if not is_response(response) or APIS[ApiKey(response.API_KEY)].route is Route.EACH:
        return None
    for _, field, entries in walk(response, version):
        if field.is_array and field.struct and len(entries or ()) > 1 and field.attr != "node_endpoints":
            [(entry, times)] = Counter(map(repr, entries)).most_common(1)
            if times > 1:
                return f"{times} times {entry}"
    return None


def _leaving_members(request: ApiMessage, response: ApiMessage) -> Iterator[FieldDifference]:
    """Check that each of several leaving members has its own result, under its member id or its instance id."""
    named = {name for member in response.members for name in (member.member_id, member.group_instance_id) if name}
    for member in request.members if len(request.members) > 1 else ():
        if named.isdisjoint([member.member_id, member.group_instance_id]):
            yield FieldDifference("member_id", member.group_instance_id or member.member_id, sorted(named), "")


def _resource_types(request: ApiMessage, version: int, response: ApiMessage) -> Iterator[FieldDifference]:
    requested, returned = (set(values(message, version, ["resource_type"])) for message in (request, response))
    if not returned <= requested:
        yield FieldDifference("resource_type", sorted(requested), sorted(returned), "")


def _described_configs(
    request: ApiMessage, version: int, response: ApiMessage, cluster: ClusterMetadata
) -> Iterator[FieldDifference]:
    """Check that DescribeConfigs returns the requested configs and no others, and synonyms only on request."""
    requested = {resource.resource_name: resource.configuration_keys for resource in request.resources}
    for result in (result for result in response.results if not result.error_code):
        keys, names = requested.get(result.resource_name), {config.name for config in result.configs}
        needed = {name for name in cluster.config_names if not keys or name in keys}
        if not needed <= names <= set(keys or names):
            yield FieldDifference("config_names", sorted(keys or needed), sorted(names), result.resource_name)
        for config in result.configs:
            if version and config.config_source == TOPIC_CONFIG_SOURCE:
                wanted = [config.value] if request.include_synonyms else []
                if (first := [synonym.value for synonym in config.synonyms[:1]]) != wanted:
                    yield FieldDifference("synonyms", wanted, first, result.resource_name)


def _authorized_operations(request: ApiMessage, version: int, response: ApiMessage) -> Iterator[FieldDifference]:
    """Check that authorized operations are present exactly when requested. Their values depend on the target's ACLs."""
    for struct, field, value in walk(response, version):
        if field.attr.endswith("authorized_operations") and not getattr(struct, "error_code", 0):
            is_requested = getattr(request, f"include_{field.attr}")
            if is_requested == (value == _OPERATIONS_OMITTED):
                yield FieldDifference(
                    field.attr, "the requested operations" if is_requested else _OPERATIONS_OMITTED, value, ""
                )
