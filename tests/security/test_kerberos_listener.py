"""Tests a controller's GSSAPI listener with a real KDC. Java clients are covered by Kafka's system tests instead."""

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.security.client import ClientSecurity
from pykraft.security.kerberos_rules import LOCAL_RULES_KEY
from pykraft.security.kerberos_server import kerberos_servers
from pykraft.security.sasl import LoginError, RetriableLoginError
from pykraft.security.settings import HandshakeError, SecurityError, SecuritySettings
from pykraft.testing import serve_controller
from pykraft.transport import connect
from tests.security.kdc import needs_kdc, running_kdc, with_keytab
from tests.security.sasl_listeners import sasl
from tests.server.client import create

pytestmark = [pytest.mark.integration, needs_kdc]

JAAS = "listener.name.controller.gssapi.sasl.jaas.config"


@pytest.fixture(scope="module")
def keytabs(tmp_path_factory):
    with running_kdc(tmp_path_factory.mktemp("kdc")) as kdc:
        yield {name: kdc.add(name) for name in ("kafka/localhost", "other/localhost", "admin/host", "ann", "svc$")}


def listener(keytabs, rules="DEFAULT", principal="kafka/localhost"):
    return {JAAS: with_keytab(principal, keytabs["kafka/localhost"], "isInitiator=false"), LOCAL_RULES_KEY: rules}


def new_server(settings):
    return kerberos_servers(SecuritySettings(KafkaConfig.of(settings), "CONTROLLER", "GSSAPI"))()


@pytest.mark.parametrize(
    ("user", "service", "rules", "expected"),
    [
        ("admin/host", "kafka", "DEFAULT", ErrorCode.INVALID_REPLICATION_FACTOR),
        ("ann", "kafka", "DEFAULT", ErrorCode.TOPIC_AUTHORIZATION_FAILED),
        ("svc$", "kafka", "DEFAULT", ErrorCode.TOPIC_AUTHORIZATION_FAILED),
        ("ann", "kafka", "RULE:[1:$1](ann)s/ann/admin/", ErrorCode.INVALID_REPLICATION_FACTOR),
        ("admin/host", "kafka", "RULE:[1:$1]", HandshakeError),
        ("admin/host", "other", "DEFAULT", HandshakeError),
    ],
)
async def test_a_client_with_a_valid_service_ticket_is_authorized_as_its_mapped_principal(
    nursery, keytabs, user, service, rules, expected
):
    node = await serve_controller(nursery, **sasl(sasl_enabled_mechanisms="GSSAPI", **listener(keytabs, rules)))
    login = {"sasl.kerberos.service.name": service, "sasl.jaas.config": with_keytab(user, keytabs[user])}
    security = ClientSecurity.of_client({"security.protocol": "SASL_PLAINTEXT", **login})
    try:
        async with connect("127.0.0.1", node.services.endpoint.port, "test", security=security) as connection:
            outcome = (await connection.ask(create("topic"), 7, CreateTopicsResponseData)).topics[0].error_code
    except HandshakeError:
        outcome = HandshakeError
    assert outcome == expected


def client_of_ann(keytabs):
    import gssapi

    store = {"client_keytab": str(keytabs["ann"]), "ccache": "MEMORY:ann"}
    return gssapi.SecurityContext(
        name=gssapi.Name("kafka/localhost", gssapi.NameType.kerberos_principal),
        creds=gssapi.Credentials(usage="initiate", store=store),
        flags=[gssapi.RequirementFlag.integrity],
    )


def test_a_replayed_gssapi_token_gets_a_retriable_login_error(keytabs, tmp_path, monkeypatch):
    monkeypatch.setenv("KRB5RCACHENAME", f"file2:{tmp_path}/replays")
    token = client_of_ann(keytabs).step()
    new_server(listener(keytabs)).answer(token)
    with pytest.raises(RetriableLoginError):
        new_server(listener(keytabs)).answer(token)


def test_an_unusable_replay_cache_fails_the_login_with_a_hint_about_krb5rcachedir(keytabs, tmp_path, monkeypatch):
    monkeypatch.setenv("KRB5RCACHENAME", f"file2:{tmp_path}/missing/replays")
    with pytest.raises(LoginError, match="KRB5RCACHEDIR"):
        new_server(listener(keytabs)).answer(client_of_ann(keytabs).step())


def test_a_client_without_mutual_authentication_cannot_impersonate_another_user(keytabs):
    client, server = client_of_ann(keytabs), new_server(listener(keytabs))
    offer = client.unwrap(server.answer(client.step())).message
    assert server.identity is None
    server.answer(client.wrap(offer + b"admin", False).message)
    assert server.identity.principal == "User:ann"


@pytest.mark.parametrize("message", [b"", b"\0admin\0secret"])
def test_a_sasl_message_that_is_not_a_gssapi_token_raises_login_error(keytabs, message):
    with pytest.raises(LoginError):
        new_server(listener(keytabs)).answer(message)


@pytest.mark.parametrize("wrong", [{"principal": "other/localhost"}, {"rules": "RULE:x"}, {"rules": "RULE:[1:$1](*)"}])
def test_kerberos_settings_that_no_client_could_authenticate_with_fail_at_startup(keytabs, wrong):
    with pytest.raises(SecurityError):
        new_server(listener(keytabs, **wrong))


@pytest.mark.parametrize(("prefix", "is_read"), [("", True), ("controller.", True), ("controller.gssapi.", False)])
def test_principal_to_local_rules_are_read_only_with_the_prefixes_that_kafka_accepts(keytabs, caplog, prefix, is_read):
    key = f"listener.name.{prefix}{LOCAL_RULES_KEY}" if prefix else LOCAL_RULES_KEY
    server, client = new_server(listener(keytabs) | {key: "RULE:[1:admin]"}), client_of_ann(keytabs)
    offer = client.unwrap(server.answer(client.step())).message
    server.answer(client.wrap(offer, False).message)
    assert server.identity.principal == ("User:admin" if is_read else "User:ann")
    assert (f"{key} has no effect" in caplog.text) != is_read
