"""Key stores and TLS settings, checked by handshakes in memory."""

import ssl
from contextlib import suppress
from random import Random

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, load_pem_private_key

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.security import jks, key_stores
from pykraft.security.certificate_names import certificate_names
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.security.tls_contexts import check_rotation, client_context, server_context
from pykraft.security.zookeeper import ZooKeeperSecurity
from tests.security.certificates import HOST, KEY_PASSWORD, LONG_AGO, STORE_PASSWORD, STORES, authority, key_file

JKS = {
    "ssl.keystore.location": STORES / "node.jks",
    "ssl.keystore.password": STORE_PASSWORD,
    "ssl.key.password": KEY_PASSWORD,
    "ssl.truststore.location": STORES / "trust.jks",
    "ssl.client.auth": "required",
}
TLS13 = "TLS_AES_128_GCM_SHA256,TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256"


def view(settings):
    return SecuritySettings(KafkaConfig.of({key: str(value) for key, value in settings.items()}), "CONTROLLER")


def handshake(server, client=None):
    """Run a TLS handshake in memory with the settings `server`, and return the server's `SSLObject`.

    `client` is an `SSLContext` or a dict of settings. By default the client uses the server's settings.
    """
    if not isinstance(client, ssl.SSLContext):
        client = client_context(view(client or server))
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    accepted = server_context(view(server), SecurityProtocol.SSL).context.wrap_bio(up, down, server_side=True)
    for side in [client.wrap_bio(down, up, server_hostname=HOST), accepted] * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert accepted.version()
    return accepted


def store(kind, name, type_):
    return {f"ssl.{kind}.location": STORES / name, f"ssl.{kind}.type": type_, f"ssl.{kind}.password": STORE_PASSWORD}


@pytest.mark.integration
@pytest.mark.parametrize(
    "changes",
    [
        {},
        store("keystore", "node.jks", "pkcs12") | store("truststore", "trust.p12", "jks"),
        store("keystore", "node.p12", "JKS") | store("truststore", "node.jks", "JKS") | {"ssl.key.password": ""},
        store("keystore", "key.p12", "PKCS12") | store("truststore", "key.p12", "PKCS12") | {"ssl.key.password": ""},
    ],
    ids=["JKS", "each under the other's name", "keystore as truststore", "one file"],
)
def test_stores_created_by_keytool_work_in_a_handshake(changes):
    assert (("commonName", "node"),) in handshake(JKS | changes).getpeercert()["subject"]


@pytest.mark.integration
def test_a_truststore_does_not_trust_the_ca_chain_of_a_private_key_entry():
    def trusted(name):
        found = key_stores.trusted_certificates(view(store("truststore", name, "PKCS12")))
        return [x509.load_der_x509_certificate(each).subject.rfc4514_string() for each in found]

    assert trusted("key.p12") == ["CN=node,OU=tests"]
    assert trusted("node.p12") == ["CN=node,OU=tests", "CN=test CA"]


@pytest.mark.parametrize("line_end", [" ", "\r\n", ""])
@pytest.mark.parametrize("password", ["", "tulip"])
def test_inline_pem_keys_and_certificates_work_with_any_line_ending(line_end, password):
    issued = authority().issue_cert(HOST)
    encryption = serialization.BestAvailableEncryption(b"tulip") if password else serialization.NoEncryption()
    key = serialization.load_pem_private_key(issued.private_key_pem.bytes(), None)
    texts = {
        "ssl.keystore.key": key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption
        ),
        "ssl.keystore.certificate.chain": issued.cert_chain_pems[0].bytes(),
        "ssl.truststore.certificates": (STORES / "ca.pem").read_bytes() + authority().cert_pem.bytes(),
    }
    settings = {name: text.decode().replace("\n", line_end) for name, text in texts.items()}
    settings |= {"ssl.keystore.type": "pem", "ssl.truststore.type": "PEM", "ssl.key.password": password}
    assert handshake(settings | {"ssl.client.auth": "REQUIRED"}).getpeercert()
    with pytest.raises(SecurityError, match=r"ssl\.key\.password"):
        handshake(settings | {"ssl.key.password": "wrong"})


