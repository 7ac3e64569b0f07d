from pathlib import Path

import pytest

from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.config.setting_text import setting_text
from pykraft.testing import cluster, controller, kafka_migration


@pytest.mark.parametrize(
    ("key", "value", "text"),
    [
        ("a", False, "false"),
        ("a", 0.5, "0.5"),
        ("log.dirs", [Path("/a"), "b"], "/a,b"),
        ("cleanup.policy", {"delete", "compact"}, "compact,delete"),
        ("zookeeper.connect", [HostPort("a", 1), HostPort("b", 2)], "a:1,b:2"),
        ("super.users", ("User:CN=a,OU=b", "User:c"), "User:CN=a,OU=b;User:c"),
    ],
)
def test_python_values_are_converted_to_kafkas_config_syntax(key, value, text):
    assert setting_text(key, value) == text


@pytest.mark.parametrize("value", [{"a": 1}, b"a", object(), [None], iter("a")])
def test_a_value_of_an_unsupported_type_is_rejected_with_its_key(value):
    with pytest.raises(ConfigError, match=r"^some\.key: "):
        setting_text("some.key", value)


@pytest.mark.parametrize("start", [controller, cluster, kafka_migration])
def test_controller_and_cluster_helpers_reject_a_dict_as_a_setting_or_as_a_config_argument(start):
    options = {"simulated": True} if start is kafka_migration else {}
    with pytest.raises(ConfigError, match=r"config\.providers"), start(config_providers={"a": False}, **options):
        pass
    with pytest.raises(Exception, match="config") as error, start(config={"a": False}, **options):
        pass
    assert "config_providers" not in str(error.value)


def test_broker_properties_accepts_a_list_of_log_dirs_and_omits_settings_given_as_none(tmp_path):
    with controller(broker_rack=None) as c:
        properties = c.broker_properties(node_id=2, log_dirs=[tmp_path / "a", tmp_path / "b"], broker_rack=None)
    assert (sorted(each.name for each in tmp_path.iterdir()), "broker.rack" in properties) == (["a", "b"], False)
