"""Tests that the preflight predicts the result of the metadata copy.

It reads only Kafka's znodes, encodes their records, and reports the znodes that will not be copied.
"""

import json
from random import Random

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.migration.passwords import EncryptingPasswordEncoder
from pykraft.testing import small_zookeeper
from pykraft.toolkit.migration.findings import blockers
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster, check_zookeeper, stalled_topics
from pykraft.toolkit.migration.progress.zk_survey import survey
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from pykraft.zookeeper.port import ANY_VERSION, SetData
from tests.core.migration.migrating_controller import make

LONG = "0:1," * 9_000


def config(**configs):
    return json.dumps({"version": 1, "config": {key.replace("__", "."): value for key, value in configs.items()}})


def acl(permission="Allow", host="*"):
    entry = {"principal": "User:a", "permissionType": permission, "operation": "Read", "host": host}
    return json.dumps({"version": 1, "acls": [entry]})


def cluster(znodes):
    server = small_zookeeper(brokers=[1, 2], topics={"clicks": 2})
    registrations = {f"/brokers/ids/{id_}": '{"version":5}' for id_ in (1, 2)}
    for path, text in (registrations | znodes).items():
        if path in server.tree.nodes:
            server.tree.multi([SetData(path, text.encode(), ANY_VERSION)], 0, ())
        else:
            make(server, {path: text})
    return server


async def found(znodes, controller=None):
    return check_zookeeper(await survey(cluster(znodes).connect()), controller)[0]


@pytest.mark.parametrize(
    ("path", "text", "words"),
    [
        ("/config/topics/clicks", config(follower__replication__throttled__replicas=LONG), "remove the throttle"),
        ("/config/brokers/<default>", config(log__cleaner__threads=LONG), "log.cleaner.threads"),
        ("/config/brokers/broker07", config(leader__replication__throttled__rate="1"), "no broker id"),
        ("/config/clients/100%", config(), "escape"),
        ("/latest_producer_id_block", '{"broker":1,"block_start":0,"block_end":999}', "strings"),
        ("/config/users/ann", config(consumer_byte_rate="9", ticket="OPS-1"), "ticket"),
        ("/config/users/ann/clients/app", config(consumer_byte_rate="many"), "not a number"),
        ("/config/ips/10.0.0.1", config(connection_creation_rate=""), "not a number"),
        ("/config/users/ann", config(**{"SCRAM-SHA-512": "salt"}), "SCRAM"),
        ("/kafka-acl-extended/prefixed/Topic/c", acl(host=LONG), "does not fit"),
        ("/brokers/topics/bare", '{"topic_id":"AAAAAAAAAAAAAAAAAAAABw","partitions":{"0":[]}}', "no replicas"),
    ],
    ids=lambda value: value[:30],
)
async def test_a_znode_that_would_make_the_metadata_copy_fail_is_a_blocker(path, text, words):
    (finding,) = [each for each in blockers(await found({path: text})) if each.code == "copy-fails"]
    assert finding.subject == path
    assert words in str(finding)


async def test_two_spellings_of_a_client_id_with_different_quotas_are_a_blocker():
    znodes = {
        f"/config/clients/{name}": config(producer_byte_rate=rate) for name, rate in (("a:b", "1"), ("a%3Ab", "2"))
    }
    (finding,) = await found(znodes)
    assert (finding.code, finding.subject, finding.severity) == ("copy-fails", "/config/clients/a:b", "blocker")


async def test_the_preflight_checks_that_the_controllers_encoder_secret_decrypts_the_stored_passwords():
    encrypted = EncryptingPasswordEncoder("old", Random(1)).encode("hunter2")
    znodes = {"/config/brokers/7": config(listener__name__a__ssl__keystore__password=encrypted)}
    provided = {"config.providers": "vault", "password.encoder.secret": "${vault:kafka:secret}"}
    assert [finding.code for finding in await found(znodes, {"password.encoder.secret": "old"})] == ["secrets-in-log"]
    wrong, _ = await found(znodes, {"password.encoder.secret": "new"})
    assert (wrong.id, wrong.severity) == ("copy-fails:/config/brokers/7", "blocker")
    for controller in (None, KafkaConfig.of_other_machine(provided)):
        unknown, _ = await found(znodes, controller)
        assert (unknown.id, unknown.severity) == ("secrets-not-checked:/config/brokers/7", "warning")
        assert "cannot tell" in unknown.problem


