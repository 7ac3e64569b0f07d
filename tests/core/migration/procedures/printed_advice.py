"""A simulated operator who does what `pykraft migration status` prints during dual write, and no more."""

import re

from pykraft.core.image.model import ResourceType
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.testing.controllers import admin
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.toolkit.migration.comparison.zk_comparison import missing_operations
from pykraft.zookeeper import paths

ROUNDS_MAX = 3
DEFAULTS = {"retention.ms": "604800000", "cleanup.policy": "delete"}
_ANY = 1


def blocks(status):
    """Return the details of the blocked stages."""
    return [stage["detail"] for stage in status["stages"] if stage["state"] == "blocked"]


async def send(operator, request):
    """Send a request that must succeed to the active controller."""
    assert not any((await operator.take("errors", request))["result"])


def subscription(name, interval_ms):
    """Return the request that sets a client metrics subscription, or deletes it if `interval_ms` is None."""
    change = AlterableConfig("interval.ms", int(interval_ms is None), interval_ms)
    return IncrementalAlterConfigsRequestData([AlterConfigsResource(ResourceType.CLIENT_METRICS, name, [change])])


async def follow_until_on_track(operator, status):
    """Follow the advice until nothing blocks. Check that topics, configs, quotas and passwords stay as they were."""
    topics, quotas, credentials = _in_force(operator.image)
    for _ in range(ROUNDS_MAX):
        if not blocks(found := await status()):
            break
        await _follow(operator, found)
    assert (await status())["verdict"] == "on track"
    assert _in_force(operator.image)[:2] == (topics, quotas)
    assert all(operator.image.scram[key] == credential for key, credential in credentials.items())
    in_zookeeper = {name: operator.fields(paths.topic_config(name)).get("config", {}) for name in topics}
    assert in_zookeeper == {name: configs for name, (_, configs) in topics.items()}


def _in_force(image):
    topics = {name: (topic.id, dict(image.topic_configs(name))) for name, topic in image.topics_by_name.items()}
    return topics, {entity: dict(quotas) for entity, quotas in image.client_quotas.items()}, dict(image.scram)


async def _follow(operator, status):
    text = " ".join(blocks(status))
    for path in re.findall(r"(?:to|;) delete (/[^ ,]+)", text):
        await operator.take("delete", path)
    for path in re.findall(r"create (/\S+) and its parents", text):
        await operator.take("write", path, None)
    for subject in re.findall(r"`pykraft zk diff` lists for (\S+),", text):
        await _write_by_hand(operator, subject)
    needs_failover = "restart the active controller" in text
    for finding in status["findings"]:
        if finding["severity"] == "blocker" or (needs_failover and finding["code"] in text):
            await _repair(operator, finding["subject"].split()[-1], finding["remedy"])
    if needs_failover:
        await operator.take("failover")
        assert operator.driver_state == "DUAL_WRITE"


async def _write_by_hand(operator, subject):
    async def read(compare):
        return [each for each in compare(operator.image) if each.subject == subject]

    async with connected(operator.zookeeper) as port:
        differences = await missing_operations(port, read, PlainPasswords(), 0)
    for op in (op for each in differences for op in each.ops if not getattr(op, "sequential", False)):
        if hasattr(op, "data"):
            await operator.take("write", op.path, op.data and op.data.decode())
        else:
            await operator.take("delete", op.path)


async def _repair(operator, name, remedy):
    defaults = {key: value for key, value in DEFAULTS.items() if key in remedy}
    if "to the value that the topic should have" in remedy:
        await send(operator, admin.alter_configs(defaults, name, None))
        await send(operator, admin.alter_configs(dict.fromkeys(defaults), name, None))
    elif znode := re.search(r"delete the znode (\S+) if it exists. Then create the topic", remedy):
        await operator.take("delete", znode[1])
        await send(operator, admin.create_topic(name, 1, 1, defaults, None))
        await send(operator, admin.alter_configs(dict.fromkeys(defaults), name, None))
        await send(operator, admin.delete_topic(name))
    elif users := re.search(r"give (.+) a SCRAM-SHA-256 credential with a random", remedy):
        await send(operator, admin.set_scram_passwords(dict.fromkeys(users[1].split(", "), "random"))[0])
    elif "delete these ACLs" in remedy:
        await send(operator, DeleteAclsRequestData([DeleteAclsFilter(_ANY, name, _ANY, None, None, _ANY, _ANY)]))
    else:
        assert f"--entity-name {name} --delete-config interval.ms" in remedy
        await send(operator, subscription(name, None))
