"""Runs a generated migration, and records what each operation writes to ZooKeeper and sends to the brokers.

The brokers are stub listeners that send heartbeats only on demand. After each operation a marker topic is changed. Once
that change has reached ZooKeeper and every broker, the operation is known to be complete.

Only values that vary between two runs of Kafka are normalized: random ids and salts, ports, times and log offsets.
"""

import json
import re
from contextlib import suppress
from functools import partial
from random import Random

import trio

from pykraft.broker.controller_client.identity import BrokerIdentity
from pykraft.client.metadata_log import LogReader
from pykraft.client.quorum import NodeRequestError, connected_to_leader
from pykraft.core.controller.releases import Release
from pykraft.core.controller.tokens import token_hmac
from pykraft.core.migration import claim_record
from pykraft.core.migration.passwords import password_encoder
from pykraft.protocol.api import ApiKey, api_name, request_class, response_class
from pykraft.protocol.frame import decode_request, decode_response, encode_request, encode_response
from pykraft.protocol.messages import alter_partition_request as isrs
from pykraft.protocol.messages import assign_replicas_to_dirs_request as directories
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.transport import FrameStream
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import SEQUENTIAL_PARENTS, dump_tree
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ANY_VERSION, Delete
from tests.core.migration.stories.controllers import TIMEOUT_S
from tests.core.migration.stories.generator import BROKERS, MARKER, SECRET

HOST = "127.0.0.1"
_ID = re.compile(r"(?<![\w-])[\w-]{22}(?![\w-])")
COPY_TRANSACTION = "ZK Migration"
_HEARTBEATS = {"unfence": {}, "fence": {"want_fence": True}, "shut-down": {"want_shut_down": True}}


def run_story(controller, zookeeper, version, next_operation):
    """Migrate a cluster, run operations on it, and return the outcomes of the metadata copy and of each operation.

    `next_operation(image, step)` returns the next operation, or None to stop.
    """

    async def run():
        async with connected(zookeeper) as port, trio.open_nursery() as nursery:
            cluster = Cluster(controller, port, version)
            await cluster.start(nursery)
            outcomes = [await cluster.run(["copy"])]
            while operation := next_operation(cluster.image, len(outcomes)):
                outcomes.append(await cluster.run(operation))
            nursery.cancel_scope.cancel()
        return outcomes

    return trio.run(run)


def plain(value):
    if isinstance(value, list | tuple):
        return [plain(each) for each in value]
    if isinstance(value, bytes):
        return uuid_to_text(value) if len(value) == 16 else value.hex()
    names = getattr(value, "__struct_fields__", None)
    return value if names is None else {name: plain(getattr(value, name)) for name in names}


def error_codes(value):
    if isinstance(value, dict):
        return [*filter(None, [value.get("error_code")]), *error_codes(list(value.values()))]
    return [code for each in value for code in error_codes(each)] if isinstance(value, list) else []


