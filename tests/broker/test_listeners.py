"""Listeners of the brokers, their SASL sessions, and what depends on the listener or the principal of a request."""

import base64
import ssl

import pytest

from pykraft.broker.network.connection_quota import ConnectionQuota
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import message
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode as E
from pykraft.security.login_contexts import PLAIN_MODULE, SCRAM_MODULE
from pykraft.security.scram import scram_client
from pykraft.testing import cluster
from pykraft.transport import BlockingConnection
from tests.client_libraries.authentications import watch_authentications
from tests.client_libraries.raw_records import batch, fetch_request, values
from tests.security import bearer_cases
from tests.support.waiting import until

pytestmark = pytest.mark.integration

WAIT_S = 60
PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}
BOTH = {"security": "sasl_plaintext", "listeners": "SASL_PLAINTEXT://:0,PLAINTEXT://:0", **PATIENT}


class Client(BlockingConnection):
    def __init__(self, c, listener="SASL_PLAINTEXT", broker=1, tls=None):
        super().__init__(*HostPort.parse(c.listeners[listener].split(",")[broker - 1]), "case", WAIT_S, tls)
        self._c = c

    def call(self, key, version, /, **fields):
        return self.ask(message(key, **fields), version, response_class(key))

    @property
    def password(self):
        return self._c.client_settings("librdkafka")["sasl.password"]

    def log_in(self, password=None):
        assert self.call(ApiKey.SASL_HANDSHAKE, 1, mechanism="PLAIN").error_code == 0
        return self.call(ApiKey.SASL_AUTHENTICATE, 2, auth_bytes=f"\0test\0{password or self.password}".encode())

    def log_in_with_token(self, token):
        self.call(ApiKey.SASL_HANDSHAKE, 1, mechanism="SCRAM-SHA-256")
        messages = scram_client("SCRAM-SHA-256", token.token_id, base64.b64encode(token.hmac).decode(), by_token=True)
        first = self.call(ApiKey.SASL_AUTHENTICATE, 2, auth_bytes=next(messages))
        if first.error_code:
            return first
        return self.call(ApiKey.SASL_AUTHENTICATE, 2, auth_bytes=messages.send(first.auth_bytes))

    def metadata(self):
        return self.call(ApiKey.METADATA, 12, topics=[])

    def produce(self, topic):
        data = [{"name": topic, "partition_data": [{"index": 0, "records": batch(b"v" * 1000)}]}]
        return self.call(ApiKey.PRODUCE, 10, acks=-1, timeout_ms=WAIT_S * 1000, topic_data=data)

    def set_quota(self, kind, name, key, value):
        entry = {
            "entity": [{"entity_type": kind, "entity_name": name}],
            "ops": [{"key": key, "value": value or 0.0, "remove": value is None}],
        }
        assert self.call(ApiKey.ALTER_CLIENT_QUOTAS, 1, entries=[entry]).entries[0].error_code == 0


@pytest.fixture(scope="module")
def c():
    with cluster(2, delegation_token_secret_key="key", **BOTH) as c:
        c.create_topic("t", assignments=[[2, 1]])
        yield c


@pytest.mark.parametrize("listener", ["SASL_PLAINTEXT", "PLAINTEXT"])
def test_responses_advertise_the_ports_of_the_listener_that_the_client_connected_to(c, listener):
    ports = [HostPort.parse(each).port for each in c.listeners[listener].split(",")]
    with Client(c, listener) as client:
        if listener != "PLAINTEXT":
            client.log_in()
        assert [each.port for each in client.metadata().brokers] == ports
        assert [each.port for each in client.call(ApiKey.DESCRIBE_CLUSTER, 0).brokers] == ports
        assert [each.port for each in client.produce("t").node_endpoints] == ports[1:]
        until(
            lambda: client.call(ApiKey.FIND_COORDINATOR, 2, key="g").port in ports, "a coordinator", deadline_s=WAIT_S
        )


def test_a_request_before_authentication_closes_the_connection(c):
    with Client(c) as client:
        assert client.call(ApiKey.API_VERSIONS, 0).error_code == 0
        with pytest.raises(ConnectionError):
            client.metadata()


