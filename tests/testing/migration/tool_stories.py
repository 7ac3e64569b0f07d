"""Generates what an operator's tool does, by admin requests and by znodes, and records what the tool sees."""

import json
from contextlib import suppress
from functools import partial

from kazoo.client import KazooClient
from kazoo.exceptions import KazooException, NoNodeError

from pykraft.protocol.errors import error_name
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages import alter_partition_reassignments_request as moves
from pykraft.protocol.messages import alter_user_scram_credentials_request as scram
from pykraft.protocol.messages import create_partitions_request as more
from pykraft.protocol.messages import create_topics_request as create
from pykraft.protocol.messages import elect_leaders_request as elect
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from tests.testing.migration.twins import TIMEOUT_S, ask

PLAIN = "plain"
TOPICS = "a", "b", "c.d", "c_d", PLAIN
REPLICAS = [1], [2], [1, 2], [2, 1]
WAIT_MS = 30_000
REASSIGN, ELECT = "/admin/reassign_partitions", "/admin/preferred_replica_election"
ENTITIES = (
    [("client-id", "c")],
    [("user", "u")],
    [("user", "u"), ("client-id", "c")],
    [("user", None)],
    [("ip", "192.0.2.1")],
)
ENTITY_PATHS = [
    f"/config/{each}"
    for each in ("clients/c", "users/u", "users/u/clients/c", "users/<default>", "users/v", "ips/192.0.2.1")
]
WATCHED = [
    *(f"{parent}/{name}" for name in TOPICS for parent in ("/brokers/topics", "/config/topics", "/kafka-acl/Topic")),
    *(f"/kafka-acl-extended/prefixed/Topic/{name}" for name in TOPICS),
    *(f"/admin/delete_topics/{name}" for name in TOPICS),
    *ENTITY_PATHS,
    "/config/brokers/<default>",
    "/config/brokers/1",
    REASSIGN,
    ELECT,
]
WATCHED_PARENTS = "/brokers/topics", "/admin/delete_topics", "/config/changes", "/kafka-acl-changes"


