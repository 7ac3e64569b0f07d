"""Changes during dual write after which a broker's restart or a plain failover does harm under Kafka's controller."""

import json

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.testing.controllers import admin
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from tests.core.migration.procedures.generator import config
from tests.core.migration.procedures.printed_advice import send, subscription


async def _send_without_write(operator, request, path):
    fault = operator.zookeeper.inject(Fault(FaultKind.NO_AUTH, On.WRITE, path))
    await send(operator, request)
    fault.times = 0


def _quota(kind, name, key, value):
    change = quotas.OpData(key, value or 0.0, value is None)
    return quotas.AlterClientQuotasRequestData([quotas.EntryData([quotas.EntityData(kind, name)], [change])])


def _acl(group):
    rights = "User:alice", "*", AclOperation.READ, AclPermission.ALLOW
    return CreateAclsRequestData([AclCreation(AclResourceType.GROUP, group, PatternType.LITERAL, *rights)])


async def _create_and_edit(operator, name, **fields):
    await operator.take("create-topic", name)
    edited = {key: value for key, value in (operator.fields(paths.topic(name)) | fields).items() if value is not None}
    await operator.take("write", paths.topic(name), json.dumps(edited))


async def recreated_topic(operator):
    await send(operator, admin.create_topic("again", 1, 1, {"retention.ms": 5, "cleanup.policy": "compact"}, None))
    await operator.take("delete-topic", "again")
    await send(operator, admin.create_topic("again", 1, 1, operator.rng.choice([{}, {"retention.ms": 7}]), None))


async def config_of_deleted_topic(operator):
    await operator.take("create-topic", "gone")
    await operator.take("delete-topic", "gone")
    await operator.take("write", paths.topic_config("gone"), config({"retention.ms": "1000"}))


async def deleted_user(operator):
    await send(operator, admin.set_scram_passwords({"p": "first in Java's order", "q": "secret"})[0])
    await operator.take("delete-user", "p")


async def lost_producer_ids(operator):
    broker = next(each for each in operator.image.brokers.values() if not each.fenced)
    await send(operator, request := AllocateProducerIdsRequestData(broker.id, broker.epoch))
    for _ in range(operator.rng.randint(1, 2)):
        await _send_without_write(operator, request, paths.PRODUCER_ID_BLOCK)


async def ipv6_quota(operator):
    await send(operator, _quota("ip", "::1", "connection_creation_rate", 5.0))


async def last_quota(operator):
    for value in 5.0, None:
        await send(operator, _quota("client-id", "brief", "producer_byte_rate", value))


async def other_spelling(operator):
    await operator.take("write", f"{paths.CONFIG_CLIENTS}/a@b", config({"producer_byte_rate": "1"}))
    await send(operator, _quota("client-id", "a@b", "producer_byte_rate", 5.0))


async def unreadable_quota(operator):
    await operator.take("write", paths.client_config("edited"), config({"producer_byte_rate": "fast"}))


async def acl_with_slash(operator):
    await send(operator, _acl("team/app"))


async def acl_without_parents(operator):
    await operator.take("delete", paths.ACLS_LITERAL)
    await send(operator, _acl("app"))


async def client_metrics(operator):
    await send(operator, subscription("latency", "1000"))


async def topic_without_id(operator):
    await _create_and_edit(operator, "no-id", topic_id=None)


async def topic_with_other_id(operator):
    await _create_and_edit(operator, "other-id", topic_id="C" * 21 + "w")


async def missing_partition(operator):
    await operator.take("create-topic", "grown")
    await _send_without_write(operator, admin.create_partitions("grown", 2, None), paths.topic("grown"))


async def missing_topic_with_config(operator):
    await operator.take("create-topic", "half")
    await operator.take("delete", paths.topic("half"))


RISKY_CHANGES = {
    change.__name__: change
    for change in (
        *(recreated_topic, config_of_deleted_topic, deleted_user, lost_producer_ids, ipv6_quota, last_quota),
        *(other_spelling, unreadable_quota, acl_with_slash, acl_without_parents, client_metrics, topic_without_id),
        *(topic_with_other_id, missing_partition, missing_topic_with_config),
    )
}
