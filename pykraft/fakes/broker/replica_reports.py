"""What a fake broker reports to the controller about its replicas: ISR changes, and their log directories.

Sources: AlterPartitionManager.scala, AssignmentsManager.java.
"""

from __future__ import annotations

from functools import partial

import trio

from pykraft.fakes.broker.channel import ControllerChannel
from pykraft.fakes.broker.isr import alter_partition_request
from pykraft.fakes.broker.replica_manager import RETRY_BACKOFF_S, TICK_S, ReplicaManager
from pykraft.fakes.broker.state import BrokerState
from pykraft.image.model import DIRECTORY_UNASSIGNED, TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_request as dirs
from pykraft.protocol.uuids import Uuid
from pykraft.transport import Connection


async def alter_isrs(
    broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager, connection: Connection
) -> None:
    """Send AlterPartition whenever the ISRs of the partitions that the broker leads should change."""
    while True:
        await trio.sleep(TICK_S)
        live, now_s, changes = broker.live_brokers, trio.current_time(), {}
        for key, replica in replicas.partitions.items() if broker.epoch >= 0 else ():
            if replica.is_leader and not replica.is_deposed:
                isr = replica.wanted_isr(now_s, replicas.lag_time_max_s, live)
                if isr != frozenset(replica.state.isr):
                    replica.proposed, changes[key] = isr, (replica.state, sorted(isr))
        if not changes:
            continue
        version = channel.version(ApiKey.ALTER_PARTITION)
        request = broker.read(partial(alter_partition_request, broker.broker_id, broker.epoch, changes, version))
        response = await channel.send(connection, request, version)
        if response.error_code == ErrorCode.NOT_CONTROLLER:
            raise ConnectionError("not the active controller")
        for topic in response.topics:
            for result in topic.partitions:
                altered = replicas.partitions.get(TopicPartition(topic.topic_id, result.partition_index))
                if altered is not None and result.error_code != ErrorCode.NOT_CONTROLLER:
                    altered.complete_isr_change(result, trio.current_time())
        if response.error_code or any(each.error_code for topic in response.topics for each in topic.partitions):
            await trio.sleep(RETRY_BACKOFF_S)


async def assign_directory(
    broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager, directory: Uuid, connection: Connection
) -> None:
    """Send AssignReplicasToDirs for the replicas that the controller has in no log directory yet."""
    while True:
        await trio.sleep(TICK_S)
        unassigned = [
            dirs.TopicData(key.topic_id, [dirs.PartitionData(key.partition)])
            for key, each in replicas.partitions.items()
            if (broker.broker_id, DIRECTORY_UNASSIGNED)
            in zip(each.state.replicas, each.state.directories, strict=False)
        ]
        if unassigned and broker.epoch >= 0:
            directories = [dirs.DirectoryData(directory, unassigned)]
            request = dirs.AssignReplicasToDirsRequestData(broker.broker_id, broker.epoch, directories)
            if (await channel.send(connection, request)).error_code == ErrorCode.NOT_CONTROLLER:
                raise ConnectionError("not the active controller")
            await trio.sleep(RETRY_BACKOFF_S)
