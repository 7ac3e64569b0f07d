"""Tests of ZooKeeper security settings: the identity of a migrating node, and the settings refused at startup."""

from pathlib import Path
from typing import Final

import pytest

from pykraft.client import zk_connection
from pykraft.security.settings import LOGIN_FILE, SecurityError
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.zookeeper import kazoo_port
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig
from tests.security.certificates import pkcs12_file, trust_file

SECRET: Final = "do-not-show"
DIGEST: Final = "org.apache.zookeeper.server.auth.DigestLoginModule"
FILE: Final = f"""
// As brokers have it: "KafkaServer" is for their listeners.
KafkaServer {{ org.example.First required key="}}"; org.example.Second optional; }};
/* Client {{ org.example.Old required; }}; */
Client {{
  {DIGEST} required
  username="admin"
  password="{SECRET} // }};";
}};
Other {{ com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true; }};
Nameless {{ {DIGEST} required password="{SECRET}"; }};
"""


@pytest.fixture
def login_file(tmp_path: Path) -> dict[str, str]:
    path = tmp_path / "zookeeper.jaas"
    path.write_text(FILE)
    return {LOGIN_FILE: str(path)}


def test_the_digest_login_is_read_from_the_client_section_of_the_jaas_file(login_file: dict[str, str]) -> None:
    security = ZooKeeperSecurity.of({**login_file, "zookeeper.set.acl": "true"})
    assert security.sets_acl
    login = security.login
    assert login is not None
    assert login._asdict() == {"username": "admin", "password": f"{SECRET} // }};"}
    assert SECRET not in repr(login)


@pytest.mark.parametrize("sets_acl", [True, False, None])
def test_a_command_passes_zookeeper_set_acl_to_its_connection(monkeypatch: pytest.MonkeyPatch, sets_acl: bool) -> None:
    """The znodes that commands create need ACLs, because their content can make migration agents restart nodes."""
    used: list[ZooKeeperConfig] = []
    monkeypatch.setattr(kazoo_port, "open_zookeeper", lambda config, on_slow: used.append(config))
    zk_connection.zookeeper("zk:2181", ZooKeeperSecurity(sets_acl=sets_acl))
    assert [config.set_acl for config in used] == [sets_acl]


def test_there_is_no_login_without_a_jaas_section_or_with_sasl_disabled(login_file: dict[str, str]) -> None:
    assert ZooKeeperSecurity.of({}) == IN_PLAINTEXT
    assert ZooKeeperSecurity.of({**login_file, "zookeeper.sasl.client": "false"}) == IN_PLAINTEXT
    assert ZooKeeperSecurity.of({**login_file, "zookeeper.sasl.clientconfig": "Absent"}) == IN_PLAINTEXT


def test_invalid_zookeeper_settings_are_refused_without_revealing_secrets(
    login_file: dict[str, str], tmp_path: Path
) -> None:
    broken = tmp_path / "broken.jaas"
    broken.write_text(f"{FILE}Broken {{ {DIGEST} required password={SECRET} }};")
    cases = {
        "needs authentication to ZooKeeper": {"zookeeper.set.acl": "true"},
        "cannot be read: No such file": {LOGIN_FILE: "/absent"},
        "useKeyTab=true, which needs both keyTab and principal": {
            **login_file,
            "zookeeper.sasl.clientconfig": "Other",
        },
        "needs both username and password": {**login_file, "zookeeper.sasl.clientconfig": "Nameless"},
        "expected an option or ';' in line 12": {LOGIN_FILE: str(broken)},
        "remove the setting": {"zookeeper.ssl.client.enable": "true", "zookeeper.ssl.crl.enable": "true"},
    }
    for reason, settings in cases.items():
        with pytest.raises(SecurityError) as refused:
            ZooKeeperSecurity.of(settings)
        assert reason in str(refused.value)
        assert SECRET not in str(refused.value)


async def test_a_client_certificate_is_enough_authentication_for_zookeeper_set_acl(tmp_path: Path) -> None:
    settings = {
        "zookeeper.ssl.client.enable": "true",
        "zookeeper.ssl.truststore.location": str(trust_file(tmp_path)),
        "zookeeper.ssl.keystore.location": str(pkcs12_file(tmp_path, SECRET)),
        "zookeeper.ssl.keystore.password": SECRET,
        "zookeeper.set.acl": "true",
    }
    security = ZooKeeperSecurity.of(settings)
    assert security.has_certificate
    assert security.tls is not None
