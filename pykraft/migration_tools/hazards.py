"""Finds the changes in a metadata log that make a later restart of a Kafka node harmful during dual write. Pure.

A blocker is a danger for the next broker that starts in KRaft mode. A danger that needs a further event, such as a
controller failover, is a warning. The codes are the names that `Difference` gives to these problems of Kafka.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from pykraft.common.java.znode_paths import is_znode_name
from pykraft.common.terminal import one_line
from pykraft.common.wording import listed, some
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import MetadataVersion
from pykraft.image.model import ResourceType, ScramKey
from pykraft.migration import client_entities
from pykraft.migration.propagator import gets_requests
from pykraft.migration_tools.codes import Code
from pykraft.migration_tools.findings import Finding, Severity, finding_id, warning
from pykraft.migration_tools.next_steps import FAILOVER
from pykraft.migration_tools.single_delta import SingleDelta
from pykraft.zookeeper import paths

STALE_CONFIGS_SINCE: Final = MetadataVersion.IBP_3_8_IV0
"""The releases of Kafka that support this metadata.version keep the configs of a deleted topic in a replay."""
SYNC_STOPPERS: Final = Code.ACL_WITH_SLASH, Code.CLIENT_METRICS
"""The codes of the findings because of which a newly elected Kafka controller never ends its sync."""

_ENDLESS_SYNC: Final = (
    "cannot be stored in ZooKeeper. Kafka's controller fails on it in the sync after its election, and ZooKeeper-mode"
    " brokers then get no more metadata"
)


def replay_hazards(image: MetadataImage, delta: SingleDelta, *, are_nodes_old: bool = False) -> list[Finding]:
    """Return the configs and credentials that Kafka's bug `replayed-log` would get wrong, with their repairs.

    `are_nodes_old` means that the controller and all brokers predate the stale configs, which are then only a warning.
    """
    has_zk_broker = any(broker.is_migrating_zk_broker for broker in image.brokers.values())
    severity = Severity.BLOCKER if has_zk_broker else Severity.WARNING
    config_severity = Severity.WARNING if are_nodes_old else severity
    found = [*_lost_users(image, delta, severity)]
    for topic, keys in sorted(delta.stale_configs.items()):
        key_list = one_line(listed(sorted(keys)))
        exists = topic in image.topics_by_name
        found.append(_recreated(topic, key_list, config_severity) if exists else _deleted(topic, key_list))
    if delta.lacks_records:
        found.append(
            warning(
                Code.NOT_COMPARED,
                Code.REPLAYED_LOG,
                f"was not checked for deletions up to offset {delta.snapshot_offset}, since those records are gone or"
                " cannot be read",
                "if a topic was deleted and created again since the copy, set each config of the old topic to the value"
                " that the new topic should have. Give each deleted SCRAM user a random password",
            )
        )
    return found


def _recreated(topic: str, keys: str, severity: Severity) -> Finding:
    return Finding(
        Code.REPLAYED_LOG,
        severity,
        f"topic {one_line(topic)}",
        "was deleted and created again. From Kafka 3.8 on, a broker that starts in KRaft mode, or a restarted"
        f" controller, can give it the deleted topic's {keys}. An old retention or cleanup policy deletes messages",
        f"with `kafka-configs --bootstrap-server`, set {keys} on this topic to the value now in force from the brokers'"
        " defaults, which `--describe --all` shows. Never set the deleted topic's value: it would apply at once. A"
        " value that is shown as DYNAMIC_TOPIC_CONFIG is that old one, so take the brokers' default from a topic"
        " without configs instead. Then delete each of these keys",
        finding_id(f"{Code.REPLAYED_LOG}:topic", topic),
    )


def _deleted(topic: str, keys: str) -> Finding:
    return Finding(
        Code.REPLAYED_LOG,
        Severity.WARNING,
        f"topic {one_line(topic)}",
        f"is deleted, but nodes of Kafka 3.8 or later can keep its {keys} when they restart. A later topic of that name"
        " can then lose messages, or stop dual write",
        f"check that the topic is still absent, and delete the znode {one_line(paths.topic_config(topic))} if it"
        f" exists. Then create the topic with {keys} set to the brokers' default, delete each of these keys, and delete"
        " the topic. No application may write to it meanwhile",
        finding_id(f"{Code.REPLAYED_LOG}:deleted-topic", topic),
    )


def _lost_users(image: MetadataImage, delta: SingleDelta, severity: Severity) -> Iterator[Finding]:
    for code, users in sorted(delta.scram.items()):
        mechanism, valid = client_entities.SCRAM_MECHANISMS.get(code, str(code)), sorted(users.valid)
        if fatal := sorted(users.fatal_removals()):
            deleted = one_line(some(fatal))
            yield Finding(
                Code.REPLAYED_LOG,
                severity,
                f"the {mechanism} credential of {deleted}",
                "was deleted. A broker that starts in KRaft mode, or a restarted controller of Kafka's, can therefore"
                f" lose the credentials of all other users: {one_line(some(valid))}",
                f"with `kafka-configs --bootstrap-server`, give {deleted} a {mechanism} credential with a random"
                " password that nobody keeps, and do not delete it again during the migration",
                finding_id(f"{Code.REPLAYED_LOG}:deleted-user:{mechanism}", *fatal),
            )
        if lost := [user for user in valid if ScramKey(code, user) not in image.scram]:
            yield Finding(
                Code.REPLAYED_LOG,
                severity,
                f"the {mechanism} credential of {one_line(some(lost))}",
                "is missing from the active controller's snapshot, although no record has deleted it. A broker that"
                " loads this snapshot rejects the login",
                "set each of these passwords again with `kafka-configs --bootstrap-server`",
                finding_id(f"{Code.REPLAYED_LOG}:lost-user:{mechanism}", *lost),
            )


def stuck_replicas(image: MetadataImage, delta: SingleDelta) -> Iterator[Finding]:
    """Yield a blocker for each recreated topic that a running ZooKeeper-mode broker does not replicate.

    Kafka's controller does not tell a returning broker of the deletions that it has missed.
    """
    running = {broker.id for broker in image.brokers.values() if gets_requests(broker)}
    for name in sorted(delta.deleted_topics & image.topics_by_name.keys()):
        out_of_sync = set[int]()
        for partition in image.topics_by_name[name].partitions.values():
            out_of_sync |= {*partition.replicas} - {*partition.isr, *partition.adding_replicas}
        if brokers := sorted(out_of_sync & running):
            yield Finding(
                Code.RECREATED_TOPIC,
                Severity.BLOCKER,
                f"topic {one_line(name)}",
                f"was deleted and created again, and broker {some(brokers)} runs but is not in its ISR. The restart of"
                " another broker can stop the writes to it",
                "wait while that broker catches up. If it logs a mismatch of topic ids instead, it has kept the deleted"
                f" topic's replica, which a controller failover removes from Kafka 3.6.2 on. {FAILOVER}",
                finding_id(Code.RECREATED_TOPIC, name),
            )


def unstorable_metadata(image: MetadataImage) -> Iterator[Finding]:
    """Yield warnings about the ACLs, subscriptions and quotas that Kafka's controller cannot mirror into ZooKeeper."""
    resource_names = {acl.resource_name for acl in image.acls.values()}
    if names := sorted(name for name in resource_names if not is_znode_name(name)):
        remedy = "delete these ACLs with kafka-acls. If clients need them, first add ACLs for a prefix of the name"
        yield _warning(Code.ACL_WITH_SLASH, "the ACL of", names, _ENDLESS_SYNC, remedy)
    if names := sorted(each.name for each in image.configs if each.type == ResourceType.CLIENT_METRICS):
        remedy = "delete it with kafka-client-metrics, and create it again after finalizing"
        yield _warning(Code.CLIENT_METRICS, "the client metrics subscription", names, _ENDLESS_SYNC, remedy)
    quota_paths = filter(None, map(client_entities.entity_path, image.client_quotas))
    escaped = (path for path in quota_paths if client_entities.with_escaped_address(path) != path)
    if names := sorted(path.rpartition("/")[2] for path in escaped):
        problem = "gets a znode with an escaped name from Kafka's controller, which ZooKeeper-mode brokers cannot read"
        remedy = (
            "KRaft-mode brokers apply the quota. Before a broker restarts in any other mode, make the writes that"
            " `pykraft zk diff` lists for this address by hand"
        )
        yield _warning(Code.ESCAPED_ADDRESS, "the quota of", names, problem, remedy)


def _warning(code: Code, kind: str, names: list[str], problem: str, remedy: str) -> Finding:
    return replace(warning(code, names, problem, remedy), subject=f"{kind} {one_line(some(names))}")
