"""The kinds of steps. Each has its own case ids, so that a known failure of one kind hides no bug of another."""

from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum
from typing import Final, NamedTuple

from pykraft.conformance.controller.histories.contracts.entry import Entry
from pykraft.conformance.controller.histories.step import Step
from pykraft.core.controller.election import ElectionType
from pykraft.core.image.model import PartitionRegistration, ResourceType
from pykraft.protocol.api import ApiKey


class Aspect(IntEnum):
    """What a case checks about a kind of step. The value is the last digit of the case's id."""

    DECISION = 1
    EFFECT = 2
    RESTRAINT = 3
    LIKE_KAFKA = 4


class Operation(NamedTuple):
    """A kind of step, with the words for the rules of its cases.

    `rejected` completes "must reject", and `effect` completes "after it is accepted,". `applies` picks the steps of
    `api` that are of this kind. A step is of the last kind that applies.
    """

    number: int
    api: ApiKey
    name: str
    rejected: str
    effect: str
    source: str
    applies: Callable[[Step, Sequence[Entry]], bool] = lambda *_: True
    aspects: Sequence[Aspect] = tuple(Aspect)

    def case_id(self, aspect: Aspect) -> str:
        """Return the id of the case that checks one aspect of this kind of step."""
        return f"C-GEN-{self.number}{aspect.value}"


def named_partitions(step: Step, entries: Iterable[Entry]) -> list[PartitionRegistration]:
    """Return the earlier states of the existing partitions that the entries are about."""
    return [step.before.partitions[each.subject] for each in entries if each.subject in step.before.partitions]


def _is_for_brokers(step: Step, _: Sequence[Entry]) -> bool:
    return any(each.resource_type == ResourceType.BROKER for each in step.request.resources)


_REGISTRATION: Final = (
    "a wrong cluster id, an unsupported metadata.version, and another incarnation of an unfenced broker"
)
_STALE: Final = "a broker epoch other than the registered one"
_LEFT: Final = "must lead no partition, and may stay in an ISR only as its last member"
_ISR: Final = (
    "a wrong sender or epoch, an ISR without the leader, a new member that is not an active replica, and RECOVERING"
    " with followers or after the recovery"
)
_ISR_EFFECT: Final = "the log and the response must have the requested ISR and LeaderRecoveryState"
_REPLICAS: Final = "replicas that are missing, repeated or not registered"
_CONFIGS: Final = "an unknown topic, an unknown config and an invalid value"
_REWRITTEN: Final = "Each value that is set must get a record even if it is unchanged, so that brokers reload files"
_REPLICATION: Final = "ReplicationControlManager"

