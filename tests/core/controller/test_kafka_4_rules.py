"""Rules that the controllers of Kafka 4.0 to 4.4 have introduced, tested on both sides of their first release."""

import pytest
from msgspec.structs import replace

from pykraft.core.controller.acls import create_acls, delete_acls
from pykraft.core.controller.activation import EarlyFinalizationError, activation_records
from pykraft.core.controller.alter_configs import incremental_alter_configs
from pykraft.core.controller.authorizer import AclOperation, AclResourceType, Authorizer
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER
from pykraft.core.controller.configs.unsupported import drop_unsupported_configs
from pykraft.core.controller.controller_registration import register_controller
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.features import UpgradeType, update_features
from pykraft.core.controller.fencing import fence_stale_broker
from pykraft.core.controller.reassignment import alter_partition_reassignments
from pykraft.core.controller.registration import register_broker
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, KRAFT_VERSION, MetadataVersion
from pykraft.core.image.model import Acl, ResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignments
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.controller_registration_request import ControllerRegistrationRequestData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import BrokerFeature, RegisterBrokerRecord
from tests.core.controller.cluster import SESSION_MS, Cluster

V, OK, INVALID_CONFIG = MetadataVersion, ErrorCode.NONE, ErrorCode.INVALID_CONFIG


def cluster_of(release, version=V.IBP_3_9_IV0, **config):
    cluster = Cluster(version, **config)
    cluster.stand_for(release)
    return cluster


def configure(ctx, kind, name, values):
    changes = [configs.AlterableConfig(key, 0, value) for key, value in values.items()]
    request = configs.IncrementalAlterConfigsRequestData([configs.AlterConfigsResource(kind, name, changes)])
    return incremental_alter_configs(ctx, request)


def config_error(ctx, kind, name, values):
    return ErrorCode(configure(ctx, kind, name, values).response.responses[0].error_code)


def test_an_eligible_replica_leads_and_not_a_crashed_one_while_another_topics_replication_factor_changes():
    cluster, features = cluster_of("4.4", V.IBP_4_1_IV1), [Feature(FEATURE_NAME, 7, 33), Feature(ELR_VERSION, 0, 1)]
    cluster.apply([ApiMessageAndVersion(FeatureLevelRecord(ELR_VERSION, 1), 0)])
    for broker_id in (2, 3):
        cluster.register(broker_id, features=features)
        cluster.heartbeat(broker_id)
    cluster.run(lambda ctx: configure(ctx, ResourceType.BROKER, "", {"min.insync.replicas": "2"}))
    cluster.create("a", [2, 3], [2, 3])
    cluster.create("b", [2, 3])
    shrunk = reassignments.ReassignableTopic("a", [reassignments.ReassignablePartition(0, [2])])
    request = reassignments.AlterPartitionReassignmentsRequestData(topics=[shrunk])
    cluster.run(lambda ctx: alter_partition_reassignments(ctx, request))
    cluster.expire(3)
    assert (cluster.partition("a", 1).elr, cluster.partition("b").elr) == ((), (3,))

    cluster.expire(2)
    cluster.register(2, features=features)
    cluster.heartbeat(2)
    cluster.heartbeat(3)

    assert (cluster.partition("b").leader, cluster.partition("b").leader_recovery_state) == (3, 0)


def can_register(cluster, broker_id):
    try:
        register_broker(cluster.ctx(), cluster.registration(broker_id))
    except ApiError as error:
        if error.code is not ErrorCode.DUPLICATE_BROKER_REGISTRATION:
            raise
        return False
    return True


@pytest.mark.parametrize("wish", ["fence", "shut_down"])
@pytest.mark.parametrize(("release", "is_kept"), [("3.9", False), ("4.0", True)])
def test_a_fenced_broker_keeps_its_id_until_its_session_ends_with_another_fencing(release, is_kept, wish):
    cluster = cluster_of(release)
    cluster.start(2)
    assert cluster.heartbeat(2, **{wish: True}).is_fenced
    cluster.monotonic_ms += SESSION_MS
    assert can_register(cluster, 2) is not is_kept

    cluster.monotonic_ms += 1
    assert can_register(cluster, 2)
    cluster.run(fence_stale_broker)
    again = BrokerRegistrationChangeRecord(2, cluster.image.brokers[2].epoch, fenced=1)
    assert cluster.messages == [again] * is_kept
    assert cluster.run(fence_stale_broker) is None


def test_a_session_begins_with_the_first_heartbeat_and_outlasts_a_repeated_registration_but_no_failover():
    cluster = cluster_of("4.0")
    cluster.register(2)
    assert can_register(cluster, 2)
    cluster.heartbeat(2, fence=True)
    cluster.register(2, incarnation_id=cluster.image.brokers[2].incarnation_id)
    assert not can_register(cluster, 2)
    cluster.heartbeats.activate(cluster.image, cluster.monotonic_ms)
    assert can_register(cluster, 2)


