"""Tests of reading and validating Kerberos settings. They need neither a KDC nor the gssapi package."""

import socket

import pytest

from pykraft import errors
from pykraft.security import kerberos
from pykraft.security.client import ClientSecurity
from pykraft.security.kerberos_names import service_host
from pykraft.security.login_contexts import KERBEROS_MODULE, PLAIN_MODULE
from pykraft.security.settings import KRB5_FILE, LOGIN_FILE, SecurityError
from pykraft.security.zookeeper import ZooKeeperSecurity

BY_CACHE = "useTicketCache=true serviceName=kafka"


@pytest.fixture
def files(tmp_path, monkeypatch):
    monkeypatch.setattr(kerberos, "load_library", lambda source: None)
    monkeypatch.setenv("KRB5_CONFIG", str(tmp_path / "krb5.conf"))
    monkeypatch.chdir(tmp_path)
    for name in ("krb5.conf", "other.conf"):
        (tmp_path / name).write_text("[libdefaults]\n")
    return tmp_path


@pytest.fixture
def dns(monkeypatch):
    """Fake DNS: 10.0.0.1 is node1.example.test, 10.0.0.2 falsely claims that name, 10.0.0.3 has no reverse record."""

    def reverse(address, flags):
        if address[0] == "10.0.0.3":
            raise socket.gaierror
        return "Node1.example.test", "0"

    monkeypatch.setattr(socket, "getnameinfo", reverse)
    monkeypatch.setattr(socket, "getaddrinfo", lambda name, port: [(0, 0, 0, "", ("10.0.0.1", 0))])


def client(options, more=None):
    jaas = f"{KERBEROS_MODULE} required {options};"
    return ClientSecurity.of_client({"security.protocol": "SASL_PLAINTEXT", "sasl.jaas.config": jaas} | (more or {}))


def zookeeper(files, more):
    module = f'{KERBEROS_MODULE} required useTicketCache=true principal="kafka/node1@R";'
    (files / "jaas.conf").write_text(f"Client {{ {module} }};")
    return ZooKeeperSecurity.of({LOGIN_FILE: "jaas.conf"} | {f"zookeeper.{key}": more[key] for key in more})


@pytest.mark.parametrize(
    ("options", "more", "reason"),
    [
        ("useTicketCache=true", {}, "needs sasl.kerberos.service.name"),
        (BY_CACHE, {"sasl.kerberos.service.name": "other"}, "conflicts with serviceName"),
        ("serviceName=kafka", {}, "would prompt for a password"),
        ('serviceName=kafka useKeyTab=true keyTab="a"', {}, "needs both keyTab and principal"),
        ('serviceName=kafka useKeyTab=true ticketCache="a"', {}, "ticketCache without useTicketCache"),
        ('serviceName=kafka useKeyTab=true principal=a keyTab="absent"', {}, "absent.*No such file"),
        ('serviceName=kafka useKeyTab=true principal=a keyTab="krb5.conf"', {}, "is not a keytab"),
        (f"{BY_CACHE} isInitiator=false", {}, "isInitiator=false"),
        (BY_CACHE, {KRB5_FILE: "absent"}, "krb5.conf=absent cannot be read"),
        (BY_CACHE, {KRB5_FILE: "other.conf"}, "this process already uses"),
        (BY_CACHE, {"java.security.krb5.kdc": "kdc"}, "write realm and KDC into a krb5.conf"),
        (BY_CACHE, {"sasl.kerberos.ticket.renew.window.factor": "nan"}, "from 0 to 1"),
        ("", {"sasl.jaas.config": f"{PLAIN_MODULE} required;"}, "sasl.mechanism is not set"),
        ("", {"sasl.jaas.config": f"{PLAIN_MODULE} required;", "sasl.mechanism": "GSSAPI"}, "give .*Krb5LoginModule"),
    ],
)
def test_unusable_kerberos_settings_are_refused_with_the_reason(files, options, more, reason):
    with pytest.raises(SecurityError, match=reason):
        client(options, more)


def test_options_that_java_ignores_get_a_warning(files, caplog):
    client(f'{BY_CACHE} doNotPrompt=true storeKey=true useKeytab=true keyTab="a"', {KRB5_FILE: "krb5.conf"})
    assert [line.split(" in ")[0] for line in caplog.messages] == ["keyTab", "The option useKeytab"]


def test_without_gssapi_the_error_names_the_kerberos_extra(monkeypatch):
    monkeypatch.setattr(errors, "find_spec", lambda name: None)
    with pytest.raises(errors.MissingExtraError, match=r"the extra \[kerberos\]"):
        client(BY_CACHE)


@pytest.mark.parametrize(
    ("host", "address", "expected"),
    [
        ("node1", "10.0.0.1", "node1.example.test"),
        ("Alias.example.test.", "10.0.0.1", "alias.example.test"),
        ("10.0.0.1", "10.0.0.1", "node1.example.test"),
        ("10.0.0.2", "10.0.0.2", "10.0.0.2"),
        ("node3", "10.0.0.3", "node3"),
    ],
)
def test_the_host_of_a_service_principal_is_derived_from_the_host_name_and_dns(dns, host, address, expected):
    assert service_host(host, address) == expected


@pytest.mark.parametrize(
    ("more", "expected"),
    [
        ({}, ("zookeeper", "node1.example.test", "")),
        ({"sasl.client.canonicalize.hostname": "false"}, ("zookeeper", "alias", "")),
        ({"sasl.client.username": "zk", "server.realm": "R"}, ("zk", "node1.example.test", "R")),
        ({"server.principal": "zk/all@S", "server.realm": "R"}, ("zk", "all", "S")),
    ],
)
def test_the_zookeeper_server_principal_is_derived_from_the_settings_and_dns(files, dns, more, expected):
    assert zookeeper(files, more).login.server("alias", "10.0.0.1") == expected


def test_a_zookeeper_server_principal_without_a_host_is_rejected(files):
    with pytest.raises(SecurityError, match="write SERVICE/HOST"):
        zookeeper(files, {"server.principal": "zk"})


def test_a_zookeeper_acl_matches_a_principal_with_or_without_its_host_and_realm(files):
    security = zookeeper(files, {"set.acl": "true"})
    own = ["kafka", "kafka@R", "kafka/node1", "kafka/node1@R"]
    assert [name for name in [*own, "kafka/node2@R", "kafka@S", ""] if security.is_named("sasl", name)] == own
