"""Tests connecting to a real ZooKeeper with TLS, SASL authentication, or both."""

from pathlib import Path
from typing import Final

import pytest

from pykraft.lab.cluster import Lab
from pykraft.lab.security import PROTOCOLS, USER
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperLogin, ZooKeeperSecurity
from pykraft.zookeeper.acls import CREATOR_ALL
from pykraft.zookeeper.errors import AuthError, ZooKeeperError
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.port import Create, ReadError

REFUSED_MS: Final = 3_000


@pytest.mark.kafka
@pytest.mark.parametrize("protocol", PROTOCOLS)
async def test_a_secured_zookeeper_accepts_only_clients_with_the_right_credentials(
    tmp_path: Path, kafka_class_path: str, protocol: str
) -> None:
    with Lab(tmp_path, security=protocol) as lab:
        connect = lab.zookeeper().connect
        assert lab.security is not None
        security = ZooKeeperSecurity.of({key: str(value) for key, value in lab.security.at_zookeeper.items()})
        has_login = lab.security.protocol.has_sasl
        async with open_zookeeper(ZooKeeperConfig(connect=connect, security=security, set_acl=has_login)) as port:
            await port.multi([Create("/config"), Create("/config/users", b"secrets")])
            (acls,) = await port.read_acls(["/config/users"])
            assert not isinstance(acls, ReadError)
            if has_login:
                assert [(each.scheme, each.id) for each in acls if each.scheme == "sasl"] == [("sasl", USER)]
                assert len(acls) == len(CREATOR_ALL) + security.has_certificate
        bad_settings = [IN_PLAINTEXT]
        if has_login:
            bad_settings.append(security._replace(login=ZooKeeperLogin(USER, "wrong")))
        for bad_security in bad_settings:
            config = ZooKeeperConfig(connect=connect, security=bad_security, connection_timeout_ms=REFUSED_MS)
            with pytest.raises(ZooKeeperError) as refused:
                async with open_zookeeper(config):
                    pass
            if bad_security.login is not None:
                assert isinstance(refused.value, AuthError)
                assert "check the JAAS file" in str(refused.value)
            elif not lab.security.protocol.has_tls:
                assert "requires SASL authentication" in str(refused.value)
