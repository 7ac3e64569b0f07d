"""Checks before the comparison that the target's advertised APIs are usable. This also starts its coordinators."""

from collections.abc import Collection
from contextlib import suppress
from typing import Final

from pykraft.common import real_time
from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.client import TRANSIENT, Client
from pykraft.conformance.endpoint.discovery import Target, TargetError
from pykraft.conformance.endpoint.generator.episodes import DEFAULT_REPLICAS_SINCE, PARTITIONS
from pykraft.conformance.endpoint.messages import TOPIC_RESOURCE, ApiMessage, ApiStruct, FieldValues, message_in
from pykraft.conformance.endpoint.outcomes import is_response
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode

K = ApiKey
_COMMON_CONFIGS: Final = (
    "cleanup.policy",
    "compression.type",
    "max.message.bytes",
    "min.insync.replicas",
    "retention.bytes",
    "retention.ms",
    "segment.bytes",
)
_DENIALS: Final = (
    ErrorCode.GROUP_AUTHORIZATION_FAILED,
    ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
)
_COORDINATOR_ATTEMPTS: Final = 3
"""The number of FindCoordinator attempts.

A new cluster may need more than one timeout to create its internal topics.
"""


def probe_topics(client: Client, target: Target) -> None:
    """Create a test topic, and record the usable replication factor and the topic defaults in `target`.

    Tries the cluster's default replication factor first, and then 1. Raises TargetError.
    """
    topic = None
    if client.versions.get(K.CREATE_TOPICS, [0])[-1] >= DEFAULT_REPLICAS_SINCE:
        with suppress(TargetError):
            topic = create_topic(client, -1)
    if topic is None:
        target.replication_factor = 1
        topic = create_topic(client, 1)
    target.settings["num.partitions"] = str(len(topic.partitions))
    resource = {"resource_type": TOPIC_RESOURCE, "resource_name": topic.name, "configuration_keys": None}
    results = getattr(client.query(K.DESCRIBE_CONFIGS, resources=[resource]), "results", ())
    described = {config.name for result in results for config in result.configs}
    target.endpoint.config_names = described.intersection(_COMMON_CONFIGS)


def create_topic(client: Client, replication_factor: int, name: str = "", partitions: int = PARTITIONS) -> ApiStruct:
    """Create a topic, and return its metadata. Raises TargetError."""
    topic: FieldValues = {"name": client.allowed.prefix + (name or f"probe{replication_factor}")}
    key = K.CREATE_TOPICS if K.CREATE_TOPICS in client.versions else K.METADATA
    if key is K.CREATE_TOPICS:
        topic |= {"num_partitions": partitions, "replication_factor": replication_factor}
    version = client.versions[key][-1]
    response = client.exchange(message_in(key, version, topics=[topic], timeout_ms=30_000), version)
    if topic["name"] not in client.topics:
        outcome = response if not is_response(response) else ", ".join(error_names(response)) or "no error"
        raise TargetError(
            f"the suite needs topics of its own, but {topic['name']} is not in Metadata after {api_name(key)}"
            f" v{version} got {outcome}: allow the creation of topics that begin with pykraft-"
        )
    return client.topics[topic["name"]]


def probe_coordinators(client: Client, target: Target, groups: Collection[str]) -> None:
    """Record in `target` the group and transaction APIs that it advertises, but that its configs or ACLs block.

    A coordinator that never becomes available blocks them too, since each of their requests would wait for it.
    `groups` has the groups of cases to probe, such as E-TXN.
    """
    name = f"{client.allowed.prefix}probe"
    probes: list[tuple[set[str], ApiKey, FieldValues]] = [
        ({"E-OFF", "E-GRP"}, K.HEARTBEAT, {"group_id": name, "member_id": "m"}),
        ({"E-CON"}, K.CONSUMER_GROUP_HEARTBEAT, {"group_id": name, "member_id": "m", "member_epoch": 1}),
        ({"E-TXN"}, K.INIT_PRODUCER_ID, {"transactional_id": name, "transaction_timeout_ms": 60_000}),
    ]
    unavailable: dict[bool, str | None] = {}
    for concerned, key, fields in probes:
        is_of_transactions = key is K.INIT_PRODUCER_ID
        if concerned.isdisjoint(groups) or (is_of_transactions and K.END_TXN not in client.versions):
            continue
        keys = {each for each in client.versions if each in APIS and APIS[each].group in concerned} - {
            K.INIT_PRODUCER_ID
        }
        if not unavailable.get(is_of_transactions):
            attempts = 1 if any(unavailable.values()) else _COORDINATOR_ATTEMPTS
            coordinator, unavailable[is_of_transactions] = _find_coordinator(client, name, is_of_transactions, attempts)
        if problem := unavailable[is_of_transactions]:
            target.switched_off |= dict.fromkeys(keys, f"FindCoordinator keeps getting {problem}")
            target.denied |= {APIS[api_key].group for api_key in keys}
            continue
        errors = error_names(_once_loaded(client, key, fields) if key in client.versions else coordinator)
        # Kafka 3 lists the APIs of KIP-848 but responds with UNSUPPORTED_VERSION, which is no denial.
        for code in (code for code in (ErrorCode.UNSUPPORTED_VERSION, *_DENIALS) if code.name in errors):
            probed_key = key if key in client.versions else K.FIND_COORDINATOR
            target.switched_off |= dict.fromkeys(keys, f"{api_name(probed_key)} gets {code.name}")
            if code in _DENIALS:
                target.denied |= {APIS[api_key].group for api_key in keys}


def _once_loaded(client: Client, key: ApiKey, fields: FieldValues) -> ApiMessage | None:
    """Return the response of a coordinator, which gets as long to load its state as it has got to be found."""
    for _ in range(_COORDINATOR_ATTEMPTS):
        client.endpoint.timed_out.discard(api_name(key))
        if TRANSIENT.isdisjoint(error_names(response := client.query(key, **fields))):
            break
    return response


def _find_coordinator(
    client: Client, name: str, is_of_transactions: bool, attempts: int
) -> tuple[ApiMessage | None, str | None]:
    """Return the last response to FindCoordinator and, if the coordinator stays unavailable, how that shows."""
    response, problem = None, None
    for _ in range(attempts if K.FIND_COORDINATOR in client.versions else 0):
        client.endpoint.timed_out.discard(api_name(K.FIND_COORDINATOR))
        begun_s = real_time.monotonic()
        response = client.query(K.FIND_COORDINATOR, key=name, coordinator_keys=[name], key_type=int(is_of_transactions))
        if response is None and real_time.monotonic() - begun_s >= client.endpoint.timeout_s:
            problem = "no response"
        elif not (problem := ", ".join(TRANSIENT.intersection(error_names(response))) or None):
            break
    return response, problem
