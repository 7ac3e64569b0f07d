"""Emulating a Kafka release: its metadata versions, its bootstrap records and the requests that it rejects."""

import re
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from pykraft.config.errors import ConfigError
from pykraft.core.controller.activation import ActivationError, activation_records
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.features import UpgradeType, update_features, upgrades_quorum
from pykraft.core.controller.registration import register_broker
from pykraft.core.controller.releases import DEFAULT_RELEASE, RELEASES, Release
from pykraft.core.image.metadata_image import MetadataImage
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
from pykraft.core.image.model import ZkMigrationState
from pykraft.lab import releases as lab_releases
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from tests.core.controller.cluster import Cluster

ROOT = Path(__file__).parents[3]
V = MetadataVersion
BEGIN, END = BeginTransactionRecord(name="Bootstrap records"), EndTransactionRecord()
ONE_IN_SYNC = ConfigRecord(resource_type=4, resource_name="", name="min.insync.replicas", value="1")
NO_MIGRATION, WAITING = ZkMigrationStateRecord(zk_migration_state=0), ZkMigrationStateRecord(zk_migration_state=2)


DIFFERENCES = """
                                         3.4  3.5  3.6  3.7  3.8  3.9  4.0  4.1  4.2  4.3  4.4
advertises_migration_readiness             -  yes  yes  yes  yes  yes  yes  yes  yes  yes  yes
advertises_finalized_features              -    -  yes  yes  yes  yes  yes  yes  yes  yes  yes
has_mutation_quotas                        -  yes  yes  yes  yes  yes  yes  yes  yes  yes  yes
has_dynamic_quorums                        -    -    -    -    -  yes  yes  yes  yes  yes  yes
rejects_non_voters                       yes  yes  yes  yes    -    -    -    -    -    -    -
has_pre_votes                              -    -    -    -    -    -  yes  yes  yes  yes  yes
limits_fetch_sizes                         -    -    -    -    -    -    -    -    -  yes  yes
advertises_voter_address                   -    -    -    -    -    -    -    -  yes  yes  yes
upgrades_running_quorums                   -    -    -    -    -    -    -  yes  yes  yes  yes
updates_all_features_or_none               -    -    -    -    -    -  yes  yes  yes  yes  yes
records_kraft_version                    yes  yes  yes  yes  yes  yes  yes    -    -    -    -
replays_kraft_version                    yes  yes  yes  yes  yes  yes    -    -    -    -    -
names_both_levels_of_refused_downgrade     -    -    -    -    -    -    -    -  yes  yes  yes
treats_missing_features_as_level_0         -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
makes_kraft_brokers_wait_for_migration     -  yes  yes  yes  yes  yes  yes  yes  yes  yes  yes
requires_inter_broker_listener             -    -    -    -    -  yes  yes  yes  yes  yes  yes
requires_metadata_version                  -    -    -    -    -    -  yes  yes  yes  yes  yes
requires_finalized_features                -    -    -    -    -  yes  yes  yes  yes  yes  yes
checks_features_without_level              -    -    -    -  yes  yes  yes  yes  yes  yes  yes
keeps_state_of_same_incarnation            -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
keeps_epoch_of_same_incarnation            -    -    -    -    -  yes  yes  yes  yes  yes  yes
detects_unclean_shutdowns                  -    -    -    -    -    -  yes  yes  yes  yes  yes
keeps_sessions_of_fenced_brokers           -    -    -    -    -    -  yes  yes  yes  yes  yes
forgets_offset_on_registration_change      -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
elects_unclean_leaders                     -    -    -    -    -  yes  yes  yes  yes  yes  yes
keeps_epoch_when_last_isr_member_stays     -    -    -    -  yes  yes  yes  yes  yes  yes  yes
completes_reassignment_with_all_in_sync    -    -    -    -  yes  yes  yes  yes  yes    -    -
completes_smaller_set_with_all_in_sync     -    -    -    -  yes  yes  yes  yes  yes  yes  yes
refuses_own_topic_as_invalid               -    -    -    -    -  yes  yes  yes  yes  yes  yes
deletes_empty_client_znodes                -  yes  yes  yes  yes  yes  yes  yes  yes  yes  yes
checks_controller_before_config_writes     -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
requires_delete_policy_for_tiering         -    -    -    -    -    -    -  yes  yes  yes  yes
allows_tiering_without_cleanup           yes  yes  yes  yes  yes  yes  yes    -  yes  yes  yes
has_client_metrics_configs                 -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
has_typed_client_metrics                   -    -    -    -    -    -  yes  yes  yes  yes  yes
shows_defaults_of_client_metrics           -    -    -    -    -    -    -  yes  yes  yes  yes
refuses_empty_entries                      -    -    -    -    -    -    -    -  yes  yes  yes
has_group_configs                          -    -    -    -    -    -  yes  yes  yes  yes  yes
shows_synonyms_of_group_configs            -    -    -    -    -    -    -    -    -  yes  yes
checks_only_given_group_configs            -    -    -    -    -    -    -    -    -    -  yes
refuses_unknown_lists_as_invalid           -    -    -    -    -    -    -    -    -  yes  yes
drops_unsupported_configs                  -    -    -    -    -    -    -    -  yes  yes  yes
limits_config_values                       -    -    -    -    -    -    -  yes  yes  yes  yes
has_cordoned_log_dirs                      -    -    -    -    -    -    -    -    -  yes  yes
configures_registered_controllers          -    -    -    -    -    -    -    -    -  yes  yes
shows_replication_quotas_as_dynamic        -    -    -    -    -    -    -    -    -  yes  yes
counts_additional_partitions               -    -    -    -    -    -    -    -    -  yes  yes
alters_own_loggers                         -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
requires_finite_quotas                     -    -    -    -    -    -    -    -    -  yes  yes
has_two_phase_commit_acls                  -    -    -    -    -    -    -  yes  yes  yes  yes
refuses_many_acl_deletions_as_invalid      -    -    -    -    -    -  yes  yes  yes  yes  yes
has_cidr_acls                              -    -    -    -    -    -    -    -    -    -  yes
removes_expired_tokens_on_request          -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
has_new_group_coordinator                  -    -    -    -    -    -  yes  yes  yes  yes  yes
verifies_transactions                      -    -  yes  yes  yes  yes  yes  yes  yes  yes  yes
has_abortable_transactions                 -    -    -    -  yes  yes  yes  yes  yes  yes  yes
keeps_start_of_last_transaction          yes  yes  yes  yes  yes  yes  yes    -    -    -    -
verifies_each_producer_epoch               -    -    -    -    -    -  yes  yes  yes  yes  yes
fences_before_every_verification           -    -    -    -    -    -    -  yes  yes  yes  yes
requires_sequence_0_in_version_2           -    -    -    -    -    -    -  yes  yes  yes  yes
refuses_zstd_to_old_consumers            yes  yes  yes  yes  yes  yes    -    -    -    -    -
fails_fetch_with_null_records            yes  yes  yes  yes  yes  yes    -    -    -    -    -
waits_before_deleting_groups               -    -    -    -    -    -    -  yes  yes  yes  yes
commits_only_with_min_isr                  -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
reassigns_when_racks_change                -    -    -    -    -    -    -  yes  yes  yes  yes
reassigns_after_a_dropped_pattern          -    -    -    -    -    -    -  yes  yes  yes  yes
counts_revocations_in_member_epochs      yes  yes  yes  yes  yes  yes  yes  yes    -    -    -
lets_fenced_members_rejoin                 -    -    -    -    -    -    -    -  yes  yes  yes
revokes_topics_at_once                     -    -    -    -    -    -    -    -  yes  yes  yes
keeps_classic_members_out                  -    -    -    -    -    -    -    -  yes  yes  yes
batches_assignments                        -    -    -    -    -    -    -    -    -  yes  yes
has_assignment_epochs                      -    -    -    -    -    -    -    -    -  yes  yes
readmits_static_members_to_full_groups     -    -    -    -    -    -    -    -    -  yes  yes
describes_partitions_being_revoked         -    -    -    -    -    -    -    -    -  yes  yes
has_zookeeper                            yes  yes  yes  yes  yes  yes    -    -    -    -    -
records_absence_of_migration               -  yes  yes  yes  yes  yes    -    -    -    -    -
migrates_producer_ids_in_use             yes  yes    -    -    -    -    -    -    -    -    -
migrates_access_settings                   -  yes  yes  yes  yes  yes  yes  yes  yes  yes  yes
migrates_entity_names                      -    -  yes  yes  yes  yes  yes  yes  yes  yes  yes
skips_pending_deletions                    -    -  yes  yes  yes  yes  yes  yes  yes  yes  yes
deletes_metadata_log_for_migration         -    -    -  yes  yes  yes  yes  yes  yes  yes  yes
supports_several_log_dirs                  -    -    -    -  yes  yes  yes  yes  yes  yes  yes
drops_markers_of_offline_partitions        -    -    -    -    -    -    -    -    -  yes  yes
"""
OTHER_PROPERTIES = {"apis", "features", "metadata_versions", "migration_version_min"}
"""The properties of `Release` that are not booleans. test_api_versions.py checks the first three."""


