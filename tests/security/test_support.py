"""Tests that the table of supported and unsupported security settings is complete and matches the code's behavior."""

import pytest

import pykraft.testing
from pykraft.config.errors import UnknownValueError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.errors import PykraftError
from pykraft.security import kerberos, kerberos_server, support
from pykraft.security.client import ClientSecurity
from pykraft.security.login_contexts import KERBEROS_MODULE, PLAIN_MODULE
from pykraft.security.mechanisms import ListenerMechanisms
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.server.network.listener_security import ListenerSecurity
from tests.security.bearer_cases import LISTENER, OWN, listener_settings, public_key
from tests.security.certificates import STORES, key_file, trust_file

PROVIDER = {"config.providers": "vault", "config.providers.vault.class": "org.example.Vault"}
OF_NODE = ("authorizer.class.name", "security.inter.broker.protocol", "jute.maxbuffer")
"""Security settings that are read with the node's general settings, not when a connection is set up."""


@pytest.fixture
def start(tmp_path, monkeypatch):
    """Return a function that loads a controller's listener, client and ZooKeeper security settings.

    Its argument is a dict of changes to a valid configuration.
    """
    stores = {"ssl.keystore.location": str(key_file(tmp_path)), "ssl.truststore.location": str(trust_file(tmp_path))}
    by_cache = f"{KERBEROS_MODULE} required useTicketCache=true;"
    (tmp_path / "jaas.conf").write_text(
        f'KafkaServer {{ {PLAIN_MODULE} required username="a" password="b"; {by_cache} }}; Client {{ {by_cache} }};'
    )
    monkeypatch.setattr(kerberos, "load_library", lambda source: None)  # Settings are read without the extra.
    monkeypatch.setattr(kerberos_server, "_service_identity", lambda options: (None, ""))
    base = {
        **stores,
        **{f"zookeeper.{key}": value for key, value in stores.items()},
        **listener_settings(tmp_path, {"sasl.enabled.mechanisms": "PLAIN,OAUTHBEARER,GSSAPI"}, [public_key("ec")]),
        **PROVIDER,
        "java.security.auth.login.config": str(tmp_path / "jaas.conf"),
        f"{OWN}sasl.jaas.config": "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        "listener.security.protocol.map": "CONTROLLER:SASL_SSL,OTHER:SSL",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "ssl.keystore.type": "PEM",
        "ssl.truststore.type": "PEM",
        "zookeeper.ssl.client.enable": "true",
    }
    base["sasl.oauthbearer.jwks.endpoint.url"] = base.pop(f"{OWN}sasl.oauthbearer.jwks.endpoint.url")

    def run(changes):
        config = ControllerConfig.from_properties(base | changes)
        for listener in ("CONTROLLER", "OTHER"):
            support.check_listener(config.properties, listener)
            ListenerSecurity(config, listener)
        for key in ("sasl.mechanism.controller.protocol", "sasl.mechanism.inter.broker.protocol"):
            ClientSecurity.of_node(config.properties, "CONTROLLER", SecurityProtocol.SASL_SSL, key)
        ZooKeeperSecurity.of(config.properties)

    run({})
    return run


def key_of(name):
    """Return a setting's key, with the prefix of the listener and mechanism if Kafka reads it per mechanism."""
    per_mechanism = ("sasl.jaas.config", "sasl.login.class", "sasl.login.callback.handler.class", support.HANDLER)
    return f"{LISTENER}plain.{name}" if name in per_mechanism else name


def test_each_security_setting_is_in_exactly_one_support_category():
    parts = (support.OBEYED, support.JAVA_CODE, support.REFUSED, support.WITHOUT_EFFECT)
    assert sum(map(len, parts)) == len(support.ALL)
    assert {name for name in BROKER_CONFIGS if name.startswith(support.PREFIXES)} <= support.ALL


