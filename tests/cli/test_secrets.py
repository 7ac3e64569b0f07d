"""Output that users share contains no secrets, no control characters and, with --anonymise, no addresses."""

import json
import stat

import pytest

from pykraft.cli.main import main
from pykraft.controller.secrets import is_secret_config
from pykraft.image.model import ResourceType
from pykraft.journal.anonymise import anonymised
from pykraft.journal.request import Request
from pykraft.migration.znode_secrets import znode_text
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages import incremental_alter_configs_request as alter
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.transport import KafkaRequest
from pykraft.zookeeper.znodes import ZnodeError, decode_config, encode_config
from tests.log_tools.samples import SEGMENT, batches, leader_change
from tests.support.in_process import in_memory_zookeeper

SECRETS = {"listener.name.x.ssl.truststore.password": "918273", "plugin.basic.auth.user.info": "564738"}
CONFIGS = {**SECRETS, "max.connections.per.ip.overrides": "10.1.2.3:5,[fe80::7]:6", "log.cleaner.threads": "47"}
KEY = b"the-stored-key!"
NEVER_SHOWN = (*SECRETS.values(), KEY.decode(), "dGhlLXN0b3JlZC1rZXkh", "\x1b")


@pytest.fixture
def log(tmp_path):
    records = [
        *(ConfigRecord(ResourceType.BROKER, "1", name, value) for name, value in CONFIGS.items()),
        UserScramCredentialRecord("alice", 1, KEY, KEY, KEY, 4096, unknown_tagged_fields=((99, b"10.1.2.3"),)),
        ClientQuotaRecord([EntityData("user", "a\x1b[31mb\nc")], "producer_byte_rate", 5.0, False),
    ]
    path = tmp_path / "log/__cluster_metadata-0" / SEGMENT
    path.parent.mkdir(parents=True)
    first = batches([(FeatureLevelRecord("metadata.version", 21), 0)], 1)
    path.write_bytes(leader_change() + first + batches([(record, 0) for record in records], 2))
    return tmp_path / "log"


def output(capsys, *words, code):
    assert main(list(map(str, words))) == code
    text = "".join(capsys.readouterr())
    assert [each for each in NEVER_SHOWN if each in text] == []
    return text


@pytest.mark.parametrize(
    ("resource", "name", "is_secret"),
    [
        ("BROKER", "listener.name.a.scram-sha-256.sasl.jaas.config", True),
        ("BROKER", "delegation.token.master.key", True),
        ("BROKER", "a.plugin.setting", True),
        ("BROKER", "listener.name.a.ssl.keystore.location", False),
        ("BROKER", "leader.replication.throttled.rate", False),
        ("TOPIC", "message.format.version", False),
        ("TOPIC", "a.vendor.setting", True),
        ("GROUP", "consumer.session.timeout.ms", False),
        ("CLIENT_METRICS", "interval.ms", False),
        ("BROKER_LOGGER", "kafka.server", False),
    ],
)
def test_password_configs_and_unknown_configs_are_treated_as_secret(resource, name, is_secret):
    assert is_secret_config(ResourceType[resource], name) is is_secret


def test_log_diff_reports_a_changed_secret_without_showing_its_value(log, tmp_path, capsys):
    text = output(capsys, "log", "diff", f"{log}@1", log, code=1)
    assert '"log.cleaner.threads":"47"' in text
    assert '"plugin.basic.auth.user.info":"[hidden]"' in text
    assert "+ clientQuotas.user=a\\x1b[31mb\\nc: " in text
    assert main(["log", "image", str(log)]) == 0
    saved = tmp_path / "image.json"
    saved.write_text(capsys.readouterr().out.replace("918273", "9182730"), "utf-16")
    assert json.loads(output(capsys, "log", "diff", "--json", saved, log, code=1)) == {
        "path": ["configs", "BROKER/1", "listener.name.x.ssl.truststore.password"],
        "left": "[hidden]",
        "right": "[hidden]",
    }


