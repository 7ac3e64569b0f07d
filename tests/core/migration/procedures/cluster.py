"""Runs the steps of a migration procedure with Kafka's or pykraft's controllers, and records each outcome.

The brokers are scripted. The ZooKeeper-mode controller is modelled by two rules from KafkaController.scala and
PartitionStateMachine.scala: an election increments /controller_epoch, and a partition whose state has a higher
controller epoch gets no leader.
"""

import json
from contextlib import asynccontextmanager, suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import trio
from msgspec.structs import replace

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.core.controller.releases import Release
from pykraft.core.raft.requests import fetch
from pykraft.core.raft.voter_set import ReplicaKey
from pykraft.lab.ports import HOST
from pykraft.protocol.api import ApiKey, request_class, response_class
from pykraft.protocol.frame import decode_request, encode_response
from pykraft.protocol.messages import alter_partition_request as isrs
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.transport import FrameStream
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import dump_tree
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from pykraft.zookeeper.ops import get_data, make_path, set_data
from pykraft.zookeeper.port import ANY_VERSION, Delete
from tests.core.migration.procedures.generator import BROKERS, PROBE, SPARE, config
from tests.core.migration.procedures.quorum import Quorum
from tests.core.migration.stories.cluster import error_codes, plain
from tests.core.migration.stories.controllers import NODE_ID

STEP_TIMEOUT_S = 60
PROBE_STATE = paths.topic_partition_state(PROBE, 0)
_UNEQUAL_BETWEEN_RUNS = ("timestamp", "topic_id")
_NOT_METADATA = ("/zookeeper", "/config/changes", "/pykraft-claiming-log", paths.MIGRATION, paths.BROKER_IDS)


@asynccontextmanager
async def started_cluster(story, version, start_node, directory, zookeeper):
    quorum = Quorum(story, start_node, directory, zookeeper)
    try:
        async with connected(zookeeper) as port, trio.open_nursery() as nursery:
            cluster = Cluster(quorum, port, version)
            await cluster.start(nursery)
            yield cluster
            nursery.cancel_scope.cancel()
    finally:
        await quorum.stop()


async def run_story(story, version, start_node, directory, zookeeper, on_outcome):
    """Run the steps of the migration procedure `story`, passing each outcome to `on_outcome`.

    Stop early if `on_outcome` returns False.
    """
    async with started_cluster(story, version, start_node, directory, zookeeper) as cluster:
        for step in story["steps"]:
            if on_outcome(await cluster.take(*step)) is False:
                break


