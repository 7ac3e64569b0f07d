"""The releases of Kafka whose controller pykraft can replace, and what their controllers do differently.

Every such difference is a property of `Release`, except for two kinds of facts: what a level of metadata.version
enables is in `pykraft.core.image.metadata_version`, and in which releases a config exists is part of its definition, in
`pykraft.core.controller.configs`. docs/internals/adding-a-release.md lists what a new release needs.

A release stands for one patch release: 3.4.1, 3.5.2, 3.6.2, 3.7.2, 3.8.1, 3.9.1, 4.0.2, 4.1.2, 4.2.2, 4.3.2 or 4.4.0.
Each property names the class of Kafka's that has the rule.
"""

from collections.abc import Mapping
from functools import cache
from typing import Final, NamedTuple

from pykraft.core.image.metadata_version import (
    ELR_VERSION,
    FEATURE_NAME,
    GROUP_VERSION,
    KRAFT_VERSION,
    SHARE_VERSION,
    STREAMS_VERSION,
    TRANSACTION_VERSION,
    MetadataVersion,
    UnknownMetadataVersionError,
    metadata_version_from_text,
)
from pykraft.core.image.model import FeatureRange
from pykraft.protocol import api
from pykraft.protocol.api import ApiKey


class Release(NamedTuple):
    """A release of Kafka: `Release(3, 9)`, written `3.9`. Of two releases the later one is greater."""

    major: int
    minor: int

    def __str__(self) -> str:
        return f"{self.major}.{self.minor}"

    @classmethod
    def from_text(cls, text: str) -> Release:
        """Parse a release from `3.9`, a patch version such as `3.9.1`, or a metadata.version such as `3.9-IV0`.

        Raises UnknownMetadataVersionError for unknown text, or a release older than all in RELEASES.
        """
        choices = f"use one of {RELEASES[0]} … {RELEASES[-1]}"
        try:
            version = metadata_version_from_text(text)
        except UnknownMetadataVersionError:
            raise UnknownMetadataVersionError(f"unknown release {text!r}: {choices}") from None
        release = cls.of_metadata_version(version)
        if str(release) != version.release:
            raise UnknownMetadataVersionError(f"the controller of {version.release} cannot be replaced: {choices}")
        return release

    @classmethod
    def of_metadata_version(cls, version: MetadataVersion) -> Release:
        """Return the release that introduced a metadata.version, but at least the oldest supported release."""
        major, minor = version.release.split(".")
        return max(cls(int(major), int(minor)), RELEASES[0])

    # -- what it offers ------------------------------------------------------------------------------------------

    @property
    def apis(self) -> Mapping[ApiKey, tuple[int, int]]:
        """(lowest, highest version) of each API on the controller's listener, in the order of their keys.

        A highest version that is unstable in this release is left out. Source: the messages whose listeners include
        `controller`, clients/src/main/resources/common/message/*.json.
        """
        return _controller_apis(self)

    @property
    def features(self) -> tuple[FeatureRange, ...]:
        """The features that the controller supports, as it advertises them in ApiVersions and in its registration.

        Source: Feature.java, KRaftVersion.java.
        """
        return _FEATURES[self]

    @property
    def metadata_versions(self) -> tuple[MetadataVersion, ...]:
        """The levels of metadata.version that the controller supports, in ascending order.

        Source: MetadataVersion.java.
        """
        supported = next(feature for feature in self.features if feature.name == FEATURE_NAME)
        return tuple(map(MetadataVersion, range(supported.min_version, supported.max_version + 1)))

    @property
    def advertises_migration_readiness(self) -> bool:
        """Whether ApiVersions responses say that the migration from ZooKeeper is enabled.

        Source: ApiVersionManager.scala.
        """
        return self >= (3, 5)

    @property
    def advertises_finalized_features(self) -> bool:
        """Whether ApiVersions responses hold the finalized features and their offset.

        Source: ApiVersionManager.scala.
        """
        return self >= (3, 6)

    @property
    def has_mutation_quotas(self) -> bool:
        """Whether the quota controller_mutation_rate is enforced (KIP-599). Source: ControllerApis.scala."""
        return self >= (3, 5)

    # -- the quorum ----------------------------------------------------------------------------------------------

    @property
    def has_dynamic_quorums(self) -> bool:
        """Whether the log can hold the voters, which is kraft.version 1 (KIP-853). Source: KRaftVersion.java."""
        return self >= (3, 9)

    @property
    def rejects_non_voters(self) -> bool:
        """Whether Vote, BeginQuorumEpoch and EndQuorumEpoch from a non-voter get INCONSISTENT_VOTER_SET.

        Kafka 3.8 and later process them, since in a dynamic quorum a record that the receiver has not fetched yet may
        make the sender a voter. Source: KafkaRaftClient.java.
        """
        return self < (3, 8)

    @property
    def has_pre_votes(self) -> bool:
        """Whether a voter holds a pre-vote before it starts a new epoch (KIP-996). Source: QuorumState.java."""
        return self >= (4, 0)

    @property
    def limits_fetch_sizes(self) -> bool:
        """Whether the leader keeps to the MaxBytes of a Fetch, and a replica has settings for the size of its fetches.

        Source: KafkaRaftClient.tryCompleteFetchRequest, QuorumConfig.java (KAFKA-19541).
        """
        return self >= (4, 3)

    @property
    def advertises_voter_address(self) -> bool:
        """Whether a controller listener without a host is advertised with this node's entry in the static voters.

        Earlier releases advertise the machine's name. Source: KafkaConfig.effectiveAdvertisedControllerListeners
        (KAFKA-20380).
        """
        return self >= (4, 2)

    @property
    def upgrades_running_quorums(self) -> bool:
        """Whether UpdateFeatures with kraft.version 1 moves the voters of the running quorum to the log.

        4.0 accepts the update and changes nothing. Source: FeatureControlManager.java, KafkaRaftClient.java.
        """
        return self >= (4, 1)

    # -- UpdateFeatures ------------------------------------------------------------------------------------------

    @property
    def updates_all_features_or_none(self) -> bool:
        """Whether UpdateFeatures changes nothing when one feature is refused.

        Earlier releases accept or refuse each feature by itself. Source: FeatureControlManager.updateFeatures.
        """
        return self >= (4, 0)

    @property
    def records_kraft_version(self) -> bool:
        """Whether UpdateFeatures writes a FeatureLevelRecord for kraft.version, as for every other feature.

        Later releases leave the level to the quorum, and write a NoOpRecord. Source:
        FeatureControlManager.updateFeature.
        """
        return self < (4, 1)

    @property
    def replays_kraft_version(self) -> bool:
        """Whether a FeatureLevelRecord for kraft.version counts as a finalized level.

        Later releases skip the record. Source: FeatureControlManager.replay, FeaturesDelta.replay (KAFKA-18979).
        """
        return self < (4, 0)

    @property
    def names_both_levels_of_refused_downgrade(self) -> bool:
        """Whether the message that refuses a downgrade of metadata.version names the current level too.

        Source: FeatureControlManager.unsupportedMetadataDowngrade.
        """
        return self >= (4, 2)

    def finalized_levels(self, recorded: Mapping[str, int]) -> dict[str, int]:
        """Return those of the feature levels in a log's records that count as finalized in this release."""
        return {name: level for name, level in recorded.items() if name != KRAFT_VERSION or self.replays_kraft_version}

    def knows_feature(self, name: str) -> bool:
        """Whether UpdateFeatures accepts this feature, if only at level 0.

        Releases before 4.0 accept any name. 4.1 knows streams.version, and supports no level of it yet.
        Source: Feature.featureFromName.
        """
        if self < (4, 0) or any(feature.name == name for feature in self.features):
            return True
        return name == STREAMS_VERSION and self == (4, 1)

    @property
    def treats_missing_features_as_level_0(self) -> bool:
        """Whether a broker that does not list a feature supports level 0 of it.

        In earlier releases it supports no level, so that the feature cannot even be set to 0.
        Source: QuorumFeatures.reasonNotSupported.
        """
        return self >= (3, 7)

    # -- BrokerRegistration: ClusterControlManager.registerBroker --------------------------------------------------

    @property
    def makes_kraft_brokers_wait_for_migration(self) -> bool:
        """Whether brokers in KRaft mode are refused until the metadata is migrated.

        Source: ClusterControlManager.java.
        """
        return self >= (3, 5)

    @property
    def requires_inter_broker_listener(self) -> bool:
        """Whether a broker in ZooKeeper mode must have the listener of the controller's inter.broker.listener.name.

        Source: ClusterControlManager.java (KAFKA-16468).
        """
        return self >= (3, 9)

    @property
    def requires_metadata_version(self) -> bool:
        """Whether a broker must list metadata.version among its features.

        Earlier releases assume that a broker that omits it supports only the first level. Source:
        ClusterControlManager.java.
        """
        return self >= (4, 0)

    @property
    def requires_finalized_features(self) -> bool:
        """Whether a broker must list every feature that is finalized at a level above 0.

        Source: ClusterControlManager.java.
        """
        return self >= (3, 9)

    @property
    def checks_features_without_level(self) -> bool:
        """Whether a feature that is not finalized counts as level 0, which the broker must support.

        Earlier releases do not check it. Source: ClusterControlManager.java.
        """
        return self >= (3, 8)

    @property
    def keeps_state_of_same_incarnation(self) -> bool:
        """Whether a broker that registers again without a restart stays unfenced or in controlled shutdown.

        Earlier releases fence it. Source: ClusterControlManager.java.
        """
        return self >= (3, 7)

    @property
    def keeps_epoch_of_same_incarnation(self) -> bool:
        """Whether a broker that registers again without a restart keeps its epoch.

        Source: ClusterControlManager.java.
        """
        return self >= (3, 9)

    @property
    def detects_unclean_shutdowns(self) -> bool:
        """Whether the registration of a restarted broker shows if its shutdown was clean (KIP-966).

        The broker is then removed from every ISR and, after an unclean shutdown, from the eligible leader replicas.
        Earlier releases fence the previous incarnation instead. Source: ReplicationControlManager.java,
        handleBrokerShutdown.
        """
        return self >= (4, 0)

    # -- brokers and partitions ----------------------------------------------------------------------------------

    @property
    def keeps_sessions_of_fenced_brokers(self) -> bool:
        """Whether every heartbeat renews a broker's session, also if the broker is fenced or has shut down.

        No other incarnation can register before that session ends, and its end fences the broker once more. Source:
        QuorumController.processBrokerHeartbeat, BrokerHeartbeatTracker.java.
        """
        return self >= (4, 0)

    @property
    def forgets_offset_on_registration_change(self) -> bool:
        """Whether the metadata offset that a broker reported is forgotten when its registration changes.

        Source: ClusterControlManager.java, replayRegistrationChange.
        """
        return self >= (3, 7)

    @property
    def elects_unclean_leaders(self) -> bool:
        """Whether the controller obeys unclean.leader.election.enable: a partition gets a leader that is not in sync
        when no other replica lives.

        Earlier releases do so only when ElectLeaders asks for it. Source:
        ConfigurationControlManager.uncleanLeaderElectionEnabledForTopic (KAFKA-12670).
        """
        return self >= (3, 9)

    @property
    def keeps_epoch_when_last_isr_member_stays(self) -> bool:
        """Whether an attempt to remove the last ISR member, which stays in the ISR, leaves the leader epoch unchanged.

        Earlier releases start a new epoch, as for every ISR that shrinks. Source: PartitionChangeBuilder.java,
        triggerLeaderEpochBumpForIsrShrinkIfNeeded.
        """
        return self >= (3, 8)

    @property
    def completes_reassignment_with_all_in_sync(self) -> bool:
        """Whether a reassignment is complete only when all of its target replicas are in sync.

        In other releases only the added replicas must be in sync, but see `completes_smaller_set_with_all_in_sync`.
        Source: PartitionReassignmentReplicas.java.
        """
        return (3, 8) <= self < (4, 3)

    @property
    def completes_smaller_set_with_all_in_sync(self) -> bool:
        """Whether a reassignment that lowers the replica count completes only when all target replicas are in sync.

        Source: PartitionReassignmentReplicas.java.
        """
        return self >= (3, 8)

    # -- topics, configs, tokens ---------------------------------------------------------------------------------

    @property
    def refuses_own_topic_as_invalid(self) -> bool:
        """Whether CreateTopics refuses __cluster_metadata with INVALID_REQUEST.

        Earlier releases answer TOPIC_AUTHORIZATION_FAILED. Source: ControllerApis.createTopics.
        """
        return self >= (3, 9)

    @property
    def deletes_empty_client_znodes(self) -> bool:
        """Whether a ZooKeeper-mode broker deletes the znode of a user, client or address that has lost its last entry.

        Source: AdminZkClient.tryCleanQuotaNodes.
        """
        return self >= (3, 5)

    @property
    def checks_controller_before_config_writes(self) -> bool:
        """Whether a ZooKeeper-mode broker writes no config while there is a KRaft controller, or none.

        Source: KafkaZkClient.setOrCreateEntityConfigs.
        """
        return self >= (3, 7)

    @property
    def requires_delete_policy_for_tiering(self) -> bool:
        """Whether a topic with remote.storage.enable=true needs cleanup.policy=delete.

        Earlier releases only refuse `compact`. Source: LogConfig.validateRemoteStorageRequiresDeleteCleanupPolicy.
        """
        return self >= (4, 1)

    @property
    def allows_tiering_without_cleanup(self) -> bool:
        """Whether a topic with remote.storage.enable=true may have an empty cleanup.policy.

        Source: LogConfig.validateRemoteStorageRequiresDeleteCleanupPolicy.
        """
        return self != (4, 1)

    @property
    def has_client_metrics_configs(self) -> bool:
        """Whether resources of the type CLIENT_METRICS have configs (KIP-714). Source: ConfigResource.java."""
        return self >= (3, 7)

    @property
    def has_typed_client_metrics(self) -> bool:
        """Whether configs of client metrics have types, by which their values are checked.

        Source: ClientMetricsConfigs.java.
        """
        return self >= (4, 0)

    @property
    def shows_defaults_of_client_metrics(self) -> bool:
        """Whether DescribeConfigs lists all configs of client metrics, with their types, not only those that are set.

        Source: ConfigHelper.scala.
        """
        return self >= (4, 1)

    @property
    def refuses_empty_entries(self) -> bool:
        """Whether lists among the configs of brokers and client metrics may not have an empty entry (KIP-1161).

        Source: ConfigDef.ValidList.
        """
        return self >= (4, 2)

    @property
    def has_group_configs(self) -> bool:
        """Whether resources of the type GROUP have configs (KIP-848). Source: ConfigResource.java."""
        return self >= (4, 0)

    @property
    def shows_synonyms_of_group_configs(self) -> bool:
        """Whether DescribeConfigs lists broker configs as the synonyms of group configs.

        Source: GroupConfig.brokerSynonym, ConfigHelper.scala.
        """
        return self >= (4, 3)

    @property
    def checks_only_given_group_configs(self) -> bool:
        """Whether only explicitly set group configs are range-checked, with the numeric limits in the error message.

        Earlier releases check the defaults of the others too, and name the broker config that has the bound.
        Source: GroupConfig.validate.
        """
        return self >= (4, 4)

    @property
    def refuses_unknown_lists_as_invalid(self) -> bool:
        """Whether a broker returns INVALID_CONFIG for an APPEND to, or a SUBTRACT from, a config that it does not know.

        Earlier releases return UNKNOWN_SERVER_ERROR. Source: ConfigAdminManager.prepareIncrementalConfigs.
        """
        return self >= (4, 3)

    @property
    def drops_unsupported_configs(self) -> bool:
        """Whether replaying the log leaves out configs of topics, groups and client metrics that this release lacks.

        In earlier releases they stay, and no config of their resource can be changed before they are deleted.
        Source: ConfigurationControlManager.replay.
        """
        return self >= (4, 2)

    @property
    def limits_config_values(self) -> bool:
        """Whether the value of a config is refused when appending makes it too long for its record.

        Source: ConfigurationControlManager.validateAlterConfig.
        """
        return self >= (4, 1)

    @property
    def has_cordoned_log_dirs(self) -> bool:
        """Whether brokers have the config `cordoned.log.dirs` (KIP-1066). Source: ConfigurationControlManager.java."""
        return self >= (4, 3)

    @property
    def configures_registered_controllers(self) -> bool:
        """Whether dynamic configs can be set for a registered controller that is not in controller.quorum.voters.

        Source: QuorumController.ConfigResourceExistenceChecker (KAFKA-18928).
        """
        return self >= (4, 3)

    @property
    def shows_replication_quotas_as_dynamic(self) -> bool:
        """Whether DescribeConfigs reports the replication throttle rates as writable.

        Earlier releases report them as read-only, although they can be altered. Source: DynamicBrokerConfig.java.
        """
        return self >= (4, 3)

    @property
    def counts_additional_partitions(self) -> bool:
        """Whether CreatePartitions refuses too many partitions before it checks any topic.

        Source: ReplicationControlManager.validateTotalNumberOfPartitions.
        """
        return self >= (4, 3)

    @property
    def alters_own_loggers(self) -> bool:
        """Whether IncrementalAlterConfigs of a BROKER_LOGGER alters the log levels of the controller.

        Earlier releases refuse this resource type. Source: ControllerApis.scala, RuntimeLoggerManager.java.
        """
        return self >= (3, 7)

    @property
    def requires_finite_quotas(self) -> bool:
        """Whether AlterClientQuotas refuses NaN and infinity. Source: ClientQuotaControlManager.java."""
        return self >= (4, 3)

    @property
    def has_two_phase_commit_acls(self) -> bool:
        """Whether ACLs may be about the operation TWO_PHASE_COMMIT (KIP-939). Source: AclOperation.java."""
        return self >= (4, 1)

    @property
    def refuses_many_acl_deletions_as_invalid(self) -> bool:
        """Whether DeleteAcls fails with INVALID_REQUEST if it would write too many records.

        Source: AclControlManager.deleteAcls (KAFKA-19411).
        """
        return self >= (4, 0)

    @property
    def has_cidr_acls(self) -> bool:
        """Whether the host of an ACL with a `/` is a range of addresses (CIDR). Source: AclControlManager.java."""
        return self >= (4, 4)

    @property
    def removes_expired_tokens_on_request(self) -> bool:
        """Whether ExpireDelegationToken with a negative period can remove a token that has already expired.

        In these releases the response has the time of the removal. Earlier releases reject the request for an expired
        token, and otherwise respond with the period. Source: DelegationTokenControlManager.expireDelegationToken.
        """
        return self >= (3, 7)

    @property
    def has_new_group_coordinator(self) -> bool:
        """Whether classic groups run in the coordinator of KIP-848. Source: GroupCoordinatorService.java."""
        return self >= (4, 0)

    @property
    def verifies_transactions(self) -> bool:
        """Whether a partition leader verifies a transaction with its coordinator before appending to it (KIP-890).

        Source: AddPartitionsToTxnManager.scala.
        """
        return self >= (3, 6)

    @property
    def has_abortable_transactions(self) -> bool:
        """Whether a failed transaction verification returns TRANSACTION_ABORTABLE instead of INVALID_TXN_STATE.

        Source: Errors.java.
        """
        return self >= (3, 8)

    @property
    def keeps_start_of_last_transaction(self) -> bool:
        """Whether a coordinator still shows the last transaction's start time after InitProducerId.

        Source: TransactionMetadata.completeTransitionTo.
        """
        return self < (4, 1)

    @property
    def verifies_each_producer_epoch(self) -> bool:
        """Whether a partition leader verifies an open transaction again when the producer epoch changes.

        Source: UnifiedLog.hasOngoingTransaction.
        """
        return self >= (4, 0)

    @property
    def fences_before_every_verification(self) -> bool:
        """Whether a partition leader rejects a stale producer epoch before it verifies a transaction of any version.

        Other releases do so only with transaction v2. Source: UnifiedLog.maybeStartTransactionVerification.
        """
        return self >= (4, 1)

    @property
    def requires_sequence_0_in_version_2(self) -> bool:
        """Whether, with transaction v2, a producer that a partition does not know must begin with sequence number 0.

        Source: ProducerAppendInfo.checkSequence.
        """
        return self >= (4, 1)

    @property
    def refuses_zstd_to_old_consumers(self) -> bool:
        """Whether a Fetch before v10 of a topic with compression.type=zstd fails. Source: KafkaApis.scala."""
        return self < (4, 0)

    @property
    def fails_fetch_with_null_records(self) -> bool:
        """Whether a Fetch response with a top-level error has null `records` in its partitions.

        Source: FetchResponse.java.
        """
        return self < (4, 0)

    @property
    def waits_before_deleting_groups(self) -> bool:
        """Whether DeleteGroups first waits until the coordinator's last write is replicated.

        That wait comes from an extra step for share groups (KIP-932).
        """
        return self >= (4, 1)

    @property
    def commits_only_with_min_isr(self) -> bool:
        """Whether the high watermark stops advancing while the ISR is below min.insync.replicas (KIP-966).

        That minimum is then capped at the replication factor. Source: Partition.scala.
        """
        return self >= (3, 7)

    def effective_min_isr(self, configured: int, replicas: int) -> int:
        """The size of ISR that a broker requires for acks=all. Source: Partition.effectiveMinIsr."""
        return min(configured, replicas) if self.commits_only_with_min_isr else configured

    # -- consumer groups of KIP-848: GroupMetadataManager.java, ConsumerGroup.java ------------------------------------

    @property
    def reassigns_when_racks_change(self) -> bool:
        """Whether a group gets a new epoch when the racks of a subscribed partition change (KIP-1101)."""
        return self >= (4, 1)

    @property
    def reassigns_after_a_dropped_pattern(self) -> bool:
        """Whether a consumer group's epoch is bumped when a member drops its regex subscription."""
        return self >= (4, 1)

    @property
    def counts_revocations_in_member_epochs(self) -> bool:
        """Whether a consumer's member epoch is incremented when it has revoked partitions and must revoke more."""
        return self < (4, 2)

    @property
    def lets_fenced_members_rejoin(self) -> bool:
        """Whether an existing consumer group member may rejoin with epoch 0 instead of getting FENCED_MEMBER_EPOCH."""
        return self >= (4, 2)

    @property
    def revokes_topics_at_once(self) -> bool:
        """Whether unsubscribing revokes a consumer's partitions at once, before there is a new target assignment."""
        return self >= (4, 2)

    @property
    def keeps_classic_members_out(self) -> bool:
        """Whether JoinGroup to a consumer group fails while group.consumer.migration.policy is disabled."""
        return self >= (4, 2)

    @property
    def batches_assignments(self) -> bool:
        """Whether a consumer group's target assignment may lag behind its group epoch (KIP-1263).

        In these releases, a new group and its empty assignment start at epoch 1.
        """
        return self >= (4, 3)

    @property
    def has_assignment_epochs(self) -> bool:
        """Whether a consumer may commit offsets with any member epoch since it was given the partition (KIP-1251)."""
        return self >= (4, 3)

    @property
    def readmits_static_members_to_full_groups(self) -> bool:
        """Whether a static member may rejoin a consumer group that has reached its maximum size."""
        return self >= (4, 3)

    @property
    def describes_partitions_being_revoked(self) -> bool:
        """Whether ConsumerGroupDescribe includes the partitions pending revocation in a member's assignment."""
        return self >= (4, 3)

    # -- the migration from ZooKeeper ----------------------------------------------------------------------------

    @property
    def has_zookeeper(self) -> bool:
        """Whether brokers in ZooKeeper mode and the migration from ZooKeeper exist. Source: KafkaConfig.scala."""
        return self < (4, 0)

    @property
    def migration_version_min(self) -> MetadataVersion:
        """The lowest metadata.version at which a migration can begin. Source: ActivationRecordsGenerator.java."""
        return MetadataVersion.IBP_3_4_IV0 if self < (3, 7) else MetadataVersion.IBP_3_6_IV1

    @property
    def records_absence_of_migration(self) -> bool:
        """Whether a new log gets a ZkMigrationStateRecord even if migration is disabled.

        This applies if the metadata.version is at least `migration_version_min`. Source:
        ActivationRecordsGenerator.java; in 3.5 QuorumController.generateActivationRecords.
        """
        return (3, 5) <= self < (4, 0)

    @property
    def migrates_producer_ids_in_use(self) -> bool:
        """Whether the migration wrongly treats the last allocated block of producer ids as the next free block.

        Source: ZkMigrationClient.scala (KAFKA-15552, repaired in 3.5.2).
        """
        return self < (3, 6)

    @property
    def migrates_access_settings(self) -> bool:
        """Whether the migration copies ACLs, decrypts secrets of brokers, and gives quotas their entity type.

        Source: ZkMigrationClient.scala (KAFKA-14796, KAFKA-14801).
        """
        return self >= (3, 5)

    @property
    def migrates_entity_names(self) -> bool:
        """Whether the migration unescapes the names of users and clients, and recognizes the default entity.

        Source: ZkConfigMigrationClient.scala (KAFKA-16222, KAFKA-16411, repaired in 3.6.2 and 3.7.1).
        """
        return self >= (3, 6)

    @property
    def skips_pending_deletions(self) -> bool:
        """Whether the migration leaves out topics that are marked for deletion.

        Source: ZkTopicMigrationClient.scala (KAFKA-15605).
        """
        return self >= (3, 6)

    @property
    def deletes_metadata_log_for_migration(self) -> bool:
        """Whether a broker that starts in migration mode deletes its copy of an earlier metadata log.

        Source: KafkaServer.scala (KAFKA-16463, from 3.7.1 on).
        """
        return self >= (3, 7)

    @property
    def supports_several_log_dirs(self) -> bool:
        """Whether several log directories of a KRaft broker are meant for production (KIP-858)."""
        return self >= (3, 8)

    @property
    def drops_markers_of_offline_partitions(self) -> bool:
        """Whether a transaction coordinator treats a leaderless partition as deleted, and sends it no marker.

        Source: KRaftMetadataCache.getPartitionLeaderEndpoint (KAFKA-20734).
        """
        return self >= (4, 3)


