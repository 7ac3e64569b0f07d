"""Tests the preflight check of whether the brokers will authorize a controller's requests."""

import json
import ssl
from contextlib import suppress

import pytest
import trio

from pykraft.cli.main import main
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import properties_text
from pykraft.security.tls import accept_tls
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.preflight.tree import Survey, check_zookeeper
from pykraft.toolkit.migration.settings.controller_certificates import presented_certificate, stored_certificates
from pykraft.toolkit.migration.settings.setting_readers import ACL_AUTHORIZER
from pykraft.zookeeper.acl_znodes import AclEntry, Operation, PermissionType, encode_acl_entries
from pykraft.zookeeper.dump import ZnodeDump
from tests.security.certificates import HOST, authority
from tests.security.kdc import with_keytab

CODE = "cluster-action-at-brokers"
CLUSTER = "/kafka-acl/Cluster/kafka-cluster"
LOGIN = "listener.name.sasl_plaintext.gssapi.sasl.jaas.config"
RULES = "sasl.kerberos.principal.to.local.rules"
BROKER = {"broker.id": "1", "authorizer.class.name": ACL_AUTHORIZER, "super.users": "User:b1;User:c0"}


def controller(number):
    return {
        "process.roles": "controller",
        "node.id": str(3000 + number),
        "controller.quorum.voters": "3000@c0.invalid:9093,3001@c1.invalid:9093",
        "controller.listener.names": "CONTROLLER",
    }


def verdicts(files, acls):
    tree = {path: ZnodeDump(encode_acl_entries(entries), 0, ephemeral=False) for path, entries in acls.items()}
    facts = check_zookeeper(Survey(tree=tree))[1]
    facts.certificates = stored_certificates({name: KafkaConfig.of_other_machine(file) for name, file in files.items()})
    return {finding.subject: finding.severity for finding in check_properties(files, facts) if finding.code == CODE}


def acl(principal="User:c1", host="*", operation=Operation.CLUSTER_ACTION, permission=PermissionType.ALLOW):
    return AclEntry(principal, host, operation, permission)


def kerberos(host):
    return {"security.inter.broker.protocol": "SASL_PLAINTEXT", LOGIN: with_keytab(f"kafka/{host}@EXAMPLE", "keytab")}


@pytest.mark.parametrize(
    ("settings", "acls", "severity"),
    [
        ({}, {}, "blocker"),
        ({RULES: "DEFAULT", "super.users": "User:kafka"}, {}, None),
        ({"authorizer.class.name": ""}, {}, None),
        ({"authorizer.class.name": "com.example.Authorizer"}, {}, "warning"),
        ({"allow.everyone.if.no.acl.found": "true"}, {}, None),
        ({"allow.everyone.if.no.acl.found": "true"}, {CLUSTER: [acl("User:other")]}, "blocker"),
        ({}, {CLUSTER: [acl()]}, None),
        ({}, {"/kafka-acl-extended/prefixed/Cluster/kafka": [acl("User:*", operation=Operation.ALL)]}, None),
        ({}, {"/kafka-acl/Topic/*": [acl(operation=Operation.ALL)]}, "blocker"),
        ({}, {CLUSTER: [acl(operation=Operation.ALTER)]}, "blocker"),
        ({}, {CLUSTER: [acl("User:*"), acl(permission=PermissionType.DENY)]}, "blocker"),
        ({}, {CLUSTER: [acl(host="192.0.2.1")]}, "warning"),
    ],
)
def test_a_kerberos_principal_is_checked_against_super_users_and_acls(settings, acls, severity):
    files = {f"c{number}": controller(number) | kerberos(f"c{number}") for number in (0, 1)}
    files["b1"] = BROKER | kerberos("b1") | {RULES: "RULE:[2:$2]"} | settings
    assert verdicts(files, acls) == ({"c1": severity} if severity else {})


def with_certificates(directory, store_of_c1, store_of_broker):
    """Write the key stores b1.pem, c0.pem and c1.pem, and return TLS settings for a broker and two controllers."""
    for host in ("b1", "c0", "c1"):
        issued = authority().issue_cert(f"{host}.invalid", common_name=host)
        issued.private_key_and_cert_chain_pem.write_to_path(directory / f"{host}.pem")

    def tls(store):
        return {
            "security.inter.broker.protocol": "SSL",
            "ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=([^,]*),.*$/$1/",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(directory / f"{store}.pem"),
        }

    return {
        "b1": BROKER | tls(store_of_broker),
        "c0": controller(0) | tls("c0"),
        "c1": controller(1) | tls(store_of_c1),
    }


@pytest.mark.parametrize(
    ("own", "brokers", "severity"),
    [("c1", "b1", "blocker"), ("c1", "c1", "blocker"), ("b1", "b1", "warning"), ("absent", "b1", "warning")],
    ids=["its own path", "one path, on its host", "one path, on a broker's host", "not on this machine"],
)
def test_the_controllers_principal_is_not_read_from_another_nodes_key_store(tmp_path, own, brokers, severity):
    assert verdicts(with_certificates(tmp_path, own, brokers), {}) == {"c1": severity}


def test_the_preflight_warns_about_the_controllers_principal_if_the_clusters_acls_are_unknown(tmp_path, capsys):
    files = with_certificates(tmp_path, "c1", "b1")
    for name, settings in files.items():
        (tmp_path / name).write_text(properties_text(settings))
    main(["migration", "preflight", "--json", "--properties", *(str(tmp_path / name) for name in files)])
    [finding] = [found for found in json.loads(capsys.readouterr().out)["findings"] if found["code"] == CODE]
    assert finding["severity"] == "warning"
    assert "User:c1" in finding["problem"]


@pytest.mark.parametrize("has_one_store", [True, False])
async def test_the_certificate_of_a_remote_key_store_is_read_from_the_running_controller(
    nursery, tmp_path, has_one_store
):
    issued = authority().issue_cert(HOST)
    issued.configure_cert(server := ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    authority().configure_trust(client := ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))

    async def serve(stream):
        with suppress(OSError):
            await accept_tls(stream, server)

    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    nursery.start_soon(trio.serve_listeners, serve, [listener])
    settings = with_certificates(tmp_path, "absent", "b1")["c1"] | {
        "controller.quorum.voters": f"3001@{HOST}:{listener.socket.getsockname()[1]}",
        "listener.security.protocol.map": "CONTROLLER:SSL,SSL:SSL",
    }
    if not has_one_store:
        settings["listener.name.ssl.ssl.keystore.location"] = "another.pem"
    expected = ssl.PEM_cert_to_DER_cert(issued.cert_chain_pems[0].bytes().decode()) if has_one_store else None
    assert await presented_certificate(KafkaConfig.of_other_machine(settings), client) == expected
