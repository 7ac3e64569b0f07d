"""The Kerberos client against a real KDC. tests/with_kafka/kafka/test_kerberos.py has real servers."""

import os
import socket
import time

import pytest
import trio

from pykraft import transport
from pykraft.security import kerberos
from pykraft.security.client import ClientSecurity
from pykraft.security.login_contexts import KERBEROS_MODULE
from pykraft.security.settings import KRB5_FILE, HandshakeError
from tests.security.kdc import PROGRAMS, REALM, krb5_text, needs_kdc, running_kdc, with_keytab
from tests.support.waiting import until

pytestmark = [pytest.mark.integration, needs_kdc]


@pytest.fixture(scope="module")
def kdc(tmp_path_factory):
    with running_kdc(tmp_path_factory.mktemp("kdc")) as kdc:
        kdc.add("kafka/localhost")
        yield kdc


@pytest.fixture(autouse=True)
def no_shared_clients():
    yield
    kerberos._shared_client.cache_clear()


def client(jaas, **more):
    settings = {"security.protocol": "SASL_PLAINTEXT", "sasl.kerberos.service.name": "kafka", "sasl.jaas.config": jaas}
    return ClientSecurity.of_client(settings | {key.replace("_", "."): str(value) for key, value in more.items()})


def with_cache(cache):
    return f'{KERBEROS_MODULE} required useTicketCache=true renewTGT=true ticketCache="{cache}";'


def authenticate(kdc, security, *, host="localhost", service="kafka", offer=b"\x01\0\0\0"):
    """Act as the server in a SASL GSSAPI handshake (RFC 4752), and return the client's principal without its realm."""
    import gssapi

    keytab = {"keytab": str(kdc.directory / f"{service}_localhost.keytab")}
    server = gssapi.SecurityContext(creds=gssapi.Credentials(usage="accept", store=keytab), usage="accept")
    server.__DEFER_STEP_ERRORS__ = False
    messages = security.log_in(host, "127.0.0.1")
    try:
        proof = server.step(next(messages))
    except gssapi.exceptions.GSSError:
        messages.throw(HandshakeError("rejected"))
    assert messages.send(proof) == b""
    assert server.unwrap(messages.send(server.wrap(offer, False).message)).message == b"\x01\0\0\0"
    with pytest.raises(StopIteration):
        messages.send(b"")
    return str(server.initiator_name).removesuffix(f"@{REALM}")


def test_one_kerberos_login_is_reused_for_all_connections(kdc):
    jaas = with_keytab("ann", kdc.add("ann"))
    for host in ("localhost", "127.0.0.1", "LOCALHOST."):
        assert authenticate(kdc, client(jaas), host=host) == "ann"
    assert kdc.logins("ann") == 1
    assert not (kdc.directory / "default-cache").exists()


def test_java_security_krb5_conf_selects_the_kerberos_configuration(kdc, monkeypatch):
    monkeypatch.delenv("KRB5_CONFIG")
    security = client(with_keytab(f"bea@{REALM}", f"file:{kdc.add('bea')}"), **{KRB5_FILE: kdc.krb5})
    assert os.path.samefile(os.environ["KRB5_CONFIG"], kdc.krb5)
    assert authenticate(kdc, security) == "bea"


def test_the_client_logs_in_again_from_its_keytab_when_its_ticket_expires(kdc):
    security = client(with_keytab("cy", kdc.add("cy", "-maxlife", "3 seconds")))
    assert authenticate(kdc, security) == "cy"
    expired = time.time() + 3
    until(lambda: time.time() > expired, "the ticket expires", deadline_s=60)
    assert authenticate(kdc, security) == "cy"
    assert kdc.logins("cy") == 2


def test_the_client_keeps_using_its_valid_ticket_if_renewal_fails(kdc, caplog):
    early = {"sasl_kerberos_ticket_renew_window_factor": 0, "sasl_kerberos_ticket_renew_jitter": 0}
    security = client(with_keytab("di", kdc.add("di")), **early)
    authenticate(kdc, security)
    kdc.new_key("di", "elsewhere.keytab")
    assert authenticate(kdc, security) == "di"
    assert "using the previous ticket" in caplog.text


def test_a_client_gets_a_new_ticket_after_the_servers_key_is_rotated(kdc):
    kdc.add("rotated/localhost")
    more = {"sasl_kerberos_service_name": "rotated", "sasl_kerberos_min_time_before_relogin": 0}
    security = client(with_keytab("ed", kdc.add("ed")), **more)
    authenticate(kdc, security, service="rotated")
    kdc.new_key("rotated/localhost")
    with pytest.raises(
        HandshakeError, match=f"runs as rotated/localhost@{REALM} with its current key, that the clocks"
    ):
        authenticate(kdc, security, service="rotated")
    assert authenticate(kdc, security, service="rotated") == "ed"