def test_the_boolean_properties_of_every_release_have_the_expected_values() -> None:
    names = [name for name, value in vars(Release).items() if isinstance(value, property)]
    assert set(names) >= OTHER_PROPERTIES
    rows = [" " * 39 + "".join(f"{release!s:>5}" for release in RELEASES)]
    rows += [
        f"{name:39}" + "".join("  yes" if getattr(release, name) else "    -" for release in RELEASES)
        for name in names
        if name not in OTHER_PROPERTIES
    ]
    assert "\n".join(rows) == DIFFERENCES.strip("\n")


def test_the_minimum_metadata_version_for_migration_rises_in_3_7() -> None:
    found = [release.migration_version_min.text for release in RELEASES if release.has_zookeeper]
    assert found == ["3.4-IV0"] * 3 + ["3.6-IV1"] * 3


def level(value: int, name: str = FEATURE_NAME) -> FeatureLevelRecord:
    return FeatureLevelRecord(name=name, feature_level=value)


def cluster_of(release: str, version: MetadataVersion | None = None, *, migration: bool = False) -> Cluster:
    """Return a cluster whose controller emulates `release`."""
    cluster = Cluster(version or metadata_version_from_text(release), migration=migration)
    cluster.stand_for(release)
    return cluster


def first_records(cluster: Cluster) -> list[Any]:
    cluster.image = MetadataImage()
    result = activation_records(cluster.ctx())
    cluster.apply(result.records)
    return cluster.messages


