"""Real clients on a cluster with TLS or SASL, with exactly the settings that the cluster gives them."""

import shutil
import subprocess
from contextlib import ExitStack, closing, contextmanager

import pytest
from confluent_kafka import KafkaError, KafkaException, Producer
from confluent_kafka import admin as a

from pykraft.lab import jars
from pykraft.security.login_contexts import OAUTH_MODULE
from pykraft.testing import cluster
from tests.client_libraries.authentications import watch_authentications
from tests.client_libraries.conftest import CLIENTS_WARNINGS
from tests.client_libraries.factories import Clients
from tests.support.command import started
from tests.support.jvm import quick_java
from tests.support.waiting import until

pytestmark = [pytest.mark.filterwarnings(each) for each in CLIENTS_WARNINGS]
integration = pytest.mark.integration

WAIT_S = 60
KINDS = ["sasl_ssl", "ssl", "sasl_plaintext"]
PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}


@pytest.fixture(scope="module")
def clusters():
    started = {}

    def get(security):
        if security not in started:
            options = {"security": security, "authorizer": True, "delegation_token_secret_key": "key", **PATIENT}
            started[security] = stack.enter_context(cluster(2, allow_everyone_if_no_acl_found=True, **options))
        return started[security]

    with ExitStack() as stack:
        yield get


@pytest.fixture
def clients(name):
    with closing(Clients(None, name)) as made:
        yield made


def delivered(producer, topic):
    """Produce one record, and return the error code of its delivery, or None."""
    errors = []
    producer.produce(topic, b"v", on_delivery=lambda error, _: errors.append(error and error.code()))
    producer.flush(WAIT_S)
    return errors[0]


def done(futures):
    return [each.result(WAIT_S) for each in futures.values()]


def with_confluent_kafka(clients, settings, topic):
    assert delivered(clients.confluent_producer(settings), topic) is None
    consumer = clients.confluent_consumer(settings)
    consumer.subscribe([topic])
    return consumer.poll(WAIT_S).value()


def with_kafka_python(clients, settings, topic):
    clients.kafka_python_producer(**settings).send(topic, b"v").get(WAIT_S)
    return next(clients.kafka_python_consumer(topic, group_id=topic, **settings)).value


def with_aiokafka(clients, settings, topic):
    clients.aiokafka_producer(**settings).send_and_wait(topic, b"v")
    return clients.aiokafka_consumer(topic, group_id=topic, **settings).getone().value


ROUND_TRIPS = {"confluent-kafka": with_confluent_kafka, "kafka-python": with_kafka_python, "aiokafka": with_aiokafka}


@integration
@pytest.mark.parametrize("client", ROUND_TRIPS)
@pytest.mark.parametrize("security", KINDS)
def test_a_client_produces_and_consumes_in_a_group(clusters, clients, name, security, client):
    c = clusters(security)
    c.create_topic(name, replication_factor=2)
    assert ROUND_TRIPS[client](clients, c.client_settings(client), name) == b"v"


@integration
@pytest.mark.parametrize("client", ROUND_TRIPS)
def test_a_client_produces_and_consumes_with_scram_authentication(clusters, clients, name, client):
    c = clusters("sasl_plaintext")
    c.create_topic(name)
    settings = {key: "SCRAM-SHA-512" if each == "PLAIN" else each for key, each in c.client_settings(client).items()}
    assert ROUND_TRIPS[client](clients, settings, name) == b"v"


def acl(kind, name, user, operation):
    return a.AclBinding(
        kind, name, a.ResourcePatternType.LITERAL, f"User:{user}", "*", operation, a.AclPermissionType.ALLOW
    )


@integration
@pytest.mark.parametrize("security", KINDS)
def test_acls_apply_to_the_authenticated_user(clusters, clients, name, security):
    c = clusters(security)
    settings = c.client_settings("librdkafka")
    admin, producer = clients.confluent_admin(settings), clients.confluent_producer(settings)
    for user in ("test", "other"):
        c.create_topic(f"{name}-{user}", replication_factor=2)
        done(admin.create_acls([acl(a.ResourceType.TOPIC, f"{name}-{user}", user, a.AclOperation.ALL)]))
    assert delivered(producer, f"{name}-test") is None
    assert delivered(producer, f"{name}-other") == KafkaError.TOPIC_AUTHORIZATION_FAILED
    done(admin.create_partitions([a.NewPartitions(f"{name}-test", 2)]))
    with pytest.raises(KafkaException, match="TOPIC_AUTHORIZATION_FAILED"):
        done(admin.create_partitions([a.NewPartitions(f"{name}-other", 2)]))


def first_error(settings):
    errors = []
    producer = Producer(settings | {"error_cb": lambda error: errors.append(error.code()), "log_level": 0})
    until(lambda: producer.poll(0.01) or errors, "an error", deadline_s=WAIT_S)
    producer.close()
    return errors[0]


@integration
def test_a_scram_user_is_created_and_deleted_at_run_time(clusters, clients, name):
    c = clusters("sasl_ssl")
    c.create_topic(name)
    settings = c.client_settings("librdkafka")
    own = settings | {"sasl.mechanism": "SCRAM-SHA-256", "sasl.username": name, "sasl.password": "secret"}
    admin, mechanism = clients.confluent_admin(settings), a.ScramMechanism.SCRAM_SHA_256
    assert first_error(own) == KafkaError._AUTHENTICATION
    upsertion = a.UserScramCredentialUpsertion(name, a.ScramCredentialInfo(mechanism, 4096), b"secret")
    done(admin.alter_user_scram_credentials([upsertion]))
    assert delivered(clients.confluent_producer(own), name) is None
    done(admin.alter_user_scram_credentials([a.UserScramCredentialDeletion(name, mechanism)]))
    assert first_error(own) == KafkaError._AUTHENTICATION


