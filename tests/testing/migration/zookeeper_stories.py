"""Generates what tools do to a cluster in ZooKeeper mode, with several entries, edge values and edits of znodes.

A step is a function that takes a `Tool`, and returns what the tool is told. `repr` shows what it does.
"""

import json
import math
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import permutations

from kazoo.exceptions import KazooException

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
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from tests.testing.migration.tool_stories import ELECT, ENTITIES, REASSIGN, TOPICS, WAIT_MS, error_names
from tests.testing.migration.twins import ask

UNCLEAN = "unclean.leader.election.enable"
NO_BROKER = 9
UNANSWERED_S = 2
TOPIC_SETTINGS = [("retention.ms", "9000000"), ("retention.ms", " 8000000 "), ("cleanup.policy", "compact")]
TOPIC_SETTINGS += [("cleanup.policy", "delete,compact"), (UNCLEAN, "true"), (UNCLEAN, "FALSE"), ("retention.ms", "-1")]
TOPIC_SETTINGS += [("min.compaction.lag.ms", "9"), ("max.compaction.lag.ms", "5")]
WRONG_SETTINGS = [("retention.ms", "x"), ("retention.ms", "-2"), ("unknown", "1"), ("cleanup.policy", "x")]
WRONG_SETTINGS += [("retention.ms", None), ("retention.ms", ""), ("remote.storage.enable", "true")]
BROKER_SETTINGS = [("log.retention.ms", "9000000"), ("log.retention.ms", "x"), ("log.dirs", "/x"), ("unknown", "1")]
BROKER_SETTINGS += [(UNCLEAN, "true"), (UNCLEAN, "false"), ("log.cleanup.policy", "delete")]
QUOTA_VALUES = 1000.0, 2000.0, 1000.0, 0.0, -5.0, 1.5, 2.0**31, 2.0**63, 1e30, math.inf, math.nan


def essence(value, name=""):
    """Return a response without its texts, its random ids, and an order that has no meaning."""
    if name == "configs" and value:
        return {each.name: each.value if each.config_source == 1 else None for each in value}
    if isinstance(value, list):
        entries = [essence(each) for each in value]
        is_ordered = name == "filter_results" or all(isinstance(each, int) or len(each) == 1 for each in entries)
        return entries if is_ordered else sorted(entries, key=str)
    if fields := getattr(value, "__struct_fields__", ()):
        kept = [each for each in fields if each not in ("error_message", "throttle_time_ms", "unknown_tagged_fields")]
        return {each: essence(getattr(value, each), each) for each in kept}
    return any(value) if name == "topic_id" else value


def is_unanswered(request):
    """Return whether Kafka's broker fails to send the response, as for AlterConfigs with a resource twice."""
    if not isinstance(request, legacy.AlterConfigsRequestData):
        return False
    return len({(each.resource_type, each.resource_name) for each in request.resources}) < len(request.resources)


@dataclass
class Send:
    """A request to the `controller`, to any `other` running broker, or to the broker with an id."""

    request: object
    version: int
    to: object = "controller"

    def __call__(self, tool):
        running = [each.broker_id for each in tool.m.brokers if each.is_running]
        controller = ask(tool.m.broker(running[0]).address, MetadataRequestData([]), 12).controller_id
        other = next((each for each in running if each != controller), controller)
        address = tool.m.broker({"controller": controller, "other": other}.get(self.to, self.to)).address
        if is_unanswered(self.request):  # The reference lists this bug. The effects are still compared.
            with suppress(TimeoutError):
                assert "INVALID_REQUEST" in error_names(ask(address, self.request, self.version, UNANSWERED_S))
            return {"errors": []}
        response = ask(address, self.request, self.version)
        if {*error_names(response)} == {"NOT_CONTROLLER"}:  # The reference lists where that error differs.
            return {"errors": ["NOT_CONTROLLER"]}
        return {"errors": sorted(error_names(response)), "response": essence(response)}


@dataclass
class Edit:
    """Writes znodes. None deletes one, and a function makes the new content from the old."""

    writes: list

    def __call__(self, tool):
        try:
            for path, content in self.writes:
                if content is None:
                    tool.zk.delete(path, recursive=True)
                    continue
                if callable(content):
                    content = content(json.loads(tool.zk.get(path)[0]))
                data = content if isinstance(content, bytes) else json.dumps(content).encode()
                if tool.zk.exists(path):
                    tool.zk.set(path, data)
                else:
                    tool.zk.create(path, data, sequence=path.endswith("_"), makepath=path.startswith("/config/"))
        except KazooException as error:
            return {"errors": [type(error).__name__]}
        return {"errors": []}