@pytest.mark.parametrize(
    ("release", "version", "migration", "records"),
    [
        ("3.4", V.IBP_3_4_IV0, False, [level(8)]),
        ("3.4", V.IBP_3_4_IV0, True, [level(8), WAITING]),
        ("3.4", V.IBP_3_3_IV3, False, [level(7)]),
        ("3.5", V.IBP_3_3_IV3, False, [level(7)]),
        ("3.5", V.IBP_3_5_IV2, False, [level(11), NO_MIGRATION]),
        ("3.5", V.IBP_3_5_IV2, True, [level(11), WAITING]),
        ("3.6", V.IBP_3_4_IV0, False, [level(8), NO_MIGRATION]),
        ("3.6", V.IBP_3_6_IV2, False, [BEGIN, level(14), NO_MIGRATION, END]),
        ("3.7", V.IBP_3_6_IV0, False, [level(12)]),
        ("3.9", V.IBP_3_9_IV0, True, [BEGIN, level(21), WAITING, END]),
        ("4.0", V.IBP_3_3_IV3, False, [level(7)]),
        ("4.0", V.IBP_3_9_IV0, False, [BEGIN, level(21), END]),
        ("4.0", V.IBP_4_0_IV0, False, [BEGIN, level(22), level(1, GROUP_VERSION), END]),
        ("4.0", V.IBP_4_0_IV3, False, [BEGIN, level(25), level(1, GROUP_VERSION), level(2, TRANSACTION_VERSION), END]),
        (
            "4.1",
            V.IBP_4_1_IV1,
            False,
            [
                BEGIN,
                level(27),
                level(1, ELR_VERSION),
                level(1, GROUP_VERSION),
                level(2, TRANSACTION_VERSION),
                ONE_IN_SYNC,
                END,
            ],
        ),
        (
            "4.4",
            V.IBP_4_4_IV2,
            False,
            [
                BEGIN,
                level(33),
                level(1, ELR_VERSION),
                level(1, GROUP_VERSION),
                level(2, SHARE_VERSION),
                level(1, STREAMS_VERSION),
                level(2, TRANSACTION_VERSION),
                ONE_IN_SYNC,
                END,
            ],
        ),
    ],
)
def test_each_release_writes_its_expected_bootstrap_records(
    release: str, version: MetadataVersion, migration: bool, records: list[Any]
) -> None:
    assert first_records(cluster_of(release, version, migration=migration)) == records


