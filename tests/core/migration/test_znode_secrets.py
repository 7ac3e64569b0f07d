"""The data of a znode is shown without its secrets."""

from unittest.mock import Mock

import pytest

from pykraft.core.migration.zk_contents import decode_passwords
from pykraft.core.migration.znode_secrets import znode_text
from pykraft.zookeeper.znodes import ZnodeError, encode_config


@pytest.mark.parametrize(
    ("path", "secret", "plain"),
    [
        ("/config/users/alice", "SCRAM-SHA-256", "request_percentage"),
        ("/config/brokers/1", "listener.name.ssl.ssl.key.password", "num.io.threads"),
    ],
)
def test_secrets_are_hidden_in_both_valid_and_malformed_znodes(path, secret, plain):
    data = encode_config({secret: "hunter2", plain: "77"})
    assert "77" in znode_text(path, data)
    assert "hunter2" not in znode_text(path, data) + znode_text(path, data[:-1])


def test_an_undecryptable_password_raises_an_error_with_its_znode_path_and_key():
    passwords = Mock(decode=Mock(side_effect=ValueError("bad padding")))
    with pytest.raises(ZnodeError, match=r"/config/brokers/1 .*ssl\.key\.password"):
        decode_passwords("/config/brokers/1", {"ssl.key.password": "x"}, passwords)


@pytest.mark.parametrize("path", ["/controller", "/config/changes/config_change_0000000001", "/config/topics/t"])
def test_a_znode_without_secrets_is_shown_as_it_is(path):
    text = '{"version": 1,  "config": {"retention.ms": "1"}}'
    assert znode_text(path, text.encode()) == text