def test_a_wrong_password_closes_the_connection(c):
    with Client(c) as client:
        assert client.log_in("wrong").error_code == E.SASL_AUTHENTICATION_FAILED
        with pytest.raises(ConnectionError):
            client.call(ApiKey.API_VERSIONS, 0)


def test_a_request_in_the_wrong_sasl_state_gets_illegal_sasl_state(c):
    with Client(c, "PLAINTEXT") as client:
        assert client.call(ApiKey.SASL_HANDSHAKE, 1, mechanism="PLAIN").error_code == E.ILLEGAL_SASL_STATE
    with Client(c) as client:
        client.call(ApiKey.SASL_HANDSHAKE, 1, mechanism="PLAIN")
        assert client.call(ApiKey.API_VERSIONS, 0).error_code == E.ILLEGAL_SASL_STATE


def test_after_sasl_handshake_version_0_sasl_messages_have_no_request_header(c):
    with Client(c) as client:
        client.call(ApiKey.SASL_HANDSHAKE, 0, mechanism="PLAIN")
        client.send_frame(f"\0test\0{client.password}".encode())
        assert client.receive() == b""
        assert len(client.metadata().brokers) == 2


def test_a_fault_rule_can_fail_sasl_authentication_and_recorded_requests_omit_the_password(c):
    mark = c.mark()
    c.on("SaslAuthenticate", error="SASL_AUTHENTICATION_FAILED")
    with Client(c) as first, Client(c) as second:
        assert [each.log_in().error_code for each in (first, second)] == [E.SASL_AUTHENTICATION_FAILED, E.NONE]
        with pytest.raises(ConnectionError):
            first.metadata()
    seen = [bytes(each.message.auth_bytes) for each in c.requests("SaslAuthenticate", since=mark)]
    assert len(seen) == 2
    assert not any(second.password.encode() in each for each in seen)


def test_a_sasl_connection_that_does_not_reauthenticate_is_closed():
    with cluster(1, connections_max_reauth_ms=50, **BOTH) as c, Client(c) as client:
        assert client.log_in().session_lifetime_ms == 50
        with pytest.raises(ConnectionError):
            until(lambda: not client.metadata(), "the end of the session", deadline_s=WAIT_S)
        assert c.broker(1).serve_clients().listener.expired_sessions == {"case": 1}


def test_the_expire_sessions_fault_limits_sasl_sessions_only_while_it_is_active(c):
    with Client(c) as before, Client(c) as during, Client(c) as after:
        before.log_in()
        with c.inject("expire_sessions", broker=1, session_s=600):
            assert during.log_in().session_lifetime_ms == 600_000
            with pytest.raises(ConnectionError):
                before.metadata()
        assert after.log_in().session_lifetime_ms == 0


def test_expire_sessions_disconnects_sasl_clients_that_do_not_reauthenticate(c):
    with Client(c, broker=2) as late, Client(c, broker=2) as punctual, Client(c, "PLAINTEXT", 2) as plain:
        assert [each.log_in().session_lifetime_ms for each in (late, punctual)] == [0, 0]
        plain.metadata()
        assert c._brokers.call(c.broker(2).serve_clients().listener.expire_sessions) >= 2
        assert punctual.log_in().error_code == 0
        assert [len(each.metadata().brokers) for each in (punctual, plain)] == [2, 2]
        with pytest.raises(ConnectionError):
            late.metadata()
        assert c.broker(2).serve_clients().listener.expired_sessions == {}


def test_a_delegation_token_authenticates_as_its_owner_until_it_expires(c):
    with Client(c) as owner, Client(c, broker=2) as bearer, Client(c) as late, Client(c, "PLAINTEXT") as plain:
        owner.log_in()
        token = owner.call(ApiKey.CREATE_DELEGATION_TOKEN, 3, max_lifetime_ms=-1)
        [described] = owner.call(ApiKey.DESCRIBE_DELEGATION_TOKEN, 3, owners=None).tokens
        assert (described.principal_name, described.hmac) == ("test", token.hmac)
        assert owner.call(ApiKey.DESCRIBE_DELEGATION_TOKEN, 1, owners=[]).tokens == []
        assert bearer.log_in_with_token(token).session_lifetime_ms > 0
        for each in (bearer, plain):
            assert each.call(ApiKey.CREATE_DELEGATION_TOKEN, 3).error_code == E.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED
        assert owner.call(ApiKey.EXPIRE_DELEGATION_TOKEN, 2, hmac=token.hmac, expiry_time_period_ms=-1).error_code == 0
        assert late.log_in_with_token(token).error_code == E.SASL_AUTHENTICATION_FAILED


