"""The tables of settings in tools/generators/supported.py match the controller's behaviour.

The lint step checks the generated tables.
"""

import re

import pytest

import pykraft.testing
from pykraft.core.controller.known_keys import KNOWN
from pykraft.security.settings import SecurityError
from pykraft.security.zookeeper import ZooKeeperSecurity
from tests.security.certificates import key_file
from tools.generators.supported import PAGE, REFUSED_FOR_SECURITY

OTHER_CONNECTIONS = ("zookeeper.", "sasl.client.", "java.security.krb5.", "sasl.oauthbearer.")
"""Prefixes of settings not tested on a listener here. tests/security covers those for SASL."""


def test_every_known_setting_is_documented_in_exactly_one_support_table():
    parts = re.findall(r"<!-- (?:obeyed|defaults|refused|warned|ignored) -->(.*?)<!-- end", PAGE.read_text(), re.DOTALL)
    assert sorted(re.findall(r"`([\w.]+)`", "".join(parts))) == sorted(KNOWN)


@pytest.mark.integration
@pytest.mark.parametrize("key", [key for key in REFUSED_FOR_SECURITY if not key.startswith(OTHER_CONNECTIONS)])
def test_a_listener_setting_documented_as_refused_stops_the_controller(key, tmp_path):
    settings = {
        "listener.security.protocol.map": "CONTROLLER:SASL_SSL",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": key_file(tmp_path),
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        f"listener.name.controller.scram-sha-256.{key}" if key.startswith("sasl.") else key: "x",
    }
    with pytest.raises(pykraft.testing.ControllerError, match=f"{key}=x"), pykraft.testing.controller(**settings):
        pass


@pytest.mark.parametrize("key", [key for key in REFUSED_FOR_SECURITY if key.startswith("zookeeper.")])
def test_a_zookeeper_setting_documented_as_refused_raises_an_error(key):
    with pytest.raises(SecurityError, match=f"{key.removeprefix('zookeeper.')}=true"):
        ZooKeeperSecurity.of({"zookeeper.ssl.client.enable": "true", key: "true"})
