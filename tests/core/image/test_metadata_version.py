"""Levels of metadata.version: their names and what each enables."""

import pytest

from pykraft.core.image.metadata_version import (
    LATEST_PRODUCTION,
    MetadataVersion,
    UnknownMetadataVersionError,
    metadata_version_from_text,
)

V = MetadataVersion


@pytest.mark.parametrize("version", MetadataVersion)
def test_every_metadata_version_is_parsed_from_its_name(version: MetadataVersion) -> None:
    assert metadata_version_from_text(f" {version.text} ") is version


@pytest.mark.parametrize(
    ("text", "level"),
    [("3.0", 1), ("3.3", 7), ("3.4", 8), ("3.5", 11), ("3.6", 14), ("3.7", 19), ("3.8", 20), ("3.9", 21)],
)
def test_a_release_name_without_an_iv_suffix_parses_to_its_highest_metadata_version(text: str, level: int) -> None:
    assert metadata_version_from_text(text) == level


@pytest.mark.parametrize("text", ["", "3", "3.", "3.9-IV1", "2.8", "4", "3.10", "3.9-", "three"])
def test_an_unknown_version_name_is_rejected(text: str) -> None:
    with pytest.raises(UnknownMetadataVersionError, match="use one of"):
        metadata_version_from_text(text)


@pytest.mark.parametrize(
    ("versions", "register_broker", "partition"),
    [(range(1, 7), 0, 0), (range(7, 8), 1, 0), (range(8, 17), 2, 0), (range(17, 22), 3, 1)],
)
def test_the_metadata_version_determines_the_record_versions(
    versions: range, register_broker: int, partition: int
) -> None:
    for level in versions:
        version = V(level)
        assert version.register_broker_record_version == register_broker
        assert version.partition_record_version == version.partition_change_record_version == partition


@pytest.mark.parametrize(
    ("name", "since"),
    [
        ("is_leader_recovery_supported", 3),
        ("is_no_op_record_supported", 5),
        ("is_broker_registration_change_record_supported", 6),
        ("is_in_controlled_shutdown_state_supported", 7),
        ("is_migration_supported", 8),
        ("is_scram_supported", 11),
        ("is_metadata_transaction_supported", 13),
        ("is_delegation_token_supported", 14),
        ("is_controller_registration_supported", 15),
        ("is_directory_assignment_supported", 17),
    ],
)
def test_each_feature_is_supported_starting_with_the_metadata_version_that_introduced_it(name: str, since: int) -> None:
    assert [version.value for version in V if getattr(version, name)] == list(range(since, max(V) + 1))


def test_leader_epochs_are_bumped_on_isr_shrink_before_3_6() -> None:
    assert [v.value for v in V if v.is_leader_epoch_bump_required_on_isr_shrink] == list(range(1, 12))


def test_did_metadata_change_is_true_for_exactly_the_expected_metadata_versions() -> None:
    changed = [version.value for version in V if version.did_metadata_change and version <= LATEST_PRODUCTION]
    assert changed == [1, 3, 5, 6, 7, 8, 11, 13, 14, 15, 17]


def test_the_4_x_levels_have_the_expected_numbers_and_record_versions() -> None:
    assert [metadata_version_from_text(text).value for text in ("4.0", "4.0-IV1", "4.1-IV0", "4.1")] == [25, 23, 26, 27]
    assert [metadata_version_from_text(text).value for text in ("4.2", "4.3", "4.4-IV1", "4.4.0")] == [29, 30, 32, 33]
    assert (V.IBP_4_0_IV0.partition_record_version, V.IBP_4_0_IV1.partition_record_version) == (1, 2)
    assert (V.IBP_4_2_IV1.register_broker_record_version, V.IBP_4_3_IV0.register_broker_record_version) == (3, 4)
    lossy = [version.value for version in V if version.did_metadata_change and version > LATEST_PRODUCTION]
    assert lossy == [23, 30, 32, 33]
    assert [version.release for version in (V.IBP_3_4_IV0, V.IBP_4_1_IV0)] == ["3.4", "4.1"]


def test_the_default_features_of_a_new_cluster_depend_on_the_metadata_version() -> None:
    """Source: Feature.java of 4.4.0."""
    elr = {"eligible.leader.replicas.version": 1}
    since_4 = {"group.version": 1, "transaction.version": 2}
    assert V.IBP_3_9_IV0.default_features == {}
    assert V.IBP_4_1_IV1.default_features == since_4 | elr
    assert V.IBP_4_2_IV0.default_features == since_4 | elr | {"share.version": 1}
    assert V.IBP_4_3_IV0.default_features == since_4 | elr | {"share.version": 1, "streams.version": 1}
    assert V.IBP_4_4_IV0.default_features == since_4 | elr | {"share.version": 2, "streams.version": 1}
