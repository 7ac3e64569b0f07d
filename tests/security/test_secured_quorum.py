"""Controllers of one quorum that reach each other over TLS, with logins and certificates."""

from pathlib import Path
from typing import Any

import pytest

from pykraft.testing import quorum
from pykraft.testing.errors import ControllerError
from tests.security.certificates import key_file, trust_file
from tests.security.sasl_listeners import PLAIN

OWN = f'{PLAIN} required username="controller" password="secret" user_controller="secret";'
KEYS: dict[str, Any] = {"ssl_keystore_type": "PEM", "ssl_truststore_type": "PEM"}


@pytest.mark.integration
@pytest.mark.parametrize(
    "settings",
    [
        {"listener_security_protocol_map": "CONTROLLER:SSL", "ssl_client_auth": "required"},
        {
            "listener_security_protocol_map": "CONTROLLER:SASL_SSL",
            "sasl_enabled_mechanisms": "PLAIN",
            "sasl_mechanism_controller_protocol": "PLAIN",
            "listener_name_controller_plain_sasl_jaas_config": OWN,
        },
    ],
    ids=["certificates", "passwords"],
)
@pytest.mark.expiry
def test_a_secured_quorum_elects_a_new_leader_after_a_kill(tmp_path: Path, settings: dict[str, Any]) -> None:
    files: dict[str, Any] = {
        "ssl_keystore_location": key_file(tmp_path),
        "ssl_truststore_location": trust_file(tmp_path),
    }
    with quorum(3, **KEYS, **files, **settings) as q:
        killed = q.kill_leader()
        assert q.wait_leader(other_than=killed).is_active


def test_scram_between_controllers_is_refused_at_startup() -> None:
    protocols: dict[str, Any] = {"listener_security_protocol_map": "CONTROLLER:SASL_PLAINTEXT"}
    module = 'org.apache.kafka.common.security.scram.ScramLoginModule required username="a" password="secret";'
    mechanisms: dict[str, Any] = {
        "sasl_enabled_mechanisms": "SCRAM-SHA-256",
        "sasl_mechanism_controller_protocol": "SCRAM-SHA-256",
        "listener_name_controller_scram-sha-256_sasl_jaas_config": module,
    }
    with pytest.raises(ControllerError, match="cannot use SCRAM among them"), quorum(3, **protocols, **mechanisms):
        pass
