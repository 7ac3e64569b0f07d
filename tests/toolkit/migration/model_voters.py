"""A model of Kafka 3.9's voters and ZooKeeper in dual write, which responds to the requests of `LeadersLog`.

The model knows what each ZooKeeper-mode broker would get wrong if it replayed its own log now. It shares no code with
`single_delta`. Source: ConfigurationsDelta.java, ScramDelta.java, ReplicatedLog.java, KafkaMetadataLog.scala.
"""

import json
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import pairwise
from random import Random
from types import SimpleNamespace
from typing import NamedTuple

from pykraft.client.quorum import NodeRequestError, QuorumFacts
from pykraft.common.java.hashes import hash_map_order
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.core.log.batch import encode_batch
from pykraft.core.log.checkpoint import CheckpointWriter
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import PartitionData, SnapshotId
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.zookeeper.port import ChildrenResult, DataResult, GetChildren, ReadError, Stat, ZkCode

TOPICS, USERS, KEYS, BROKERS = "abc", "xyz", ("retention.ms", "segment.ms"), (1, 2)
LEADER_ID, SHA_256 = 3000, 1
LOGINS = "logins"
"""The subject of the danger that a broker loses SCRAM users. Any other subject is the name of a topic."""
COPIED = ZkMigrationStateRecord(ZkMigrationState.MIGRATION)


class LeaderStoppedError(NodeRequestError):
    pass


class Image(NamedTuple):
    topic_ids: dict
    configs: dict
    """The values by (topic, key)."""
    users: set
    broker_epochs: dict


EMPTY = Image({}, {}, set(), {})


def as_one_delta(before, records):
    """Return the image that Kafka gets from replaying `records` as one delta, with both parts of its bug."""
    topic_ids, configs, users, broker_epochs = (part.copy() for part in before)
    has_credential = {}
    for record in records:
        match record:
            case RegisterBrokerRecord():
                broker_epochs[record.broker_id] = record.broker_epoch
            case TopicRecord():
                topic_ids[record.name] = record.topic_id
            case RemoveTopicRecord():
                (name,) = (name for name, id_ in topic_ids.items() if id_ == record.topic_id)
                del topic_ids[name]
                if any(topic == name for topic, _ in before.configs):
                    configs |= {(name, key): None for key in KEYS}
            case ConfigRecord():
                configs[record.resource_name, record.name] = record.value
            case UserScramCredentialRecord() | RemoveUserScramCredentialRecord():
                has_credential[record.name] = isinstance(record, UserScramCredentialRecord)
    for user in hash_map_order(has_credential):
        users = users | {user} if has_credential[user] else users - {user}
        if not users:
            break
    return Image(topic_ids, {key: value for key, value in configs.items() if value}, users, broker_epochs)


def _registration(broker_id, epoch):
    return RegisterBrokerRecord(broker_id=broker_id, broker_epoch=epoch, is_migrating_zk_broker=True)


def _config(topic, key, value):
    return ConfigRecord(ResourceType.TOPIC, topic, key, value)


def _credential(user):
    return UserScramCredentialRecord(user, SHA_256, b"salt", b"stored", b"server", 4096)


def _encoded(records):
    return [encode_record(each, 2 if isinstance(each, RegisterBrokerRecord) else 0) for each in records]


@dataclass
class Voter:
    snapshots: dict = field(default_factory=dict)
    """The images by end offset."""
    log_start: int = 0

    @property
    def newest_snapshot(self):
        return max(self.snapshots.items(), default=(0, EMPTY))


