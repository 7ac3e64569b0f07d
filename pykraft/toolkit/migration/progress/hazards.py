"""Finds the changes in a metadata log that make a later restart of a Kafka node harmful during dual write. Pure.

A blocker is a danger for the next broker that starts in KRaft mode. A danger that needs a further event, such as a
controller failover, is a warning. The codes are the names that `Difference` gives to these problems of Kafka.
"""

import shlex
from collections.abc import Collection, Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.common.java.znode_paths import is_znode_name
from pykraft.common.terminal import one_line
from pykraft.common.wording import NAMED_MAX, listed, some, some_lines
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.core.image.model import ConfigResource, ResourceType, ScramKey
from pykraft.core.migration import client_entities
from pykraft.core.migration.propagator import gets_requests
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, Severity, finding_id, warning
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
from pykraft.toolkit.migration.progress.next_steps import FAILOVER
from pykraft.zookeeper import paths

STALE_CONFIGS_SINCE: Final = MetadataVersion.IBP_3_8_IV0
"""The releases of Kafka that support this metadata.version keep the configs of a deleted topic in a replay."""
SYNC_STOPPERS: Final = Code.ACL_WITH_SLASH, Code.CLIENT_METRICS
"""The codes of the findings because of which a newly elected Kafka controller never ends its sync."""
UNCHECKED_ID: Final = finding_id(Code.NOT_COMPARED, Code.REPLAYED_LOG)
"""The id of the finding that records since the copy are gone."""
WHEN_DISCARDING_LOGS: Final = (
    "If such a broker is stopped, start it in migration mode. A broker before Kafka 3.7.1 keeps its log at that start:"
    " stop it, remove its directory __cluster_metadata-0, and start it in migration mode. Never remove that directory"
    " from a controller"
)

USERS_NAMED_MAX: Final = 100
"""The most possibly deleted users that a finding names. Only the operator can tell the deleted ones from the rest."""

_KEEPS_ITS_LOG: Final = (
    "in records that the controller no longer serves. A ZooKeeper-mode broker may be older than Kafka 3.7, and then"
    " keeps these records at every restart. In KRaft mode it can reject the logins of all other SCRAM users"
)
_IF_HARMLESS: Final = (
    "Accept this finding's id only if no such credential was deleted since the copy, if all brokers run Kafka 3.7.1 or"
    " later, or if each older broker's directory __cluster_metadata-0 was removed after the trimming"
)
_ENDLESS_SYNC: Final = (
    "cannot be stored in ZooKeeper. Kafka's controller fails on it in the sync after its election, and ZooKeeper-mode"
    " brokers then get no more metadata"
)


def replay_hazards(
    image: MetadataImage, delta: SingleDelta, *, are_nodes_old: bool = False, unchecked: Sequence[int] = ()
) -> list[Finding]:
    """Return the configs and credentials that Kafka's bug `replayed-log` would get wrong, with their repairs.

    `are_nodes_old` means that the controller and all brokers predate the stale configs, which are then only a warning.
    `unchecked` is the result of `unchecked_brokers`.
    """
    has_zk_broker = any(broker.is_migrating_zk_broker for broker in image.brokers.values())
    severity = Severity.BLOCKER if has_zk_broker else Severity.WARNING
    config_severity = Severity.WARNING if are_nodes_old else severity
    found = [*_lost_users(image, delta, severity)]
    for topic, keys in delta.stale_configs.items():  # In the log's order, so that a shortened list stays the same.
        key_list = one_line(listed(sorted(keys)))
        exists = topic in image.topics_by_name
        found.append(_recreated(topic, key_list, config_severity) if exists else _deleted(topic, key_list))
    if unchecked:
        found.append(_unchecked(unchecked))
    elif delta.lacks_records:
        found.append(
            warning(
                Code.NOT_COMPARED,
                Code.REPLAYED_LOG,
                "was checked only in the records that the controller still serves",
                "a broker of Kafka 3.7.1 or later discards the older records when it restarts in migration mode, and"
                " then needs no repair for them. Only if a broker has kept them: where a topic was deleted and created"
                " again since the copy, set each config of the old topic to the value that the new topic should have,"
                " and give each deleted SCRAM user a random password",
            )
        )
    return found


def kept_deletions(credentials: Collection[ScramKey] | None) -> Iterator[Finding]:
    """Yield the blockers for brokers that keep their metadata logs, given the `possibly_deleted_credentials`."""
    if credentials is None:
        yield Finding(
            Code.NOT_COMPARED,
            Severity.BLOCKER,
            "a SCRAM credential",
            f"may have been deleted {_KEEPS_ITS_LOG}",
            f"let this command read {paths.MIGRATION}, and {paths.CONFIG_USERS} with its children, so that it can name"
            f" the users. In a secured ZooKeeper, that needs the brokers' login. {_IF_HARMLESS}",
            f"{UNCHECKED_ID}:users:unreadable",
        )
        return
    for code, mechanism in client_entities.SCRAM_MECHANISMS.items():
        if users := sorted(user for its_code, user in credentials if its_code == code):
            yield Finding(
                Code.NOT_COMPARED,
                Severity.BLOCKER,
                f"the {mechanism} credential of {one_line(some(users, USERS_NAMED_MAX))}",
                f"may have been deleted {_KEEPS_ITS_LOG}",
                f"{_password_repair('each named user', mechanism)}. {_IF_HARMLESS}",
                finding_id(f"{UNCHECKED_ID}:users:{mechanism}", *users),
            )


