"""Output that users share contains no secrets, no control characters and, with --anonymise, no addresses."""

import json
import re
import shutil
import stat

import pytest

from pykraft.cli.main import main
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.model import ResourceType
from pykraft.core.migration.znode_secrets import znode_text
from pykraft.journal.request import Request
from pykraft.protocol.api import record_class
from pykraft.protocol.api_tables import RECORDS
from pykraft.protocol.frame import encode_request
from pykraft.protocol.layout import layout
from pykraft.protocol.messages import incremental_alter_configs_request as alter
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord, EntityData
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.testing import replay
from pykraft.toolkit.log.editing.anonymise import Names
from pykraft.toolkit.log.editing.anonymise_journal import anonymised
from pykraft.transport import KafkaRequest
from pykraft.zookeeper.znodes import ZnodeError, decode_config, encode_config
from tests.protocol.strategies import marked
from tests.support.command import started
from tests.support.in_process import in_memory_zookeeper, run
from tests.toolkit.log.samples import SEGMENT, batches, leader_change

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
    other = shutil.copytree(log, tmp_path / "other") / "__cluster_metadata-0" / SEGMENT
    with other.open("ab") as file:
        file.write(batches([(ConfigRecord(ResourceType.BROKER, "1", next(iter(SECRETS)), "9182730"), 0)], 8))
    assert json.loads(output(capsys, "log", "diff", "--json", other, log, code=1)) == {
        "path": ["configs", "BROKER/1", "listener.name.x.ssl.truststore.password"],
        "left": "[hidden]",
        "right": "[hidden]",
    }


@pytest.mark.parametrize("command", ["image", "dump", "dump --json"])
def test_log_diff_says_that_it_cannot_compare_hidden_secrets(command, log, tmp_path, capsys):
    saved = tmp_path / ("saved.json" if command == "image" else "saved.txt")
    saved.write_text(output(capsys, "log", *command.split(), log, code=0), "utf-16")
    assert output(capsys, "log", "diff", saved, log, code=0).startswith("Not compared: the values of secrets")
    assert "scramCredentials.alice" in output(capsys, "log", "diff", saved, f"{log}@1", code=1)


@pytest.mark.parametrize("form", [[], ["--json"]])
def test_a_dump_has_the_secrets_only_for_a_named_release_even_in_a_run_of_like_records(form, log, capsys):
    records = [
        (ConfigRecord(ResourceType.BROKER, str(key), *next(iter(SECRETS.items()))), 0) for key in range(100, 200)
    ]
    with (log / "__cluster_metadata-0" / SEGMENT).open("ab") as file:
        file.write(batches(records, 8))
    assert output(capsys, "log", "dump", *form, log, code=0).count('"[hidden]"') == 105
    assert run("log", "dump", *form, "--release", "3.9", log).output.count('"918273"') == 101


@pytest.mark.parametrize("command", ["dump", "explain", "explain --json"])
@pytest.mark.parametrize(("batch_count", "record_count"), [(1, 1), (40, 1), (1, 2), (1, 40)])
def test_nothing_in_the_output_confirms_a_guess_of_a_secret(command, batch_count, record_count, log, capsys):
    def printed(name, value):
        records = [(ConfigRecord(ResourceType.BROKER, "1", name, value), 0)] * record_count
        path = log / "__cluster_metadata-0" / SEGMENT
        path.write_bytes(b"".join(batches(records, at * record_count) for at in range(batch_count)))
        return output(capsys, "log", *command.split(), log, *[0] * command.startswith("explain"), code=0)

    assert printed("ssl.key.password", "1234") == printed("ssl.key.password", "4321")
    assert not re.search("hidden|crc: 0 ", printed("num.io.threads", "1234"))


@pytest.mark.integration
@pytest.mark.parametrize("command", ["edit", "serve"])
def test_a_log_that_is_built_from_a_dump_has_no_placeholder_as_a_secret(command, log, tmp_path, capsys):
    text, copy = tmp_path / "dump.txt", tmp_path / "copy"
    text.write_text(output(capsys, "log", "dump", log, code=0))
    if command == "edit":
        assert run("log", "edit", text, copy).code == 0
    else:
        with started("log", "serve", text, "--serve-secrets", "--listen", "127.0.0.1:0") as replay:
            assert run("log", "fetch", "--bootstrap-controller", replay.ready["listener"], "--to", copy).code == 0
    assert not any(b"[hidden]" in path.read_bytes() for path in copy.rglob("*.*"))
    image = json.loads(run("log", "image", copy).output)
    assert image["configs"]["BROKER/1"].keys() == CONFIGS.keys() - SECRETS.keys()
    assert len(image["scramCredentials"]) == 1


@pytest.mark.integration
@pytest.mark.parametrize("asked", [[], ["--serve-secrets"]])
def test_a_client_of_a_replay_fetches_the_secrets_only_if_the_user_asks(asked, log, tmp_path):
    with started("log", "serve", log, *asked, "--listen", "127.0.0.1:0") as server:
        fetch = "log", "fetch", "--bootstrap-controller", server.ready["listener"]
        assert run(*fetch, "--to", tmp_path / "copy").code == 0
    data = b"".join(path.read_bytes() for path in (tmp_path / "copy").rglob("*.log"))
    assert {each in data for each in (*map(str.encode, SECRETS.values()), KEY)} == {bool(asked)}
    assert ("withholds" in server.stderr) != bool(asked)
    assert b"10.1.2.3:5" in data


