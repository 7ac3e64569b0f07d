"""Tests that pykraft reports the metadata changes that would have caused a problem under Kafka's controller."""

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import avoided_problems
from pykraft.core.migration.avoided_problems import AvoidedProblems, named_topics
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_delegation_token_record import RemoveDelegationTokenRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from tests.core.migration.zk_sides import quota, topic, topic_id

FENCE, UNFENCE = (BrokerRegistrationChangeRecord(broker_id=1, fenced=each) for each in (1, -1))
DELETE = RemoveTopicRecord(topic_id=topic_id(5))
STRAY, RECREATED = ({name: "topic t on broker 1"} for name in ("STRAY_REPLICA", "RECREATED_TOPIC"))


def register(broker_id, *, zk=True, fenced=False):
    return RegisterBrokerRecord(broker_id=broker_id, is_migrating_zk_broker=zk, fenced=fenced)


def move(*replicas):
    return PartitionChangeRecord(topic_id=topic_id(5), partition_id=0, replicas=list(replicas), isr=[0])


class Cluster:
    """Brokers 0 and 1 in ZooKeeper mode, with the two partitions of topic t."""

    def __init__(self):
        self.image, self.undeleted = MetadataImage(), []
        self.avoided = AvoidedProblems(lambda image, broker_id: self.undeleted)
        assert self.commit(register(0), register(1), *topic(5, "t", 2)) == {}

    def commit(self, *records):
        for record in records:
            self.image.apply(record, self.image.offset + 1, 1)
        return {kind.name: subject for kind, subject in self.avoided.of_change(self.image, self.image.take_delta())}


@pytest.fixture
def cluster():
    return Cluster()


@pytest.mark.parametrize(
    ("meanwhile", "expected"),
    [
        ([], {}),
        ([[DELETE]], STRAY),
        ([[move(0)]], STRAY),
        ([[move(0, 2)]], STRAY),
        ([[move(2, 0)]], STRAY),
        ([[move(1, 0)]], {}),
        ([[move(0)], [move(0, 1)]], {}),
        ([topic(6, "u")], {}),
        ([[DELETE], topic(4, "t", 2)], RECREATED),
        ([[DELETE], topic(6, "t", 1)], RECREATED | STRAY),
        ([[DELETE], topic(6, "t", 2, replicas=[0], isr=[0])], STRAY),
        ([[DELETE], [register(1, zk=False, fenced=True)], [register(1, fenced=True)]], {}),
        ([[DELETE], [UnregisterBrokerRecord(broker_id=1)], [register(1, fenced=True)]], {}),
    ],
)
def test_a_returning_broker_is_reported_if_it_missed_replica_deletions_while_fenced(cluster, meanwhile, expected):
    assert cluster.commit(FENCE) == {"FENCED_BROKER_LISTED": "fenced broker 1"}
    assert [cluster.commit(*each) for each in meanwhile] == [{}] * len(meanwhile)
    assert cluster.commit(UNFENCE) == expected
    assert cluster.commit(*topic(9, "other")) == {}


def test_a_topic_recreated_over_a_stray_replica_is_reported_once(cluster):
    cluster.commit(FENCE), cluster.commit(DELETE), cluster.commit(UNFENCE)
    assert cluster.commit(*topic(6, "t", 2, replicas=[1], isr=[1])) == RECREATED
    assert cluster.commit(*topic(7, "u")) == {}


@pytest.mark.parametrize(("ending", "expected"), [(FENCE, STRAY), (register(1), {})])
def test_replicas_are_reported_as_stray_if_their_broker_is_fenced_before_deleting_them(cluster, ending, expected):
    assert cluster.commit(DELETE) == {}
    cluster.undeleted = [("t", 0, topic_id(5))]
    cluster.commit(ending)
    cluster.undeleted = []
    cluster.commit(FENCE)
    assert cluster.commit(UNFENCE) == expected


@pytest.mark.parametrize("is_back", [False, True])
@pytest.mark.parametrize("restarts", [False, True])
def test_after_a_failover_stray_replicas_are_reported_only_for_brokers_that_were_still_fenced(
    cluster, is_back, restarts
):
    cluster.commit(FENCE), cluster.commit(DELETE)
    if is_back:
        cluster.commit(UNFENCE)
    for _ in range(2 * restarts):
        earlier, cluster.avoided = cluster.avoided, AvoidedProblems(lambda *_: ())
        cluster.avoided.continue_from(earlier)
    cluster.avoided.note_failover(cluster.image)
    assert cluster.commit(UNFENCE, *topic(6, "t", 2)) == ({} if is_back else RECREATED)


def test_the_number_of_tracked_stray_replicas_is_limited(cluster, monkeypatch):
    monkeypatch.setattr(avoided_problems, "STRAYS_MAX", 2)
    cluster.undeleted = [(name, 0, topic_id(9)) for name in "abc"]
    cluster.commit(FENCE)
    assert cluster.commit(UNFENCE) == {"STRAY_REPLICA": "topics a, b on broker 1"}


def test_kafkas_delegation_token_and_fencing_bugs_are_reported_only_with_zookeeper_mode_brokers(cluster):
    token = DelegationTokenRecord(owner="User:u", requester="User:u", token_id="x")
    for each in (token, RemoveDelegationTokenRecord(token_id="x")):
        assert list(cluster.commit(each)) == ["TOKEN_NOT_ANNOUNCED"]
    assert cluster.commit(token, RemoveDelegationTokenRecord(token_id="x")) == {}
    cluster.commit(register(0, zk=False))
    assert cluster.commit(FENCE) == cluster.commit(token) == {}


@pytest.mark.parametrize(
    ("entity", "when_set", "when_removed"),
    [
        ({"user": "u"}, [], []),
        ({"client-id": "c d"}, [], ["LAST_QUOTA"]),
        ({"user": "u", "client-id": "c"}, [], ["LAST_QUOTA"]),
        ({"ip": "10.0.0.1"}, [], ["LAST_QUOTA"]),
        ({"ip": None}, [], ["LAST_QUOTA"]),
        ({"ip": "::1"}, ["ESCAPED_ADDRESS"], ["LAST_QUOTA"]),
    ],
)
def test_quota_changes_that_kafka_would_write_incorrectly_are_reported(cluster, entity, when_set, when_removed):
    assert list(cluster.commit(quota("rate", 1, {"ip": "a/b"}), quota("rate", 1, entity))) == when_set
    assert list(cluster.commit(quota("rate", 0, entity, remove=True))) == when_removed


def test_named_topics_lists_at_most_five_topics_and_counts_the_rest():
    subjects = [named_topics(set("abcdefghijkl"[:count])) for count in (1, 2, 5, 6, 12)]
    five = "topics a, b, c, d, e"
    assert subjects == ["topic a", "topics a, b", five, f"{five} and 1 more", f"{five} and 7 more"]
