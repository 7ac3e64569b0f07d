"""The gauges of a controller, under the names that Kafka's MBeans have.

Source: metadata/.../controller/metrics/{QuorumControllerMetrics,ControllerMetadataMetrics}.java,
raft/.../internals/KafkaRaftMetrics.java.
"""

from collections.abc import Callable

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.raft.roles import Role
from pykraft.server.quorum.driver import QuorumDriver
lazy from pykraft.server.migration.session import Migration


class Gauges:
    """The gauges of one node, computed on demand from its metadata image, its quorum and its migration."""

    def __init__(self, quorum: QuorumDriver, migration: Migration | None, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._quorum = quorum
        self._migration = migration
        self._image: MetadataImage | None = None

    def load(self, image: MetadataImage) -> None:
        """Compute the gauges from this newly loaded image from now on."""
        self._image = image

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Switch to the image after a commit; the writer calls this as a metadata publisher."""
        self._image = image

    @property
    def has_image(self) -> bool:
        """Whether the node has loaded its metadata."""
        return self._image is not None

    @property
    def current_state(self) -> str:
        """The node's role in the quorum, as `raft-metrics` names it."""
        is_observer = self._quorum.role is Role.FOLLOWER and not self._quorum.is_voter
        return "observer" if is_observer else self._quorum.role.value.lower()

    def of_raft(self) -> dict[str, float]:
        """Return the numeric gauges of kafka.server:type=raft-metrics, by name."""
        quorum = self._quorum
        now_ms = self._now_ms()
        return {
            "current-leader": -1 if quorum.leader_id is None else quorum.leader_id,
            "current-vote": -1 if quorum.voted_id is None else quorum.voted_id,
            "current-epoch": quorum.epoch,
            "high-watermark": -1 if quorum.high_watermark is None else quorum.high_watermark,
            "log-end-offset": quorum.end_offset,
            "append-records-rate": quorum.statistics.appended_records.rate(now_ms),
            "fetch-records-rate": quorum.statistics.fetched_records.rate(now_ms),
            "commit-latency-avg": quorum.statistics.commit_latency_ms.average(now_ms),
        }

    def of_raft_channel(self) -> dict[str, int]:
        """Return the totals of kafka.server:type=raft-channel-metrics."""
        traffic = self._quorum.statistics.traffic
        return {
            "request-total": traffic.requests,
            "response-total": traffic.responses,
            "outgoing-byte-total": traffic.outgoing_bytes,
            "incoming-byte-total": traffic.incoming_bytes,
        }

    def by_type(self) -> dict[str, dict[str, float | str]]:
        """Return all gauges by the `type` of their MBeans."""
        return {
            "KafkaController": {**self.of_controller()},
            "raft-metrics": {**self.of_raft(), "current-state": self.current_state},
            "raft-channel-metrics": {**self.of_raft_channel()},
        }

    def of_controller(self) -> dict[str, int]:
        """Return the gauges of kafka.controller:type=KafkaController."""
        gauges = {"ActiveControllerCount": int(self._quorum.leads)}
        image = self._image
        if image is not None:
            brokers = image.brokers.values()
            gauges |= {
                "ActiveBrokerCount": sum(not broker.fenced for broker in brokers),
                "FencedBrokerCount": sum(broker.fenced for broker in brokers),
                "MigratingZkBrokerCount": sum(broker.is_migrating_zk_broker for broker in brokers),
                "GlobalTopicCount": len(image.topics_by_name),
                "GlobalPartitionCount": image.partition_count,
                "OfflinePartitionsCount": len(image.leaderless),
                "PreferredReplicaImbalanceCount": len(image.not_preferred),
                "ZkMigrationState": int(image.zk_migration_state),
                "LastAppliedRecordOffset": image.offset,
            }
        if self._migration is not None:
            metrics = self._migration.metrics
            gauges |= {
                "ZkWriteBehindLag": metrics.zk_write_behind_lag,
                "ZkWriteSnapshotTimeMs": metrics.zk_write_snapshot_time_ms,
                "ZkWriteDeltaTimeMs": metrics.zk_write_delta_time_ms,
            }
        return gauges