@pytest.mark.parametrize(
    ("release", "version"),
    [
        ("3.4", V.IBP_3_3_IV3),
        ("3.6", V.IBP_3_3_IV3),
        ("3.7", V.IBP_3_6_IV0),
        ("3.9", V.IBP_3_4_IV0),
    ],
)
def test_c50_activation_fails_if_the_metadata_version_is_too_old_for_migration(
    release: str, version: MetadataVersion
) -> None:
    with pytest.raises(ActivationError, match="cannot begin a migration"):
        first_records(cluster_of(release, version, migration=True))


@pytest.mark.parametrize(
    ("release", "log", "advised"), [("3.9", "4.0-IV0", "4.0"), ("3.4", "3.5-IV0", "3.5"), ("4.1", "3.3-IV2", "3.4")]
)
def test_activation_names_a_supported_release_that_has_the_logs_metadata_version(release, log, advised) -> None:
    version = metadata_version_from_text(log)
    with pytest.raises(ActivationError, match=f"give --release {advised}"):
        activation_records(cluster_of(release, version).ctx())
    activation_records(cluster_of(advised, version).ctx())


@pytest.mark.parametrize("state", [ZkMigrationState.PRE_MIGRATION, ZkMigrationState.MIGRATION])
def test_release_4_0_refuses_a_log_with_an_unfinished_migration(state: ZkMigrationState) -> None:
    cluster = Cluster(V.IBP_3_9_IV0, state=state)
    cluster.stand_for("4.0")
    with pytest.raises(ActivationError, match="in the middle of a migration"):
        activation_records(cluster.ctx())


def test_a_release_is_parsed_from_a_kafka_version_or_metadata_version() -> None:
    names = ("3.4-IV0", "3.6", "3.9-IV0", "4.0-IV0", "4.1", "4.4", "4.4.0", "4.4-IV2")
    assert [str(Release.from_text(name)) for name in names] == ["3.4", "3.6", "3.9", "4.0", "4.1", "4.4", "4.4", "4.4"]
    assert [Release.from_text(str(release)) for release in RELEASES] == list(RELEASES) == sorted(RELEASES)
    assert {Release.of_metadata_version(version) for version in MetadataVersion} == set(RELEASES)


@pytest.mark.parametrize("name", ["3.3", "3.3-IV3", "3.3.2", "4.5", "4", "4.4.", "4.4-IV", "4.4.0.1", ""])
def test_an_unknown_release_name_is_rejected(name: str) -> None:
    with pytest.raises(UnknownMetadataVersionError, match="use one of"):
        Release.from_text(name)