async def test_znodes_of_other_services_and_notifications_are_not_read():
    others = ("/solr/state", "/admin/policies/tenant", "/config/app/db", "/config/changes/config_change_0000000007")
    server = cluster(dict.fromkeys(others, b"\xff"))
    reads = [server.inject(Fault(FaultKind.SLOW, On.READ, path)) for path in others]
    assert check_zookeeper(await survey(server.connect()))[0] == []
    assert server.unused_faults == reads


@pytest.mark.parametrize(
    ("path", "text", "id_", "severity"),
    [
        ("/kafka-acl/Topic/a/b", acl("Deny"), "acl-left-behind:/kafka-acl/Topic/a/b", "blocker"),
        (
            "/kafka-acl-extended/prefixed/User/x/y",
            acl(),
            "acl-left-behind:/kafka-acl-extended/prefixed/User/x/y",
            "blocker",
        ),
        ("/kafka-acl/Schema/s", acl(), "acl-left-behind:/kafka-acl/Schema/s", "blocker"),
        ("/config/topics/gone", config(retention__ms="1"), "config-left-behind:/config/topics/gone", "warning"),
        ("/config/topics/gone", "{", "config-left-behind:/config/topics/gone", "warning"),
        ("/brokers/topics/clicks/owner", b"\xff", "znode-left-behind:/brokers/topics/clicks/owner", "warning"),
        ("/consumers/etl/offsets/clicks/0", "17", "consumers-left-behind:/consumers/etl", "warning"),
    ],
    ids=lambda value: value[:30],
)
async def test_znodes_that_the_migration_does_not_copy_are_reported(path, text, id_, severity):
    assert [(each.id, each.severity) for each in await found({path: text})] == [(id_, severity)]


async def test_znodes_of_a_topic_that_is_marked_for_deletion_are_not_validated():
    findings = await found({"/admin/delete_topics/clicks": "", "/config/topics/clicks": "{"})
    assert [each.code for each in findings] == ["pending-deletion"]


async def test_the_remedy_for_a_missing_topic_id_points_to_the_partition_metadata_file_first():
    (finding,) = await found({"/brokers/topics/clicks": '{"version":1,"partitions":{"0":[1,2],"1":[2,1]}}'})
    assert finding.remedy.index("partition.metadata") < finding.remedy.index("delete /controller")


async def test_topic_with_the_name_of_the_metadata_log_is_a_blocker():
    findings = await found({"/brokers/topics/__cluster_metadata": '{"topic_id":"AAAAAAAAAAAAAAAAAAAABw"}'})
    assert [each.id for each in blockers(findings)] == ["reserved-topic:__cluster_metadata"]


async def test_the_preflight_finds_the_znodes_that_older_kafka_controllers_migrate_incorrectly():
    znodes = {
        "/config/topics/clicks": config(unclean__leader__election__enable="True"),
        "/admin/delete_topics/old": "",
        "/config/users/ann/clients/app": config(controller_mutation_rate="5"),
        "/config/clients/idle": config(),
        "/latest_producer_id_block": '{"broker":1,"block_start":"0","block_end":"999"}',
    }
    _, facts = check_zookeeper(await survey(cluster(znodes).connect()))
    assert (facts.unclean_topics, facts.deleted_topics, facts.has_producer_ids) == (["clicks"], ["old"], True)
    assert facts.client_entities == {"/config/users/ann/clients/app": ["controller_mutation_rate"]}


async def test_znode_near_the_request_limit_is_a_warning():
    large = config(**{f"key{number}": "x" * 30_000 for number in range(32)})
    assert [each.id for each in await found({"/config/topics/clicks": large})] == ["large-znode:/config/topics/clicks"]


def test_lowering_min_isr_is_not_advised_for_a_topic_with_one_replica():
    single, few = stalled_topics(SurveyedCluster(replicas={"one": 1, "two": 2, "three": 3}), 2)
    assert (single.subject, few.subject) == ("one", "two")
    assert "consumers" in single.problem
    assert "min.insync.replicas" not in single.remedy