@pytest.mark.integration
def test_every_setting_is_read_unless_it_has_no_effect(start):
    """Each setting is given an unresolvable config provider reference, so reading it raises an error."""

    def is_read(name):
        changes = {key_of(name): "${vault:a:b}"}
        if name == "zookeeper.ssl.truststore.password":  # PEM has none.
            changes["zookeeper.ssl.truststore.type"] = "JKS"
            changes["zookeeper.ssl.truststore.location"] = str(STORES / "trust.jks")
        try:
            start(changes)
        except PykraftError as error:
            assert name in str(error)  # noqa: PT017
            return True
        return False

    assert {name for name in support.ALL - set(OF_NODE) if not is_read(name)} == support.WITHOUT_EFFECT


@pytest.mark.parametrize("name", support.JAVA_CODE)
def test_a_setting_that_names_a_java_class_is_refused_unless_pykraft_has_an_equivalent(start, name):
    start({key_of(name): next(iter(support.JAVA_CODE[name].values), "")})
    for key in {key_of(name), key_of(name) if key_of(name) != name else LISTENER + name}:
        with pytest.raises(SecurityError, match=f"{key}=org.example.Mine selects Java code"):
            start({key: "org.example.Mine"})
    start({f"listener.name.unused.{name}": "org.example.Mine"})


def test_a_callback_handler_is_recognized_only_by_its_fully_qualified_class_name(start):
    start({key_of(support.HANDLER): support.PLAIN_HANDLER})
    with pytest.raises(SecurityError, match="pykraft cannot run it"):
        start({OWN + support.HANDLER: "org.example.OAuthBearerValidatorCallbackHandler"})


def test_an_unresolvable_password_is_refused_with_the_name_of_its_setting(start):
    with pytest.raises(UnknownValueError, match=key_of("sasl.jaas.config")):
        start({key_of("sasl.jaas.config"): f'{PLAIN_MODULE} required user_ann="${{vault:a:b}}";'})


def test_a_custom_principal_builder_is_refused_even_on_a_plaintext_listener():
    with pytest.raises(pykraft.testing.ControllerError, match=r"principal\.builder\.class=org\.example\.Mine"):
        pykraft.testing.controller(principal_builder_class="org.example.Mine").__enter__()


def test_misspelled_or_wrongly_prefixed_security_settings_get_a_warning(caplog):
    lost = [
        "ssl.client.authentication",
        "listener.name.CONTROLLER.ssl.client.auth",
        "plain.sasl.jaas.config",
        f"{LISTENER}PLAIN.sasl.jaas.config",
        "security.protocol",
    ]
    found = ["ssl.client.auth", f"{LISTENER}plain.sasl.jaas.config", "listener.name.other.ssl.x", "num.partitions"]
    support.check_listener(dict.fromkeys(lost + found, "x"), "CONTROLLER")
    assert [line.split()[0] for line in caplog.messages] == lost


def test_connections_max_reauth_ms_can_be_set_per_sasl_mechanism():
    settings = {
        "sasl.enabled.mechanisms": "SCRAM-SHA-256,SCRAM-SHA-512",
        "connections.max.reauth.ms": "1",
        f"{LISTENER}connections.max.reauth.ms": "2",
        f"{LISTENER}scram-sha-512.connections.max.reauth.ms": "3",
    }
    enabled = ListenerMechanisms(SecuritySettings(KafkaConfig.of(settings), "CONTROLLER"), None).enabled
    assert [each.session_ms_max for each in enabled.values()] == [2, 3]


@pytest.mark.parametrize("prefix", ["", "listener.name.controller."])
def test_a_refused_mechanism_that_all_listeners_share_names_the_listeners_own_setting(prefix):
    config = KafkaConfig.of({f"{prefix}sasl.enabled.mechanisms": "SCRAM-SHA-512,OAUTHBEARER"})
    with pytest.raises(SecurityError, match="OAUTHBEARER") as refused:
        ListenerMechanisms(SecuritySettings(config, "CONTROLLER"), None)
    assert ("listener.name.controller.sasl.enabled.mechanisms" in str(refused.value)) is (not prefix)
