"""Under the launcher, a setting that the file omits has the default of Kafka's KafkaConfig."""

from pathlib import Path

import pytest

from pykraft.cli import launched
from pykraft.cli.main import parse
from pykraft.config.errors import ConfigError
from pykraft.controller.configs.controller_config import SETTINGS, parse_setting
from pykraft.controller.configs.release_definitions import broker_definitions
from pykraft.protocol.api import releases
from pykraft.server import kafka_defaults


@pytest.fixture(autouse=True)
def _directories(tmp_path, monkeypatch):
    assert str(kafka_defaults.KAFKA_DIRECTORY) == "/tmp/kafka-logs"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(kafka_defaults, "KAFKA_DIRECTORY", Path("kafka-logs"))


def format_directory(name, node_id=7):
    Path(name).mkdir()
    Path(name, "meta.properties").write_text(f"version=1\nnode.id={node_id}\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")


def configure(*arguments, environment=None):
    return launched._configure(parse(["controller", "--node-id=7", *arguments]), environment or {})


@pytest.mark.parametrize("release", releases())
def test_each_setting_has_the_default_of_the_release(release):
    format_directory("kafka-logs")
    config, _ = configure("--release", release)
    definitions = broker_definitions(config.release)
    for key in (SETTINGS.keys() & definitions.keys()) - {"node.id"}:
        if definitions[key].default:
            own, kafkas = getattr(config, SETTINGS[key]), parse_setting(key, definitions[key].default)
            assert set(own) == set(kafkas) if isinstance(own, tuple) else own == kafkas, key


@pytest.mark.parametrize(
    ("node_in_pykraft_data", "arguments", "expected"),
    [
        (None, [], "kafka-logs"),
        (7, [], "pykraft-data"),
        (8, [], "kafka-logs"),
        (7, ["--override=log.dirs=kafka-logs"], "kafka-logs"),
    ],
)
def test_the_directory_is_kafkas_unless_an_earlier_release_used_another(node_in_pykraft_data, arguments, expected):
    format_directory("kafka-logs")
    if node_in_pykraft_data:
        format_directory("pykraft-data", node_in_pykraft_data)
    assert configure(*arguments)[1].data_directory == Path(expected)


@pytest.mark.parametrize("argument", ["--data=pykraft-data", "--override=log.dirs=pykraft-data"])
def test_a_named_directory_is_not_replaced_by_the_default(argument):
    format_directory("kafka-logs")
    with pytest.raises(ConfigError, match="pykraft-data"):
        configure(argument)


def test_a_limit_in_the_file_is_kept():
    format_directory("kafka-logs")
    assert configure("--override=max.connections=5")[0].max_connections == 5


def test_the_variables_of_an_images_entry_script_get_no_warning(caplog):
    format_directory("kafka-logs")
    configure(environment={"CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qg", "KAFKA_NODE_ID": "7"})
    assert caplog.records == []
