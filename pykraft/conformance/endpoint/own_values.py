"""Checks the response fields that differ between any two clusters, such as addresses and ids.

A table maps each such field to a function that validates it, or to a text that explains why this module does not.
"""

from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Final, NamedTuple

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, walk
from pykraft.conformance.endpoint.trees import FieldDifference
from pykraft.core.log.batch import read_header
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey

K = ApiKey
ADDRESS: Final = "address"
LEADER_OF_MEMBERS: Final = "leader_of_the_members"
"""The pseudo field name under which a report shows that a JoinGroup response's leader is not among its members."""


class ClusterMetadata(NamedTuple):
    """The brokers, topics and config names from the target's Metadata, CreateTopics and DescribeConfigs responses."""

    brokers: Mapping[int, HostPort]
    cluster_id: str | None
    topics: Mapping[str, ApiStruct]
    created_ids: Mapping[str, bytes]
    config_names: Collection[str]


type _Mismatch = tuple[str, object, object]
"""A field's name, its expected value and its actual value."""
type _Rule = Callable[[ApiStruct, str, ClusterMetadata], _Mismatch | None]
"""A check of one named field in a struct that has no error. It returns a mismatch or None."""


def _address(node: ApiStruct, _: str, cluster: ClusterMetadata) -> _Mismatch | None:
    """Check that a node's address in a response matches its address in Metadata. Fenced nodes are skipped.

    Clients connect to both addresses, so a proxy must rewrite them in the same way.
    """
    node_id = node.node_id if hasattr(node, "node_id") else node.broker_id
    address = HostPort(node.host, node.port)
    if cluster.brokers.get(node_id) == address or getattr(node, "is_fenced", False):
        return None
    if node_id in cluster.brokers:
        return ADDRESS, f"{cluster.brokers[node_id]}, as in Metadata for node {node_id}", str(address)
    return ADDRESS, "a broker that Metadata lists", f"node {node_id} at {address}"


