"""Every metadata record type is supported by the image, snapshots, the image's JSON form and anonymisation.

These tests fail if a record type is added without all the steps in docs/internals/adding-a-record.md.
"""

import copy
from typing import Any

import pytest

from pykraft.core.image.delta import KEYED
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import ELR_VERSION, FEATURE_NAME, MetadataVersion
from pykraft.core.image.snapshot import snapshot_records
from pykraft.protocol.api import message_class, record_versions, releases
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.message import Message
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import ControllerEndpoint, RegisterControllerRecord
from pykraft.protocol.records.remove_access_control_entry_record import RemoveAccessControlEntryRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.unfence_broker_record import UnfenceBrokerRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.protocol.records.unregister_controller_record import UnregisterControllerRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.log.editing.anonymise import Names
from pykraft.toolkit.log.records.image_json import image_to_json

PRIVATE = "private"
ID = b"\x11" * 16

RECORDS_IN_ORDER: list[Message] = [
    FeatureLevelRecord(name=FEATURE_NAME, feature_level=max(MetadataVersion)),
    FeatureLevelRecord(name=ELR_VERSION, feature_level=1),
    ZkMigrationStateRecord(zk_migration_state=1),
    RegisterControllerRecord(
        controller_id=3000, incarnation_id=ID, end_points=[ControllerEndpoint("CONTROLLER", PRIVATE, 9093, 0)]
    ),
    RegisterBrokerRecord(
        broker_id=1,
        broker_epoch=5,
        incarnation_id=ID,
        rack=PRIVATE,
        end_points=[BrokerEndpoint("PLAINTEXT", PRIVATE, 9092, 0)],
    ),
    UnfenceBrokerRecord(id=1, epoch=5),
    FenceBrokerRecord(id=1, epoch=5),
    BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, fenced=-1),
    TopicRecord(name=PRIVATE, topic_id=ID),
    PartitionRecord(
        partition_id=0,
        topic_id=ID,
        replicas=[1, 2],
        isr=[1],
        leader=1,
        directories=[ID, ID],
        eligible_leader_replicas=[2],
    ),
    PartitionChangeRecord(partition_id=0, topic_id=ID, leader=2),
    ClearElrRecord(topic_name=PRIVATE),
    ConfigRecord(resource_type=2, resource_name=PRIVATE, name="retention.ms", value=PRIVATE),
    ClientQuotaRecord(entity=[EntityData("user", PRIVATE)], key="request_percentage", value=5.0),
    ProducerIdsRecord(broker_id=1, broker_epoch=5, next_producer_id=1000),
    AccessControlEntryRecord(
        id=ID, resource_type=2, resource_name=PRIVATE, pattern_type=3, principal=f"User:{PRIVATE}", host=PRIVATE
    ),
    UserScramCredentialRecord(
        name=PRIVATE,
        mechanism=1,
        salt=PRIVATE.encode(),
        stored_key=PRIVATE.encode(),
        server_key=PRIVATE.encode(),
        iterations=4096,
    ),
    DelegationTokenRecord(
        owner=f"User:{PRIVATE}", requester=f"User:{PRIVATE}", renewers=[f"User:{PRIVATE}"], token_id=PRIVATE
    ),
    NoOpRecord(),
    BeginTransactionRecord(name="copy"),
    EndTransactionRecord(),
    BeginTransactionRecord(name="copy"),
    AbortTransactionRecord(reason="none"),
    RemoveDelegationTokenRecord(token_id=PRIVATE),
    RemoveUserScramCredentialRecord(name=PRIVATE, mechanism=1),
    RemoveAccessControlEntryRecord(id=ID),
    RemoveTopicRecord(topic_id=ID),
    UnregisterBrokerRecord(broker_id=1, broker_epoch=5),
    UnregisterControllerRecord(controller_id=3000),
]
"""A sample of every record type, in an order that replays. `PRIVATE` stands for every user-supplied name."""

CHANGE_NOTHING = (NoOpRecord, BeginTransactionRecord, EndTransactionRecord, AbortTransactionRecord)

each_change = pytest.mark.parametrize(
    "position",
    [at for at, record in enumerate(RECORDS_IN_ORDER) if not isinstance(record, CHANGE_NOTHING)],
    ids=lambda at: type(RECORDS_IN_ORDER[at]).__name__,
)


def image_before(position: int) -> MetadataImage:
    image = MetadataImage()
    for offset, record in enumerate(RECORDS_IN_ORDER[:position]):
        image.apply(record, offset, 1)
    image.take_delta()
    return image


def shown(image: MetadataImage) -> dict[str, Any]:
    """The JSON of an image without what a snapshot does not keep: offsets, and who got the last producer ids."""
    json = image_to_json(image)
    for name in ("offset", "epoch", "openTransaction"):
        del json[name]
    json["producerIds"] = json["producerIds"]["nextProducerId"]
    return json


def test_every_record_type_has_a_sample() -> None:
    listed = {type(record).__name__ for record in RECORDS_IN_ORDER}
    assert listed == set(RECORDS.values()), "add a sample of the new record to RECORDS_IN_ORDER"


def test_every_record_type_belongs_to_a_release() -> None:
    released = {name for release in releases() for name in record_versions(release)}
    assert {name for name in RECORDS.values() if name not in released} == set(), "schemas/releases.json"


@each_change
def test_each_record_changes_the_image_json_and_appears_in_the_delta(position: int) -> None:
    record, image = RECORDS_IN_ORDER[position], image_before(position)
    before = shown(image)
    image.apply(record, position, 1)
    delta = image.take_delta()
    assert delta is not None, "core/image/delta.py: is_empty or KEYED leaves it out"
    if not isinstance(record, BrokerRegistrationChangeRecord):  # this sample asks for no change
        assert shown(image) != before, "toolkit/log/records/image_json.py does not show it"


@each_change
def test_an_aborted_transaction_reverts_each_record_type(position: int) -> None:
    image = image_before(position)
    before = copy.deepcopy(shown(image))
    image.apply(BeginTransactionRecord(name="copy"), position, 1)
    image.apply(RECORDS_IN_ORDER[position], position + 1, 1)
    image.apply(AbortTransactionRecord(reason="none"), position + 2, 1)
    assert shown(image) == before, "MetadataImage.revert leaves it out"


@each_change
def test_a_snapshot_preserves_the_effect_of_each_record_type(position: int) -> None:
    image = image_before(position + 1)
    loaded = MetadataImage()
    for offset, (message, _) in enumerate(snapshot_records(image)):
        loaded.apply(message, offset, 1)
    assert shown(loaded) == shown(image), "core/image/snapshot.py leaves it out"


@pytest.mark.parametrize("record", RECORDS_IN_ORDER, ids=lambda record: type(record).__name__)
def test_an_anonymised_record_contains_no_user_supplied_names(record: Message) -> None:
    version = record_versions(releases()[-1]).get(type(record).__name__, (0, 0))[1]
    copied = message_class(type(record).__name__).decode(record.encode(version), version)
    Names().rewrite(copied)
    assert PRIVATE.encode() not in copied.encode(version), "toolkit/log/editing/anonymise.py leaves it as it is"


@pytest.mark.parametrize("part", KEYED)
def test_is_blank_is_false_if_any_table_of_the_image_has_an_entry(part: str) -> None:
    image = MetadataImage()
    assert image.is_blank
    getattr(image, "topics_by_id" if part == "topics" else part)["key"] = "value"
    assert not image.is_blank, "MetadataImage.is_blank leaves it out"
