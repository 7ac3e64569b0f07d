"""Probes the behaviour of an `OperatorsCluster` with librdkafka, and states the expected result of each probe."""

from collections.abc import Callable
from contextlib import closing

import trio
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, KafkaException, Producer, TopicPartition
from confluent_kafka import admin as a

from pykraft.client.quorum import connected
from pykraft.common.polling import poll
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages.alter_client_quotas_response import AlterClientQuotasResponseData
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_client_quotas_response import DescribeClientQuotasResponseData
from pykraft.security.client import ClientSecurity
from tests.support import waiting
from tests.support.admin_calls import call_controller

from .operators_cluster import OperatorsCluster, java_login, login

TIMEOUT_S = 60.0
OK = "NONE"
DENIED = "TOPIC_AUTHORIZATION_FAILED"
AUDIT_MESSAGES = [b"first", b"second", b"third"]
_QUIET = {"log_level": 0}


def outcome(call: Callable[[], object]) -> object:
    """Return the result of a call, OK if it has none, or the name of its error."""
    try:
        result = call()
    except KafkaException as error:
        return error.args[0].name()
    return OK if result is None else result


def only(method: Callable[[list], dict], subject: object) -> object:
    """Call a method of an AdminClient for one subject, such as a topic, and return its result."""
    (result,) = call_controller(method, [subject])
    return result


def acl(user: str, kind: a.ResourceType, name: str, operation: a.AclOperation, *, allow: bool = True) -> a.AclBinding:
    pattern = a.ResourcePatternType.PREFIXED if name.endswith("-") else a.ResourcePatternType.LITERAL
    permission = a.AclPermissionType.ALLOW if allow else a.AclPermissionType.DENY
    return a.AclBinding(kind, name, pattern, f"User:{user}", "*", operation, permission)


ACLS = [
    acl("alice", a.ResourceType.TOPIC, "team-", a.AclOperation.ALL),
    acl("alice", a.ResourceType.TOPIC, "team-secret", a.AclOperation.WRITE, allow=False),
    acl("carol", a.ResourceType.TOPIC, "audit", a.AclOperation.READ),
]


