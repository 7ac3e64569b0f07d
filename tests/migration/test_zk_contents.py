"""What the results of reads become: a missing znode is no content, and any other refusal is an error."""

from types import SimpleNamespace

import pytest

from pykraft.migration.zk_contents import ZkTopic, add_partitions, data_of, decode_passwords
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import ReadError


@pytest.mark.parametrize("code", [each for each in ZkCode if each and each is not ZkCode.NO_NODE])
def test_only_a_missing_znode_is_no_content(code):
    missing = ReadError(ZkCode.NO_NODE)
    assert data_of("/a", missing) is None
    with pytest.raises(RequestFailedError) as raised:
        add_partitions("t", ZkTopic(), [0, 1], [missing, ReadError(code)], strict=False)
    assert raised.value.code is code


def test_a_result_of_another_request_is_an_error():
    with pytest.raises(RequestFailedError) as raised:
        data_of("/a", object())
    assert raised.value.code is ZkCode.MARSHALLING_ERROR


def test_each_secret_is_decoded_in_a_copy():
    given = {"ssl.key.password": "a", "k": "b", "ssl.keystore.password": "c"}
    decoded = decode_passwords("/a", given, SimpleNamespace(decode=str.upper))
    assert ("".join(given.values()), "".join(decoded.values())) == ("abc", "AbC")