class Cluster:
    """A controller quorum with scripted brokers, on which the steps of a migration procedure run.

    `modes` has the mode of each running broker, and `told_topics` the topics of its UpdateMetadata requests.
    """

    def __init__(self, quorum, zookeeper, version):
        self.quorum = quorum
        self._zookeeper = zookeeper
        self._level = Release.from_text(version).metadata_versions[-1]
        self._rng = Random(0)
        self.modes = dict.fromkeys(BROKERS, "zookeeper")
        self._ports = {}
        self._identities = {}
        self._announced_leaders = {}
        self.told_topics = {broker_id: set() for broker_id in BROKERS}
        self._cluster_id = CLUSTER_ID

    async def start(self, nursery):
        for broker_id in BROKERS:
            await self.write(paths.broker_id(broker_id), '{"version":5}')
            listeners = await nursery.start(partial(trio.serve_tcp, partial(self._serve, broker_id), 0, host=HOST))
            self._ports[broker_id] = listeners[0].socket.getsockname()[1]

    async def take(self, *step):
        with trio.move_on_after(STEP_TIMEOUT_S):
            return await self._take(*step)
        raise AssertionError(f"{step} did not end: {self.quorum.states}, {self.quorum.facts}")

    async def _take(self, kind, *arguments):
        result = await getattr(self, kind.replace("-", "_"))(*arguments)
        await self._elect_zookeeper_controller()
        await self.quorum.settle()
        await self._run_brokers()
        await self._let_time_pass()
        image = self.quorum.image
        return {
            "result": result,
            "leader": str(self.quorum.leader),
            "controllers": {str(voter): state for voter, state in self.quorum.states.items()},
            "migration": image and image.zk_migration_state.name,
            "unfenced": image and sorted(broker.id for broker in image.brokers.values() if not broker.fenced),
            "topics": image and sorted(image.topics_by_name),
            "znodes": await self._znodes(),
        }

    # -- steps -------------------------------------------------------------------------------------------------------

    async def start_controllers(self, has_migration):
        await self.quorum.start(has_migration)

    async def stop_controllers(self):
        await self.quorum.stop()

    async def restart_controller(self, index, has_migration):
        if self.quorum.leader is not None:
            await self.quorum.restart(NODE_ID + index, has_migration)

    async def restart_standby(self, has_migration):
        if self.quorum.leader is not None:
            await self.quorum.restart(max(self.quorum.states.keys() - {self.quorum.leader}), has_migration)

    async def idle_until_a_snapshot(self):
        if self.quorum.leader is not None:
            await self.quorum.idle_until_a_snapshot()

    async def failover(self):
        if self.quorum.leader is not None:
            await self.quorum.restart(self.quorum.leader, True)

    async def fail_elections(self, count):
        await self.quorum.stop()
        self.quorum.fail_elections(count)

    async def erase_disks(self):
        await self.quorum.stop()
        self.quorum.erase_disks()

    async def back_up_disks(self):
        await self.quorum.stop()
        self.quorum.copy_disks("disks", "backup")

    async def restore_disks(self):
        await self.quorum.stop()
        self.quorum.copy_disks("backup", "disks")

    async def restart_broker(self, broker_id, mode):
        if broker_id not in self.modes:
            return
        await self._stop_broker(broker_id)
        self.modes[broker_id] = mode
        if mode != "kraft":
            await self.write(paths.broker_id(broker_id), '{"version":5}')
        if mode != "zookeeper":
            self._identities[broker_id] = BrokerIdentity(
                id=broker_id,
                cluster_id=self._cluster_id,
                features=[Feature("metadata.version", self._level, self._level)],
                incarnation=random_uuid(self._rng),
                directory=bytes([broker_id] * 16),
                address=(HOST, self._ports[broker_id]),
                is_migrating_zk_broker=mode == "migration",
            )

    async def set_cluster_id(self, cluster_id):
        """Change the cluster id of ZooKeeper and the brokers, but not of the controllers."""
        self._cluster_id = cluster_id
        for identity in self._identities.values():
            identity.cluster_id = cluster_id
        await self.write(paths.CLUSTER_ID, json.dumps({"version": "1", "id": cluster_id}))

    async def start_spare_broker(self, mode):
        self.modes[SPARE] = mode
        await self.restart_broker(SPARE, mode)

    async def retire_broker(self):
        await self._stop_broker(SPARE)

    async def unregister_broker(self):
        return await self.errors(request_class(ApiKey.UNREGISTER_BROKER)(SPARE))

    async def write(self, path, text):
        data = text and text.encode()
        if await get_data(self._zookeeper, path) is None:
            await make_path(self._zookeeper, path, data)
        else:
            await set_data(self._zookeeper, path, data, ANY_VERSION)

    async def delete(self, path):
        below = [other for other in await dump_tree(self._zookeeper) if f"{other}/".startswith(f"{path}/")]
        if below:
            await self._zookeeper.multi([Delete(other, ANY_VERSION) for other in sorted(below, reverse=True)])

    async def create_topic(self, name, is_sent_to_quorum=False):
        if is_sent_to_quorum or not await self._has_zookeeper_controller():
            return await self.errors(admin.create_topic(name, None, None, {"retention.ms": 1000}, [[3]]))
        if await self.read(paths.topic(name)) is None:
            topic = {"version": 3, "topic_id": uuid_to_text(random_uuid(self._rng)), "partitions": {"0": [3]}}
            state = {"version": 1, "leader": 3, "leader_epoch": 0, "controller_epoch": 1, "isr": [3]}
            await self.write(paths.topic_config(name), config({}))
            await self.write(paths.topic(name), json.dumps(topic))
            await self.write(paths.topic_partition_state(name, 0), json.dumps(state))
        return []

    async def delete_topic(self, name):
        if not await self._has_zookeeper_controller():
            return await self.errors(admin.delete_topic(name))
        await self.delete(paths.topic(name))
        await self.delete(paths.topic_config(name))
        return []

    async def delete_user(self, name):
        if not await self._has_zookeeper_controller():
            return await self.errors(
                scram.AlterUserScramCredentialsRequestData([scram.ScramCredentialDeletion(name, 1)])
            )
        await self.write(f"{paths.CONFIG_USERS}/{name}", config({}))
        return []

    async def leader_dies(self):
        """Return whether the test topic PROBE gets a new leader when its leader fails.

        Under a KRaft controller, fence the leader for this step and check that the other replica learns that it leads.
        Under a ZooKeeper-mode controller, only check that the partition's controller epoch allows an election.
        """
        if await self._has_zookeeper_controller():
            state = await self.read(PROBE_STATE)
            return state is not None and state["controller_epoch"] <= await self.read(paths.CONTROLLER_EPOCH)
        if self._probe is None or self._probe.leader not in self.quorum.image.brokers:
            return False
        (follower,) = {1, 2} - {self._probe.leader}
        self._announced_leaders.clear()
        await self._fence(self.quorum.image.brokers[self._probe.leader])
        return follower == (
            self._probe.leader if self.modes[follower] == "kraft" else self._announced_leaders.get(follower)
        )

    # -- what the cluster does by itself -----------------------------------------------------------------------------

    async def _stop_broker(self, broker_id):
        self.modes.pop(broker_id, None)
        self._identities.pop(broker_id, None)
        if (await self.read(paths.CONTROLLER) or {}).get("brokerid") == broker_id:
            await self.delete(paths.CONTROLLER)
            await self._elect_zookeeper_controller()
        await self.delete(paths.broker_id(broker_id))
        await self.quorum.settle()  # Without this broker, all the others may be ready for the copy.

    async def _elect_zookeeper_controller(self):
        candidates = [broker_id for broker_id, mode in self.modes.items() if mode != "kraft"]
        if candidates and await self.read(paths.CONTROLLER) is None:
            holder = {"version": 2, "brokerid": candidates[-1], "timestamp": "1", "kraftControllerEpoch": -1}
            await self.write(paths.CONTROLLER_EPOCH, str(await self.read(paths.CONTROLLER_EPOCH) + 1))
            await self.write(paths.CONTROLLER, json.dumps(holder))

    async def _run_brokers(self):
        """Fence stopped brokers. Register and unfence running ones, and add them to the ISR."""
        for broker_id in BROKERS:
            identity = self._identities.get(broker_id)
            known = self.quorum.image and self.quorum.image.brokers.get(broker_id)
            is_registered = known and identity and known.incarnation_id == identity.incarnation
            if known and not known.fenced and not is_registered:
                await self._fence(known)
            if identity and identity.epoch < 0:
                response = await self.quorum.send(identity.registration())
                if response and not response.error_code:
                    identity.epoch = response.broker_epoch
                    await self.quorum.send(identity.heartbeat_request())
            elif is_registered and known.fenced:
                await self.quorum.send(identity.heartbeat_request())
        await self._expand_isr()

    async def fetch_log(self):
        """Let each running broker that has joined the migration fetch the metadata log, as a real one does."""
        image = self.quorum.image
        log = SimpleNamespace(end_offset=image.offset + 1, last_epoch=image.epoch)
        for broker_id in (each for each, mode in self.modes.items() if mode != "zookeeper"):
            request = fetch(None, ReplicaKey(broker_id), self.quorum.facts.leader_epoch, log, None)
            await self.quorum.ask(replace(request, max_wait_ms=0))

    async def _expand_isr(self):
        state = self._probe
        image = self.quorum.image
        if state is None or len(state.isr) == 2 or any(image.brokers[replica].fenced for replica in state.replicas):
            return
        change = isrs.PartitionData(0, state.leader_epoch, partition_epoch=state.partition_epoch)
        change.new_isr_with_epochs = [isrs.BrokerState(replica, image.brokers[replica].epoch) for replica in (1, 2)]
        topic = isrs.TopicData(topic_id=image.topics_by_name[PROBE].id, partitions=[change])
        await self.quorum.send(isrs.AlterPartitionRequestData(state.leader, image.brokers[state.leader].epoch, [topic]))

    async def _let_time_pass(self):
        """Simulate idle time by appending records that change nothing.

        If /migration has a later offset in the log's current epoch, append enough records to reach that offset.
        """
        if image := self.quorum.image:
            stored = await self.read(paths.MIGRATION) or {}
            lag = (
                stored["kraft_metadata_offset"] - image.offset
                if stored.get("kraft_metadata_epoch") == image.epoch
                else 0
            )
            await self.quorum.idle(max(1, lag))

    async def _fence(self, broker):
        await self.quorum.send(request_class(ApiKey.BROKER_HEARTBEAT)(broker.id, broker.epoch, want_fence=True))

    async def _serve(self, broker_id, stream):
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError):
            while frame := await frames.read():
                header, _, body = decode_request(frame)
                key = header.request_api_key
                for topic in body.topic_states if key == ApiKey.LEADER_AND_ISR else ():
                    if topic.topic_name == PROBE:
                        self._announced_leaders[broker_id] = topic.partition_states[0].leader
                if key == ApiKey.UPDATE_METADATA:
                    self.told_topics[broker_id].update(topic.topic_name for topic in body.topic_states)
                response = response_class(key)()
                await frames.write(encode_response(key, header.request_api_version, header.correlation_id, response))

    # -- observations ------------------------------------------------------------------------------------------------

    @property
    def _probe(self):
        topic = self.quorum.image and self.quorum.image.topics_by_name.get(PROBE)
        return topic and topic.partitions[0]

    async def errors(self, request):
        response = await self.quorum.send(request)
        return response and error_codes(plain(response))

    async def _has_zookeeper_controller(self):
        return (await self.read(paths.CONTROLLER) or {}).get("brokerid") in BROKERS

    async def read(self, path):
        found = await get_data(self._zookeeper, path)
        return json.loads(found.data) if found and found.data else None

    async def _znodes(self):
        tree = await dump_tree(self._zookeeper)
        znodes = {
            path: _content(node.data) for path, node in tree.items() if node.data and not path.startswith(_NOT_METADATA)
        }
        stored = await self.read(paths.MIGRATION) or {}
        return znodes | {paths.MIGRATION: {"has_copy": stored.get("kraft_metadata_offset", -1) > 0}}


def _content(data):
    if not data.startswith(b"{"):
        return data.decode()
    return {key: value for key, value in json.loads(data).items() if key not in _UNEQUAL_BETWEEN_RUNS}
