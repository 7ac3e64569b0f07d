"""What a fake broker reports to the controller about its replicas: ISR changes, and their log directories.

Sources: AlterPartitionManager.scala, AssignmentsManager.java.
"""

from __future__ import annotations

import math
from typing import Final

import trio

from pykraft.broker.controller_client.channel import ControllerChannel
from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.state import BrokerState
from pykraft.image.model import DIRECTORY_UNASSIGNED, TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_request as dirs
from pykraft.protocol.uuids import Uuid
from pykraft.transport import Connection

RETRY_BACKOFF_S: Final = 0.05


async def alter_isrs(
    broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager, connection: Connection
) -> None:
    """Send AlterPartition whenever the ISRs of the partitions that the broker leads should change."""
    while True:
        leaders = {key: each for key, each in replicas.partitions.items() if each.is_leader}
        replicas.check_isrs_by(min((each.check_isr() for each in leaders.values()), default=math.inf))
        changes = {
            key: (each.state, list(each.proposed))
            for key, each in leaders.items()
            if each.proposed is not None and not each.awaits_metadata
        }
        if not changes:
            await replicas.wait_isr_check()
            continue
        version = channel.version(ApiKey.ALTER_PARTITION)
        request = alter_partition_request(broker.broker_id, broker.epoch, changes, version, broker.metadata_log.image)
        response = await channel.send(connection, request, version)
        if response.error_code == ErrorCode.NOT_CONTROLLER:
            raise ConnectionError("not the active controller")
        for topic in response.topics:
            topic_id = replicas.topic_ids.get(topic.topic_name, topic.topic_id)
            for result in topic.partitions:
                if (key := TopicPartition(topic_id, result.partition_index)) in changes:
                    leaders[key].complete_isr_change(changes[key][0], result)
        if any(leaders[key].state is sent for key, (sent, _) in changes.items()):
            await trio.sleep(RETRY_BACKOFF_S)


async def assign_directory(
    broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager, directory: Uuid, connection: Connection
) -> None:
    """Send AssignReplicasToDirs for the replicas that the controller has in no log directory yet."""
    while True:
        unassigned = [
            dirs.TopicData(key.topic_id, [dirs.PartitionData(key.partition)])
            for key, each in replicas.partitions.items()
            if (broker.broker_id, DIRECTORY_UNASSIGNED)
            in zip(each.state.replicas, each.state.directories, strict=False)
        ]
        if not unassigned or broker.epoch < 0:
            await replicas.changed.wait()
            continue
        directories = [dirs.DirectoryData(directory, unassigned)]
        request = dirs.AssignReplicasToDirsRequestData(broker.broker_id, broker.epoch, directories)
        if (await channel.send(connection, request)).error_code == ErrorCode.NOT_CONTROLLER:
            raise ConnectionError("not the active controller")
        await trio.sleep(RETRY_BACKOFF_S)