def test_the_release_defaults_to_3_9_unless_the_metadata_version_is_newer() -> None:
    read = ControllerConfig.from_properties
    key = "inter.broker.protocol.version"
    assert (read({}).release, read({}).metadata_version) == (DEFAULT_RELEASE, V.IBP_3_9_IV0)
    assert read({key: "3.6"}).release == Release(3, 9)
    assert read({key: "4.1"}).release == Release(4, 1)
    assert read({key: "3.6"}, "3.6-IV2").release == Release(3, 6)


@pytest.mark.parametrize(
    ("release", "properties", "reason"),
    [
        ("3.6", {"inter.broker.protocol.version": "3.7"}, "is not a metadata.version of release 3.6"),
        ("4.0", {"inter.broker.protocol.version": "3.3-IV2"}, "3.3-IV3 to 4.0-IV3"),
        ("5.0", {}, "release 5.0"),
        (
            "4.0",
            {
                "inter.broker.protocol.version": "4.0",
                "zookeeper.connect": "zk:2181",
                "zookeeper.metadata.migration.enable": "true",
            },
            "it has no ZooKeeper",
        ),
        (
            "3.8",
            {"inter.broker.protocol.version": "3.8", "controller.quorum.bootstrap.servers": "c:9093"},
            "give controller.quorum.voters",
        ),
        (
            "3.9",
            {"inter.broker.protocol.version": "3.8", "controller.quorum.bootstrap.servers": "c:9093"},
            "begins with 3.9-IV0",
        ),
    ],
)
def test_a_config_that_conflicts_with_the_release_is_rejected(
    release: str, properties: dict[str, str], reason: str
) -> None:
    with pytest.raises(ConfigError, match=reason):
        ControllerConfig.from_properties(properties, release)


def refusal(cluster: Cluster, **changes: Any) -> ErrorCode:
    request = cluster.registration(1, **changes)
    try:
        cluster.run(lambda ctx: register_broker(ctx, request))
    except ApiError as error:
        return error.code
    return ErrorCode.NONE


@pytest.mark.parametrize("release", ["4.0", "4.1", "4.4"])
def test_releases_4_x_reject_zookeeper_brokers_and_missing_or_unsupported_features(release: str) -> None:
    cluster = cluster_of(release)
    top = int(cluster.image.metadata_version)
    own = Feature(FEATURE_NAME, 7, top)
    assert refusal(cluster, features=[]) is ErrorCode.INVALID_REGISTRATION
    assert refusal(cluster, features=[Feature(FEATURE_NAME, 7, top - 1)]) is ErrorCode.UNSUPPORTED_VERSION
    assert refusal(cluster, features=[own, Feature("x", 1, 2)]) is ErrorCode.UNSUPPORTED_VERSION
    assert refusal(cluster, features=[own], is_migrating_zk_broker=True) is ErrorCode.BROKER_ID_NOT_REGISTERED
    assert refusal(cluster, features=[own, Feature("x", 0, 2)]) is ErrorCode.NONE


def test_a_broker_without_support_for_the_quorums_kraft_version_cannot_register() -> None:
    cluster = cluster_of("3.9")
    config = replace(cluster.ctx().config, controller_quorum_bootstrap_servers="localhost:9093")
    ctx = replace(cluster.ctx(), kraft_version=1, config=config)
    request = cluster.registration(1)
    with pytest.raises(ApiError, match=r"version 1 of kraft\.version"):
        register_broker(ctx, request)
    request.features.append(Feature(KRAFT_VERSION, 0, 1))
    assert register_broker(ctx, request).response.error_code == 0


def updates(*levels: tuple[str, int]) -> UpdateFeaturesRequestData:
    return UpdateFeaturesRequestData(
        feature_updates=[FeatureUpdateKey(name, value, upgrade_type=UpgradeType.UPGRADE) for name, value in levels]
    )


