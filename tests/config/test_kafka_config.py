"""Tests how `KafkaConfig` handles config providers, unresolvable placeholders, synonyms and listener prefixes."""

import pytest

from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.config.providers import is_placeholder
from tests.config.providers import PROVIDERS

ENVIRONMENT = {"NAME": " rose ", "NESTED": "${env:NAME}", "LARGE": "x" * 1_000_000}


@pytest.fixture
def secrets(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "allowed").mkdir()
    (tmp_path / "secrets").write_text("admin = tülip\nwith\\:colon=daisy\n", "utf-8")
    (tmp_path / "allowed" / "password").write_text("lily\n")
    (tmp_path / "allowed" / "link").symlink_to(tmp_path / "secrets")
    return tmp_path


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ('user="${file:secrets:admin}" other="${file:secrets:with:colon}";', 'user="tülip" other="daisy";'),
        ("${dir:allowed:password}", "lily"),
        ("${env:NAME}", "rose"),
        ("${env:NESTED}", "${env:NAME}"),
        ("${env:NAME", "${env:NAME"),
        ("${NAME}", "${NAME}"),
    ],
)
def test_config_providers_resolve_placeholders(secrets, written, value):
    assert KafkaConfig.of(PROVIDERS | {"key": written}, ENVIRONMENT)["key"] == value


@pytest.mark.parametrize(
    ("pattern", "is_allowed"), [(r"\p{Upper}+", True), (r"\QNAME\E", True), (r"\p{Lower}+", False)]
)
def test_the_env_allowlist_is_a_java_regular_expression(pattern, is_allowed):
    settings = {"key": "${env:NAME}", "config.providers.env.param.allowlist.pattern": pattern}
    assert ("key" in KafkaConfig.of(PROVIDERS | settings, ENVIRONMENT).known) is is_allowed


@pytest.mark.parametrize(
    ("written", "more", "reason"),
    [
        ("${vault:a:b}", {}, "config.providers.vault.class is 'org.example.Vault'"),
        ("${env:UNSET}", {}, "UNSET is not set"),
        ("${env:path:NAME}", {}, "takes no path"),
        ("${env:NAME}", {"config.providers": "file, env"}, "remove the blanks"),
        ("${env:NAME}", {"config.providers.env.param.allowlist.pattern": "NAM"}, "does not match NAME"),
        ("${env:NAME}", {"config.providers.env.param.allowlist.pattern": "("}, "not a regular expression"),
        ("${env:LARGE}" * 20, {}, "more than 16 MiB"),
        ("${file:absent:admin}", {}, "absent cannot be read"),
        ("${file:secrets:absent}", {}, "secrets has no key absent"),
        ("${dir:allowed:../secrets}", {}, "has no file ../secrets"),
        ("${file:secrets:admin}", {"config.providers.file.param.allowed.paths": "allowed"}, "not the absolute path"),
        ("${file:allowed/../secrets:admin}", {"config.providers.file.param.allowed.paths": "{}/allowed"}, "not allow"),
        ("${file:allowed/link:admin}", {"config.providers.file.param.allowed.paths": "{}/allowed"}, "not allow"),
    ],
)
def test_an_unresolved_placeholder_is_an_error_only_when_its_key_is_read(secrets, written, more, reason):
    more = {key: value.format(secrets) for key, value in more.items()}
    config = KafkaConfig.of(PROVIDERS | more | {"key": f"tulip{written}", "other": "1"}, ENVIRONMENT)
    assert (config["other"], "key" in config, config.is_set("key")) == ("1", True, True)
    for holder in (config, config | {"more": "2"}, {"key": "default"} | config):
        with pytest.raises(UnknownValueError, match=f"^key: .* cannot be resolved: .*{reason}") as raised:
            holder.get("key", "default")
        assert "tulip" not in str(raised.value)
    assert (config | {"key": "known"})["key"] == "known"


def test_providers_read_at_most_100_files(secrets):
    config = KafkaConfig.of(PROVIDERS | {str(number): f"${{file:{number}:key}}" for number in range(101)})
    assert ["more than 100 files" in config.unknown[key] for key in ("99", "100")] == [False, True]


def test_a_placeholder_with_an_unconfigured_provider_stays_literal_and_logs_a_warning(caplog):
    assert KafkaConfig.of({"key": "${env:NAME}"}, ENVIRONMENT)["key"] == "${env:NAME}"
    assert caplog.messages == ["key has a placeholder whose provider is not in config.providers: its text is the value"]


def test_placeholders_in_another_machines_config_are_not_resolved(secrets):
    config = KafkaConfig.of_other_machine(PROVIDERS | {"a": "${file:secrets:admin}", "b": "${env:PATH}", "c": " 1"})
    assert (set(config.unknown), config["c"]) == ({"a", "b"}, "1")


@pytest.mark.parametrize("written", ["${env:NAME}", "A://:1,ssl.key.password=rose"])
def test_errors_show_no_secret(written):
    config = KafkaConfig.of(PROVIDERS | {"listeners": written}, ENVIRONMENT)
    with pytest.raises(ConfigError, match=r"^listeners") as raised:
        _ = config.listeners
    assert "rose" not in f"{raised.value} {config!r}"


def test_a_long_value_is_truncated_in_the_error():
    with pytest.raises(ConfigError, match=r"^listeners=x{1000}…: the value is not valid for this setting$"):
        _ = KafkaConfig.of({"listeners": "x" * 100_000}).listeners


def test_is_placeholder_accepts_only_a_single_complete_placeholder():
    texts = ("${a:b} ", "${a:b:c}", "x${a:b}", "${a:b}${a:b}", "${ab}", "")
    assert list(map(is_placeholder, texts)) == [True, True, False, False, False, False]


def test_node_id_and_log_directories_fall_back_to_their_synonyms():
    config = KafkaConfig.of({"broker.id": " +7", "log.dir": "a , b "})
    assert (config.node_id, config.log_directories, config.metadata_log_directory) == (7, ("a", "b"), "a")
    assert (config | {"log.dirs": "c"}).metadata_log_directory == "c"
    assert (config | {"log.dirs": "c", "metadata.log.dir": "d "}).metadata_log_directory == "d"


def test_the_config_key_with_the_most_specific_listener_prefix_takes_precedence():
    keys = ["listener.name.ctl.plain.key", "listener.name.ctl.key", "key"]
    for at, key in enumerate(keys):
        config = KafkaConfig.of(dict.fromkeys([*keys[at:], "listener.name.CTL.key", "listener.name.other.key"], ""))
        assert config.key_for("key", "CTL", "PLAIN") == key


def test_listeners_voters_and_the_protocol_map_are_parsed():
    config = KafkaConfig.of(
        {
            "process.roles": "broker",
            "controller.listener.names": "CTL",
            "listeners": "a://:1 , b://[::1]:2,",
            "controller.quorum.voters": "1@CTL://[::1]:3",
            "controller.quorum.bootstrap.servers": "1@host:4",
        }
    )
    assert config.listeners == {"A": ("", 1), "B": ("::1", 2)}
    assert (config.voters, config.bootstrap_servers) == (((1, "::1", 3),), (("host", 4),))
    assert config.protocol_map["CTL"] is SecurityProtocol.PLAINTEXT
    assert "CTL" not in (config | {"listeners": "ssl://:1"}).protocol_map
    assert (config | {"listener.security.protocol.map": "ctl : ssl"}).protocol_map == {"CTL": SecurityProtocol.SSL}
