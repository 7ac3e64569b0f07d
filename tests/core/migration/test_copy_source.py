"""Tests the znode validation that precedes a migration, and the controller's password encoder settings.

For an invalid znode, the validation must also report the problem that Kafka's controller would have with it.
"""

import json
from random import Random

import pytest

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.core.migration.passwords import GCM_ALGORITHM, EncryptingPasswordEncoder, SecretForm
from pykraft.server.migration.copy_source import CopySource
from pykraft.server.migration.stored_secrets import controllers_passwords
from pykraft.zookeeper.znodes import ZnodeError

from .migrating_controller import make
from .zk_sides import Sides

CBC = EncryptingPasswordEncoder("s", Random(0))
GCM = EncryptingPasswordEncoder("s", Random(0), SecretForm(GCM_ALGORITHM))
RULE = {"principal": "User:a", "permissionType": "Allow", "operation": "DESCRIBE_CONFIGS", "host": "*"}


def secret(stored):
    return {"/config/brokers/1": {"config": {"ssl.key.password": stored}}}


@pytest.mark.parametrize(
    ("znodes", "named", "problems"),
    [
        (
            {
                f"/config/clients/{name}": {"config": {"producer_byte_rate": rate}}
                for name, rate in ("a1", ("%61", "2"))
            },
            "/config/clients/%61",
            [Difference.AMBIGUOUS_ENTITY],
        ),
        ({"/kafka-acl/Topic/t": {"version": 1, "acls": [RULE]}}, "DESCRIBE_CONFIGS", [Difference.MALFORMED_ZNODE]),
        ({"/config/users/u": {"config": ["producer_byte_rate=1"]}}, "/config/users/u", [Difference.MALFORMED_ZNODE]),
        ({"/config/users/u": {"config": []}}, "/config/users/u", [Difference.MALFORMED_ZNODE]),
        (secret(GCM.encode("x")), "password.encoder.cipher.algorithm", [Difference.FAILED_COPY]),
        (secret(CBC.encode("x").replace("AES/CBC/PKCS5Padding", "AES/CTR/NoPadding")), "AES/CTR/NoPadding", []),
    ],
    ids=["two spellings", "unknown operation", "no object", "empty list", "other cipher", "unsupported cipher"],
)
async def test_validation_rejects_a_bad_znode_and_reports_how_kafkas_controller_would_mishandle_it(
    znodes, named, problems
):
    sides, avoided = Sides(), []
    make(sides.server, {path: json.dumps(value) for path, value in znodes.items()})
    source = CopySource(sides.port, CBC, DifferencePolicy(on_avoided=lambda problem, _: avoided.append(problem)))
    with pytest.raises(ZnodeError, match=named):
        await source.check()
    assert avoided == problems


@pytest.mark.parametrize(("cipher", "warns"), [(GCM_ALGORITHM, False), ("AES/CTR/NoPadding", True)])
def test_an_unsupported_password_cipher_gets_a_warning_at_startup(cipher, warns, caplog):
    passwords = controllers_passwords(
        ControllerConfig.from_properties({"password.encoder.secret": "s", "password.encoder.cipher.algorithm": cipher})
    )
    assert (cipher in caplog.text) is warns
    stored = passwords.encode("x")
    assert (passwords.reason_to_keep(stored, passwords.encode("x")) is not None) is warns
    assert passwords.reason_to_keep(stored, passwords.encode("y")) is None


@pytest.mark.parametrize(("setting", "used"), [("0", 4096), ("-1", 4096), ("many", 4096), ("1", 1)])
def test_an_invalid_password_encoder_iteration_count_falls_back_to_the_default(setting, used):
    settings = {"password.encoder.secret": "s", "password.encoder.iterations": setting}
    stored = controllers_passwords(ControllerConfig.from_properties(settings)).encode("x")
    assert f",iterations:{used}," in stored
    assert CBC.decode(stored) == "x"
