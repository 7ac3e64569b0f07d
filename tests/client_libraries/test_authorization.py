"""Brokers enforce ACLs. Every client is User:ANONYMOUS, who may use the resources that have no ACLs."""

from contextlib import contextmanager

import pytest

from pykraft.core.controller.authorizer import CLUSTER_NAME, AclPermission
from pykraft.core.controller.authorizer import AclOperation as Op
from pykraft.core.controller.authorizer import AclResourceType as Kind
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_groups_request import DeleteGroupsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_client_quotas_request import DescribeClientQuotasRequestData
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_groups_request import DescribeGroupsRequestData
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.protocol.messages.describe_topic_partitions_request import DescribeTopicPartitionsRequestData, TopicRequest
from pykraft.protocol.messages.describe_user_scram_credentials_request import DescribeUserScramCredentialsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.list_groups_request import ListGroupsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from tests.client_libraries.members import RawGroup
from tests.client_libraries.outcomes import error_of, only, settle
from tests.client_libraries.targets import DEADLINE_S

pytestmark = pytest.mark.cluster(super_users=None, allow_everyone_if_no_acl_found=True)
LITERAL = 3


@contextmanager
def allowing_only(target, kind, name, *operations):
    acls = [(kind, name, LITERAL, "User:ANONYMOUS", "*", each, AclPermission.ALLOW) for each in operations] or [
        (kind, name, LITERAL, "User:other", "*", Op.ALL, AclPermission.ALLOW)
    ]
    created = target.send(1, CreateAclsRequestData([AclCreation(*each) for each in acls]), 3)
    assert not any(each.error_code for each in created.results)
    try:
        settle(target)
        yield
    finally:
        target.send(1, DeleteAclsRequestData([DeleteAclsFilter(*each) for each in acls]), 3)
        settle(target)


def describe(target, topic, **fields):
    return target.send(2, MetadataRequestData([MetadataRequestTopic(name=topic)], **fields), 12).topics[0]


def test_a_topic_is_hidden_from_a_client_that_has_no_permission_on_it(target, clients, name):
    topic, group = target.create_topic(), RawGroup(target, name)
    assert group.commit(topic, 1) == E.NONE
    with allowing_only(target, Kind.TOPIC, topic):
        assert topic not in clients.kafka_python_admin().list_topics()
        assert describe(target, topic).error_code == E.TOPIC_AUTHORIZATION_FAILED
        paged = target.send(2, DescribeTopicPartitionsRequestData([TopicRequest(topic)]), 0)
        assert paged.topics[0].error_code == E.TOPIC_AUTHORIZATION_FAILED
        assert (group.commit(topic, 2), group.offsets()) == (E.TOPIC_AUTHORIZATION_FAILED, {})
    assert group.offsets() == {(topic, 0): 1}


def test_describe_permission_alone_does_not_allow_reading_writing_or_altering_a_topic(target, clients):
    from confluent_kafka import TopicPartition
    from confluent_kafka.admin import ConfigResource, NewPartitions

    topic, admin = target.create_topic(), clients.confluent_admin()
    with allowing_only(target, Kind.TOPIC, topic, Op.DESCRIBE):
        described = describe(target, topic, include_topic_authorized_operations=True)
        assert described.topic_authorized_operations == 1 << Op.DESCRIBE
        consumer = clients.confluent_consumer()
        consumer.assign([TopicPartition(topic, 0, 0)])
        errors = [
            consumer.poll(DEADLINE_S).error().code(),
            error_of(lambda: clients.kafka_python_producer().send(topic, b"x").get(DEADLINE_S)),
            error_of(lambda: clients.aiokafka_producer().send_and_wait(topic, b"x")),
            error_of(lambda: only(admin.describe_configs([ConfigResource("topic", topic)]))),
            error_of(lambda: only(admin.create_partitions([NewPartitions(topic, 2)]))),
        ]
        assert errors == [E.TOPIC_AUTHORIZATION_FAILED] * 5


def test_group_requests_without_permission_get_group_authorization_failed(target, clients, name):
    topic, group, denied = target.create_topic(), RawGroup(target, name), E.GROUP_AUTHORIZATION_FAILED
    with allowing_only(target, Kind.GROUP, name, Op.DESCRIBE):
        (described,) = group.send(DescribeGroupsRequestData([name], True), 5).groups
        assert described.authorized_operations == 1 << Op.DESCRIBE
        assert [group.join().error_code, group.heartbeat("m", 1), group.leave("m"), group.commit(topic, 1)] == [
            denied
        ] * 4
        assert group.send(DeleteGroupsRequestData([name]), 2).results[0].error_code == denied
        consumer = clients.confluent_consumer()
        consumer.subscribe([topic])
        assert consumer.poll(DEADLINE_S).error().code() == denied
    with allowing_only(target, Kind.GROUP, name):
        assert group.send(FindCoordinatorRequestData(key=name), 3).error_code == group.describe().error_code == denied


def test_cluster_requests_without_permission_get_cluster_authorization_failed(target, name):
    group = RawGroup(target, name)
    group.join_alone()
    with (
        allowing_only(target, Kind.GROUP, name),
        allowing_only(target, Kind.TOPIC, name, Op.DESCRIBE),
        allowing_only(target, Kind.CLUSTER, CLUSTER_NAME, Op.CLUSTER_ACTION, Op.ALTER),
    ):
        assert describe(target, name).error_code == E.TOPIC_AUTHORIZATION_FAILED
        assert target.send(2, DescribeClientQuotasRequestData(), 1).error_code == E.CLUSTER_AUTHORIZATION_FAILED
        operations = target.send(2, DescribeClusterRequestData(True), 1).cluster_authorized_operations
        assert operations == 1 << Op.CLUSTER_ACTION | 1 << Op.ALTER | 1 << Op.DESCRIBE
        deny = (Kind.CLUSTER, CLUSTER_NAME, LITERAL, "User:ANONYMOUS", "*", Op.DESCRIBE, AclPermission.DENY)
        target.send(1, CreateAclsRequestData([AclCreation(*deny)]), 3)
        try:
            settle(target)
            assert name not in [each.group_id for each in group.send(ListGroupsRequestData(), 4).groups]
            for request, version in (
                (DescribeLogDirsRequestData(), 4),
                (DescribeUserScramCredentialsRequestData(), 0),
                (DescribeAclsRequestData(1, None, 1, None, None, 1, 1), 3),
            ):
                assert target.send(2, request, version).error_code == E.CLUSTER_AUTHORIZATION_FAILED
        finally:
            target.send(1, DeleteAclsRequestData([DeleteAclsFilter(*deny)]), 3)