def admin_request(rng, *, in_dual_write):
    """Return a request and its version. About half of them are wrong in some way.

    In dual write, no request deletes a quota, a credential or a topic with configs, because Kafka gets those wrong.
    """
    pick, name = rng.choice, rng.choice(TOPICS)
    replicas = pick([*REPLICAS, *REPLICAS, [1, 1], []])
    setting = pick([("retention.ms", "1000"), ("retention.ms", "x"), ("cleanup.policy", "compact"), ("unknown", "1")])
    of_brokers = pick([("log.retention.ms", "5000"), ("log.retention.ms", "x"), ("log.dirs", "/x")])
    has_configs = name != PLAIN
    resource, entry = pick([*[((2, name), setting)] * 3 * has_configs, ((4, ""), of_brokers)])
    acl = 2, name, pick([3, 4]), f"User:{rng.getrandbits(32)}", "*", 3, 3
    assigned, repeated = ([create.CreatableReplicaAssignment(0, each)] for each in (pick(REPLICAS), [1, 1]))
    topic = create.CreatableTopic(
        name, -1, -1, assigned, [create.CreatableTopicConfig(*setting)] * (rng.random() < 0.3 * has_configs)
    )
    wrong = create.CreatableTopic(*pick([("no/name", 1, 1), ("x", 0, 1), ("x", 1, 3), ("x", -1, -1, repeated)]))
    added = more.CreatePartitionsTopic(name, pick([1, 2, 2, 3]), [more.CreatePartitionsAssignment(pick(REPLICAS))])
    move = moves.ReassignablePartition(pick([0, 0, 0, 1]), pick([replicas, replicas, replicas, [9]]))
    quota = quotas.OpData(
        pick(["producer_byte_rate"] * 4 + ["unknown"]), pick([1000.0, 2000.0]), rng.random() < 0.4 * (not in_dual_write)
    )
    entity = [quotas.EntityData(*each) for each in pick(ENTITIES[:-1])]
    change = configs.AlterConfigsResource(*resource, [configs.AlterableConfig(entry[0], pick([0, 0, 1]), entry[1])])
    credential = scram.ScramCredentialUpsertion("u", 1, pick([4096, 4096, 1]), b"salt", bytes(32))
    return pick(
        [
            *[(create.CreateTopicsRequestData([topic], WAIT_MS, rng.random() < 0.1), 7)] * 3,
            (create.CreateTopicsRequestData([wrong], WAIT_MS), 7),
            (DeleteTopicsRequestData(topic_names=[PLAIN if in_dual_write else name], timeout_ms=WAIT_MS), 5),
            (more.CreatePartitionsRequestData([added], WAIT_MS), 3),
            *[(moves.AlterPartitionReassignmentsRequestData(topics=[moves.ReassignableTopic(name, [move])]), 0)] * 2,
            (elect.ElectLeadersRequestData(pick([0, 0, 1]), [elect.TopicPartitions(name, [0])], WAIT_MS), 2),
            *[(configs.IncrementalAlterConfigsRequestData([change]), 1)] * 2,
            (
                legacy.AlterConfigsRequestData(
                    [legacy.AlterConfigsResource(*resource, [legacy.AlterableConfig(*entry)])]
                ),
                2,
            ),
            *[(quotas.AlterClientQuotasRequestData([quotas.EntryData(entity, [quota])]), 1)] * 2,
            (scram.AlterUserScramCredentialsRequestData(upsertions=[credential]), 0),
            (
                scram.AlterUserScramCredentialsRequestData(
                    [scram.ScramCredentialDeletion("nobody" if in_dual_write else "u", 1)]
                ),
                0,
            ),
            (CreateAclsRequestData([AclCreation(*acl)]), 3),
            (DeleteAclsRequestData([DeleteAclsFilter(2, name, 1, None, None, 1, 1)]), 3),
        ]
    )


def znode_writes(rng):
    """Return the (path, content) pairs that a tool writes for one change."""
    pick, name = rng.choice, rng.choice(["a", "b"])
    entry = {"topic": name, "partition": 0}
    entity, config = pick(
        [("clients/c", {"producer_byte_rate": "7"}), ("brokers/<default>", {"log.retention.ms": "7"})]
    )
    acl = {"principal": "User:z", "permissionType": "Allow", "operation": "Read", "host": "*"}
    return pick(
        [
            [
                (f"/config/topics/{name}", {"version": 1, "config": {"retention.ms": "7"}}),
                (f"/brokers/topics/{name}", {"version": 1, "partitions": {"0": pick(REPLICAS)}}),
            ],
            [(f"/admin/delete_topics/{name}", b"")],
            [(REASSIGN, {"version": 1, "partitions": [entry | {"replicas": pick(REPLICAS)}]})],
            [(ELECT, {"version": 1, "partitions": [entry]})],
            [
                (f"/config/{entity}", {"version": 1, "config": config}),
                ("/config/changes/config_change_", {"version": 2, "entity_path": entity}),
            ],
            [
                (f"/kafka-acl/Topic/{name}", {"version": 1, "acls": [acl]}),
                ("/kafka-acl-changes/acl_changes_", f"Topic:{name}".encode()),
            ],
        ]
    )


def error_names(value):
    """Return the names of all errors in a response."""
    if isinstance(value, list):
        return [name for each in value for name in error_names(each)]
    fields = getattr(value, "__struct_fields__", ())
    own = [error_name(code) for name in fields if name.endswith("error_code") and (code := getattr(value, name))]
    return own + error_names([getattr(value, name) for name in fields]) if fields else []