class Cluster:
    def __init__(self, controller, port, version):
        self._controller, self._port, self._release = controller, port, Release.from_text(version)
        self._reader, self._rng = LogReader(self._note_record), Random(0)
        self._identities, self._ports, self._names, self._tree, self._records = {}, {}, {}, {}, []
        self._received = {each: [] for each in BROKERS}
        self.image = None

    async def start(self, nursery):
        for each in BROKERS:
            listeners = await nursery.start(partial(trio.serve_tcp, partial(self._serve, each), 0, host=HOST))
            self._ports[each] = listeners[0].socket.getsockname()[1]
        await self._read_log()

    async def run(self, operation):
        with trio.fail_after(2 * TIMEOUT_S):
            outcome = {"operation": operation, "errors": error_codes(plain(await self._do(*operation)))}
            await trio.to_thread.run_sync(self._controller.wait_idle)
            known = len(self._records)
            await self._read_log()
            outcome["facts"] = self._facts(self._records[known:])
            if operation == ["copy"]:
                # The bootstrap records are a transaction too, unless the first read has met a snapshot.
                begin = [fields.get("name") for _, fields in self._records].index(COPY_TRANSACTION)
                end = [kind for kind, _ in self._records].index("EndTransactionRecord", begin)
                outcome["records"] = self._records[begin : end + 1]
            outcome["requests"] = await self._mark_end()
            outcome |= await self._changed_znodes()
        return json.loads(_ID.sub(lambda found: self._names.get(found[0], found[0]), json.dumps(outcome)))

    # -- operations --------------------------------------------------------------------------------------------------

    async def _do(self, kind, *arguments):
        if kind == "shut-down":
            await self._report_offsets()
        if kind in _HEARTBEATS:
            return await self._send_request(self._identities[arguments[0]].heartbeat_request(**_HEARTBEATS[kind]))
        return await getattr(self, f"_{kind.replace('-', '_')}")(*arguments)

    async def _copy(self):
        """Register and unfence the brokers, then wait for dual write.

        The placeholder znode /brokers/ids/0 blocks the metadata copy. It is deleted once the brokers are unfenced.
        """
        for broker_id in BROKERS:
            while (await self._register(broker_id, "zookeeper")).error_code:  # noqa: ASYNC110 - until it is active
                await trio.sleep(0.1)
            await self._do("unfence", broker_id)
        await self._port.multi([Delete(paths.broker_id(0), ANY_VERSION)])
        await trio.to_thread.run_sync(self._controller.wait_dual_write)

    async def _failover(self):
        await trio.to_thread.run_sync(self._controller.restart)
        await trio.to_thread.run_sync(self._controller.wait_dual_write)

    async def _report_offsets(self):
        for broker in self.image.brokers.values():  # A controlled shutdown waits for the offsets of the other brokers.
            if not broker.fenced and not broker.in_controlled_shutdown:
                await self._do("unfence", broker.id)

    async def _register(self, broker_id, mode):
        level = self._release.metadata_versions[-1]
        identity = BrokerIdentity(
            broker_id,
            CLUSTER_ID,
            [Feature("metadata.version", level, level)],
            random_uuid(self._rng),
            bytes([broker_id] * 16),
            (HOST, self._ports[broker_id]),
            f"rack-{broker_id}" if broker_id % 2 else None,
            mode == "zookeeper",
        )
        response = await self._send_request(identity.registration())
        if not response.error_code:
            identity.epoch, self._identities[broker_id] = response.broker_epoch, identity
        return response

    async def _unregister(self, broker_id):
        return await self._send_request(request_class(ApiKey.UNREGISTER_BROKER)(broker_id))

    async def _admin(self, key, version, body):
        return await self._send_request(request_class(key).decode(bytes.fromhex(body), version))

    async def _producer_ids(self):
        return await self._send_request(request_class(ApiKey.ALLOCATE_PRODUCER_IDS)(1, self._identities[1].epoch))

    def _led(self, name, number):
        """Return a partition's topic id, state and leader, or placeholders if it does not exist.

        An operation recorded under Kafka's controller can refer to a missing partition if pykraft's metadata has
        diverged.
        """
        topic = self.image.topics_by_name.get(name)
        if topic is None or number not in topic.partitions:
            return bytes([255] * 16), self._marker, self._identities[1]
        return topic.id, (state := topic.partitions[number]), self._identities[abs(state.leader)]

    async def _isr(self, name, number, isr):
        topic_id, state, leader = self._led(name, number)
        change = isrs.PartitionData(number, state.leader_epoch, partition_epoch=state.partition_epoch)
        change.new_isr_with_epochs = [isrs.BrokerState(each, self._identities[each].epoch) for each in isr]
        topic = isrs.TopicData(topic_id=topic_id, partitions=[change])
        return await self._send_request(isrs.AlterPartitionRequestData(leader.id, leader.epoch, [topic]))

    async def _directory(self, name, number):
        topic_id, _, leader = self._led(name, number)
        topic = directories.TopicData(topic_id, [directories.PartitionData(number)])
        directory = directories.DirectoryData(leader.directory, [topic])
        return await self._send_request(
            directories.AssignReplicasToDirsRequestData(leader.id, leader.epoch, [directory])
        )

    async def _token(self, action):
        """Create, renew or expire a delegation token.

        The request is sent in an Envelope, to have an authenticated user.
        """
        key = ApiKey[f"{action.upper()}_DELEGATION_TOKEN"]
        if action == "create":
            request = request_class(key)(max_lifetime_ms=-1)
        else:
            oldest = min(self.image.delegation_tokens, key=list(self._names).index)
            request = request_class(key)(token_hmac(SECRET, oldest), -1)
        frame = encode_request(RequestHeaderData(key, 2, 1, "story"), request)
        principal = b"\0\0" + DefaultPrincipalData("User", "alice", False).encode(0)
        response = await self._send_request(request_class(ApiKey.ENVELOPE)(frame, principal, bytes([127, 0, 0, 1])))
        return decode_response(bytes(response.response_data), key, 2).body

    async def _send_request(self, request):
        async with connected_to_leader([self._controller.address], TIMEOUT_S) as (node, _):
            return await node.ask(request, response_class(request.API_KEY))

    # -- what they caused --------------------------------------------------------------------------------------------

    async def _read_log(self):
        while True:
            with suppress(NodeRequestError):
                async with connected_to_leader([self._controller.address], TIMEOUT_S) as (node, quorum):
                    self.image = await self._reader.read(node, quorum)
                    return
            await trio.sleep(0.1)

    def _facts(self, records):
        """Return a dict of the cluster's `fenced` brokers, its `replicas`, and the `changed` partitions.

        A partition counts as changed if `records` set its leader or ISR.
        """
        changes = [fields for kind, fields in records if kind == "PartitionChangeRecord"]
        return {
            "fenced": [each.id for each in self.image.brokers.values() if each.fenced],
            "replicas": [
                [str(broker), name, number, topic.id.hex()]
                for name, topic in self.image.topics_by_name.items()
                for number, state in topic.partitions.items()
                for broker in state.replicas
            ],
            "changed": [
                [each["topic_id"], each["partition_id"]] for each in changes if each["isr"] or each["leader"] != -2
            ],
        }

    def _note_record(self, record, _offset):
        kind, fields = type(record).__name__, plain(record)
        if kind == "TopicRecord":
            earlier = sum(each.startswith(f"{record.name}#") for each in self._names.values())
            self._names[fields["topic_id"]] = f"{record.name}#{earlier}"
        elif kind == "DelegationTokenRecord":
            self._names.setdefault(record.token_id, f"token#{sum('token#' in each for each in self._names.values())}")
        elif kind == "AccessControlEntryRecord":
            del fields["id"]
        self._records.append((kind, fields))

    async def _serve(self, broker_id, stream):
        frames = FrameStream(stream)
        with suppress(trio.BrokenResourceError):
            while frame := await frames.read():
                header, _, body = decode_request(frame)
                key, version = header.request_api_key, header.request_api_version
                await frames.write(encode_response(key, version, header.correlation_id, response_class(key)()))
                request = {"api": api_name(key), "version": version, "client_id": header.client_id, **plain(body)}
                request["broker_epoch"] -= self._identities[broker_id].epoch
                leaders = [(each["broker_id"], each) for each in request.get("live_leaders", ())]
                brokers = [(each["id"], each["endpoints"][0]) for each in request.get("live_brokers", ())]
                for owner, endpoint in leaders + brokers:
                    endpoint["port"] -= self._ports[owner]
                self._received[broker_id].append(request)

    @property
    def _marker(self):
        return self.image.topics_by_name[MARKER].partitions[0]

    async def _mark_end(self):
        """Wait until the current operation has propagated, and return the requests that each broker received for it.

        To detect the end, change the marker topic and wait for that change to reach ZooKeeper and the brokers.
        """
        epoch, replicas = self._marker.partition_epoch + 1, list(self._marker.replicas[::-1])
        assert not error_codes(plain(await self._send_request(admin.reassign(MARKER, 0, replicas))))

        def is_marker(request, fields=("zk_version", "partition_epoch")):
            states = [
                topic["partition_states"][0] for topic in request["topic_states"] if topic["topic_name"] == MARKER
            ]
            return any(state.get(field) == epoch for state in states for field in fields)

        for broker in self.image.brokers.values():
            received = self._received[broker.id]
            while broker.is_migrating_zk_broker and not broker.fenced:
                if any(is_marker(each, ["zk_version"]) for each in received):
                    break
                await trio.sleep(0.002)
        await trio.to_thread.run_sync(self._controller.wait_idle)
        while json.loads((await get_data(self._port, paths.topic(MARKER))).data)["partitions"]["0"] != replicas:  # noqa: ASYNC110
            await trio.sleep(0.002)
        received, self._received = self._received, {each: [] for each in BROKERS}
        return {broker: [each for each in requests if not is_marker(each)] for broker, requests in received.items()}

    async def _changed_znodes(self):
        """Return the znodes changed since the last call (None if deleted) and the new change notifications.

        The notifications are then deleted from ZooKeeper.
        """
        tree = await dump_tree(self._port)
        tree.pop(claim_record.PATH, None)  # Only pykraft's controllers read it.
        notified = [path for path in tree if paths.parent(path) in SEQUENTIAL_PARENTS]
        notifications = [[path[:-10], self._content(tree.pop(path).data)] for path in notified]
        if notified:
            await self._port.multi([Delete(path, ANY_VERSION) for path in notified])
        znodes = dict.fromkeys(self._tree.keys() - tree.keys())
        for path, node in tree.items():
            if node != self._tree.get(path) and not path.startswith(paths.topic(MARKER)):
                version = None if path == paths.MIGRATION else node.version
                znodes[path] = {"data": self._content(node.data), "version": version, "ephemeral": node.ephemeral}
        self._tree = tree
        return {"znodes": znodes, "notifications": notifications}

    def _content(self, data):
        if not data or not data.startswith(b"{"):
            return None if data is None else data.decode()
        content = json.loads(data)
        for key in content.keys() & {"timestamp", "kraft_metadata_offset"}:
            content[key] = type(content[key]).__name__
        if token := self.image.delegation_tokens.get(content.get("tokenId")):
            content["issueTimestamp"] -= token.issue_timestamp_ms
            content["expiryTimestamp"] -= token.expiration_timestamp_ms
            content["maxTimestamp"] -= token.max_timestamp_ms
        for key, value in content.get("config", {}).items():
            if key.endswith("password"):
                content["config"][key] = f"encrypted {password_encoder(SECRET).decode(value)}"
        return content
