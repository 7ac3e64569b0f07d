"""The data of a znode is shown without its secrets."""

import pytest

from pykraft.migration.znode_secrets import znode_text
from pykraft.zookeeper.znodes import encode_config


@pytest.mark.parametrize(
    ("path", "secret", "plain"),
    [
        ("/config/users/alice", "SCRAM-SHA-256", "request_percentage"),
        ("/config/brokers/1", "listener.name.ssl.ssl.key.password", "num.io.threads"),
    ],
)
def test_a_secret_is_hidden_also_in_a_znode_that_cannot_be_read(path, secret, plain):
    data = encode_config({secret: "hunter2", plain: "77"})
    assert "77" in znode_text(path, data)
    assert "hunter2" not in znode_text(path, data) + znode_text(path, data[:-1])
