"""JAAS lines and files, and which of them a listener or client uses.

tests/with_kafka/oracle compares the parser with Java's.
"""

from contextlib import suppress

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.security.client import ClientSecurity
from pykraft.security.jaas import parse_jaas, parse_jaas_file
from pykraft.security.login_contexts import PLAIN_MODULE, SCRAM_MODULE, file_context
from pykraft.security.mechanisms import ListenerMechanisms
from pykraft.security.sasl import LoginError
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings
from pykraft.security.zookeeper import ZooKeeperSecurity
from tests.security import jaas_texts


@pytest.mark.parametrize(
    ("text", "password"),
    [
        ("required user_ann='tulip';", "tulip"),
        (r'required user_ann="tu\\lip";', "tu\\lip"),
        (r'required user_ann="tu\"l\151p\t";', 'tu"lip\t'),
        ('required "user_ann"="tulip";', "tulip"),
        ('REQUIRED user_ann = "tulip" ; // the end', "tulip"),
        ('required /* user_bob="rose" */ user_ann="/*tulip*/";', "/*tulip*/"),
        ("required user_ann=old user_ann=tulip-1.0;", "tulip-1.0"),
    ],
)
def test_each_valid_spelling_of_a_jaas_line_is_parsed(text, password):
    assert parse_jaas(f"a.B {text}", "key") == ("a.B", {"user_ann": password})


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("", "expected the class of a login module at the end"),
        ('a.B needed user_ann="tulip";', "expected required, requisite, sufficient or optional at character 5"),
        ("a.B required user_ann=1tulip;", "expected a value in double quotes at character 23"),
        ('a.B required user_ann="x"tulip";', "expected '=' at character 31"),
        ("a.B required user_ann=x/tulip;", "expected an option or ';' at the end"),
        ("a.B required; tulip required;", "expected nothing after the one login module"),
    ],
)
def test_a_jaas_syntax_error_gives_its_position_without_revealing_the_password(text, reason):
    with pytest.raises(SecurityError, match=reason) as refused:
        parse_jaas(text, "key")
    assert "tulip" not in str(refused.value)


def test_random_jaas_texts_either_parse_or_raise_security_error():
    parsed = []
    for seed in range(300):
        with suppress(SecurityError):
            parsed.append(parse_jaas(jaas_texts.line(seed), "key"))
        with suppress(SecurityError):
            parsed.append(parse_jaas_file(jaas_texts.file(seed), "file"))
    assert 150 < len(parsed) < 450


@pytest.mark.integration
@pytest.mark.parametrize("piece", ["/* ", "\\\\", "${{"])
def test_a_long_file_is_read_in_one_pass(tmp_path, piece):
    """A parser that needs quadratic time would take hours for this file."""
    path = tmp_path / "jaas.conf"
    path.write_text(f'A {{ a.B required a="{piece * 300_000}"; }}; /* {piece * 300_000}')
    assert len(file_context(KafkaConfig.of({LOGIN_FILE: str(path)}), "A").options("a.B")["a"]) >= 300_000


FILE = f"""// Gr\xfc\xdfe
KafkaServer {{
    {SCRAM_MODULE} required username="node" password="fern" user_ann="of another module";
    {PLAIN_MODULE} required user_ann="general" user_bob="${{my.password}}" user_eve="";
}};
controller.KafkaServer {{ {PLAIN_MODULE} required user_ann="own"; }};
KafkaClient {{ {PLAIN_MODULE} required username="tool" password="moss"; }};
Client {{ {PLAIN_MODULE} required username = "kafka" password="tu\\\\lip"; }};
"""


@pytest.fixture(params=["latin-1", "utf-8-sig", "utf-16"])
def with_file(request, tmp_path):
    (tmp_path / "jaas.conf").write_text(FILE, request.param, newline="\r\n")
    return {LOGIN_FILE: str(tmp_path / "jaas.conf"), "sasl.enabled.mechanisms": "PLAIN", "my.password": "rose"}


def accepts(settings, listener, user, password):
    mechanisms = ListenerMechanisms(SecuritySettings(KafkaConfig.of(settings), listener), None)
    server = mechanisms.enabled["PLAIN"].new_server()
    with suppress(LoginError):
        server.answer(f"\0{user}\0{password}".encode())
    return server.identity is not None


def test_sasl_jaas_config_overrides_the_listeners_section_which_overrides_kafkaserver(with_file):
    def passwords(settings, listener):
        return [each for each in ("line", "own", "general") if accepts(with_file | settings, listener, "ann", each)]

    line = f'{PLAIN_MODULE} required user_ann="line";'
    assert passwords({"listener.name.controller.plain.sasl.jaas.config": line}, "CONTROLLER") == ["line"]
    for key in ("sasl.jaas.config", "plain.sasl.jaas.config", "listener.name.controller.sasl.jaas.config"):
        assert passwords({key: line}, "CONTROLLER") == ["own"]
    assert passwords({}, "OTHER") == ["general"]
    assert not accepts(with_file, "OTHER", "eve", "")


def test_property_references_in_a_jaas_file_are_resolved_from_the_settings(with_file):
    assert accepts(with_file, "OTHER", "bob", "rose")
    del with_file["my.password"]
    assert accepts(with_file, "CONTROLLER", "ann", "own")
    with pytest.raises(SecurityError, match="refers to a JVM property"):
        accepts(with_file, "OTHER", "bob", "${my.password}")


def test_tools_nodes_and_the_zookeeper_client_each_use_their_own_jaas_section(with_file):
    tool = ClientSecurity.of_client(with_file | {"security.protocol": "sasl_plaintext", "sasl.mechanism": "PLAIN"})
    assert next(tool.log_in("localhost", "127.0.0.1")) == b"\0tool\0moss"
    node = ClientSecurity.of_node(with_file | {"key": "PLAIN"}, "OTHER", tool.protocol, "key")
    assert next(node.log_in("localhost", "127.0.0.1")) == b"\0node\0fern"
    assert ZooKeeperSecurity.of(with_file).login == ("kafka", "tu\\lip")


def test_a_password_in_a_jaas_line_is_resolved_by_a_config_provider(monkeypatch):
    monkeypatch.setenv("ANN", "tulip")
    settings = {
        "config.providers": "env",
        "config.providers.env.class": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.c.plain.sasl.jaas.config": f'{PLAIN_MODULE} required user_ann="${{env:ANN}}";',
    }
    assert accepts(settings, "C", "ann", "tulip")
    assert not accepts(settings, "C", "ann", "${env:ANN}")