def test_a_key_store_loads_on_a_system_that_has_no_dev_fd_directory(monkeypatch):
    monkeypatch.setattr(key_stores.Path, "exists", lambda _: False)
    assert handshake(JKS).getpeercert()


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"ssl.keystore.password": "tulip"}, "ssl.keystore.password is wrong"),
        ({"ssl.truststore.password": "tulip"}, "ssl.truststore.password is wrong"),
        ({"listener.name.controller.ssl.key.password": "tulip"}, "listener.name.controller.ssl.key.password is wrong"),
        ({"ssl.key.password": ""}, "ssl.key.password is missing"),
        ({"ssl.keystore.location": STORES / "trust.jks"}, "is it a truststore?"),
        ({"ssl.truststore.location": STORES / "ca.pem"}, "set ssl.truststore.type=PEM"),
        ({"ssl.keystore.type": "PEM"}, "ssl.keystore.password cannot be given with PEM"),
        ({"ssl.keystore.location": "/dev/zero"}, "ssl.keystore.location=/dev/zero is larger than 4 MiB"),
        ({"ssl.enabled.protocols": "TLSv1.2,ssl.key.password=tulip"}, "runs on into the next setting"),
        ({"ssl.protocol": "DTLS"}, "ssl.protocol=DTLS: use"),
        ({"ssl.cipher.suites": "ALL:!aNULL"}, "is not the name of a cipher suite"),
        ({"ssl.cipher.suites": "TLS_RSA_WITH_NOTHING_SHA"}, "OpenSSL has none of these suites"),
        ({"ssl.endpoint.identification.algorithm": "none"}, "use https, or an empty value"),
    ],
)
def test_invalid_tls_settings_are_refused_without_revealing_passwords(changes, reason):
    with pytest.raises(SecurityError) as refused:
        handshake(JKS | changes)
    assert reason in str(refused.value)
    assert not any(secret in str(refused.value) for secret in ("tulip", STORE_PASSWORD, KEY_PASSWORD))


def test_a_damaged_jks_file_fails_its_integrity_check_and_never_yields_a_wrong_key():
    data = (STORES / "node.jks").read_bytes()
    key = jks.decrypt_key(jks.read_jks(data, STORE_PASSWORD).keys[0], KEY_PASSWORD)
    for seed in range(300):
        random = Random(seed)
        at = random.randrange(random.choice((70, len(data))))
        damaged = data[:at] + random.choice((b"", bytes([data[at] ^ 1 << random.randrange(8)]) + data[at + 1 :]))
        with pytest.raises(jks.JksError):
            jks.read_jks(damaged, STORE_PASSWORD)
        with suppress(jks.JksError):
            assert {jks.decrypt_key(each, KEY_PASSWORD) for each in jks.read_jks(damaged, None).keys} <= {key}


def test_tls_versions_below_1_2_are_dropped_with_a_warning(caplog):
    assert handshake(JKS | {"ssl.enabled.protocols": "TLSv1.2,TLSv1.1,TLSv1"}, JKS).version() == "TLSv1.2"
    assert "TLSv1.1, TLSv1 will not be offered" in caplog.text


@pytest.mark.parametrize(
    ("suites", "chosen"),
    [
        ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "ECDHE-RSA-AES128-GCM-SHA256"),
        ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256, TLS_RSA_WITH_AES_128_CBC_SHA", "ECDHE-RSA-CHACHA20-POLY1305"),
        ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA384,TLS_EMPTY_RENEGOTIATION_INFO_SCSV", "ECDHE-RSA-AES256-SHA384"),
        (TLS13, "TLS_AES_256_GCM_SHA384"),
    ],
)
def test_ssl_cipher_suites_selects_the_negotiated_cipher(suites, chosen):
    assert handshake(JKS | {"ssl.cipher.suites": suites}, JKS).cipher()[0] == chosen


def test_a_server_with_only_tls13_cipher_suites_rejects_a_tls12_client():
    with pytest.raises(ssl.SSLError, match="UNSUPPORTED_PROTOCOL"):
        handshake(JKS | {"ssl.cipher.suites": TLS13}, JKS | {"ssl.enabled.protocols": "TLSv1.2"})


