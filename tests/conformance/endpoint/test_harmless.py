"""The endpoint suite leaves other users' resources on a cluster unchanged, even if it is interrupted."""

import signal
import subprocess
from contextlib import closing, contextmanager, suppress
from itertools import count

import pytest
from confluent_kafka import Consumer, Producer

from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.clean_up import clean_up
from pykraft.conformance.endpoint.client import Client, StoppedError
from pykraft.conformance.endpoint.connection import Connection
from pykraft.conformance.endpoint.discovery import discover, new_prefix
from pykraft.conformance.endpoint.messages import message
from pykraft.protocol.api import ApiKey as K
from pykraft.testing import cluster
from tests.support.command import PYKRAFT
from tests.support.profile import NIGHTLY
from tests.support.waiting import until
from tests.wire.sides import DEADLINE_S, Side

pytestmark = pytest.mark.integration
ALL_ACLS = {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
ALL_ACLS |= dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))


def ask(target, key, version, **fields):
    """Send a request to each broker of `target`, and return the responses."""
    responses = []
    for address in target.bootstrap_servers.split(","):
        with closing(Side(address, is_kafka=False)) as side:
            responses.append(side.exchange(message(key, **fields), version))
    return responses


def open_transactions(target):
    listed = ask(target, K.LIST_TRANSACTIONS, 0, state_filters=["Ongoing"])
    return [each.transactional_id for response in listed for each in response.transaction_states]


def state(target):
    resources = [{"resource_type": 2, "resource_name": "plain"}, {"resource_type": 4, "resource_name": ""}]
    return [
        [each.topics for each in ask(target, K.METADATA, 12, topics=None)],
        ask(target, K.LIST_GROUPS, 4),
        ask(target, K.DESCRIBE_GROUPS, 5, groups=["group-0"]),
        ask(target, K.OFFSET_FETCH, 7, group_id="group-0", topics=None),
        ask(target, K.DESCRIBE_ACLS, 3, **ALL_ACLS),
        ask(target, K.DESCRIBE_CLIENT_QUOTAS, 1),
        ask(target, K.DESCRIBE_CONFIGS, 4, resources=[each | {"configuration_keys": None} for each in resources]),
        ask(target, K.LIST_CLIENT_METRICS_RESOURCES, 1, resource_types=[32]),
        open_transactions(target),
    ]


@contextmanager
def application(target):
    """Yield a function that sends one record in a transaction, as an unrelated application on the cluster would.

    Its topic, group and transactional id have the names that the suite uses, but without the suite's prefix.
    """
    servers, numbers = {"bootstrap.servers": target.bootstrap_servers}, count()
    producer = Producer(servers | {"transactional.id": "tx-0"})
    producer.init_transactions(DEADLINE_S)

    def work():
        producer.begin_transaction()
        producer.produce("plain", value := b"%d" % next(numbers), partition=0)
        producer.commit_transaction(DEADLINE_S)
        assert consumer.poll(DEADLINE_S).value() == value

    settings = {"group.id": "group-0", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    with closing(Consumer(servers | settings)) as consumer:
        consumer.subscribe(["plain"])
        work()
        consumer.commit(asynchronous=False)
        yield work


@contextmanager
def command(target, *arguments):
    words = ["conformance", "endpoint", "--bootstrap-server", target.bootstrap_servers, "--strict", "--timeout", "60"]
    before = signal.signal(signal.SIGINT, signal.default_int_handler)  # A child would inherit that it is ignored.
    with subprocess.Popen([*PYKRAFT, *words, *arguments]) as process:
        signal.signal(signal.SIGINT, before)
        try:
            yield process
        finally:
            process.kill()


def test_complete_and_interrupted_runs_leave_other_users_resources_unchanged():
    settings = {"allow_everyone_if_no_acl_found": True, "group_consumer_assignment_interval_ms": 1000}
    with cluster(3, release="4.4", authorizer=True, **settings) as target:
        ask(target, K.CREATE_TOPICS, 7, topics=[{"name": "plain", "num_partitions": 1, "replication_factor": 3}])
        acl = {"resource_type": 2, "resource_name": "secret", "resource_pattern_type": 3, "principal": "User:alice"}
        ask(target, K.CREATE_ACLS, 3, creations=[acl | {"host": "*", "operation": 2, "permission_type": 3}])
        quota = {"entity": [{"entity_type": "user", "entity_name": "alice"}]}
        ask(target, K.ALTER_CLIENT_QUOTAS, 1, entries=[quota | {"ops": [{"key": "producer_byte_rate", "value": 1e6}]}])
        with application(target) as work:
            before = state(target)
            assert "secret" in str(before)
            assert "producer_byte_rate" in str(before)
            with command(target, *([] if NIGHTLY else ["--duration", "0"])) as process:
                until(lambda: work() or process.poll() is not None, "the run's end", deadline_s=400, poll_s=0.2)
            assert (process.returncode, state(target)) == (0, before)

            with command(target, "--duration", "600") as process:
                until(lambda: open_transactions(target), "a transaction of the run", deadline_s=DEADLINE_S)
                process.send_signal(signal.SIGINT)
                assert process.wait(DEADLINE_S) == 2
            work()
            assert state(target) == before


def test_the_suite_deletes_its_group_even_if_interrupted_during_a_join_group_request(monkeypatch):
    """The clean-up must handle a JoinGroup still in flight, which would otherwise keep the group alive."""
    with cluster(1) as target:
        client = Client(discover([HostPort.parse(target.bootstrap_servers)], DEADLINE_S).endpoint, new_prefix())
        fields = {"session_timeout_ms": 60_000, "rebalance_timeout_ms": 60_000, "protocol_type": "other"}
        join = message(K.JOIN_GROUP, group_id=f"{client.allowed.prefix}group", protocols=[{"name": "any"}], **fields)
        assert client.exchange(join, 3).error_code == 0
        send = Connection.send

        def interrupted(connection, request, version):
            send(connection, request, version)
            client.endpoint.stop.set()

        target.on("JoinGroup", delay_s=0.3)
        target.on("DeleteGroups", delay_s=0.6)
        monkeypatch.setattr(Connection, "send", lambda *each: (interrupted if each[1] is join else send)(*each))
        with suppress(StoppedError):
            client.begin_join(join, 3)
        assert clean_up(client) == set()
        assert ask(target, K.LIST_GROUPS, 4)[0].groups == []
