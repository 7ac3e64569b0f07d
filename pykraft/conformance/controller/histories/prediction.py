"""Compares a step with what a Kafka release would do, by running pykraft's operation on the target's own metadata.

If Kafka's result depends on something that the suite cannot see, each possible result is accepted.
"""

import dataclasses
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import cache
from random import Random
from typing import Any, Final, NamedTuple

from msgspec.structs import asdict, replace

from pykraft.conformance.controller.histories.contracts import entries_of
from pykraft.conformance.controller.histories.contracts.entry import Entry
from pykraft.conformance.controller.histories.generator.configs import UNCLEAN
from pykraft.conformance.controller.histories.shutdowns import Shutdowns
from pykraft.conformance.controller.histories.state import State, Subject, own_image
from pykraft.conformance.controller.histories.step import Check, Step, same, same_fields
from pykraft.core.controller.acls import create_acls, delete_acls
from pykraft.core.controller.alter_configs import alter_configs, incremental_alter_configs
from pykraft.core.controller.alter_partition import alter_partition
from pykraft.core.controller.assign_replicas import assign_replicas_to_dirs
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import ConfigSource
from pykraft.core.controller.election import elect_leaders
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.fencing import process_broker_heartbeat
from pykraft.core.controller.partitions import create_partitions
from pykraft.core.controller.producer_ids import allocate_producer_ids
from pykraft.core.controller.quotas import alter_client_quotas
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.registration import register_broker
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.scram import alter_user_scram_credentials
from pykraft.core.controller.topics import create_topics, delete_topics
from pykraft.core.controller.unregister import unregister_broker
from pykraft.core.image.model import BrokerRegistration, PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message

_OPERATIONS: Final[Mapping[int, Callable[..., ControllerResult[Any]]]] = {
    ApiKey.BROKER_REGISTRATION: register_broker,
    ApiKey.BROKER_HEARTBEAT: process_broker_heartbeat,
    ApiKey.UNREGISTER_BROKER: unregister_broker,
    ApiKey.ASSIGN_REPLICAS_TO_DIRS: assign_replicas_to_dirs,
    ApiKey.ALLOCATE_PRODUCER_IDS: allocate_producer_ids,
    ApiKey.ALTER_PARTITION: alter_partition,
    ApiKey.ELECT_LEADERS: elect_leaders,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: alter_partition_reassignments,
    ApiKey.CREATE_TOPICS: create_topics,
    ApiKey.CREATE_PARTITIONS: create_partitions,
    ApiKey.DELETE_TOPICS: delete_topics,
    ApiKey.INCREMENTAL_ALTER_CONFIGS: incremental_alter_configs,
    ApiKey.ALTER_CONFIGS: alter_configs,
    ApiKey.CREATE_ACLS: create_acls,
    ApiKey.DELETE_ACLS: delete_acls,
    ApiKey.ALTER_CLIENT_QUOTAS: alter_client_quotas,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS: alter_user_scram_credentials,
}
_NEED_THE_VERSION: Final = (ApiKey.ALTER_PARTITION, ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS)
_RESPONSE_FIELDS: Final = (
    "is_fenced",
    "is_caught_up",
    "should_shut_down",
    "num_partitions",
    "replication_factor",
    "producer_id_len",
)
"""The fields of a successful result that are compared. The contracts compare the others with the log."""
_POSITIVE_QUOTAS_SINCE: Final = Release(3, 5)
"""The first release that rejects a quota of 0 or less, which pykraft always does."""
_UNORDERED: Final = ("isr", "elr", "last_known_elr", "adding_replicas", "removing_replicas")


class Rejection(NamedTuple):
    """Stands for a response in which every entry has the same error."""

    error_code: int


def operate(ctx: OperationContext, request: Message, version: int) -> ControllerResult[Any]:
    """Run pykraft's operation for a request of a history. Raises ApiError."""
    operation = _OPERATIONS[request.API_KEY]
    return operation(ctx, request, version) if request.API_KEY in _NEED_THE_VERSION else operation(ctx, request)


@cache
def _config(release: Release, *, is_unclean: bool, is_migrating: bool) -> ControllerConfig:
    """Return the settings under which pykraft's operations predict a release."""
    properties = {
        "node.id": "0",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        UNCLEAN: str(is_unclean).lower(),
    }
    config = ControllerConfig.from_properties(properties)
    return replace(config, release=release, zookeeper_metadata_migration_enable=is_migrating)


def _predicted(step: Step, ctx: OperationContext) -> Step:
    """Return the step with the response, the records and the next state of pykraft's operation."""
    try:
        result = operate(ctx, step.request, step.version)
    except ApiError as error:
        return dataclasses.replace(step, response=Rejection(error.code), after=step.before, records=[])
    records, after = [each.message for each in result.records], step.before
    if records:
        image = own_image(ctx.image, step.own, ctx.image.offset)
        for record in records:
            image.apply(record, image.offset + 1, 0)
        after = State(image, step.own)
    response = type(result.response).decode(result.response.encode(step.version), step.version)
    return dataclasses.replace(step, response=response, after=after, records=records)