def test_the_quota_of_a_user_throttles_only_that_user():
    with cluster(1, **BOTH) as c, Client(c) as user, Client(c, "PLAINTEXT") as plain:
        c.create_topic("t")
        plain.set_quota("user", "test", "producer_byte_rate", 10.0)
        user.log_in()
        assert plain.produce("t").throttle_time_ms == 0
        assert user.produce("t").throttle_time_ms > 0


def test_a_consumer_whose_byte_rate_quota_is_nan_can_still_fetch_records():
    with cluster(1, **BOTH) as c, Client(c, "PLAINTEXT") as client:
        c.create_topic("t")
        client.produce("t")
        client.set_quota("client-id", "case", "consumer_byte_rate", float("nan"))
        response = client.ask(fetch_request("t"), 12, response_class(ApiKey.FETCH))
        assert values(response.responses[0].partitions[0]) == [b"v" * 1000]


def test_a_producer_whose_quota_is_almost_zero_gets_the_longest_throttle_time():
    with cluster(1, **BOTH) as c, Client(c, "PLAINTEXT") as client:
        c.create_topic("t")
        client.set_quota("client-id", "case", "producer_byte_rate", 1e-305)
        assert client.produce("t").throttle_time_ms == 2**31 - 1


def test_the_per_ip_connection_rate_quota_closes_client_connections_but_exempts_brokers():
    def is_served():
        with Client(c, "PLAINTEXT") as client:
            try:
                return bool(client.metadata())
            except ConnectionError:
                return False

    with (
        cluster(2, quota_window_num=2, quota_window_size_seconds=2 * WAIT_S, **PATIENT) as c,
        Client(c, "PLAINTEXT") as admin,
    ):
        admin.set_quota("ip", "127.0.0.1", "connection_creation_rate", 1.0)
        c.create_topic("t", assignments=[[1, 2]])
        assert admin.produce("t").responses[0].partition_responses[0].error_code == 0
        assert c.broker(1).serve_clients().services.part(ConnectionQuota)._rates == {}
        until(lambda: not is_served(), "a closed connection", deadline_s=WAIT_S, poll_s=0)
        admin.set_quota("ip", "127.0.0.1", "connection_creation_rate", None)
        assert all(is_served() for _ in range(10))


def test_brokers_replicate_although_the_authorizer_denies_everything_by_default():
    with cluster(2, authorizer=True, allow_everyone_if_no_acl_found=False, super_users="User:test", **BOTH) as c:
        c.create_topic("t", assignments=[[1, 2]])
        with Client(c) as user, Client(c, "PLAINTEXT") as plain:
            user.log_in()
            results = [each.produce("t").responses[0].partition_responses[0].error_code for each in (user, plain)]
            assert results == [E.NONE, E.TOPIC_AUTHORIZATION_FAILED]
            deleted = plain.call(ApiKey.DELETE_TOPICS, 5, topic_names=["t"], timeout_ms=WAIT_S * 1000)
            assert deleted.responses[0].error_code == E.TOPIC_AUTHORIZATION_FAILED


BY_SCRAM = {
    "sasl_mechanism_inter_broker_protocol": "SCRAM-SHA-512",
    "listener_name_sasl_ssl_scram_sha_512_sasl_jaas_config": f'{SCRAM_MODULE} required username="b" password="p";',
}


