"""Builds the znodes that a migration begins with: those of a small cluster, or those of a real cluster's dump."""

import sys
from collections.abc import Iterable, Mapping, Sequence
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from pykraft.client.zk_reader import read_assigned
from pykraft.common.blocking import run_blocking
from pykraft.common.documents import read_json
from pykraft.common.topic_names import topic_name_problem
from pykraft.common.wording import some
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties, properties_text
from pykraft.core.controller.errors import RECORDS_PER_USER_OPERATION_MAX, ApiError
from pykraft.core.controller.placement import StripedReplicaPlacer, UsableBroker
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.faults.errors import FaultError, check_count
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.server.storage import check_cluster_id
from pykraft.testing.clusters.cluster_layout import BrokerSpec, check_number
from pykraft.testing.clusters.cluster_topics import StartTopic, check_topics
from pykraft.testing.migration.local_copy import LocalCopy, default_files
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.toolkit.migration.settings.setting_readers import SECRET
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.dump import ZnodeDump, load_tree, tree_from_json
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.small_cluster import small_zookeeper


class Origin(NamedTuple):
    """The brokers and znodes that a cluster begins with, and the broker settings that these znodes need."""

    brokers: list[int]
    racks: dict[int, str]
    zookeeper: FakeZooKeeper
    settings: dict[str, str]
    left_out: Sequence[str] = ()
    """A description of each kind of metadata that a dump has and this cluster lacks."""

    @property
    def cluster_id(self) -> str:
        return znodes.decode_cluster_id(self.zookeeper.get(paths.CLUSTER_ID))


def small_cluster(brokers: int, topics: Mapping[str, int], *, has_configs: bool) -> Origin:
    """Build the znodes of a cluster with these brokers and topics. Raises FaultError, ValueError.

    With `has_configs`, each topic has a retention.ms.
    """
    check_count(brokers, "brokers")
    check_topics(topics)
    zookeeper = small_zookeeper(ids := range(1, brokers + 1), topics)
    if not has_configs:
        for name in topics:
            zookeeper.tree.nodes[paths.topic_config(name)].data = znodes.encode_config({})
    return Origin(list(ids), {}, zookeeper, {})


def empty_cluster(places: Sequence[BrokerSpec], cluster_id: str | None) -> Origin:
    """Build the znodes of a cluster without topics, by default with a random id. Raises PykraftError."""
    cluster_id = uuid_to_text(random_uuid(Random())) if cluster_id is None else cluster_id
    check_cluster_id(cluster_id)
    zookeeper = small_zookeeper(ids := [each.broker_id for each in places], {})
    zookeeper.set(paths.CLUSTER_ID, znodes.encode_json({"version": "1", "id": cluster_id}))
    return Origin(ids, {each.broker_id: each.rack for each in places if each.rack}, zookeeper, {})


def add_topics(origin: Origin, topics: Iterable[StartTopic], settings: Mapping[str, str | None]) -> None:
    """Write the znodes of new topics, for ZooKeeper's controller to find. Raises ConfigError, FaultError.

    `settings` are those of the brokers, with the defaults for partitions and replicas.
    """
    config, rng = KafkaConfig.of({key: value for key, value in settings.items() if value is not None}), Random()
    placer = StripedReplicaPlacer(rng, [UsableBroker(each, origin.racks.get(each), False) for each in origin.brokers])
    for name, partitions, replicas, *_ in topics:
        if problem := topic_name_problem(name):
            raise FaultError(problem)
        if paths.topic(name) in origin.zookeeper.tree.nodes:
            raise FaultError(f"topic {name} exists already")
        partitions = config.integer("num.partitions", 1) if partitions is None else partitions
        check_number(f"the number of partitions of {name}", partitions, 1, RECORDS_PER_USER_OPERATION_MAX)
        replicas = config.integer("default.replication.factor", 1) if replicas is None else replicas
        try:
            placed = {number: list(each) for number, each in enumerate(placer.place(partitions, replicas))}
        except ApiError as error:
            raise FaultError(f"topic {name}: {error}") from None
        assignment = znodes.TopicAssignment(topic_id=uuid_to_text(random_uuid(rng)), partitions=placed)
        with suppress(KeyError):  # A dump may have the configs of a topic that was deleted.
            origin.zookeeper.delete(paths.topic_config(name))
        origin.zookeeper.create(paths.topic_config(name), znodes.encode_config({}))
        origin.zookeeper.create(paths.topic(name), znodes.encode_topic_assignment(assignment))


def read_dump(path: Path, *, has_secret: bool, has_logins: bool = True) -> Origin:
    """Read the output of `pykraft zk dump --raw`, without the real cluster's addresses.

    Encrypted configs are left out unless the test `has_secret`, and SCRAM credentials and tokens unless `has_logins`.
    Raises FaultError, FormatVersionError, UserFileError, ZnodeError.
    """
    tree = read_json(path, "a raw ZooKeeper dump", partial(tree_from_json, source=str(path)))
    if missing := [
        each for each in (paths.CLUSTER_ID, paths.CONTROLLER_EPOCH, paths.BROKER_TOPICS) if each not in tree
    ]:
        raise FaultError(f"{path} has no {missing[0]}: dump the whole cluster, with the chroot of its brokers")
    left_out = [] if has_logins else _remove_logins(tree := dict(tree))
    facts = check_zookeeper(Survey(tree=tree))[1]
    needed = Properties(default_files([0], [], facts)[0])
    copy = LocalCopy({0: "" if has_secret else properties_text({SECRET: HIDDEN})}, [])
    zookeeper = FakeZooKeeper()
    with closing(zookeeper.connect(request_bytes_max=sys.maxsize)) as port:
        run_blocking(load_tree, port, copy.znodes(tree))
        holders = run_blocking(read_assigned, port, PlainPasswords()).replicas
    if not (brokers := sorted({*facts.brokers, *holders})):
        raise FaultError(f"{path} has no broker and no replica: take the dump while the brokers run")
    racks = {broker_id: each.rack for broker_id, each in facts.brokers.items() if each.rack}
    if configs := sorted(each for keys in copy.replaced.values() for each in keys):
        left_out.append(f"Configs with secrets, addresses or plugins are left out: {some(configs)}.")
    settings = {key: needed[key] for key in needed.keys() - {SECRET, "broker.id"}}
    return Origin(brokers, racks, zookeeper, settings, left_out)


def _remove_logins(tree: dict[str, ZnodeDump]) -> list[str]:
    """Remove the SCRAM credentials and the delegation tokens from a dump, and describe them. Raises ZnodeError."""
    tokens = [path for path in tree if path.startswith(f"{paths.DELEGATION_TOKENS}/")]
    for path in tokens:
        del tree[path]
    credentials = 0
    for path in [each for each in tree if each.startswith(f"{paths.CONFIG_USERS}/")]:
        config = znodes.decode_config(path, tree[path].data)
        kept = {key: value for key, value in config.items() if not key.upper().startswith("SCRAM-")}
        if len(kept) < len(config):
            credentials += len(config) - len(kept)
            tree[path] = replace(tree[path], data=znodes.encode_config(kept))
    counts = {"SCRAM credential(s)": credentials, "delegation token(s)": len(tokens)}
    return [f"{count} {kind} are left out." for kind, count in counts.items() if count]