def test_a_controlled_shutdown_does_not_wait_for_a_fenced_broker_that_has_a_session():
    cluster = cluster_of("4.0")
    cluster.start(1, 2)
    cluster.create("t", [1])
    cluster.heartbeat(2, fence=True, offset=0)
    assert not cluster.heartbeat(1, shut_down=True).should_shut_down
    assert cluster.heartbeat(1, shut_down=True).should_shut_down


@pytest.mark.parametrize(
    ("host", "error"),
    [
        *((each, OK) for each in ("010.0.0.0/8", "127.000.000.000/8", "[::1]/128", "::1/+128", "fe80::%1/64")),
        *(
            (each, ErrorCode.INVALID_REQUEST)
            for each in ("::ffff:10.0.0.0/104", "10.0.0.0/008", "10.0.0.0/\u0668", "fe80::%eth0/64", "256.0.0.0/8")
        ),
    ],
)
def test_create_acls_accepts_kafkas_spellings_of_address_ranges(host, error):
    cluster = cluster_of("4.4", V.IBP_4_4_IV2, authorizer_class_name=STANDARD_AUTHORIZER)
    request = CreateAclsRequestData([AclCreation(2, "t", 3, "User:a", host, 3, 3)])
    assert create_acls(cluster.ctx(), request).response.results[0].error_code == error


@pytest.mark.parametrize(
    ("allowed", "denied", "host", "expected"),
    [
        ("*", "127.000.000.000/8", "127.0.0.1", False),
        ("*", "127.000.000.000/8", "10.0.0.1", True),
        ("*", "[::1]/+128", "::1", False),
        ("*", "fe80::%eth0/64", "fe80::1", False),
        ("fe80::%eth0/64", "10.0.0.0/8", "fe80::1", False),
        ("10.0.0.0/008", "::/0", "10.0.0.1", False),
    ],
)
def test_stored_address_ranges_match_in_kafkas_spellings(allowed, denied, host, expected):
    cluster = cluster_of("4.4", authorizer_class_name=STANDARD_AUTHORIZER)
    for permission, text in ((3, allowed), (2, denied)):
        cluster.image.acls[bytes([permission]) * 16] = Acl(2, "t", 3, "User:a", text, 3, permission)
    authorizer = Authorizer(cluster.config)
    authorizer.load(cluster.image)
    assert authorizer.authorize("User:a", host, AclOperation.READ, AclResourceType.TOPIC, "t") is expected


@pytest.mark.parametrize(
    ("release", "error"), [("3.9", ErrorCode.POLICY_VIOLATION), ("4.0", ErrorCode.INVALID_REQUEST)]
)
def test_deleting_more_than_10_000_acls_is_refused(release, error):
    cluster = cluster_of(release, authorizer_class_name=STANDARD_AUTHORIZER)
    cluster.image.acls |= {n.to_bytes(16): Acl(2, f"t{n}", 3, "User:a", "*", 3, 3) for n in range(10_001)}
    request = DeleteAclsRequestData([DeleteAclsFilter(1, None, 1, None, None, 1, 1)])
    with pytest.raises(ApiError) as caught:
        cluster.run(lambda ctx: delete_acls(ctx, request))
    assert caught.value.code is error


@pytest.mark.parametrize(
    ("listed", "name", "error"),
    [
        ("sticky", "sticky", OK),
        ("sticky", "other", INVALID_CONFIG),
        ("sticky", "", INVALID_CONFIG),
        ("sticky,com.example.Other", "other", OK),
    ],
)
def test_a_streams_assignor_must_be_registered(listed, name, error):
    ctx = cluster_of("4.4", group_streams_assignors=listed).ctx()
    assert config_error(ctx, ResourceType.GROUP, "g", {"streams.assignor.name": name}) is error


@pytest.mark.parametrize(
    ("pattern", "error"),
    [
        *((each, OK) for each in (r"\p{Alpha}+", "(?<a>x)", r"\bapp\b", "(a*)*", "(?m)^a", "(?<!a|bc)d")),
        *((each, INVALID_CONFIG) for each in ("(?P<a>x)", "a{", "(a", "[a", r"\y", r"\p{y}", "(?a)x")),
    ],
)
def test_patterns_of_client_metrics_follow_javas_syntax(pattern, error):
    ctx = cluster_of("4.4").ctx()
    assert config_error(ctx, ResourceType.CLIENT_METRICS, "m", {"match": f"client_id={pattern}"}) is error