class ModelVoters:
    """Stands in for the connection to the leader and for the one to ZooKeeper.

    Before each request, an event happens with the probability `race`. With `has_old_brokers`, brokers run Kafka 3.6.
    `on_event` is called after each event. Snapshot files are written below `directory`.
    """

    address = "model:9093"

    def __init__(self, directory, seed, *, voters, race, has_old_brokers):
        self.random, self.story, self.on_event = Random(seed), [], lambda: None
        self.feature_levels_max = {FEATURE_NAME: MetadataVersion.IBP_3_9_IV0}
        self._directory, self._race, self._has_old_brokers = directory, race, has_old_brokers
        version = MetadataVersion.IBP_3_6_IV2 if has_old_brokers else MetadataVersion.IBP_3_9_IV0
        self._level = FeatureLevelRecord(FEATURE_NAME, version)
        self._log, self._epochs, self._batches, self._segment_starts, self._epoch = [], [], {}, [0], 1
        self._truth, self._znodes = EMPTY, {}
        self._voters = [Voter() for _ in range(voters)]
        self._leader = self._voters[0]
        self._brokers_snapshots = dict.fromkeys(BROKERS, (0, EMPTY))
        self._weights = {
            self._create_or_delete_topic: 3,
            self._alter_config: 2,
            self._add_or_delete_user: has_old_brokers or seed % 3 == 0,
            self._take_snapshot: 1 + voters,
            self._trim: 1 + voters,
            self._roll_segment: 1,
            self._restart_broker: 1,
            self._restart_voter: 1,
        }
        self._write(self._level, *(_registration(id_, id_) for id_ in BROKERS))
        topics = TopicRecord("a", b"a" * 16), _config("a", KEYS[0], "1"), TopicRecord("b", b"b" * 16)
        self._write(*topics, *map(_credential, USERS), COPIED)
        self._set_znode("/migration")

    # -- the right results -----------------------------------------------------------------------------------------

    def dangers(self):
        """Return (broker id, subject) for all that a broker would get wrong if it started in KRaft mode now."""
        return {
            (broker_id, subject)
            for broker_id, (offset, image) in self._brokers_snapshots.items()
            for subject in self._wrong_in(as_one_delta(image, self._log[offset:]))
            if subject == LOGINS or not self._has_old_brokers
        }

    def unrepaired(self):
        """Return the subjects for which the whole log justifies a blocker."""
        return self._wrong_in(as_one_delta(EMPTY, self._log))

    def _wrong_in(self, image):
        stale = {topic for topic, _ in image.configs.keys() - self._truth.configs.keys()}
        return (stale & self._truth.topic_ids.keys()) | ({LOGINS} if self._truth.users - image.users else set())

    # -- events ----------------------------------------------------------------------------------------------------

    def event(self):
        (happen,) = self.random.choices(list(self._weights), self._weights.values())
        offset = len(self._log)
        happen()
        self.story.append(
            f"{offset} {happen.__name__} {self._log[offset:]}; the log starts at {self._leader.log_start}"
        )
        self._write(NoOpRecord())
        self.on_event()

    def _create_or_delete_topic(self):
        topic, key, offset = self.random.choice(TOPICS), self.random.choice(KEYS), len(self._log)
        if topic in self._truth.topic_ids:
            self._write(RemoveTopicRecord(self._truth.topic_ids[topic]))
            del self._znodes[f"/brokers/topics/{topic}"]
        else:
            configs = self.random.choice([[], [_config(topic, key, str(offset))]])
            self._write(TopicRecord(topic, offset.to_bytes(16)), *configs)

    def _alter_config(self):
        topic, key = self.random.choice(TOPICS), self.random.choice(KEYS)
        if topic in self._truth.topic_ids:
            self._write(_config(topic, key, str(len(self._log))))
            self._write(self.random.choice([_config(topic, key, None), NoOpRecord()]))

    def _add_or_delete_user(self):
        user = self.random.choice(USERS)
        self._write(RemoveUserScramCredentialRecord(user, SHA_256) if user in self._truth.users else _credential(user))

    def _take_snapshot(self):
        voter = self.random.choice(self._voters)
        voter.snapshots[len(self._log)] = self._truth

    def _trim(self):
        voter = self.random.choice(self._voters)
        if len(voter.snapshots) > 1:
            del voter.snapshots[min(voter.snapshots)]
            voter.log_start = min(voter.snapshots)

    def _roll_segment(self):
        self._segment_starts.append(len(self._log))

    def _restart_broker(self):
        broker_id = self.random.choice(BROKERS)
        if not self._has_old_brokers:
            self._brokers_snapshots[broker_id] = self._leader.newest_snapshot
        self._write(_registration(broker_id, len(self._log)))

    def _restart_voter(self):
        """Restart a voter, unless that would put Kafka's bug into its snapshots, which no check can always find."""
        voter = self.random.choice(self._voters)
        offset, image = voter.newest_snapshot
        for start, end in pairwise([offset, *(each for each in self._segment_starts if each > offset), len(self._log)]):
            image = as_one_delta(image, self._log[start:end])
        if image == self._truth:
            voter.log_start = max(each for each in self._segment_starts if each <= voter.log_start)
            if voter is self._leader:
                self._leader, self._epoch = self.random.choice(self._voters), self._epoch + 1

    def _write(self, *records):
        batch = encode_batch(_encoded(records), base_offset=len(self._log), leader_epoch=self._epoch, timestamp_ms=1)
        self._log += records
        self._epochs += [self._epoch] * len(records)
        self._batches[len(self._log)] = batch
        self._truth = as_one_delta(self._truth, records)
        for record in records:
            match record:
                case TopicRecord():
                    self._set_znode(f"/brokers/topics/{record.name}")
                case UserScramCredentialRecord():
                    self._set_znode(f"/config/users/{record.name}", {"SCRAM-SHA-256": "secret"})
                case RemoveUserScramCredentialRecord():
                    self._set_znode(f"/config/users/{record.name}")

    def _set_znode(self, path, config=()):
        data, zxid = json.dumps({"version": 1, "config": dict(config)}).encode(), len(self._log)
        self._znodes[path] = DataResult(data, Stat(zxid, zxid, 0, 0))

    # -- requests --------------------------------------------------------------------------------------------------

    def _meanwhile(self):
        while self.random.random() < self._race:
            self.event()

    async def read_many(self, requests):
        self._meanwhile()
        users, absent = ChildrenResult([*USERS]), ReadError(ZkCode.NO_NODE)
        return [users if isinstance(each, GetChildren) else self._znodes.get(each.path, absent) for each in requests]

    @asynccontextmanager
    async def connected(self, _timeout_s):
        self._meanwhile()
        self._connected_epoch = self._epoch
        yield self, QuorumFacts(LEADER_ID, self._epoch, len(self._log), {LEADER_ID: len(self._log)}, {})

    async def ask(self, request, _response_class):
        self._meanwhile()
        if self._connected_epoch != self._epoch:
            raise LeaderStoppedError("the leader has stopped")
        asked = request.topics[0].partitions[0]
        if request.API_KEY == ApiKey.FETCH:
            partition = self._fetch(asked.fetch_offset, asked.last_fetched_epoch)
            return SimpleNamespace(error_code=0, responses=[SimpleNamespace(partitions=[partition])])
        end, epoch = asked.snapshot_id.end_offset, asked.snapshot_id.epoch
        if end not in self._leader.snapshots or epoch != self._epochs[end - 1]:
            return SimpleNamespace(error_code=ErrorCode.UNKNOWN_SERVER_ERROR, topics=[])
        data = self._checkpoint(end, epoch)
        partition = SimpleNamespace(error_code=0, size=len(data), unaligned_records=data)
        return SimpleNamespace(error_code=0, topics=[SimpleNamespace(partitions=[partition])])

    def _fetch(self, offset, epoch):
        snapshots, start = self._leader.snapshots, self._leader.log_start
        found = PartitionData(high_watermark=len(self._log), log_start_offset=start)
        first_epoch = self._epochs[min(snapshots, default=1) - 1]
        is_before_log = offset < start or epoch < first_epoch or (offset == start and epoch != first_epoch)
        if snapshots and (offset == 0 or is_before_log):
            found.snapshot_id = SnapshotId(max(snapshots), self._epochs[max(snapshots) - 1])
        else:
            segment_end = min((each for each in self._segment_starts if each > offset), default=len(self._log))
            batches = [data for end, data in self._batches.items() if offset < end <= segment_end]
            found.records = b"".join(batches[: self.random.choice([8, None])])
        return found

    def _checkpoint(self, end, epoch):
        image = self._leader.snapshots[end]
        records = [
            self._level,
            COPIED,
            *(_registration(*each) for each in image.broker_epochs.items()),
            *(TopicRecord(*each) for each in image.topic_ids.items()),
            *(_config(*key, value) for key, value in image.configs.items()),
            *map(_credential, sorted(image.users)),
        ]
        snapshot_id = OffsetAndEpoch(end, epoch)
        writer = CheckpointWriter(self._directory, snapshot_id, last_contained_timestamp_ms=1, timestamp_ms=1)
        writer.append(_encoded(records))
        writer.finish()
        (path,) = self._directory.glob("*.checkpoint")
        data = path.read_bytes()
        path.unlink()
        return data