def _password_repair(users: str, mechanism: str) -> str:
    return (
        f"with `kafka-configs --bootstrap-server`, give {users} a {mechanism} credential with a random password that"
        " nobody keeps, and do not delete it again during the migration"
    )


def config_repair(keys: str) -> str:
    """Return the repair for a topic that has, or can get, a deleted topic's values of `keys`."""
    return (
        f"with `kafka-configs --bootstrap-server`, set {keys} on this topic to the value that the topic should have."
        " Ask its owner, since `--describe` may show a deleted topic's value, and an old retention or cleanup policy"
        " would apply at once. Then delete only the keys that the topic should not override"
    )


def _unchecked(brokers: Sequence[int]) -> Finding:
    return Finding(
        Code.NOT_COMPARED,
        Severity.BLOCKER,
        f"the metadata log of broker {listed(brokers)}",
        "has records that the controller no longer serves, and ZooKeeper does not rule out that they delete a topic or"
        " a SCRAM user. In KRaft mode, such a broker can delete a recreated topic's messages, or reject SCRAM logins",
        "restart each of these brokers once more in migration mode, so that it discards that log. Restart one broker at"
        f" a time, and only while no partition is under-replicated. {WHEN_DISCARDING_LOGS}. If a later snapshot or"
        " trimming of the controller's log brings this finding back after those restarts, give the status"
        f" `--accept {UNCHECKED_ID}`, or add that id to the plan's `accept`. First repair any finding about SCRAM"
        " credentials, which that id accepts too",
        UNCHECKED_ID,
    )


def _recreated(topic: str, keys: str, severity: Severity) -> Finding:
    return Finding(
        Code.REPLAYED_LOG,
        severity,
        f"topic {one_line(topic)}",
        "was deleted and created again. From Kafka 3.8 on, a broker that starts in KRaft mode, or a restarted"
        f" controller, can give it the deleted topic's {keys}. An old retention or cleanup policy deletes messages",
        f"{config_repair(keys)}. If the topic should have the old value, this finding can stay after you have set it:"
        " then accept its id",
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
                _password_repair(deleted, mechanism),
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


def stuck_replicas(image: MetadataImage, delta: SingleDelta, restarting: Collection[int] = ()) -> Iterator[Finding]:
    """Yield a blocker for each recreated topic that a running ZooKeeper-mode broker does not replicate.

    Kafka's controller does not tell a returning broker of the deletions that it has missed. Brokers that are
    stopping or `restarting` are left out, since they are outside the ISR anyway.
    """
    running = {
        broker.id
        for broker in image.brokers.values()
        if gets_requests(broker) and not broker.in_controlled_shutdown and broker.id not in restarting
    }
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


def unstorable_metadata(image: MetadataImage, controllers: Sequence[str]) -> Iterator[Finding]:
    """Yield warnings about the ACLs, subscriptions and quotas that Kafka's controller cannot mirror into ZooKeeper.

    `controllers` has the addresses for the printed commands.
    """
    resource_names = {acl.resource_name for acl in image.acls.values()}
    if names := sorted(name for name in resource_names if not is_znode_name(name)):
        remedy = "delete these ACLs with kafka-acls. If clients need them, first add ACLs for a prefix of the name"
        yield _warning(Code.ACL_WITH_SLASH, "the ACL of", names, _ENDLESS_SYNC, remedy)
    if names := sorted(each.name for each in image.configs if each.type == ResourceType.CLIENT_METRICS):
        commands = [f"`{one_line(_subscription_deletion(image, name, controllers))}`" for name in names]
        remedy = (
            f"delete it with {', '.join(some_lines(commands, NAMED_MAX))}, adding --command-config if the controllers"
            " need a login, and create it again after finalizing. A controller can take a minute to repeat its sync"
        )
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


def _subscription_deletion(image: MetadataImage, name: str, controllers: Sequence[str]) -> str:
    """Return the shell command that deletes a subscription. It fails if it is sent to a ZooKeeper-mode broker."""
    keys = ",".join(sorted(image.configs[ConfigResource(ResourceType.CLIENT_METRICS, name)]))
    tool = "kafka-configs", "--bootstrap-controller", ",".join(controllers)
    entity = "--entity-type", "client-metrics", "--entity-name", name
    return shlex.join([*tool, "--alter", *entity, "--delete-config", keys])


def _warning(code: Code, kind: str, names: list[str], problem: str, remedy: str) -> Finding:
    return replace(warning(code, names, problem, remedy), subject=f"{kind} {one_line(some(names))}")
