"""Tests migrating unusual but valid values, and stored znodes whose values are wrongly encoded."""

import json
from random import Random

import pytest

from pykraft import testing
from pykraft.core.migration.passwords import GCM_ALGORITHM, EncryptingPasswordEncoder, SecretForm
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_client_quotas_request as quotas
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.transport import BlockingConnection
from tests.support.in_process import in_memory_zookeeper, run
from tests.support.proxies import open_directly
from tests.support.waiting import until
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration

TREE = DATA / "zookeeper/zookeeper-before.json"
LONG_MAX = str(2**63 - 1)
CREDENTIAL = {"SCRAM-SHA-256": "salt=c2FsdA==,stored_key=AAAA,server_key=AAAA,iterations=4096"}
KEY_PASSWORD = "listener.name.tls.ssl.key.password"
AUTHORIZER = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
}


def migration(**settings):
    return pytest.mark.kafka_migration(simulated=True, topics={"orders": 1}, **{"like_kafka": False, **settings})


def config(m, entity):
    return json.loads(m.zookeeper.get(f"/config/{entity}"))["config"]


def write(m, entity, content):
    parent, _, name = f"/config/{entity}".rpartition("/")
    change = m.zookeeper.set if name in m.zookeeper.get_children(parent) else m.zookeeper.create
    change(f"{parent}/{name}", json.dumps({"version": 1, "config": content}))


def send(m, request):
    host, port = m.controller.address.split(":")
    with BlockingConnection(host, int(port), "admin", 60) as connection:
        return connection.ask(request, 1, response_class(request.API_KEY))


def alter_quota(m, kind, name, key, value):
    entry = quotas.EntryData([quotas.EntityData(kind, name)], [quotas.OpData(key, value or 0, remove=value is None)])
    return send(m, quotas.AlterClientQuotasRequestData(entries=[entry])).entries[0].error_code


def encrypted(password, cipher):
    return EncryptingPasswordEncoder("s", Random(0), SecretForm(cipher)).encode(password)


def assert_rollback_waits(m, reason):
    def names_reason():
        with pytest.raises(testing.WaitTimeoutError) as waiting:
            m.rollback(timeout_s=1.5)
        return reason in str(waiting.value)

    until(names_reason, f"the rollback waits because of {reason}", deadline_s=60)


def restart_controller(m):
    m.controller.restart()
    m.controller.migration.wait("DUAL_WRITE")


@migration(controller_settings=AUTHORIZER)
def test_unusual_names_and_quota_values_are_dual_written_in_a_form_that_brokers_can_read(kafka_migration):
    m = kafka_migration
    write(m, "users/alice@example.com", CREDENTIAL)
    write(m, "users/mirror", {"producer_byte_rate": LONG_MAX, "request_percentage": "Infinity"})
    write(m, "users/nobody", None)
    write(m, "clients/app:1", {"producer_byte_rate": "1024"})
    write(m, "topics/orders", {"min.cleanable.dirty.ratio": "0x1p-1"})
    m.advance("dual-write")
    alter_quota(m, "user", "mirror", "consumer_byte_rate", float("nan"))
    m.controller.alter_configs({"retention.ms": "1000"}, topic="orders")
    send(m, CreateAclsRequestData(creations=[AclCreation(3, "team\xa0a", 3, "User:a", "*", 3, 3)]))
    assert m.zk_diff() == []
    assert sorted(m.zookeeper.get_children("/config/users")) == ["alice@example.com", "mirror", "nobody"]
    assert config(m, "users/alice@example.com") == CREDENTIAL
    assert config(m, "users/mirror") == {
        "producer_byte_rate": LONG_MAX,
        "request_percentage": "Infinity",
        "consumer_byte_rate": "0",
    }
    assert m.zookeeper.get_children("/config/clients") == ["app:1"]
    assert m.zookeeper.get_children("/kafka-acl/Group") == ["team\xa0a"]