@pytest.mark.parametrize(("release", "moves"), [("3.9", False), ("4.0", False), ("4.1", True)])
def test_updating_kraft_version_upgrades_the_quorum_from_4_1_on(release: str, moves: bool) -> None:
    wanted, stood_for = updates((KRAFT_VERSION, 1)), Release.from_text(release)
    assert upgrades_quorum(wanted, stood_for) is moves
    assert not upgrades_quorum(updates((KRAFT_VERSION, 0), (GROUP_VERSION, 1)), stood_for)


@pytest.mark.parametrize(("kraft_version", "code"), [(0, ErrorCode.NONE), (1, ErrorCode.INVALID_UPDATE_VERSION)])
def test_kraft_version_cannot_be_downgraded(kraft_version: int, code: ErrorCode) -> None:
    cluster = cluster_of("4.1", V.IBP_4_1_IV1)
    request = UpdateFeaturesRequestData(
        feature_updates=[FeatureUpdateKey(KRAFT_VERSION, 0, upgrade_type=UpgradeType.SAFE_DOWNGRADE)]
    )
    ctx = replace(cluster.ctx(), kraft_version=kraft_version)
    try:
        update_features(ctx, request)
    except ApiError as error:
        found = error.code
    else:
        found = ErrorCode.NONE
    assert found is code


def test_release_4_0_applies_all_feature_updates_or_none() -> None:
    cluster = cluster_of("4.0", V.IBP_4_0_IV0)
    request = updates((FEATURE_NAME, 25), (TRANSACTION_VERSION, 2), (KRAFT_VERSION, 0))
    older = update_features(cluster.ctx(), request, 1).response
    assert {(result.feature, result.error_code) for result in older.results} == {
        (update.feature, 0) for update in request.feature_updates
    }
    result = update_features(cluster.ctx(), request, 2)
    assert (result.response.error_code, result.response.results, result.atomic) == (0, [], True)
    assert [record.message for record in result.records] == [
        level(0, KRAFT_VERSION),
        level(25),
        level(2, TRANSACTION_VERSION),
    ]
    not_known = ("share.version", "eligible.leader.replicas.version")
    for refused in ((FEATURE_NAME, 26), ("no.such", 0), *((name, 1) for name in not_known)):
        with pytest.raises(ApiError, match="The update failed for all features") as failed:
            update_features(cluster.ctx(), updates((GROUP_VERSION, 1), refused))
        assert failed.value.code is ErrorCode.INVALID_UPDATE_VERSION


def test_the_lab_package_lists_the_latest_metadata_version_of_each_zookeeper_release() -> None:
    """`pykraft.lab` does not import the controller, so it has its own table of metadata versions, which must match."""
    last = {str(release): release.metadata_versions[-1].text for release in RELEASES if release.has_zookeeper}
    assert last == lab_releases.METADATA_VERSIONS


@pytest.mark.integration
def test_release_ranges_in_docs_and_source_end_at_the_newest_release() -> None:
    found = {}
    for path in [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("pykraft/**/*.py")]:
        for name in re.findall(r"\b3\.4(?:-IV0)? (?:to|…) (4\.\d+)", path.read_text("utf-8")):
            found[path.name, name] = path
    assert found
    assert {key: path for key, path in found.items() if key[1] != str(RELEASES[-1])} == {}


def test_feature_names_are_checked_from_4_0_on_and_streams_version_is_known_from_4_1_on() -> None:
    assert [str(release) for release in RELEASES if not release.knows_feature(STREAMS_VERSION)] == ["4.0"]
    assert [str(release) for release in RELEASES if release.knows_feature("nonsense")] == [
        "3.4",
        "3.5",
        "3.6",
        "3.7",
        "3.8",
        "3.9",
    ]


@pytest.mark.parametrize(("release", "replicas", "required"), [("3.6", 1, 2), ("3.7", 1, 1), ("3.7", 3, 2)])
def test_from_3_7_on_the_replication_factor_limits_the_min_isr(release: str, replicas: int, required: int) -> None:
    assert Release.from_text(release).effective_min_isr(2, replicas) == required