@pytest.mark.parametrize(
    ("release", "values", "error"),
    [
        ("4.0", {"cleanup.policy": ""}, OK),
        ("4.1", {"cleanup.policy": ""}, INVALID_CONFIG),
        ("4.2", {"cleanup.policy": ""}, OK),
        ("4.2", {"cleanup.policy": "compact,delete"}, INVALID_CONFIG),
        ("4.4", {"retention.ms": "10", "remote.copy.lag.ms": "10"}, OK),
        ("4.4", {"retention.ms": "10", "remote.copy.lag.ms": "11"}, INVALID_CONFIG),
        ("4.4", {"local.retention.bytes": "10", "remote.copy.lag.bytes": "11"}, INVALID_CONFIG),
        ("4.4", {"remote.copy.lag.bytes": "11"}, OK),
    ],
)
def test_tiered_topics_have_rules_for_their_cleanup_policy_and_copy_lag(release, values, error):
    cluster = cluster_of(release, remote_log_storage_system_enable="true")
    cluster.start(1)
    cluster.create("t", [1])
    assert config_error(cluster.ctx(), ResourceType.TOPIC, "t", {"remote.storage.enable": "true", **values}) is error


@pytest.mark.parametrize(("release", "is_ready"), [("3.9", True), ("4.0", False)])
def test_a_controller_can_register_as_ready_for_a_migration_only_before_4_0(release, is_ready):
    cluster = cluster_of(release)
    cluster.run(lambda ctx: register_controller(ctx, ControllerRegistrationRequestData(7, zk_migration_ready=True)))
    assert cluster.image.controllers[7].zk_migration_ready is is_ready


@pytest.mark.parametrize(
    ("release", "kraft_version", "error"),
    [("4.2", 0, OK), ("4.2", 1, ErrorCode.BROKER_ID_NOT_REGISTERED), ("4.3", 1, OK), ("3.9", 1, OK)],
)
def test_a_voter_of_a_dynamic_quorum_has_configs_from_4_3_on_and_by_default(release, kraft_version, error):
    cluster = cluster_of(release)
    cluster.run(lambda ctx: register_controller(ctx, ControllerRegistrationRequestData(3000)))
    ctx = replace(cluster.ctx(), controller_ids=frozenset({3000}), kraft_version=kraft_version)
    assert config_error(ctx, ResourceType.BROKER, "3000", {"log.retention.ms": "1"}) is error


def update(cluster, name, level, upgrade_type=UpgradeType.UPGRADE):
    request = UpdateFeaturesRequestData(feature_updates=[FeatureUpdateKey(name, level, upgrade_type=upgrade_type)])
    cluster.run(lambda ctx: update_features(ctx, request))
    return cluster.messages


@pytest.mark.parametrize(("release", "record"), [("4.0", FeatureLevelRecord(KRAFT_VERSION, 1)), ("4.1", NoOpRecord())])
def test_an_upgrade_of_kraft_version_writes_the_record_of_its_release(release, record):
    assert update(cluster_of(release), KRAFT_VERSION, 1) == [record]


def test_a_recorded_level_of_kraft_version_does_not_count_from_4_0_on():
    cluster = cluster_of("3.9")
    update(cluster, KRAFT_VERSION, 1)
    with pytest.raises(ApiError, match=KRAFT_VERSION):
        cluster.register(1)
    cluster.stand_for("4.1")
    cluster.register(1)
    assert update(cluster, KRAFT_VERSION, 0) == [NoOpRecord()]
    drop_unsupported_configs(cluster.image, cluster.config.release)
    assert KRAFT_VERSION not in cluster.image.features


@pytest.mark.parametrize(("release", "text"), [("4.1", "Invalid metadata.version 7"), ("4.2", "from 21 to 7")])
def test_a_refused_downgrade_has_the_message_of_its_release(release, text):
    with pytest.raises(ApiError, match=text):
        update(cluster_of(release), FEATURE_NAME, 7, UpgradeType.SAFE_DOWNGRADE)


def without_migration_state(release, version, *, kraft_broker_level):
    """Return a cluster with a topic, a ZooKeeper-mode broker and no migration state, as after Kafka 4's snapshot."""
    cluster = cluster_of(release, version)
    cluster.register(1, features=[Feature(FEATURE_NAME, 7, kraft_broker_level)])
    cluster.heartbeat(1)
    cluster.create("t", [1])
    old = RegisterBrokerRecord(5, True, features=[BrokerFeature(FEATURE_NAME, version.value, version.value)])
    cluster.apply([ApiMessageAndVersion(old, version.register_broker_record_version)])
    return cluster


@pytest.mark.parametrize("release", ["3.9", "4.4"])
@pytest.mark.parametrize(("version", "kraft_broker_level"), [(V.IBP_3_9_IV0, 21), (V.IBP_3_4_IV0, 25)])
def test_a_migrated_cluster_is_led_after_a_snapshot_without_migration_state(release, version, kraft_broker_level):
    cluster = without_migration_state(release, version, kraft_broker_level=kraft_broker_level)
    assert activation_records(cluster.ctx()).records == []


def test_a_log_that_may_be_in_a_migration_under_3_4_is_refused_by_4_4_with_a_remedy_that_it_has():
    cluster = without_migration_state("4.4", V.IBP_3_4_IV0, kraft_broker_level=8)
    with pytest.raises(EarlyFinalizationError, match=r"--release 3\.9") as caught:
        activation_records(cluster.ctx())
    assert "migration.enable" not in str(caught.value)
