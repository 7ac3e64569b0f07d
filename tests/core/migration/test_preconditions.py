"""Tests the migration's preconditions: brokers are registered and reachable, and the metadata log is not outdated."""

import pytest

from pykraft.config.listeners import SecurityProtocol
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import preconditions
from pykraft.core.migration.states import EMPTY
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord

MIGRATING, IN_KRAFT_MODE, UNKNOWN = 1, 2, 3


@pytest.fixture
def image():
    made = MetadataImage()
    for each, listener in ((MIGRATING, "INTERNAL"), (IN_KRAFT_MODE, "OTHER")):
        ends = [BrokerEndpoint(name=listener, host="h", port=9092, security_protocol=SecurityProtocol.SSL)]
        record = RegisterBrokerRecord(broker_id=each, is_migrating_zk_broker=each == MIGRATING, end_points=ends)
        made.apply(record, made.offset + 1, 1)
    return made


@pytest.mark.parametrize("check", [preconditions.replicas_not_registered, preconditions.brokers_not_registered])
@pytest.mark.parametrize("other", [IN_KRAFT_MODE, UNKNOWN])
def test_the_migration_waits_for_a_broker_that_is_not_registered_in_migration_mode(image, check, other):
    assert check(image, {MIGRATING: "orders-0"}) is None
    assert f"broker {other}" in check(image, {MIGRATING: "orders-0", other: "orders-1"})


def test_a_migrating_broker_needs_the_inter_broker_listener_with_the_controllers_protocol(image):
    reachable = [
        (listener, protocol)
        for listener in ("INTERNAL", "OTHER")
        for protocol in SecurityProtocol
        if preconditions.brokers_out_of_reach(image, listener, protocol) is None
    ]
    assert reachable == [("INTERNAL", SecurityProtocol.SSL)]


def test_log_behind_zookeeper_compares_epochs_first_and_then_offsets(image):
    points = [(9, 0), (0, 1), (1, 1), (2, 1), (0, 2)]
    behind = [preconditions.log_behind_zookeeper(image, EMPTY.with_offset(*each)) is not None for each in points]
    assert behind == [False, False, False, True, True]


def test_has_metadata_is_true_from_offset_0_and_initial_migration_complete_from_offset_1(image):
    first = MetadataImage()
    first.apply(FeatureLevelRecord(name="metadata.version", feature_level=21), 0, 1)
    assert [preconditions.has_metadata(each) for each in (MetadataImage(), image, first)] == [False, False, True]
    assert [EMPTY.with_offset(each, 1).initial_migration_complete for each in (-1, 0, 1)] == [False, False, True]


@pytest.mark.parametrize(("count", "rest"), [(10, ""), (11, " and 1 more"), (24, " and 14 more")])
def test_a_list_of_names_is_shortened_to_ten_and_a_count_of_the_rest(count, rest):
    assert preconditions.some(["n"] * count) == ", ".join("n" * 10) + rest


@pytest.mark.parametrize(("epoch", "is_refused"), [(-1, True), (0, False), (1, False)])
def test_a_migrated_log_is_refused_if_the_migration_znode_has_no_controller_epoch(image, epoch, is_refused):
    image.apply(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION), image.offset + 1, 1)
    assert (preconditions.left_from_another_attempt(image, EMPTY.with_leader(3000, epoch)) is not None) is is_refused


@pytest.mark.parametrize(
    ("offset", "epoch", "is_lacking"),
    [(5, 1, False), (19, 2, False), (20, 2, True), (19, 3, True), (20, 4, False), (31, 5, True), (99, 0, False)],
)
def test_a_log_has_diverged_if_it_lacks_the_offset_and_epoch_that_the_migration_znode_records(
    offset, epoch, is_lacking
):
    state = EMPTY.with_leader(3000, 5).with_offset(offset, epoch)
    assert bool(preconditions.log_diverged_from_zookeeper([(2, 10), (4, 20), (5, 30)], state)) == is_lacking


def test_the_error_text_for_an_outdated_log_stays_the_same_as_the_log_grows(image):
    state = EMPTY.with_offset(1000, 4)
    reason = preconditions.log_behind_zookeeper(image, state)
    image.apply(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION), image.offset + 1, 1)
    assert preconditions.log_behind_zookeeper(image, state) == reason is not None


@pytest.mark.parametrize(
    ("claimed_epoch", "is_lacking"), [(1, False), (2, False), (3, True), (4, False), (5, True), (6, True)]
)
def test_a_log_is_refused_if_it_lacks_the_epoch_in_which_a_controller_last_took_over_zookeeper(
    claimed_epoch, is_lacking
):
    epochs = [(2, 10), (4, 20), (5, 30)]
    stored = EMPTY.with_leader(3000, claimed_epoch)
    assert bool(preconditions.log_lacks_last_claim(epochs, stored.with_offset(5, 1), 5)) == is_lacking
    assert preconditions.log_lacks_last_claim(epochs, stored.with_offset(5, 0), 5) is None, "the loss is accepted"
    assert preconditions.log_lacks_last_claim(epochs, stored, 5) is None, "no sync has begun"