def _metadata_versions(first: MetadataVersion, last: MetadataVersion) -> FeatureRange:
    return FeatureRange(FEATURE_NAME, first.value, last.value)


_V: Final = MetadataVersion
_KRAFT: Final = FeatureRange(KRAFT_VERSION, 0, 1)
_FEATURES_4_0: Final = (
    FeatureRange(ELR_VERSION, 0, 1),
    FeatureRange(GROUP_VERSION, 0, 1),
    _KRAFT,
    FeatureRange(TRANSACTION_VERSION, 0, 2),
)
_STREAMS: Final = FeatureRange(STREAMS_VERSION, 0, 1)
_FEATURES_4_2: Final = (*_FEATURES_4_0, FeatureRange(SHARE_VERSION, 0, 1), _STREAMS)
_FEATURES: Final[Mapping[Release, tuple[FeatureRange, ...]]] = frozendict(
    {
        Release(3, 4): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_4_IV0),),
        Release(3, 5): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_5_IV2),),
        Release(3, 6): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_6_IV2),),
        Release(3, 7): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_7_IV4),),
        Release(3, 8): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_8_IV0),),
        Release(3, 9): (_metadata_versions(_V.IBP_3_0_IV1, _V.IBP_3_9_IV0), _KRAFT),
        Release(4, 0): (_metadata_versions(_V.IBP_3_3_IV3, _V.IBP_4_0_IV3), *_FEATURES_4_0),
        Release(4, 1): (
            _metadata_versions(_V.IBP_3_3_IV3, _V.IBP_4_1_IV1),
            *_FEATURES_4_0,
            FeatureRange(SHARE_VERSION, 0, 1),
        ),
        Release(4, 2): (_metadata_versions(_V.IBP_3_3_IV3, _V.IBP_4_2_IV1), *_FEATURES_4_2),
        Release(4, 3): (_metadata_versions(_V.IBP_3_3_IV3, _V.IBP_4_3_IV0), *_FEATURES_4_2),
        Release(4, 4): (
            _metadata_versions(_V.IBP_3_3_IV3, _V.IBP_4_4_IV2),
            *_FEATURES_4_0,
            FeatureRange(SHARE_VERSION, 0, 2),
            _STREAMS,
        ),
    }
)

RELEASES: Final = tuple(_FEATURES)
"""Every release that pykraft can replace the controller of, in ascending order."""
DEFAULT_RELEASE: Final = Release(3, 9)
EVERY_FEATURE: Final = tuple(
    FeatureRange(name, 0, 2**15 - 1)
    for name in sorted({each.name for features in _FEATURES.values() for each in features})
)
"""The widest level range for each known feature, so that future levels are included."""


@cache
def _controller_apis(release: Release) -> Mapping[ApiKey, tuple[int, int]]:
    patch = next(known for known in api.releases() if known.startswith(f"{release}."))
    return frozendict(
        {
            key: (spec.min_version, spec.max_version - spec.latest_version_unstable)
            for key, spec in sorted(api.release_apis(patch).items())
            if "controller" in spec.listeners
        }
    )