@migration()
def test_configs_and_ip_quotas_that_are_invalid_in_kafka_are_rejected_during_dual_write(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    for key, value in {
        "message.format.version": "3.9.",
        "leader.replication.throttled.replicas": "*\xa0",
        "retention.ms": "\U0001d7d1600000",
    }.items():
        with pytest.raises(testing.RejectedError, match="INVALID_CONFIG"):
            m.controller.alter_configs({key: value}, topic="orders")
    for address, code in {"fe80::2%nosuch0": "INVALID_REQUEST", "0x7f.1": "INVALID_REQUEST", "[::2]": "NONE"}.items():
        assert alter_quota(m, "ip", address, "connection_creation_rate", 9.0) == ErrorCode[code]


@migration()
def test_a_config_value_that_brokers_cannot_parse_blocks_a_rollback_but_not_config_changes(kafka_migration):
    m = kafka_migration
    m.advance("quorum")
    m.controller.migration.hold(before="ZK_MIGRATION")
    for broker in m.brokers:  # None would start with the values below.
        broker.restart("migration", wait=False)
    m.controller.migration.wait_held(60)
    write(m, "topics/orders", {"message.format.version": "3.9.", "min.insync.replicas": "two"})
    for address in "fe80::2%nosuch0", "0x7f.1":
        write(m, f"ips/{address}", {"connection_creation_rate": "9"})
    subjects = ["topics/orders/message.format.version", "topics/orders/min.insync.replicas", "ips/fe80::2%nosuch0"]
    accept = [f"zookeeper-lacks:{subject.replace('%', '%25')}" for subject in subjects]
    m.controller.migration.go()
    m.advance("dual-write", accept=["copy-fails", *accept])
    m.controller.alter_configs({"retention.ms": "1000"}, topic="orders")
    assert m.zk_diff() == [f"UnreadableValue {subject}" for subject in subjects]
    assert m.zookeeper.get_children("/config/ips") == ["fe80::2%nosuch0"]
    assert_rollback_waits(m, "cannot parse '3.9.'")
    m.controller.alter_configs({"message.format.version": None}, topic="orders")
    assert alter_quota(m, "ip", "fe80::2%nosuch0", "connection_creation_rate", None) == ErrorCode.NONE
    assert m.zk_diff() == [f"UnreadableValue {subjects[1]}"]
    assert m.zookeeper.get_children("/config/ips") == []
    with pytest.raises(testing.SimulatedBrokerError, match=r"invalid value for min\.insync\.replicas"):
        m.rollback(accept=[accept[1]])


@migration(controller_settings=AUTHORIZER)
def test_an_acl_that_zookeeper_cannot_store_blocks_a_rollback_but_not_finalization(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    send(m, CreateAclsRequestData(creations=[AclCreation(3, "\U0001f511", 3, "User:a", "*", 3, 3)]))
    restart_controller(m)
    assert m.zk_diff() == ["LogOnlyAcl Group:\U0001f511"]
    assert_rollback_waits(m, "zookeeper-lacks")
    m.advance("finalized")


@migration(password_encoder_secret="s", password_encoder_cipher_algorithm=GCM_ALGORITHM)
def test_a_reconcile_repairs_wrongly_encoded_users_quotas_and_secrets(kafka_migration):
    m = kafka_migration
    write(m, "users/alice@example.com", CREDENTIAL)
    write(m, "users/mirror", {"producer_byte_rate": LONG_MAX})
    write(m, "brokers/1", {KEY_PASSWORD: encrypted("changeit", GCM_ALGORITHM)})
    m.advance("dual-write")
    write(m, "users/alice@example.com", {})
    write(m, "users/mirror", {"producer_byte_rate": str(2**63)})
    write(m, "brokers/1", {KEY_PASSWORD: encrypted("changeit", "AES/CBC/PKCS5Padding")})
    assert m.zk_diff(timeout_s=0) == [
        "UpdateBrokerConfig brokers/1",
        "UpdateClientQuota users/alice%40example.com",
        "UpdateClientQuota users/mirror",
    ]
    restart_controller(m)
    assert m.zk_diff() == []
    assert sorted(m.zookeeper.get_children("/config/users")) == ["alice%40example.com", "alice@example.com", "mirror"]
    assert config(m, "users/mirror") == {"producer_byte_rate": LONG_MAX}
    assert "authenticationTagLength:128" in config(m, "brokers/1")[KEY_PASSWORD]


UNSUPPORTED = encrypted("changeit", "AES/CBC/PKCS5Padding").replace("AES/CBC/PKCS5Padding", "AES/CTR/NoPadding")


@migration(password_encoder_secret="s")
@pytest.mark.parametrize("stored", [encrypted("changeit", GCM_ALGORITHM), UNSUPPORTED], ids=["gcm", "ctr"])
def test_a_secret_with_an_unknown_encoding_is_kept_and_reported_while_dual_write_continues(
    kafka_migration, stored, caplog
):
    m = kafka_migration
    m.advance("dual-write")
    m.controller.alter_configs({KEY_PASSWORD: "changeit"}, broker=1)
    assert m.zk_diff() == []
    write(m, "brokers/1", {KEY_PASSWORD: stored})
    restart_controller(m)
    m.controller.alter_configs({"num.io.threads": "9"}, broker=1)
    m.zookeeper.wait(lambda _: "num.io.threads" in config(m, "brokers/1"))
    assert config(m, "brokers/1")[KEY_PASSWORD] == stored
    assert m.zk_diff(timeout_s=0) == ["UpdateBrokerConfig brokers/1"]
    assert f"{KEY_PASSWORD} in /config/brokers/1 is left as it is" in caplog.text


@migration(controller_settings=AUTHORIZER)
def test_the_web_ui_shows_an_acl_that_cannot_be_written_to_zookeeper(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    send(m, CreateAclsRequestData(creations=[AclCreation(3, "a/b", 3, "User:a", "*", 3, 3)]))
    link = m.controller.ui()

    def shows_it():
        with open_directly(f"{link}view?tab=migration", timeout=60) as response:
            page = response.read().decode()
        return "Group:a/b: no znode can have" in page and "No differences" not in page

    until(shows_it, "the page names the ACL", deadline_s=20)


@migration(controller_settings=AUTHORIZER)
def test_zk_diff_reports_an_acl_that_zookeeper_lacks_and_a_rollback_can_accept_its_loss(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    send(m, CreateAclsRequestData(creations=[AclCreation(3, "a/b", 3, "User:a", "*", 3, 3)]))
    assert m.zk_diff() == ["LogOnlyAcl Group:a/b"]
    m.controllers.stop()
    with in_memory_zookeeper(TREE) as (_, zookeeper):
        source = "--data", m.controllers.log_dirs[0], "--timeout", 0
        lines = run("zk", "diff", "--zookeeper", zookeeper, *source, "--json").documents()
    assert [(line["type"], line["subject"]) for line in lines if line.get("problem")] == [("LogOnlyAcl", "Group:a/b")]
    m.controllers.start()
    m.rollback(accept=["zookeeper-lacks:Group:a/b"])