@integration
def test_a_client_without_its_certificate_is_rejected(clusters):
    settings = clusters("ssl").client_settings("librdkafka")
    del settings["ssl.certificate.location"], settings["ssl.key.location"]
    assert first_error(settings) in (KafkaError._SSL, KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN)


@integration
def test_oauthbearer_accepts_unsigned_tokens_from_clients_and_brokers(clients):
    line = f'{OAUTH_MODULE} required unsecuredLoginStringClaim_sub="b";'
    with cluster(
        2,
        listeners="SASL_PLAINTEXT://:0",
        sasl_enabled_mechanisms="OAUTHBEARER",
        authorizer=True,
        security_inter_broker_protocol="SASL_PLAINTEXT",
        sasl_mechanism_inter_broker_protocol="OAUTHBEARER",
        listener_name_sasl_plaintext_oauthbearer_sasl_jaas_config=line,
        allow_everyone_if_no_acl_found=False,
        super_users="User:ann;User:b",
        **PATIENT,
    ) as c:
        c.create_topic("t", replication_factor=2)
        settings = {"bootstrap.servers": c.bootstrap_servers, "security.protocol": "SASL_PLAINTEXT"}
        settings |= {"sasl.mechanism": "OAUTHBEARER", "enable.sasl.oauthbearer.unsecure.jwt": True}
        for user, error in (("ann", None), ("bob", KafkaError.TOPIC_AUTHORIZATION_FAILED)):
            producer = clients.confluent_producer(settings | {"sasl.oauthbearer.config": f"principal={user}"})
            assert delivered(producer, "t") == error


@integration
def test_librdkafka_reauthenticates_on_an_existing_connection(clients):
    with cluster(1, security="sasl_plaintext", connections_max_reauth_ms=1000, **PATIENT) as c:
        c.create_topic("t")
        is_renewed = watch_authentications(c)
        producer = clients.confluent_producer(c.client_settings("librdkafka"))
        until(
            lambda: delivered(producer, "t") is None and is_renewed(), "a new session", deadline_s=WAIT_S, poll_s=0.05
        )


@contextmanager
def command(security):
    words = ["cluster", "--port", "0", "--brokers", "2", "--topic", "t:1:2", "--json"]
    with started(*words, "--security", security) as cluster:
        yield cluster.ready


def output_of(*words, stdin=""):
    result = subprocess.run(words, input=stdin, capture_output=True, text=True, timeout=3 * WAIT_S, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@integration
@pytest.mark.skipif(shutil.which("kcat") is None, reason="kcat is not installed")
@pytest.mark.parametrize("security", ["sasl_ssl", "ssl"])
def test_kcat_connects_with_the_client_config_file_that_pykraft_cluster_writes(clients, security):
    with command(security) as ready:
        clients.kafka_python_producer(**ready["client_settings"]["kafka-python"]).send("t", b"a").get(WAIT_S)
        kcat = "kcat", "-F", ready["client_files"]["librdkafka"], "-t", "t"
        output_of(*kcat, "-P", stdin="b\n")
        assert output_of(*kcat, "-C", "-c2") == "a\nb\n"


@pytest.mark.oracle
@pytest.mark.parametrize(
    ("security", "version"),
    [
        ("sasl_ssl", "3.9.1"),
        ("ssl", "4.4.0"),
        pytest.param("sasl_ssl", "4.4.0", marks=pytest.mark.nightly),
        pytest.param("ssl", "3.9.1", marks=pytest.mark.nightly),
        pytest.param("sasl_plaintext", "3.9.1", marks=pytest.mark.nightly),
    ],
)
def test_javas_tools_connect_with_the_client_config_file_that_pykraft_cluster_writes(clients, security, version):
    java = *quick_java(), "-cp", jars.ensure(version)
    with command(security) as ready:
        assert delivered(clients.confluent_producer(ready["client_settings"]["librdkafka"]), "t") is None
        consumed = output_of(
            *java,
            "org.apache.kafka.tools.consumer.ConsoleConsumer",
            "--bootstrap-server",
            ready["bootstrap_servers"],
            "--consumer.config",
            ready["client_files"]["java"],
            "--topic",
            "t",
            "--from-beginning",
            "--max-messages",
            "1",
        )
        assert consumed.splitlines()[-1] == "v"


@integration
@pytest.mark.parametrize(("security", "user"), [(None, "ANONYMOUS"), ("sasl_plaintext", "test")])
def test_a_user_may_do_only_what_an_acl_allows(clients, name, security, user):
    with cluster(2, security=security, authorizer=True, topics={name: 1}, **PATIENT) as c:
        settings = c.client_settings("librdkafka")
        assert delivered(clients.confluent_producer(settings), name) == KafkaError.TOPIC_AUTHORIZATION_FAILED
        kinds = a.ResourceType.TOPIC, a.ResourceType.GROUP, a.ResourceType.TRANSACTIONAL_ID
        done(
            clients.confluent_admin(settings).create_acls([acl(kind, name, user, a.AclOperation.ALL) for kind in kinds])
        )
        c.create_topic("later")  # This returns once the brokers have the ACLs too.
        producer = clients.confluent_producer(settings | {"transactional.id": name})
        producer.init_transactions(WAIT_S)
        producer.begin_transaction()
        producer.produce(name, b"v")
        producer.commit_transaction(WAIT_S)
        consumer = clients.confluent_consumer(settings)
        consumer.subscribe([name])
        assert consumer.poll(WAIT_S).value() == b"v"
        consumer.close()  # After the end of the cluster, this would wait for the session timeout.