def test_log_bisect_hides_secrets_in_the_record_that_it_prints(log, capsys):
    for word, shown in (("alice", '"storedKey":"[hidden]"'), ("truststore", '"value":"[hidden]"'), ("cleaner", '"47"')):
        assert shown in output(capsys, "log", "bisect", log, "--", "grep", "-qv", word, code=0)


@pytest.mark.integration
def test_zk_diff_hides_secrets(log, tmp_path, capsys):
    (tmp_path / "tree.json").write_text("{}")
    with in_memory_zookeeper(tmp_path / "tree.json") as (_, address):
        text = output(capsys, "zk", "diff", "--zookeeper", address, "--data", log, "--timeout", "0", code=1)
    assert '"log.cleaner.threads":"47"' in text
    assert '"SCRAM-SHA-256":"[hidden]"' in text
    assert '"producer_byte_rate":"5"' in text


def test_the_content_of_a_damaged_config_znode_is_hidden_in_output_and_errors():
    data = encode_config(SECRETS)[:-1]
    assert znode_text("/config/brokers/1", data) == "[hidden]"
    with pytest.raises(ZnodeError) as error:
        decode_config("/config/brokers/1", data)
    assert "918273" not in str(error.value)


def test_an_anonymised_log_has_no_secret_and_no_address(log, tmp_path, capsys):
    output(capsys, "log", "edit", log, tmp_path / "copy", "--anonymise", code=0)
    data = (tmp_path / "copy/__cluster_metadata-0" / SEGMENT).read_bytes().decode("latin-1")
    assert [each for each in (*SECRETS.values(), KEY.decode(), "10.1.2.3", "fe80") if each in data] == []
    assert "log.cleaner.threads\x0347" in data


def test_an_anonymised_journal_has_no_secret_and_no_address():
    configs = CONFIGS | {"compression.type": "10.1.2.3", "sasl.kerberos.kinit.cmd": "2001:8::7"}
    resource = alter.AlterConfigsResource(4, "1", [alter.AlterableConfig(name, 0, configs[name]) for name in configs])
    frame = encode_request(RequestHeaderData(44, 1, 1, ""), alter.IncrementalAlterConfigsRequestData([resource]))
    (request,) = anonymised([Request(KafkaRequest(frame, "10.1.2.3:9", is_incoming=True), 0)])
    values = [each.value for each in request.message.resources[0].configs]
    assert values == ["value-1", "value-2", "value-3", "47", "value-4", "value-5"]


@pytest.mark.integration
def test_files_written_by_log_edit_and_log_export_are_readable_only_by_their_owner(log, tmp_path, capsys):
    output(capsys, "log", "edit", log, tmp_path / "out/copy", code=0)
    output(capsys, "log", "edit", log / "__cluster_metadata-0" / SEGMENT, tmp_path / "out" / SEGMENT, code=0)
    (tmp_path / "out/config_record.parquet").touch(0o644)
    output(capsys, "log", "export", log, "--parquet", tmp_path / "out", code=0)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in (tmp_path / "out").rglob("*.*")}
    assert set(modes.values()) == {0o600}, modes


@pytest.mark.parametrize("command", ["log dump", "log image", "log explain", "zk dump"])
def test_the_help_warns_if_a_command_prints_unredacted_secrets(command, capsys):
    with pytest.raises(SystemExit):
        main([*command.split(), "--help"])
    assert "Secrets are not redacted" in " ".join(capsys.readouterr().out.split())


def test_log_dump_escapes_control_characters_on_a_terminal_but_not_in_a_pipe(log, capsys, monkeypatch):
    path = log / "__cluster_metadata-0" / SEGMENT
    path.write_bytes(batches([(ConfigRecord(2, "a\x9b31m", "retention.ms", "1"), 0)], 0))
    assert main(["log", "dump", str(path)]) == 0
    assert "a\x9b31m" in capsys.readouterr().out
    monkeypatch.setattr("pykraft.common.terminal.GuardedBytes.isatty", lambda _: True)
    assert main(["log", "dump", str(path)]) == 0
    assert "a\\u009b31m" in capsys.readouterr().out