class Tool:
    """A client of one migration's brokers and ZooKeeper."""

    def __init__(self, m):
        self.m, self.zk, self._events = m, KazooClient(m.zookeeper.address, timeout=TIMEOUT_S), []
        self._session = None
        self.zk.start(TIMEOUT_S)

    def close(self):
        self.zk.stop()
        self.zk.close()

    def send(self, request, version):
        controller_id = ask(self.m.brokers[0].address, MetadataRequestData([]), 12).controller_id
        return error_names(ask(self.m.broker(controller_id).address, request, version))

    def write(self, writes):
        try:
            for path, content in writes:
                data = content if isinstance(content, bytes) else json.dumps(content).encode()
                if path.startswith(("/config/", "/kafka-acl/")) and self.zk.exists(path):
                    self.zk.set(path, data)
                else:
                    self.zk.create(path, data, sequence=path.endswith("_"))
        except KazooException as error:
            return [type(error).__name__]
        return []

    def watch(self):
        """Forget the earlier events, and set the watches that have fired, or all after a new session."""
        earlier, self._events = self._events, []
        fired = {path for _, path in earlier}
        is_new, self._session = self._session != self.zk.client_id, self.zk.client_id
        for each in [self.zk.exists_async(path, self._note) for path in WATCHED if is_new or path in fired]:
            each.get()
        for path in WATCHED_PARENTS:
            if (is_new or path in fired) and self.zk.exists(path):
                self.zk.get_children(path, self._note)

    def _note(self, event):
        self._events.append((event.type, event.path))

    def events(self):
        return sorted(self._events)

    def znodes(self):
        """Return the watched znodes without what is random, and the ISR of each partition."""
        found = {}
        for path, result in [(path, self.zk.get_async(path)) for path in WATCHED]:
            with suppress(NoNodeError):
                data = result.get()[0]
                found[path] = content = json.loads(data) if data and data.endswith(b"}") else {"data": data or b""}
                if "acls" in content:
                    content["acls"].sort(key=str)
                if "partitions" in content and path == REASSIGN:
                    content["partitions"].sort(key=lambda each: (each["topic"], each["partition"]))
                if path.startswith("/brokers/topics/"):
                    content["topic_id"] = len(content.get("topic_id", ""))
                    content["isrs"] = {
                        each: self.zk.get_async(f"{path}/partitions/{each}/state") for each in content["partitions"]
                    }
        for content in found.values():
            if "isrs" in content:
                content["isrs"] = {number: self._isr(state) for number, state in content["isrs"].items()}
        return found

    def _isr(self, state):
        with suppress(NoNodeError):
            return sorted(json.loads(state.get()[0])["isr"])
        return None

    def described(self, broker):
        """Return what a broker tells a client about the cluster."""
        at = partial(ask, broker.address)
        metadata = at(MetadataRequestData(None), 12)
        resources = [*(DescribeConfigsResource(2, name, None) for name in TOPICS), DescribeConfigsResource(4, "", None)]
        acls = at(DescribeAclsRequestData(1, None, 1, None, None, 1, 1), 3).resources
        rates = at(DescribeClientQuotasRequestData(), 1)
        return {
            "brokers": sorted(each.node_id for each in metadata.brokers),
            "partitions": {
                (topic.name, each.partition_index): (each.replica_nodes, sorted(each.isr_nodes))
                for topic in metadata.topics
                for each in topic.partitions
            },
            "leaders": {
                (topic.name, each.partition_index): each.leader_id
                for topic in metadata.topics
                for each in topic.partitions
            },
            "configs": {
                result.resource_name: error_names(result)
                or {each.name: each.value for each in result.configs if each.config_source <= 3}
                for result in at(DescribeConfigsRequestData(resources), 4).results
            },
            "acls": sorted(
                (each.resource_name, each.pattern_type, acl.principal) for each in acls for acl in each.acls
            ),
            "quotas": error_names(rates)
            or sorted(str((sorted(map(str, each.entity)), sorted(map(str, each.values)))) for each in rates.entries),
            "users": [
                (each.user, each.credential_infos)
                for each in at(DescribeUserScramCredentialsRequestData(None), 0).results
            ],
        }