OPERATIONS: Final = (
    Operation(
        10,
        ApiKey.BROKER_REGISTRATION,
        "the registration of a new broker",
        _REGISTRATION,
        "the log must have the broker as fenced, with the epoch of the response and the fields of the request",
        "ClusterControlManager.registerBroker",
    ),
    Operation(
        11,
        ApiKey.BROKER_REGISTRATION,
        "the registration of a restarted broker",
        _REGISTRATION,
        "the log must have the new incarnation with a higher epoch, fenced and not in controlled shutdown",
        "ClusterControlManager.registerBroker",
        lambda step, _: step.broker is not None,
    ),
    Operation(
        12,
        ApiKey.BROKER_REGISTRATION,
        "a repeated registration",
        "",
        "the log must have the broker with the epoch of the response, which is not lower than before",
        "ClusterControlManager.registerBroker",
        lambda step, _: step.broker is not None and step.broker.incarnation_id == step.request.incarnation_id,
    ),
    Operation(
        13,
        ApiKey.BROKER_HEARTBEAT,
        "a heartbeat that asks to serve",
        _STALE,
        "IsFenced must agree with the log, and a fenced broker that has not read its registration must stay fenced",
        f"{_REPLICATION}.handleBrokerUnfenced",
    ),
    Operation(
        14,
        ApiKey.BROKER_HEARTBEAT,
        "a heartbeat with WantFence",
        _STALE,
        f"the broker must be fenced, {_LEFT}",
        f"{_REPLICATION}.handleBrokerFenced",
        lambda step, _: step.request.want_fence,
    ),
    Operation(
        15,
        ApiKey.BROKER_HEARTBEAT,
        "a heartbeat with WantShutDown",
        _STALE,
        f"a broker that is told to shut down {_LEFT}",
        "BrokerHeartbeatManager.calculateNextBrokerState; KAFKA-14292",
        lambda step, _: step.request.want_shut_down,
    ),
    Operation(
        16,
        ApiKey.BROKER_HEARTBEAT,
        "a heartbeat with OfflineLogDirs",
        "",
        f"the registration must lack those directories. A replica in them {_LEFT}",
        f"{_REPLICATION}.handleDirectoriesOffline; KIP-858",
        lambda step, _: bool(step.request.offline_log_dirs),
    ),
    Operation(
        17,
        ApiKey.UNREGISTER_BROKER,
        "UnregisterBroker",
        "a broker that is not registered",
        f"the registration must be gone. The broker {_LEFT}",
        f"{_REPLICATION}.unregisterBroker",
    ),
    Operation(
        18,
        ApiKey.ASSIGN_REPLICAS_TO_DIRS,
        "AssignReplicasToDirs",
        "a partition of which the broker has no replica",
        f"the log must have the directory. A replica in an offline directory {_LEFT}",
        f"{_REPLICATION}.handleAssignReplicasToDirs; KIP-858",
    ),
    Operation(
        19,
        ApiKey.ALLOCATE_PRODUCER_IDS,
        "AllocateProducerIds",
        _STALE,
        "the block must follow all earlier blocks, and the log must mark it as used",
        "ProducerIdControlManager.generateNextProducerId",
    ),
    Operation(
        20, ApiKey.ALTER_PARTITION, "AlterPartition", _ISR, _ISR_EFFECT, f"{_REPLICATION}.alterPartition; KIP-841"
    ),
    Operation(
        21,
        ApiKey.ALTER_PARTITION,
        "AlterPartition during a reassignment",
        _ISR,
        f"{_ISR_EFFECT}, without removed replicas. A leader that the reassignment removes must get an error instead",
        f"{_REPLICATION}.alterPartition; KIP-455",
        lambda *step: any(each.is_reassigning for each in named_partitions(*step)),
    ),
    Operation(
        22,
        ApiKey.ALTER_PARTITION,
        "AlterPartition of a recovering leader",
        _ISR,
        _ISR_EFFECT,
        f"{_REPLICATION}.alterPartition; KIP-704",
        lambda *step: any(each.leader_recovery_state for each in named_partitions(*step)),
    ),
    Operation(
        23,
        ApiKey.ELECT_LEADERS,
        "a preferred election",
        "an unknown partition",
        "the first replica must be the leader",
        f"{_REPLICATION}.electLeader; KIP-460",
    ),
    Operation(
        24,
        ApiKey.ELECT_LEADERS,
        "an unclean election",
        "an unknown partition",
        "the partition must have a leader, and the same one if it had one before",
        f"{_REPLICATION}.electLeader; KIP-460",
        lambda step, _: step.request.election_type != ElectionType.PREFERRED,
    ),
    Operation(
        25,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        "a reassignment",
        f"an unknown partition, a forbidden change of the replication factor, and {_REPLICAS}",
        "the partition must have the target replicas in their order, and meanwhile the adding and removing ones",
        f"{_REPLICATION}.changePartitionReassignment; KIP-455",
    ),
    Operation(
        26,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        "the cancellation of a reassignment",
        "a partition without a reassignment, and one that would need an unclean election which its topic forbids",
        "the partition must have its original replicas, and no adding or removing ones",
        f"{_REPLICATION}.cancelPartitionReassignment; KIP-455",
        lambda step, _: any(each.replicas is None for topic in step.request.topics for each in topic.partitions),
    ),
    Operation(
        27,
        ApiKey.LIST_PARTITION_REASSIGNMENTS,
        "ListPartitionReassignments",
        "",
        "the response must have exactly those of the requested reassignments that the log has",
        f"{_REPLICATION}.listPartitionReassignments",
        aspects=(Aspect.DECISION, Aspect.EFFECT),
    ),
    Operation(
        28,
        ApiKey.CREATE_TOPICS,
        "CreateTopics",
        f"an existing topic, an illegal name, an invalid config, impossible counts, and {_REPLICAS}",
        "the log and the response must have the topic with exactly the requested partitions and configs. Each partition"
        " must have a leader, and only active replicas in its ISR",
        f"{_REPLICATION}.createTopics; KAFKA-14337; KAFKA-14612",
    ),
    Operation(
        29,
        ApiKey.CREATE_PARTITIONS,
        "CreatePartitions",
        f"an unknown topic, a count that is no increase, a wrong number of assignments, and {_REPLICAS}",
        "the log must have the new partitions, each with a leader and with only active replicas in its ISR",
        f"{_REPLICATION}.createPartitions",
    ),
    Operation(
        30,
        ApiKey.DELETE_TOPICS,
        "DeleteTopics",
        "an unknown name, and the id of a deleted topic",
        "the topic and its configs must be gone",
        f"{_REPLICATION}.deleteTopics",
    ),
    Operation(
        31,
        ApiKey.INCREMENTAL_ALTER_CONFIGS,
        "IncrementalAlterConfigs of topics",
        _CONFIGS,
        "the log must have each change, with no list item twice, and the other configs as before",
        "ConfigurationControlManager.incrementalAlterConfigs; KIP-339",
    ),
    Operation(
        32,
        ApiKey.INCREMENTAL_ALTER_CONFIGS,
        "IncrementalAlterConfigs of brokers",
        "",
        f"the log must have each change, and the other configs as before. {_REWRITTEN}",
        "ConfigurationControlManager.incrementalAlterConfigs; KAFKA-14136",
        _is_for_brokers,
    ),
    Operation(
        33,
        ApiKey.ALTER_CONFIGS,
        "AlterConfigs of topics",
        _CONFIGS,
        "the topic must have exactly the configs of the request",
        "ConfigurationControlManager.legacyAlterConfigs",
    ),
    Operation(
        34,
        ApiKey.ALTER_CONFIGS,
        "AlterConfigs of brokers",
        "",
        f"the broker must have exactly the configs of the request. {_REWRITTEN}",
        "ConfigurationControlManager.legacyAlterConfigs; KAFKA-14136",
        _is_for_brokers,
    ),
    Operation(
        35,
        ApiKey.CREATE_ACLS,
        "CreateAcls",
        "",
        "the log must have the ACL exactly once",
        "AclControlManager.createAcls",
    ),
    Operation(
        36,
        ApiKey.DELETE_ACLS,
        "DeleteAcls",
        "",
        "the ACLs that match the filter must be gone, and the response must list exactly those",
        "AclControlManager.deleteAcls; KIP-290",
    ),
    Operation(
        37,
        ApiKey.ALTER_CLIENT_QUOTAS,
        "AlterClientQuotas",
        "a quota that the type of entity does not have",
        "the log must have each change, and the entity's other quotas as before",
        "ClientQuotaControlManager.alterClientQuotas; KIP-546",
    ),
    Operation(
        38,
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
        "AlterUserScramCredentials",
        "an unknown mechanism, too few iterations, two changes of one credential, and the deletion of an unknown one",
        "a deleted credential must be gone, and a new one must have the keys of its salted password",
        "ScramControlManager.alterCredentials; KIP-554",
    ),
)


def operation_of(step: Step, entries: Sequence[Entry]) -> Operation:
    """Return the kind of a step: the last of OPERATIONS that applies, since special kinds follow general ones."""
    api = step.api
    return next(each for each in reversed(OPERATIONS) if each.api is api and each.applies(step, entries))