def _placement(step: Step, new: PartitionRegistration) -> dict[str, object]:
    """Return the properties of a new partition that are the same for each of Kafka's random placements."""
    registered = step.before.image.brokers
    brokers = [registered[each] for each in new.replicas if each in registered]
    leaving = {each.id for each in brokers if each.in_controlled_shutdown and not each.fenced}
    return {
        "replicas": len(new.replicas),
        "racks": len({each.rack for each in brokers}),
        "the first replica leads": new.leader == new.preferred_replica,
        "all active replicas are in sync": set(new.isr) == set(filter(step.before.is_active, new.replicas)),
        "replicas in controlled shutdown": leaving,
    }


def _comparable(step: Step, subject: Subject) -> object:
    """Return a subject's new value, without random ids and placements, the order of sets, and the size of epochs."""
    old, new = step.before.facts.get(subject), step.after.facts.get(subject)
    if isinstance(new, BrokerRegistration):
        fields = asdict(new) | {name: set(getattr(new, name)) for name in ("listeners", "features", "directories")}
        del fields["registration_offset"]
        return fields | {"epoch": "the same" if old and old.epoch == new.epoch else "a new one"}
    if isinstance(new, PartitionRegistration):
        if old is None and subject.topic == step.own.placed_topic:
            return _placement(step, new)
        fields = asdict(new) | {name: set(getattr(new, name)) for name in _UNORDERED}
        for name in ("leader_epoch", "partition_epoch") if old else ():
            fields[name] = "the same" if fields[name] == getattr(old, name) else "a new one"
        return fields
    return "present" if subject.kind == "topic" and new is not None else new


def _reported(step: Step, result: Any) -> dict[str, object]:
    """Return the fields of a successful result that depend neither on chance nor on static settings."""
    fields = {name: getattr(result, name) for name in _RESPONSE_FIELDS if hasattr(result, name)}
    if step.api is ApiKey.DELETE_TOPICS:
        fields |= {"name": result.name, "topic_id": result.topic_id}
    if step.api is ApiKey.CREATE_TOPICS:
        own = (each for each in result.configs or () if each.config_source == ConfigSource.DYNAMIC_TOPIC_CONFIG)
        fields["the topic's own configs"] = {each.name: each.value for each in own}
    return fields


def _compare(expected: Step, step: Step, entries: Sequence[Entry]) -> Iterator[Check]:
    """Compare the results and the next state of an actual step with those of the predicted one."""
    for wanted, found in zip(entries_of(expected), entries, strict=True):
        yield same(found.subject, "errorCode", wanted.code, found.code)
        if wanted.code == found.code == ErrorCode.NONE and not getattr(found.result, "topic_config_error_code", 0):
            yield from same_fields(found.subject, _reported(step, wanted.result), _reported(step, found.result))
    for subject in expected.after.differences(step.after):
        yield from same_fields(subject, _comparable(expected, subject), _comparable(step, subject))


def _is_departure(step: Step, release: Release) -> bool:
    """Return whether pykraft is known to differ from the release in this step."""
    if step.api is ApiKey.ALTER_CLIENT_QUOTAS and release < _POSITIVE_QUOTAS_SINCE:
        return any(not each.remove and each.value <= 0 for entry in step.request.entries for each in entry.ops)
    # From 4.0 on, Kafka reserves the id of a fenced broker until its session has expired.
    return (
        step.api is ApiKey.BROKER_REGISTRATION
        and release.detects_unclean_shutdowns
        and step.response.error_code == ErrorCode.DUPLICATE_BROKER_REGISTRATION
        and step.broker is not None
        and step.broker.fenced
        and step.broker.incarnation_id != step.request.incarnation_id
    )


@dataclasses.dataclass(frozen=True)
class Prediction:
    """Predicts the steps of a Kafka release. `is_migrating` says whether the migration from ZooKeeper is enabled."""

    release: Release
    is_migrating: bool
    shutdowns: Shutdowns

    def checks(self, step: Step, entries: Sequence[Entry]) -> list[Check]:
        """Compare a step with the nearest of Kafka's possible results. Return no checks if there is no prediction."""
        if step.api not in _OPERATIONS or _is_departure(step, self.release):
            return []
        image, attempts = step.before.image, []
        is_placement = entries[0].subject.key == step.own.placed_topic
        if is_placement and any(self.shutdowns.may_be_forgotten(step, each) for each in image.brokers.values()):
            return []
        for is_unclean in (False, True) if step.unclean_default is None else (step.unclean_default,):
            config = _config(self.release, is_unclean=is_unclean, is_migrating=self.is_migrating)
            for sessions in self.shutdowns.possible_sessions(step):
                rng = Random(f"prediction at {image.offset}")
                ctx = OperationContext(image, config, sessions, step.cluster_id, image.offset + 1, 0, 0, rng)
                checks = list(_compare(_predicted(step, ctx), step, entries))
                if all(each.holds for each in checks):
                    return checks
                attempts.append(checks)
        return min(attempts, key=lambda checks: sum(not each.holds for each in checks))