def _all_brokers(response: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    listed = len(response.brokers)
    return None if listed >= len(cluster.brokers) else (name, f"{len(cluster.brokers)}, as in Metadata before", listed)


def _broker_or_none(struct: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    node_id = getattr(struct, name)
    return None if node_id == -1 or node_id in cluster.brokers else (name, f"one of {list(cluster.brokers)}", node_id)


def _cluster_id(response: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    return (
        None if cluster.cluster_id in (None, response.cluster_id) else (name, cluster.cluster_id, response.cluster_id)
    )


def _has_leader(partition: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    nodes = getattr(partition, name)
    if partition.leader_id in cluster.brokers and partition.leader_id not in nodes:
        return name, f"a list with the leader, {partition.leader_id}", nodes
    return _replicas(partition, name, cluster)


def _replicas(partition: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    nodes = getattr(partition, name) or []
    if len(set(nodes)) < len(nodes):
        return name, "each broker at most once", nodes
    return None if set(nodes) <= set(partition.replica_nodes) else (name, f"some of {partition.replica_nodes}", nodes)


def _replication_factor(created: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    if created.name not in cluster.topics or created.topic_config_error_code:
        return None
    replicas = len(cluster.topics[created.name].partitions[0].replica_nodes)
    is_equal = replicas == created.replication_factor
    return None if is_equal else (name, f"{replicas}, as in Metadata", created.replication_factor)


def _new_configs(created: ApiStruct, _: str, cluster: ClusterMetadata) -> _Mismatch | None:
    """Check that a CreateTopics response lists the common topic configs that DescribeConfigs returns.

    Values are not compared, because the controller's defaults may differ from the brokers'.
    """
    absent = sorted(set(cluster.config_names) - {config.name for config in created.configs or ()})
    if not absent or created.topic_config_error_code:
        return None
    return "config_names", "those that DescribeConfigs has", f"a list without {', '.join(absent)}"


def _topic_id(topic: ApiStruct, name: str, cluster: ClusterMetadata) -> _Mismatch | None:
    created = cluster.created_ids.get(topic.name, b"")
    is_other = any(created) and any(topic.topic_id) and created != topic.topic_id
    return (name, f"{created.hex()}, as in CreateTopics", topic.topic_id.hex()) if is_other else None


def _no_message(struct: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    """Check that a successful result has no error message, which sarama would take for an error."""
    return (name, "null or empty without an error", struct.error_message) if struct.error_message else None


def _no_record_errors(partition: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    return (name, "none without an error", len(partition.record_errors)) if partition.record_errors else None


def _interval(response: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    is_lacking = response.member_epoch > 0 and response.heartbeat_interval_ms <= 0
    return (name, "more than 0", response.heartbeat_interval_ms) if is_lacking else None


def _leader_has_members(joined: ApiStruct, _: str, __: ClusterMetadata) -> _Mismatch | None:
    """Check that the leader in a JoinGroup response is among its members. Otherwise nobody assigns partitions."""
    is_leaderless = joined.members and joined.leader not in [member.member_id for member in joined.members]
    return (LEADER_OF_MEMBERS, "one of the members", joined.leader) if is_leaderless else None


def _not_negative(struct: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    return (name, "0 or more", getattr(struct, name)) if getattr(struct, name) < 0 else None


def _start_time(transaction: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    is_lacking = transaction.transaction_state == "Ongoing" and transaction.transaction_start_time_ms <= 0
    return (name, "a time, as the transaction is open", transaction.transaction_start_time_ms) if is_lacking else None


def _assignment_epoch(group: ApiStruct, name: str, _: ClusterMetadata) -> _Mismatch | None:
    """Check that every member epoch <= the assignment epoch <= the group epoch (KIP-848)."""
    epochs = [member.member_epoch for member in group.members]
    if not epochs or max(epochs) <= group.assignment_epoch <= group.group_epoch:
        return None
    return name, f"from {max(epochs)}, a member's epoch, to {group.group_epoch}, the group's", group.assignment_epoch


def _batch_headers(partition: ApiStruct, _: str, cluster: ClusterMetadata) -> _Mismatch | None:
    """Check each fetched batch's last offset delta, max timestamp and leader epoch.

    A target may batch records in any way, but consumers take their position from the header.
    """
    epochs = [known.leader_epoch for topic in cluster.topics.values() for known in topic.partitions]
    for batch in split_batches(bytes(partition.records or b"")):
        header = read_header(batch)
        try:
            records = decode_records(batch)
        except PykraftError, ValueError:
            return None  # The comparison of the records reports this.
        if not records:
            continue
        if (last_delta := records[-1].offset - header.base_offset) > header.last_offset_delta:
            return "last_offset_delta", f"{last_delta}, as in the batch's last record", header.last_offset_delta
        if (largest_ms := max(record.timestamp_ms for record in records)) != header.max_timestamp_ms:
            return "max_timestamp", f"{largest_ms}, as in the batch's records", header.max_timestamp_ms
        if epochs and min(epochs) >= 0 and not 0 <= header.leader_epoch <= max(epochs):
            return "partition_leader_epoch", f"from 0 to {max(epochs)}, as in Metadata", header.leader_epoch
    return None


_ACLS: Final = "it depends on the target's ACLs"
_BY_REQUEST: Final = "`consistency` checks it against the request, or against earlier responses"
_BY_MEMBERS: Final = "a fixed case compares it with what the members were told"
_ITS_CLOCK: Final = "it is a time on the target's clock"
_ITS_COUNT: Final = "implementations count differently, and clients do not read it"
_ITS_DEFINITION: Final = "it depends on how the target defines and stores its configs"
_NOT_COMPARED: Final[Mapping[str, _Rule | str]] = {
    "host": _address,
    "port": "it is checked with the host",
    "node_endpoints": "each of them is checked as an address",
    "current_leader": "its leader id is checked",
    "brokers": _all_brokers,
    "cluster_id": _cluster_id,
    "controller_id": _broker_or_none,
    "preferred_read_replica": _broker_or_none,
    "replica_nodes": _has_leader,
    "isr_nodes": _has_leader,
    "offline_replicas": _replicas,
    "eligible_leader_replicas": _replicas,
    "last_known_elr": _replicas,
    "replication_factor": _replication_factor,
    "heartbeat_interval_ms": _interval,
    "error_message": _no_message,
    "record_errors": _no_record_errors,
    "session_id": _BY_REQUEST,
    "aborted_transactions": "it is compared through the records that a consumer drops",
    "resource_type": _BY_REQUEST,
    "throttle_time_ms": _not_negative,
    "client_host": "behind a proxy, it is the proxy's",
    "authorized_operations": _BY_REQUEST,
    "topic_authorized_operations": _BY_REQUEST,
    "cluster_authorized_operations": _BY_REQUEST,
    "documentation": _ITS_DEFINITION,
    "synonyms": _BY_REQUEST,
    "config_type": _ITS_DEFINITION,
    "is_default": "it selects the configs that are compared",
    "config_source": "it selects the configs that are compared",
    "coordinator_epoch": _ITS_COUNT,
    "group_epoch": "it is checked with the assignment epoch",
    "assignment_epoch": _assignment_epoch,
    "transaction_start_time_ms": _start_time,
    "last_timestamp": _ITS_CLOCK,
}
_NOT_COMPARED_IN: Final[Mapping[tuple[int, str], _Rule | str]] = {
    (K.CREATE_TOPICS, "configs"): _new_configs,
    (K.CREATE_TOPICS, "topic_config_error_code"): _ACLS,
    (K.FIND_COORDINATOR, "error_message"): "Kafka itself sends NONE",
    (K.CONSUMER_GROUP_DESCRIBE, "assignment"): _BY_MEMBERS,
    (K.CONSUMER_GROUP_DESCRIBE, "member_epoch"): _BY_MEMBERS,
    (K.CONSUMER_GROUP_DESCRIBE, "assignor_name"): "a group without members has the target's default",
    (K.CONSUMER_GROUP_DESCRIBE, "topic_name"): _BY_MEMBERS,
    (K.DESCRIBE_PRODUCERS, "producer_epoch"): _ITS_COUNT,
    (K.DESCRIBE_TRANSACTIONS, "producer_epoch"): _BY_REQUEST,
    (K.LEAVE_GROUP, "member_id"): _BY_REQUEST,
    (K.LEAVE_GROUP, "group_instance_id"): _BY_REQUEST,
}
_COMPARED_IN_PART: Final[Mapping[tuple[int, str], _Rule]] = {
    **{(key, "leader_id"): _broker_or_none for key in (K.METADATA, K.DESCRIBE_TOPIC_PARTITIONS, K.PRODUCE, K.FETCH)},
    (K.METADATA, "topic_id"): _topic_id,
    (K.DESCRIBE_TOPIC_PARTITIONS, "topic_id"): _topic_id,
    (K.FETCH, "records"): _batch_headers,
    (K.JOIN_GROUP, "leader"): _leader_has_members,
}


def is_own(key: int, name: str) -> bool:
    """Return whether a field of an API's response is left out of the comparison with the reference."""
    return name in _NOT_COMPARED or (key, name) in _NOT_COMPARED_IN


def contradictions(response: ApiMessage, version: int, cluster: ClusterMetadata) -> Iterator[FieldDifference]:
    """Yield the values of a response that do not agree with the target's other responses."""
    for struct, field, _ in walk(response, version):
        place = response.API_KEY, field.attr
        rule = _COMPARED_IN_PART.get(place) or _NOT_COMPARED_IN.get(place) or _NOT_COMPARED.get(field.attr)
        has_error = getattr(struct, "error_code", 0)
        if callable(rule) and not has_error and (mismatch := rule(struct, field.attr, cluster)):
            yield FieldDifference(*mismatch, getattr(struct, "name", None) or "")