@pytest.mark.integration
def test_a_replay_stops_at_the_change_of_a_secret_that_it_withholds(log):
    with replay(log) as r:
        assert "plugin.basic.auth.user.info" in str(r.advance(config="plugin.basic.auth.user.info"))
        assert r.read(lambda image: [*image.configs[ResourceType.BROKER, "1"]]) == [*CONFIGS][len(SECRETS) :]


def test_log_explain_hides_a_secret_in_the_unreadable_rest_of_a_batch(log, capsys):
    path = log / "__cluster_metadata-0" / SEGMENT
    path.write_bytes(path.read_bytes().replace(b"listener.name.x", b"listener.name.\xff"))
    assert b"918273".hex() not in output(capsys, "log", "explain", "--json", log, 2, code=1)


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


@pytest.mark.integration
def test_zk_diff_does_not_take_a_hidden_secret_for_a_difference(log, tmp_path, capsys):
    (tmp_path / "tree.json").write_text("{}")
    (dump := tmp_path / "dump.txt").write_text(output(capsys, "log", "dump", log, code=0))
    with in_memory_zookeeper(tmp_path / "tree.json") as (_, address):
        text = output(capsys, "zk", "diff", "--zookeeper", address, "--data", dump, "--timeout", "0", code=2)
    assert "the binary file is needed" in text


@pytest.mark.integration
def test_zk_diff_derives_no_writes_from_an_excerpt(log, tmp_path, capsys):
    (tmp_path / "tree.json").write_text("{}")
    (excerpt := tmp_path / "excerpt.txt").write_text(run("log", "dump", log).output.splitlines()[-1])
    with in_memory_zookeeper(tmp_path / "tree.json") as (_, address):
        assert run("zk", "diff", "--zookeeper", address, "--data", excerpt, "--timeout", "0") == (2, "")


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


@pytest.mark.parametrize("is_replaced", [False, True])
def test_an_exported_page_is_readable_only_by_its_owner(is_replaced, log, tmp_path, capsys):
    page = tmp_path / "page.html"
    if is_replaced:
        page.write_text("x" * 10**6)
        page.chmod(0o644)
    output(capsys, "log", "view", log, "--export", page, code=0)
    assert (stat.S_IMODE(page.stat().st_mode), page.read_text()[-8:]) == (0o600, "</html>\n")


def test_log_dump_escapes_control_characters_on_a_terminal_but_not_in_a_pipe(log, capsys, monkeypatch):
    path = log / "__cluster_metadata-0" / SEGMENT
    path.write_bytes(batches([(ConfigRecord(2, "a\x9b31m", "retention.ms", "1"), 0)], 0))
    assert main(["log", "dump", str(path)]) == 0
    assert "a\x9b31m" in capsys.readouterr().out
    monkeypatch.setattr("pykraft.common.terminal.GuardedBytes.isatty", lambda _: True)
    assert main(["log", "dump", str(path)]) == 0
    assert "a\\u009b31m" in capsys.readouterr().out


def test_an_anonymised_record_keeps_only_the_texts_that_kafka_writes_or_interprets():
    def kept(struct):
        for field in layout(type(struct)):
            value = getattr(struct, field.attr)
            for each in (value or ()) if field.is_array else [value]:
                if isinstance(each, str) and "marker" in each:
                    yield f"{type(struct).__name__}.{field.attr}"
                elif field.struct is not None and each is not None:
                    yield from kept(each)

    found = set()
    for cls in map(record_class, RECORDS):
        Names().rewrite(record := marked(cls, cls.MAX_VERSION, "marker", ResourceType.TOPIC))
        found.update(kept(record))
    assert found == {
        *("BrokerEndpoint.name", "ControllerEndpoint.name", "ConfigRecord.name", "ClientQuotaRecord.key"),
        *("BrokerFeature.name", "ControllerFeature.name", "FeatureLevelRecord.name"),
        *("EntityData.entity_type", "EntityData.entity_name"),  # The pseudonym begins with the type.
        *("BeginTransactionRecord.name", "AbortTransactionRecord.reason"),  # Only the controller words these.
    }


def test_a_dump_with_hidden_secrets_has_not_diverged_from_its_log(log, tmp_path, capsys):
    records = ConfigRecord(ResourceType.BROKER, "1", *min(SECRETS.items())), UserScramCredentialRecord("a", 1, KEY)
    content = leader_change() + batches(
        [(FeatureLevelRecord("metadata.version", 21), 0), *((each, 0) for each in records)], 1
    )
    (log / "__cluster_metadata-0" / SEGMENT).write_bytes(content)
    (tmp_path / "dump.txt").write_text(output(capsys, "log", "dump", log, code=0))
    assert "diverged" not in output(capsys, "log", "compare", tmp_path / "dump.txt", log, code=0)