class Questions:
    """Fills a new cluster with topics, users and configs. `ask` then probes its behaviour, any number of times."""

    def __init__(self, cluster: OperatorsCluster) -> None:
        self._cluster, self._round = cluster, 0
        self._connect()
        waiting.until(lambda: len(self.admin.list_topics(timeout=10).brokers) == 3, "all brokers", deadline_s=TIMEOUT_S)
        self._create(self.admin, "audit", 1, config={"retention.ms": "86400000", "compression.type": "gzip"})
        for name in ("orders", "team-notes", "team-secret"):
            self._create(self.admin, name)
        call_controller(self.admin.create_acls, ACLS)
        scram = a.ScramCredentialInfo(a.ScramMechanism.SCRAM_SHA_256, 4096)
        only(
            self.admin.alter_user_scram_credentials, a.UserScramCredentialUpsertion("carol", scram, b"secret-of-carol")
        )
        self.alter(self.admin, a.ResourceType.BROKER, str(min(cluster.brokers)), "log.cleaner.backoff.ms", "20000")
        entry = quotas.EntryData(
            [quotas.EntityData("user", "alice")], [quotas.OpData("producer_byte_rate", 1e6, False)]
        )
        self._send(quotas.AlterClientQuotasRequestData([entry]), AlterClientQuotasResponseData)
        for message in AUDIT_MESSAGES:
            assert self._produce("admin", "audit", message) == OK
        waiting.until(lambda: outcome(self._commit) == OK, "the group has a coordinator", deadline_s=TIMEOUT_S)

    def _settings(self, user: str) -> dict[str, object]:
        mechanism = "SCRAM-SHA-256" if user == "carol" else "PLAIN"
        return {"bootstrap.servers": self._cluster.bootstrap, **login(user, mechanism), **_QUIET}

    def _connect(self) -> None:
        self.admin, self._alice, self._mallory = (
            a.AdminClient(self._settings(user)) for user in ("admin", "alice", "mallory")
        )

    def ask(self) -> dict[str, object]:
        """Run every probe, and return the results by the probe's name."""
        self._round += 1
        self._connect()
        admin, alice, mallory = self.admin, self._alice, self._mallory
        new, topic, broker = f"new-{self._round}", a.ResourceType.TOPIC, a.ResourceType.BROKER
        auto, first = f"auto-{self._round}", str(min(self._cluster.brokers))
        grant = acl("mallory", topic, "audit", a.AclOperation.ALL)
        questions = {
            "a topic with defaults": lambda: self._create(admin, new) or self._shape(new),
            "its effective configs": lambda: self._configs(topic, new, "min.insync.replicas", "retention.ms"),
            "more partitions for it": lambda: only(admin.create_partitions, a.NewPartitions(new, 5)),
            "its deletion": lambda: only(admin.delete_topics, new),
            "a topic that a first write creates": lambda: (self._produce("admin", auto), self._shape(auto)),
            "a topic that the policy forbids": lambda: self._create(admin, f"tmp-{new}"),
            "a topic that exists": lambda: self._create(admin, "orders"),
            "more replicas than brokers": lambda: self._create(admin, f"wide-{new}", 1, 4),
            "a retention that the policy forbids": lambda: self.alter(admin, topic, new, "retention.ms", str(10**10)),
            "a retention that the policy allows": lambda: self.alter(admin, topic, new, "retention.ms", str(10**8)),
            "a denied user creates a topic": lambda: self._create(mallory, f"own-{new}"),
            "a denied user deletes a topic": lambda: only(mallory.delete_topics, "audit"),
            "a denied user alters a topic": lambda: self.alter(mallory, topic, "audit", "retention.ms", "1"),
            "a denied user adds partitions": lambda: only(mallory.create_partitions, a.NewPartitions("audit", 9)),
            "a denied user creates an ACL": lambda: only(mallory.create_acls, grant),
            "a denied user lists topics": lambda: list(self._topics(mallory)),
            "a denied user produces": lambda: self._produce("mallory", "audit"),
            "a user creates a topic with her prefix": lambda: self._create(alice, f"team-{new}"),
            "a user creates a topic without it": lambda: self._create(alice, f"other-{new}"),
            "a user produces where she may": lambda: self._produce("alice", "team-notes"),
            "a user produces where an ACL denies it": lambda: self._produce("alice", "team-secret"),
            "a SCRAM user reads old messages": self._read_audit,
            "the ACLs": self._acls,
            "the quotas": self._quotas,
            "a topic's own configs": lambda: self._configs(topic, "audit", "retention.ms", "compression.type"),
            "a broker's dynamic config": lambda: self._configs(broker, first, "log.cleaner.backoff.ms"),
            "the brokers' addresses and racks": self._brokers,
            "a group's offsets": self._group_offsets,
            "topics that pykraft has left": lambda: [name for name in self._topics(admin) if "pykraft" in name],
        }
        return {name: outcome(question) for name, question in questions.items()}

    def expected(self) -> dict[str, object]:
        """Return the results that `ask` should have, given the brokers' properties files."""
        brokers = self._cluster.brokers.items()
        return {
            "a topic with defaults": (4, 3),
            "its effective configs": ["2", "259200000"],
            "more partitions for it": OK,
            "its deletion": "TOPIC_DELETION_DISABLED",
            "a topic that a first write creates": (OK, (4, 3)),
            "a topic that the policy forbids": "POLICY_VIOLATION",
            "a topic that exists": "TOPIC_ALREADY_EXISTS",
            "more replicas than brokers": "INVALID_REPLICATION_FACTOR",
            "a retention that the policy forbids": "POLICY_VIOLATION",
            "a retention that the policy allows": OK,
            "a denied user creates a topic": DENIED,
            "a denied user deletes a topic": "TOPIC_DELETION_DISABLED",
            "a denied user alters a topic": DENIED,
            "a denied user adds partitions": DENIED,
            "a denied user creates an ACL": "CLUSTER_AUTHORIZATION_FAILED",
            "a denied user lists topics": [],
            "a denied user produces": DENIED,
            "a user creates a topic with her prefix": OK,
            "a user creates a topic without it": DENIED,
            "a user produces where she may": OK,
            "a user produces where an ACL denies it": DENIED,
            "a SCRAM user reads old messages": AUDIT_MESSAGES,
            "the ACLs": sorted(ACLS),
            "the quotas": [("user", "alice", "producer_byte_rate", 1e6)],
            "a topic's own configs": ["86400000", "gzip"],
            "a broker's dynamic config": ["20000"],
            "the brokers' addresses and racks": {id_: (node.port, f"rack-{node.name[-1]}") for id_, node in brokers},
            "a group's offsets": [("audit", 0, 2)],
            "topics that pykraft has left": [],
        }

    @staticmethod
    def _create(client: a.AdminClient, name: str, partitions: int = -1, replicas: int = -1, **options: object) -> None:
        only(client.create_topics, a.NewTopic(name, partitions, replicas, **options))

    @staticmethod
    def alter(client: a.AdminClient, kind: a.ResourceType, name: str, key: str, value: str) -> None:
        entry = a.ConfigEntry(key, value, incremental_operation=a.AlterConfigOpType.SET)
        only(client.incremental_alter_configs, a.ConfigResource(kind, name, incremental_configs=[entry]))

    @staticmethod
    def _topics(client: a.AdminClient) -> dict:
        return client.list_topics(timeout=TIMEOUT_S).topics

    def _shape(self, name: str) -> tuple[int, int]:
        def partitions() -> dict:
            return getattr(self._topics(self.admin).get(name), "partitions", {})

        found = poll(partitions, TIMEOUT_S)
        return len(found), len(found[0].replicas)

    def _configs(self, kind: a.ResourceType, name: str, *keys: str) -> list[str]:
        def described() -> object:
            found = outcome(lambda: only(self.admin.describe_configs, a.ConfigResource(kind, name)))
            return None if found == "UNKNOWN_TOPIC_OR_PART" else found  # Another broker may lack a new topic.

        entries = poll(described, TIMEOUT_S)
        return [entries[key].value for key in keys]

    def _produce(self, user: str, topic: str, message: bytes = b"question") -> str:
        errors = []
        producer = Producer({**self._settings(user), "acks": "all", "max.in.flight": 1})
        producer.produce(topic, message, on_delivery=lambda error, _: errors.append(error))
        assert not producer.flush(TIMEOUT_S)
        return OK if errors[0] is None else errors[0].name()

    def _read_audit(self) -> list[bytes]:
        consumer = Consumer({**self._settings("carol"), "group.id": "unused", "enable.auto.commit": False})
        try:
            consumer.assign([TopicPartition("audit", 0, 0)])
            messages = []

            def has_all() -> bool:
                message = consumer.poll(0.1)
                if message is not None and message.error() is None:
                    messages.append(message.value())
                return len(messages) == len(AUDIT_MESSAGES)

            waiting.until(has_all, "the old messages are read", deadline_s=TIMEOUT_S)
            return messages
        finally:
            consumer.close()

    def _acls(self) -> list[a.AclBinding]:
        everything = a.AclBindingFilter(
            a.ResourceType.ANY, None, a.ResourcePatternType.ANY, None, None, a.AclOperation.ANY, a.AclPermissionType.ANY
        )
        return sorted(self.admin.describe_acls(everything).result(TIMEOUT_S))

    def _quotas(self) -> list[tuple]:
        entries = self._send(DescribeClientQuotasRequestData([]), DescribeClientQuotasResponseData).entries
        return [
            (part.entity_type, part.entity_name, value.key, value.value)
            for entry in entries
            for part in entry.entity
            for value in entry.values
        ]

    def _send(self, request: object, response: type) -> object:
        """Send a request that librdkafka does not support with pykraft's own client, and return the response."""

        async def send() -> object:
            address, security = self._cluster.bootstrap.split(",")[0], ClientSecurity.of_client(java_login("admin"))
            async with connected(address, TIMEOUT_S, security) as node:
                return await node.ask(request, response)

        return trio.run(send)

    def _brokers(self) -> dict[int, tuple[int, str]]:
        nodes = self.admin.describe_cluster().result(TIMEOUT_S).nodes
        return {node.id: (node.port, node.rack) for node in nodes}

    def _commit(self) -> None:
        """Commit an offset for the group `auditors`.

        A consumer is used because it keeps looking for the coordinator while Kafka creates `__consumer_offsets`.
        """
        with closing(Consumer({**self._settings("admin"), "group.id": "auditors"})) as consumer:
            consumer.commit(offsets=[TopicPartition("audit", 0, 2)], asynchronous=False)

    def _group_offsets(self) -> list[tuple[str, int, int]]:
        found = only(self.admin.list_consumer_group_offsets, ConsumerGroupTopicPartitions("auditors"))
        return [(each.topic, each.partition, each.offset) for each in found.topic_partitions]