def assigned(topic, *, number, replicas):
    return topic | {"partitions": topic["partitions"] | {str(min(number, len(topic["partitions"]))): replicas}}


def without_id(topic):
    return {"version": 1, "partitions": topic["partitions"]}


def without_followers(state):
    return state | {"isr": [state["leader"]]} if state["leader"] >= 0 else state


def config(entries):
    return {"version": 1, "config": dict(entries)}


class Stories:
    """Draws steps for a cluster with these broker ids. The first broker always runs, and `running` has all that do."""

    def __init__(self, rng, brokers, *, has_acls):
        self.rng, self.pick, self.running = rng, rng.choice, [*brokers]
        self._replicas = [[*each] for size in (1, 2, 2, 3) for each in permutations(brokers, size)]
        requests = [self.create_topics] * 4 + [self.delete_topics, self.create_partitions, self.reassign] * 2
        requests += [self.elect, self.alter_configs, self.alter_quotas] * 2 + [self.alter_users, self.describe]
        edits = [self.edit_topic] * 2 + [self.edit_config] * 3 + [self.edit_admin] * 2 + [self.edit_state, self.damage]
        self._kinds = requests + edits + [self.placed, self.acls, self.acls] + [self.edit_acl] * has_acls

    def steps(self):
        """Return the next steps, which belong together."""
        return self.pick(self._kinds)()

    def _sometimes(self, rare, usual, chance=0.1):
        return self.pick(rare) if self.rng.random() < chance else usual

    def _some(self, draw):
        return [draw() for _ in range(self._sometimes([0], self.pick([1, 1, 1, 2, 2, 3]), 0.02))]

    def _name(self):
        return self._sometimes(["no/name", "", ".", "x" * 250, "__cluster_metadata"], self.pick(TOPICS), 0.05)

    def _number(self):
        return self._sometimes([-1, 7], self.pick([0, 0, 1]))

    def _any_replicas(self):
        return self._sometimes([[], [1, 1], [1, NO_BROKER], [-1]], self.pick(self._replicas), 0.15)

    def _live_replicas(self, size=None):
        """Return replicas of which one runs. Kafka's controller never answers an election for any other partition."""
        return self.pick([each for each in self._replicas if {*each} & {*self.running} and size in (None, len(each))])

    def _setting(self):
        return self._sometimes(WRONG_SETTINGS, self.pick(TOPIC_SETTINGS), 0.2)

    def _send(self, request, version):
        return [Send(request, version, self._sometimes(["other"], "controller", 0.05))]

    # -- requests ----------------------------------------------------------------------------------------------------

    def create_topics(self):
        only_validates, colliding = self.rng.random() < 0.2, self.pick(["c.d", "c_d"])

        def topic():
            size = self.pick([1, 2, 2])
            replicas = [self._live_replicas(self._sometimes([1], size, 0.05)) for _ in range(self.pick([1, 1, 2]))]
            replicas[0] = self._sometimes([[1, 1], *[[NO_BROKER], []] * only_validates], replicas[0])
            entries = [
                create.CreatableReplicaAssignment(*each) for each in enumerate(replicas, self._sometimes([1], 0, 0.05))
            ]
            settings = [create.CreatableTopicConfig(*self._setting()) for _ in range(self.pick([0, 0, 1, 2]))]
            name = self._name()  # Of two names that collide within a request, a hash decides which Kafka creates.
            name = colliding if name in ("c.d", "c_d") else name
            return create.CreatableTopic(name, *self._sometimes([(1, -1), (-1, 1)], (-1, -1), 0.05), entries, settings)

        timeout_ms = self._sometimes([0], WAIT_MS, 0.05)
        return self._send(
            create.CreateTopicsRequestData(self._some(topic), timeout_ms, only_validates), self.pick([7, 7, 4])
        )

    def placed(self):
        """Let the broker place a topic, which is random, and so cannot stay."""
        partitions = self.pick([1, 3, -1, -1, 0, -2, 20_000])
        topic = create.CreatableTopic("placed", partitions, self.pick([1, 2, 2, -1, 0, 4]))
        return self._send(create.CreateTopicsRequestData([topic], WAIT_MS, True), 7)

    def delete_topics(self):
        if self.rng.random() < 0.1:
            named = self.pick([(None, bytes(15) + b"\x07"), ("a", bytes(15) + b"\x07"), (None, bytes(16))])
            return self._send(DeleteTopicsRequestData([DeleteTopicState(*named)], timeout_ms=WAIT_MS), 6)
        request = DeleteTopicsRequestData(topic_names=self._some(self._name), timeout_ms=self._sometimes([0], 5_000))
        return self._send(request, 5)

    def create_partitions(self):
        def topic():
            replicas = [
                self._sometimes([[], [1, 1], [NO_BROKER]], self._live_replicas(self.pick([1, 2, 2])))
                for _ in range(self.pick([1, 1, 2]))
            ]
            entries = self.pick([None, [more.CreatePartitionsAssignment(each) for each in replicas]])
            return more.CreatePartitionsTopic(self._name(), self.pick([0, 2, 2, 3, 3, 4]), entries)

        return self._send(more.CreatePartitionsRequestData(self._some(topic), WAIT_MS, self.rng.random() < 0.2), 3)

    def reassign(self):
        def partition():
            return moves.ReassignablePartition(self._number(), self._sometimes([None], self._any_replicas(), 0.2))

        topics = self._some(lambda: moves.ReassignableTopic(self._name(), self._some(partition)))
        return self._send(moves.AlterPartitionReassignmentsRequestData(topics=topics), 0)

    def elect(self):
        topics = self._some(lambda: elect.TopicPartitions(self._name(), self._some(self._number)))
        return self._send(
            elect.ElectLeadersRequestData(self.pick([0, 0, 1]), self._sometimes([None], topics), WAIT_MS), 2
        )

    def alter_configs(self):
        is_legacy, only_validates = self.rng.random() < 0.3, self.rng.random() < 0.15

        def resource():
            kind, name = self._sometimes([(4, ""), (4, ""), (4, "1"), (4, "7"), (16, "all")], (2, self._name()), 0.3)
            entries = self._some(partial(self.pick, BROKER_SETTINGS) if kind == 4 else self._setting)
            if is_legacy:
                return legacy.AlterConfigsResource(kind, name, [legacy.AlterableConfig(*each) for each in entries])
            changes = [
                configs.AlterableConfig(key, self.pick([0, 0, 0, 0, 1, 1, 2, 3]), value) for key, value in entries
            ]
            return configs.AlterConfigsResource(kind, name, changes)

        api, version = (
            (legacy.AlterConfigsRequestData, 2) if is_legacy else (configs.IncrementalAlterConfigsRequestData, 1)
        )
        return [Send(api(self._some(resource), only_validates), version, 1)]

    def alter_quotas(self):
        odd = [], [("user", "")], [("group", "g")], [("ip", "192.0.2.1"), ("user", "u")], [("ip", "::1")]

        def entry():
            entity = self._sometimes(odd, self.pick(ENTITIES))
            keys = ["connection_creation_rate"] if entity[:1] == [("ip", "192.0.2.1")] else ["producer_byte_rate"] * 2
            keys += ["request_percentage"] * (entity == [("client-id", "c")])  # No other may throttle the tool.
            changes = self._some(
                lambda: quotas.OpData(
                    self._sometimes(["unknown"], self.pick(keys)), self.pick(QUOTA_VALUES), self.rng.random() < 0.4
                )
            )
            return quotas.EntryData([quotas.EntityData(*each) for each in entity], changes)

        return self._send(quotas.AlterClientQuotasRequestData(self._some(entry), self.rng.random() < 0.15), 1)

    def alter_users(self):
        request = scram.AlterUserScramCredentialsRequestData()
        for user in self._some(lambda: self._sometimes([""], self.pick("uuv"))):
            mechanism = self._sometimes([0, 3], self.pick([1, 2]))
            if self.rng.random() < 0.4:
                request.deletions.append(scram.ScramCredentialDeletion(user, mechanism))
            else:
                iterations = self._sometimes([4095, 16385], self.pick([4096, 16384]))
                request.upsertions.append(
                    scram.ScramCredentialUpsertion(user, mechanism, iterations, b"salt", bytes(32))
                )
        return self._send(request, 0)

    def acls(self):
        def acl():
            resource = self._sometimes([(4, "other"), (2, "")], (2, self.pick("ab")))
            principal = self._sometimes(["nobody"], f"User:{self.pick('xyz')}", 0.05)
            return AclCreation(*resource, self.pick([3, 3, 4]), principal, "*", self.pick([3, 4]), 3)

        def acl_filter():
            principal = self.pick([None, "User:x", "User:z"])
            return DeleteAclsFilter(
                self.pick([1, 2, 2]), self.pick(["a", "b", None]), self.pick([1, 2, 3, 4]), principal, None, 1, 1
            )

        creates = self.rng.random() < 0.6
        return [
            Send(
                CreateAclsRequestData(self._some(acl)) if creates else DeleteAclsRequestData(self._some(acl_filter)),
                3,
                1,
            )
        ]

    def describe(self):
        resources = [DescribeConfigsResource(*self._sometimes([(16, "all")], (2, self._name())), None)]
        return self._send(
            *self.pick(
                [(ListPartitionReassignmentsRequestData(topics=None), 0), (DescribeConfigsRequestData(resources), 4)]
            )
        )

    # -- edits of znodes ---------------------------------------------------------------------------------------------

    def edit_topic(self):
        path, replicas = f"/brokers/topics/{self.pick('ab')}", self._live_replicas()
        change = partial(assigned, number=self.pick([0, 0, 1, 2]), replicas=replicas)
        created = {"version": 1, "partitions": {"0": replicas}}
        return [
            Edit([(path, self.pick([change, change, change, created, self._sometimes([without_id], change, 0.3)]))])
        ]

    def edit_state(self):
        entry = {"topic": self.pick("ab"), "partition": 0}
        edit = f"/brokers/topics/{entry['topic']}/partitions/0/state", without_followers
        notification = "/isr_change_notification/isr_change_", {"version": 1, "partitions": [entry]}
        return [Edit([edit, *[notification] * self.pick([0, 1])])]

    def edit_admin(self):
        entries = self._some(lambda: {"topic": self.pick(TOPICS), "partition": self.pick([0, 0, 1])})
        targets = [each | {"replicas": self._sometimes([[1, NO_BROKER]], self._live_replicas())} for each in entries]
        reassignment = REASSIGN, {"version": 1, "partitions": targets}
        election = ELECT, {"version": 1, "partitions": entries}
        return [
            Edit(
                [
                    self.pick(
                        [
                            reassignment,
                            reassignment,
                            (REASSIGN, None),
                            election,
                            (f"/admin/delete_topics/{self.pick(TOPICS)}", b""),
                        ]
                    )
                ]
            )
        ]

    def _notification(self, entity):
        kind, _, name = entity.partition("/")
        contents = [{"version": 2, "entity_path": entity}, {"version": 1, "entity_type": kind, "entity_name": name}]
        content = self._sometimes([{"version": 1, "entity_path": entity}, b"{"], self.pick(contents))
        return [("/config/changes/config_change_", content)] * (self.rng.random() < 0.6)

    def edit_config(self):
        entity, settings = self.pick(
            [
                *[(f"topics/{self.pick(TOPICS)}", [*TOPIC_SETTINGS[:-2], ("unknown", "1")])] * 3,
                ("brokers/<default>", BROKER_SETTINGS),
                (
                    self.pick(["clients/c", "users/u"]),
                    [("producer_byte_rate", "7"), ("consumer_byte_rate", "0"), ("owner", "team")],
                ),
            ]
        )
        return [
            Edit([(f"/config/{entity}", config(self._some(partial(self.pick, settings)))), *self._notification(entity)])
        ]

    def edit_acl(self):
        name = self.pick("ab")
        acl = {"principal": f"User:{self.pick('xz')}", "permissionType": "Allow", "operation": "Read", "host": "*"}
        edit = f"/kafka-acl/Topic/{name}", self._sometimes([None], {"version": 1, "acls": [acl]}, 0.2)
        return [Edit([edit, *[("/kafka-acl-changes/acl_changes_", f"Topic:{name}".encode())] * self.pick([0, 1])])]

    def damage(self):
        """Damage a config, change it by a request, and repair it. Kafka's brokers cannot start with such a znode."""
        if self.rng.random() < 0.5:
            name, key = self.pick(TOPICS), "retention.ms"
            resource = configs.AlterConfigsResource(
                2, name, [configs.AlterableConfig(self.pick([key, "segment.ms"]), 0, "9000000")]
            )
            path, request = f"/config/topics/{name}", configs.IncrementalAlterConfigsRequestData([resource])
        else:
            path, key = "/config/clients/c", "producer_byte_rate"
            change = quotas.OpData(self.pick([key, "consumer_byte_rate"]), 5.0)
            request = quotas.AlterClientQuotasRequestData(
                [quotas.EntryData([quotas.EntityData("client-id", "c")], [change])]
            )
        content = self.pick([config({key: 1000}), config({key: "x"}), config({key: "1.5"}), b"{", b"[]", b""])
        return [Edit([(path, content)]), Send(request, 1), Edit([(path, config({}))])]