def test_a_ticket_cache_is_read_for_each_connection(kdc, tmp_path, monkeypatch):
    cache, keytab = tmp_path / "cache", kdc.add("fay")
    security = client(with_cache(cache))
    with pytest.raises(HandshakeError, match=f"{cache} has no valid ticket.*run kinit"):
        authenticate(kdc, security)
    kdc.run("kinit", "-k", "-t", keytab, "-c", cache, "fay")
    assert authenticate(kdc, security) == "fay"
    monkeypatch.setenv("KRB5CCNAME", str(cache))
    assert authenticate(kdc, client(f"{KERBEROS_MODULE} required useTicketCache=true;")) == "fay"
    # The cache is another principal's, so the keytab is next.
    assert authenticate(kdc, client(with_keytab("gus", kdc.add("gus"), "useTicketCache=true"))) == "gus"


def test_a_ticket_cache_is_renewed_in_the_background(kdc, tmp_path):
    cache = tmp_path / "cache"
    kdc.run("kinit", "-k", "-t", kdc.add("hal"), "-c", cache, "-l", "1h", "-r", "1d", "hal")
    security = client(
        with_cache(cache),
        sasl_kerberos_kinit_cmd=PROGRAMS["kinit"],
        sasl_kerberos_min_time_before_relogin=200,
        sasl_kerberos_ticket_renew_window_factor=0,
        sasl_kerberos_ticket_renew_jitter=0,
    )
    next(security.log_in("localhost", "127.0.0.1"))
    log = kdc.directory / "requests.log"
    until(lambda: log.read_text().count(f"hal@{REALM} for krbtgt") >= 4, "two renewals", log.read_text, deadline_s=60)


def test_each_kerberos_handshake_error_explains_its_cause_or_remedy(kdc):
    stale = kdc.add("ida")
    keytab = kdc.new_key("ida", "current.keytab")
    removed = kdc.add("jo")
    kdc.run("kadmin.local", "delete_principal", "-force", "jo")
    cases = [
        (with_keytab("ida", stale), "localhost", "the keytab lacks the principal's current key"),
        (with_keytab("ida", removed), "localhost", "has no key of ida"),
        (with_keytab("jo", removed), "localhost", "check principal in the JAAS"),
        (with_keytab("kim", kdc.add("kim", "-allow_tix")), "localhost", "have the principal unlocked"),
        (with_keytab("ida", keytab), "alias.test", f"no Kerberos ticket for kafka/alias.test@{REALM}.*service name"),
        (
            with_keytab("ida", keytab),
            "a.elsewhere.test",
            "no Kerberos ticket for kafka/a.elsewhere.test@ELSEWHERE.TEST",
        ),
    ]
    for jaas, host, advice in cases:
        with pytest.raises(HandshakeError, match=advice):
            authenticate(kdc, client(jaas), host=host)
    with pytest.raises(HandshakeError, match="requires a SASL security layer"):
        authenticate(kdc, client(with_keytab("ida", keytab)), offer=b"\x04\0\x10\0")


@pytest.mark.parametrize("response", [b"", b"no token"])
def test_the_client_rejects_a_server_that_fails_mutual_authentication(kdc, response):
    name = f"lu{len(response)}"
    messages = client(with_keytab(name, kdc.add(name))).log_in("localhost", "127.0.0.1")
    next(messages)
    with pytest.raises(HandshakeError, match="does not prove" if response else "did not continue"):
        messages.send(response)


def test_a_failed_kerberos_login_is_not_retried_for_each_new_connection(kdc, monkeypatch):
    monkeypatch.setattr(kerberos, "FAILED_LOGIN_PAUSE_S", 3600)
    security = client(with_keytab("mo", kdc.add("mo")))
    kdc.new_key("mo", "elsewhere.keytab")
    requests = set()
    for _ in range(3):
        with pytest.raises(HandshakeError, match="current key"):
            authenticate(kdc, security)
        requests.add((kdc.directory / "requests.log").read_text().count(f" mo@{REALM}"))
    assert len(requests) == 1


def test_a_silent_or_unreachable_kdc_is_reported(kdc, tmp_path, monkeypatch):
    jaas = with_keytab("ned", kdc.add("ned"))
    with socket.create_server(("127.0.0.1", 0)) as silent:
        (tmp_path / "krb5.conf").write_text(krb5_text(silent.getsockname()[1]))
        monkeypatch.setenv("KRB5_CONFIG", str(tmp_path / "krb5.conf"))
        with monkeypatch.context() as patch:
            patch.setattr(kerberos, "STEP_S_MAX", 0.2)
            with pytest.raises(HandshakeError, match=r"no response from the KDC or DNS within 0\.2 s"):
                authenticate(kdc, client(jaas))
    with pytest.raises(HandshakeError, match="that the KDC is reachable"):
        authenticate(kdc, client(jaas))


async def test_gssapi_steps_run_in_a_thread_outside_the_event_loop(kdc):
    def messages():
        yield trio.from_thread.run_sync(bytes, b"from a thread")  # Raises on the event loop.

    class Broker:
        async def ask(self, request, version, response):
            sent.append(getattr(request, "auth_bytes", None))
            return response()

    sent = []
    await transport._log_in(Broker(), client(with_keytab("oz", kdc.add("oz"))), messages())
    assert sent == [None, b"from a thread"]
