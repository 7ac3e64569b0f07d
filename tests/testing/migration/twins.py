"""Migration test steps that are shared by runs with simulated brokers, real brokers and Kafka's controller."""

import json

from pykraft.common.address import HostPort
from pykraft.protocol.api import response_class
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.testing import WaitTimeoutError
from pykraft.testing.controllers import admin
from pykraft.transport import BlockingConnection
from pykraft.zookeeper import paths

TIMEOUT_S = 120
QUICK = {"broker_heartbeat_interval_ms": 200, "replica_fetch_backoff_ms": 50, "replica_fetch_wait_max_ms": 100}


def ask(address, request, version, timeout_s=TIMEOUT_S):
    with BlockingConnection(*HostPort.parse(address), "test", timeout_s) as connection:
        return connection.ask(request, version, response_class(request.API_KEY))


def set_quota(c, rate, kind="client-id", name="loader"):
    change = quotas.OpData("connection_creation_rate" if kind == "ip" else "producer_byte_rate", rate or 0.0, not rate)
    request = quotas.AlterClientQuotasRequestData([quotas.EntryData([quotas.EntityData(kind, name)], [change])])
    admin.raise_errors(ask(c.address, request, 1))


def set_subscription(c, exists):
    change = configs.AlterableConfig("interval.ms", int(not exists), "60000" if exists else None)
    request = configs.IncrementalAlterConfigsRequestData([configs.AlterConfigsResource(16, "all", [change])])
    admin.raise_errors(ask(c.address, request, 1))


def set_acl(c, exists, group="a/b"):
    acl = 3, group, 3, "User:alice", "*", 3, 3
    request = CreateAclsRequestData([AclCreation(*acl)]) if exists else DeleteAclsRequestData([DeleteAclsFilter(*acl)])
    admin.raise_errors(ask(c.address, request, 3))


def happens(wait, *arguments):
    try:
        wait(*arguments)
    except WaitTimeoutError:
        return False
    return True


def reaches(m, topic, isr, timeout_s=TIMEOUT_S):
    return happens(
        m.controller.wait, lambda image: sorted(image.topics_by_name[topic].partitions[0].isr) == isr, timeout_s
    )


def in_zookeeper(m, topic="orders"):
    """Return the leader and the sorted ISR of partition 0."""
    state = json.loads(m.zookeeper.get(paths.topic_partition_state(topic, 0)))
    return state["leader"], sorted(state["isr"])


def told(c):
    """Return the `subject` of the latest `kafka_problem_avoided` event for each problem."""
    return {each["problem"]: each["subject"] for each in c.find_events("kafka_problem_avoided")}


def fail_over(c):
    c.restart()
    c.migration.wait("DUAL_WRITE", TIMEOUT_S)


def recreate_while_broker_2_is_down(m):
    """Recreate `orders` while broker 2 is down, restart the broker, and wait until it rejoins `witness`'s ISR."""
    m.broker(2).stop()
    m.controller.delete_topic("orders")
    m.zookeeper.wait(lambda zk: "orders" not in zk.get_children(paths.BROKER_TOPICS), TIMEOUT_S)
    m.controller.create_topic("orders", assignments=[[1, 2]])
    m.broker(2).start()
    assert reaches(m, "witness", [1, 2])


def fail_over_without_zookeeper(m, change):
    """Call `change` while ZooKeeper is down, then kill the controller and start both again.

    The restarted controller then has to write the change to ZooKeeper.
    """
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    m.zookeeper.kill()
    change()
    m.controller.kill()
    m.zookeeper.start()
    m.controller.start()