@pytest.mark.parametrize("protocol", ["TLSv1.2", "TLSv1.3"])
def test_zookeeper_ssl_protocol_selects_the_tls_version(protocol):
    settings = {"ssl.client.enable": "TRUE", "ssl.truststore.location": STORES / "trust.jks", "ssl.protocol": protocol}
    context = ZooKeeperSecurity.of({f"zookeeper.{key}": str(value) for key, value in settings.items()}).tls
    assert handshake(JKS | {"ssl.client.auth": "none"}, context).version() == protocol


def test_a_sasl_listener_requires_certificates_only_with_a_listener_prefixed_client_auth(caplog):
    assert server_context(view(JKS), SecurityProtocol.SASL_SSL).context.verify_mode == ssl.CERT_NONE
    assert "applies only to SSL listeners" in caplog.text
    own = view(JKS | {"listener.name.controller.ssl.client.auth": "required"})
    assert server_context(own, SecurityProtocol.SASL_SSL).context.verify_mode == ssl.CERT_REQUIRED


def test_a_new_certificate_must_keep_its_dn_and_sans_unless_changes_are_allowed(tmp_path):
    def context(*names):
        settings = {"ssl.keystore.type": "PEM", "ssl.keystore.location": key_file(tmp_path, *names)}
        return server_context(view(settings), SecurityProtocol.SSL)

    fewer, more = context("a.example"), context("a.example", "b.example")  # trustme gives each another subject
    dn, san = {"ssl.allow.dn.changes": "true"}, {"ssl.allow.san.changes": "true"}
    check_rotation(view({}), more, more)
    check_rotation(view(dn), fewer, more)
    check_rotation(view(dn | san), more, fewer)
    with pytest.raises(SecurityError, match=r"ssl\.allow\.san\.changes=true"):
        check_rotation(view(dn), more, fewer)
    with pytest.raises(SecurityError, match=r"ssl\.allow\.dn\.changes=true"):
        check_rotation(view({}), fewer, more)


def test_a_renewed_certificate_has_the_same_names():
    def names(*hosts, common_name="broker"):
        issued = authority().issue_cert(*hosts, common_name=common_name, organization_unit_name="kafka")
        return certificate_names(ssl.PEM_cert_to_DER_cert(issued.cert_chain_pems[0].bytes().decode()))

    first = names("a.example", "10.0.0.1")
    assert first == names("10.0.0.1", "a.example", common_name="BROKER")
    assert {name for _, name in first.alternatives} == {b"a.example", bytes((10, 0, 0, 1))}
    assert first.subject != names("a.example", common_name="other").subject


@pytest.mark.parametrize("form", [PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL])
def test_a_pem_key_that_kafka_cannot_read_gets_a_warning(caplog, form):
    issued = authority().issue_cert("a.example")
    key = load_pem_private_key(issued.private_key_pem.bytes(), None).private_bytes(Encoding.PEM, form, NoEncryption())
    store = {
        "ssl.keystore.key": key.decode(),
        "ssl.keystore.certificate.chain": issued.cert_chain_pems[0].bytes().decode(),
    }
    server_context(view({"ssl.keystore.type": "PEM", **store}), SecurityProtocol.SSL)
    assert ("PKCS#8" in caplog.text) is (form is not PrivateFormat.PKCS8)


def test_a_client_rejects_a_tls13_cipher_suite_that_is_not_in_its_ssl_cipher_suites():
    hardened = JKS | {"ssl.cipher.suites": "TLS_AES_256_GCM_SHA384,TLS_CHACHA20_POLY1305_SHA256"}
    assert handshake(JKS, hardened).cipher()[0] == "TLS_AES_256_GCM_SHA384"
    with pytest.raises(ssl.SSLError, match="chose TLS_AES_256_GCM_SHA384"):
        handshake(JKS, JKS | {"ssl.cipher.suites": "TLS_AES_128_GCM_SHA256,TLS_CHACHA20_POLY1305_SHA256"})


def test_a_certificate_with_a_short_rsa_key_is_refused_as_too_weak(tmp_path):
    key = rsa.generate_private_key(65537, 1024)
    name = x509.Name.from_rfc4514_string("CN=weak")
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, LONG_AGO, LONG_AGO).sign(
        key, hashes.SHA256()
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    (tmp_path / "weak.pem").write_bytes(private + certificate.public_bytes(pem))
    with pytest.raises(SecurityError, match="too weak"):
        client_context(view({"ssl.keystore.type": "PEM", "ssl.keystore.location": tmp_path / "weak.pem"}))