@pytest.mark.parametrize(
    ("security", "options"),
    [("ssl", {}), ("sasl_ssl", {"sasl_mechanism_inter_broker_protocol": "PLAIN"}), ("sasl_ssl", BY_SCRAM)],
    ids=["certificates", "PLAIN", "SCRAM"],
)
def test_brokers_replicate_through_a_secured_listener_also_after_a_restart(security, options):
    with cluster(2, security=security, security_inter_broker_protocol=security.upper(), **options, **PATIENT) as c:
        assert [each.name for each in c.read(lambda image: image.brokers[1].listeners)] == [security.upper()]
        c.create_topic("t", assignments=[[1, 2]])
        c.broker(2).shut_down(WAIT_S)
        c.broker(2).start()
        c.wait(lambda image: len(image.topics_by_name["t"].partitions[0].isr) == 2, WAIT_S)


def test_a_follower_reauthenticates_its_sasl_connection_to_the_leader():
    with cluster(
        2,
        listeners="SASL_PLAINTEXT://:0",
        sasl_enabled_mechanisms="PLAIN",
        connections_max_reauth_ms=200,
        inter_broker_listener_name="SASL_PLAINTEXT",
        sasl_mechanism_inter_broker_protocol="PLAIN",
        listener_name_sasl_plaintext_plain_sasl_jaas_config=f"{PLAIN_MODULE} required username=b password=p user_b=p;",
        replica_fetch_wait_max_ms=50,
        **PATIENT,
    ) as c:
        has_authenticated_twice = watch_authentications(c)
        c.create_topic("t", assignments=[[1, 2]])
        until(has_authenticated_twice, "a second authentication", deadline_s=WAIT_S)


def test_the_bootstrap_port_uses_the_security_protocol_of_the_first_listener():
    with cluster(1, security="sasl_ssl", bootstrap_port=0, **PATIENT) as c:
        tls = ssl.create_default_context(cafile=c.client_settings("librdkafka")["ssl.ca.location"])
        with Client(c, "SASL_SSL", tls=tls) as client:
            client.log_in()
            assert [each.port for each in client.metadata().brokers] == [c.broker(1).port]


def test_a_restarted_broker_keeps_its_ports_and_an_added_broker_gets_all_listeners():
    with cluster(1, **BOTH) as c:
        before = c.listeners
        c.broker(1).shut_down(WAIT_S)
        c.broker(1).start()
        assert c.listeners == before
        c.inject("add_broker")
        with Client(c, broker=2) as client:
            assert client.log_in().error_code == 0


def test_oauthbearer_rejects_unsigned_tokens_if_a_jwks_validator_is_configured(tmp_path):
    given = bearer_cases.listener_settings(tmp_path, {}, [bearer_cases.public_key("ec")])
    settings = {key.replace(".controller.", ".sasl_plaintext."): value for key, value in given.items()}
    with cluster(1, listeners="SASL_PLAINTEXT://:0", **settings, **PATIENT) as c:
        for header, error in (({}, E.NONE), ({"alg": "none"}, E.SASL_AUTHENTICATION_FAILED)):
            with Client(c) as client:
                client.call(ApiKey.SASL_HANDSHAKE, 1, mechanism="OAUTHBEARER")
                sent = bearer_cases.message(bearer_cases.token(header=header)).encode()
                assert client.call(ApiKey.SASL_AUTHENTICATE, 2, auth_bytes=sent).error_code == error


def test_find_coordinator_succeeds_for_a_client_without_permission_to_create_topics():
    with (
        cluster(1, authorizer=True, allow_everyone_if_no_acl_found=False, super_users="User:test", **BOTH) as c,
        Client(c) as admin,
        Client(c, "PLAINTEXT") as client,
    ):
        admin.log_in()
        acl = {
            "resource_type": AclResourceType.GROUP.value,
            "resource_name": "g",
            "resource_pattern_type": 3,
            "host": "*",
        }
        acl |= {"principal": "User:ANONYMOUS", "operation": AclOperation.DESCRIBE.value, "permission_type": 3}
        assert admin.call(ApiKey.CREATE_ACLS, 2, creations=[acl]).results[0].error_code == 0
        until(lambda: client.call(ApiKey.FIND_COORDINATOR, 2, key="g").node_id == 1, "a coordinator", deadline_s=WAIT_S)
