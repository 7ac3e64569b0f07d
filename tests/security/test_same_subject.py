"""Tests of a certificate that has the same subject as its CA: the error names the cause, and its advice works."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from pykraft.common.address import HostPort
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import HandshakeError
from pykraft.testing import cluster
from pykraft.transport import connect

pytestmark = pytest.mark.integration


def stores(directory, subject, *, trusts_itself):
    """Return the settings for a certificate that the CA `test` has signed without key identifiers."""
    ca_key, key = ec.generate_private_key(ec.SECP256R1()), ec.generate_private_key(ec.SECP256R1())
    validity = datetime.now(UTC) - timedelta(days=1), datetime.now(UTC) + timedelta(days=1)

    def signed(name, owner):
        names = map(x509.Name.from_rfc4514_string, ("CN=test", f"CN={name}"))
        builder = x509.CertificateBuilder(*names, owner.public_key(), x509.random_serial_number(), *validity)
        if owner is ca_key:
            builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        return builder.sign(ca_key, hashes.SHA256()).public_bytes(Encoding.PEM)

    own = signed(subject, key)
    (directory / "keystore").write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()) + own)
    (directory / "truststore").write_bytes(signed("test", ca_key) + (own if trusts_itself else b""))
    settings = {"ssl.endpoint.identification.algorithm": ""}
    for store in "keystore", "truststore":
        settings |= {f"ssl.{store}.type": "PEM", f"ssl.{store}.location": str(directory / store)}
    return settings


async def api_versions(settings):
    security = ClientSecurity.of_client({"security.protocol": "SSL", **settings})
    with cluster(1, listeners="SSL://:0", ssl_client_auth="required", **settings) as c:
        async with connect(*HostPort.parse(c.bootstrap_servers), "test", security=security) as connection:
            return await connection.ask(ApiVersionsRequestData(), 0, ApiVersionsResponseData)


async def test_a_certificate_with_its_cas_subject_fails_with_an_error_about_the_subject(tmp_path):
    with pytest.raises(HandshakeError, match="subject"):
        await api_versions(stores(tmp_path, "test", trusts_itself=False))


@pytest.mark.parametrize(("subject", "trusts_itself"), [("other", False), ("test", True)])
async def test_the_handshake_succeeds_with_another_subject_or_a_directly_trusted_certificate(
    tmp_path, subject, trusts_itself
):
    assert (await api_versions(stores(tmp_path, subject, trusts_itself=trusts_itself))).api_keys
